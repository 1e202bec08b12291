//! Every audit record says what its action has set, to those who may know, and without secrets.

use std::collections::BTreeSet;

use leasehold_harness::process::text;
use leasehold_harness::{Client, Response, Value, eventually, guest, json, with};

use crate::issuer::Issuer;
use crate::walk::ROUTES;
use crate::{Credential, Files, HOUR_MS, open_page, sign_in};

const GUEST: &str = "required-metadata";
/// The hash of a secret that its owner has made.
const HASH: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

fn domain_settings() -> Value {
    json!({"queue_max": 7, "share": 3, "strict_latency": true, "long_waits": true, "hold_target_ms": 2_500})
}

/// The JSON requests that together use every field of a route for operators, or `None` if the route
/// takes no settings as JSON.
fn requests(route: &str, issuer: &str) -> Option<Vec<Value>> {
    Some(match route {
        "set-domain" => vec![domain_settings()],
        "set-retention" => {
            vec![json!({"history_max": 4_321, "history_ms": HOUR_MS, "delete_history": true})]
        }
        "set-token-jump" => vec![json!({"enabled": false}), json!({"enabled": true})],
        "add-node" => vec![json!({"id": 4, "peer_addr": "127.0.0.1:7171"})],
        "set-binding" => vec![json!({
            "pattern": "pay/**", "except": ["pay/open"], "policy": "ttl-limits", "version": 1,
            "settings": {"max_ttl_ms": HOUR_MS}, "order": 2, "role": "admission", "mode": "off",
            "on_failure": "open", "on_renew": true, "on_turn": false, "count_by": "domain",
        })],
        "create-credential" => vec![
            json!({"role": "client", "principal": "p", "scopes": ["a/"], "read_scopes": ["b/"], "sha256": HASH}),
            json!({"role": "viewer", "certificate_name": "job.example.com"}),
            json!({"role": "viewer", "jwt_subject": "job", "issuer": issuer}),
            json!({"role": "viewer", "claims": ["stage=live", "team=pay"]}),
        ],
        // The tests below check these two. A rollback is recorded as the binding that it restores.
        "upload-policy" | "upload-named-policy" | "rollback-binding" => return None,
        // Only a cluster can do these, so the suite `cluster` checks their records.
        "transfer-leadership" | "confirm-move" => return None,
        // The action, the target and the token say all that these do.
        "force-release" | "forget-job" | "reset-domain" | "delete-binding" | "delete-policy"
        | "revoke-credential" | "end-sessions" | "promote-node" | "remove-node" | "lift-hold"
        | "reopen-cluster" => return None,
        // These are not audited.
        "test-policy" | "backtest-policy" | "backup-saved" | "found-cluster" => return None,
        other => panic!("say here what the route `{other}` sets, and put that in its audit record"),
    })
}

/// The name under which a record has this field of a request, or `None` if it is no setting.
fn recorded_as(field: &str) -> Option<&str> {
    match field {
        "jwt_subject" | "certificate_name" => Some("subject"),
        "reason" | "delete_history" | "sha256" => None,
        // The test of a replacement checks their effects.
        "expires_in_ms" | "replace" | "unscoped" => None,
        other => Some(other),
    }
}

/// The newest record of a request. The service writes some records by itself, at any time.
fn newest(client: &mut Client) -> Value {
    let records = client.list("audit", 100, "");
    records.into_iter().find(|it| it["action"] != "close_cluster").expect("it is audited")
}

fn send(client: &mut Client, method: &str, path: &str, body: &Value) -> Response {
    let headers = [("Content-Type", "application/json"), ("If-None-Match", "*")];
    let count = if method == "PUT" { 2 } else { 1 };
    client.call(method, path, &headers[..count], body.to_string().as_bytes())
}

fn set_domain(client: &mut Client, domain: &str, settings: &Value) {
    send(client, "PUT", &format!("/v1/domains?domain={domain}"), settings).ok();
}

/// The names of the fields that the OpenAPI document gives the body of a request.
fn fields_of<'a>(document: &'a Value, method: &str, path: &str) -> Vec<&'a str> {
    let body = &document["paths"][path][method.to_lowercase()]["requestBody"];
    let reference = body["content"]["application/json"]["schema"]["$ref"].as_str().expect(path);
    let schema = document.pointer(&reference[1..]).expect(reference);
    schema["properties"].as_object().expect(reference).keys().map(String::as_str).collect()
}

#[test]
fn every_field_that_an_operator_can_set_is_in_the_record() {
    let (files, issuer) = (Files::new(), Issuer::start());
    let mut server = files.node().flag("--jwt-issuer", &issuer.url).start();
    Credential::of(&server, "viewer", "first", "");
    let mut admin = server.client();
    let document = admin.get("/v1/openapi.json").ok();

    for line in ROUTES.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [method, path, route, "Operate" | "Administer", ..] = words[..] else { continue };
        if method == "GET" || !path.starts_with("/v1/") {
            continue;
        }
        let Some(bodies) = requests(route, &issuer.url) else { continue };
        for field in fields_of(&document, method, path) {
            let is_tried = bodies.iter().any(|body| body.get(field).is_some());
            assert!(is_tried || recorded_as(field).is_none(), "set `{field}` in `{route}` here");
        }
        let path = path.replace("{name}", "b").replace("domains", "domains?domain=pay");
        for body in bodies {
            let answer = send(&mut admin, method, &path, &body);
            // A lone node refuses to add another, and records what was asked.
            assert!(answer.status < 300 || route == "add-node", "{route}: {answer}");
            let record = newest(&mut admin);
            let rule = record["rule"].as_str().map(|rule| rule.parse().expect("JSON"));
            let recorded: Value = rule.unwrap_or_else(|| record["settings"].clone());
            for (field, value) in body.as_object().expect("an object") {
                let Some(name) = recorded_as(field) else { continue };
                assert_eq!(&recorded[name], value, "`{field}` of `{route}` in {record}");
            }
        }
    }

    let records = admin.list("audit", 100, "");
    assert!(!json!(records).to_string().contains(HASH));
    // After a crash the records come from the log, and after a stop from the history's file.
    server.crash_and_restart();
    assert!(server.client().list("audit", 100, "").ends_with(&records));
    server.stop_and_restart();
    assert!(server.client().list("audit", 100, "").ends_with(&records));
}

#[test]
fn a_record_has_the_resulting_credential_or_file_and_no_secret() {
    let files = Files::new();
    let server = files.node().start();
    let wanted = json!({"role": "client", "scopes": ["a/"], "expires_in_ms": HOUR_MS});
    let made = Credential::new(&server, &wanted);
    let mut admin = server.client();
    let created = newest(&mut admin)["settings"].clone();
    assert!(created["expires_at"].is_string(), "{created}");
    assert!(admin.list("credentials", 100, "").contains(&created), "{created}");

    // The replacement names no expiry, and so keeps the old one.
    let wider = json!({"role": "operator", "replace": made.id, "unscoped": true});
    admin.post("/v1/credentials", &wider).ok();
    let expected = with(created, json!({"role": "operator", "scopes": []}));
    assert_eq!(newest(&mut admin)["settings"], expected);
    assert!(!json!(admin.list("audit", 100, "")).to_string().contains(&made.secret));

    let file = guest(GUEST);
    let sha256 = admin.upload("p", &file).ok()["sha256"].clone();
    let expected = json!({"name": "p", "version": 1, "sha256": sha256, "bytes": file.len()});
    assert_eq!(newest(&mut admin)["settings"], expected);
}

#[test]
fn a_team_sees_the_settings_of_its_own_domain_and_no_others() {
    let files = Files::new();
    let server = files.node().start();
    let team = Credential::of(&server, "operator", "lead", "pay/");
    let auditor = Credential::of(&server, "operator", "auditor", "");
    Credential::new(
        &server,
        &json!({"role": "viewer", "read_scopes": ["zz-read/"], "scopes": ["pay/"]}),
    );
    let mut admin = server.client();
    set_domain(&mut admin, "pay", &json!({"hold_target_ms": 1_234_567}));
    set_domain(&mut admin, "other", &json!({"hold_target_ms": 2_345_678}));

    for (reader, is_unscoped) in [(team, false), (auditor, true)] {
        files.write("reader", &reader.secret);
        let cookie = sign_in(&server, &reader.secret);
        let page = |name| text(&open_page(&server, name, &cookie).body);
        let api = reader.at(&server).get("/v1/audit").ok().to_string();
        let printed =
            files.ok(&format!("audit --server {} --credential-file reader", server.url()));
        for shown in [api, printed, page("audit"), page("audit.csv")] {
            let seen = ["1234567", "2345678", "zz-read/"].map(|it| shown.contains(it));
            assert_eq!(seen, [true, is_unscoped, is_unscoped], "{shown}");
        }
    }
}

#[test]
fn below_command_version_9_an_action_succeeds_and_its_record_shows_only_what_is_stored() {
    let files = Files::new();
    let mut server = files.node().flag("--command-version-max", 8).start();
    Credential::of(&server, "viewer", "early", "");
    let mut admin = server.client();
    assert_eq!(newest(&mut admin).get("settings"), None);
    set_domain(&mut admin, "early", &domain_settings());
    assert_eq!(admin.get("/v1/domains?domain=early").ok()["hold_target_ms"], 2_500);
    let early = newest(&mut admin);
    assert_eq!(early["settings"], json!({"queue_max": 7}));

    server.unset_flag("--command-version-max");
    server.stop_and_restart();
    let mut admin = server.client();
    eventually("it uses command version 9", || admin.metric("leasehold_command_level") >= 9);
    assert_eq!(newest(&mut admin), early);
    set_domain(&mut admin, "late", &json!({}));
    let defaults = json!({"queue_max": null, "share": 1, "strict_latency": false, "long_waits": false, "hold_target_ms": null});
    assert_eq!(newest(&mut admin)["settings"], defaults);
}

#[test]
fn a_period_selects_its_records_and_includes_both_ends() {
    let files = Files::new();
    let server = files.node().start();
    let team = Credential::of(&server, "operator", "lead", "pay/");
    let mut admin = server.client();
    let time = |record: &Value| record["happened_at"].as_str().expect("a time").to_owned();
    let mut times = BTreeSet::new();
    for number in 0.. {
        set_domain(&mut admin, &format!("d{number}"), &json!({}));
        times.insert(time(&newest(&mut admin)));
        if times.len() == 6 {
            break;
        }
    }
    set_domain(&mut admin, "pay", &json!({}));
    let times = Vec::from_iter(times);
    let (from, to) = (&times[1], &times[4]);
    let mut expected = admin.list("audit", 100, "");
    expected.retain(|record| (from..=to).contains(&&time(record)));

    let period = format!("&from={from}&to={to}");
    assert_eq!(admin.list("audit", 1, &period), expected);
    assert_eq!(team.at(&server).list("audit", 1, &period), Vec::<Value>::new());
    assert_eq!(team.at(&server).list("audit", 1, &format!("&from={from}")).len(), 1);
    let audit = format!("audit --server {} --credential-file admin", server.url());
    let printed = files.ok(&format!("{audit} --from {from} --to {to} --output json"));
    assert_eq!(printed.parse::<Value>().expect("JSON")["items"], json!(expected));
    assert!(files.ok(&format!("{audit} --to 2020-01-01T00:00:00Z")).contains("in this period"));
    files.fails(&format!("{audit} --from {to} --to {from}"), 64, &["before"]);
    assert_eq!(admin.get("/v1/audit?from=noon").problem(400, "invalid_request")["field"], "from");
}
