//! Several issuers, rules by claim, and where keys come from.

use leasehold_harness::{Server, ask, eventually, json, within};

use crate::issuer::{DISCOVERY, Issuer};
use crate::tokens::{Key, claims, whoami};
use crate::{Credential, Files, HOUR_MS, TIMEOUT};

fn with_job(files: &Files, issuer: &Issuer) -> Server {
    let server = files.node().flag("--jwt-issuer", &issuer.url).start();
    Credential::new(&server, &json!({"role": "client", "jwt_subject": "job"}));
    server
}

fn concern(server: &Server) -> String {
    within(TIMEOUT, "it is named", || server.client().concern("issuer_unreachable")).to_string()
}

#[test]
fn a_credential_is_for_one_issuer_and_a_rule_names_each_caller() {
    let (files, pods, ci) = (Files::new(), Issuer::start(), Issuer::start());
    files.write("issuers", format!("\u{feff}[[issuer]]\r\nname = 'ci'\r\nurl = '{}'\r\n", ci.url));
    let nodes = files.nodes().flag("--jwt-issuer", &pods.url);
    let cluster = nodes.flag("--jwt-issuers-file", files.flag("issuers")).start(3);
    let node = cluster.node(cluster.follower());
    Credential::new(node, &json!({"role": "client", "jwt_subject": "job"}));
    whoami(node, &ci.token(json!({}))).problem(401, "unauthenticated");
    whoami(node, &ci.key.sign(&claims(&pods.url))).problem(401, "unauthenticated");
    Credential::new(node, &json!({"role": "client", "jwt_subject": "job", "issuer": "ci"}));
    assert_eq!(whoami(node, &pods.token(json!({}))).ok()["principal"], "job");
    assert_eq!(whoami(node, &ci.token(json!({}))).ok()["principal"], "ci:job");

    let create = format!("credential create --server {} --credential-file admin", node.url());
    files.fails(&format!("{create} --role viewer --claim a=b"), 64, &["the issuers are jwt, ci"]);
    files.fails(&format!("{create} --role viewer --principal admin"), 64, &["first admin"]);
    files.ok(&format!("{create} --issuer ci --role viewer --claim repository=acme/*"));
    files.ok(&format!(
        "{create} --issuer ci --role operator --scope shop/ --claim repository=acme/shop"
    ));
    let of = |sub: &str, repository: &str| json!({"sub": sub, "repository": repository});
    assert_eq!(whoami(node, &ci.token(of("a", "acme/web"))).ok()["role"], "viewer");
    whoami(node, &pods.token(of("a", "acme/shop"))).problem(401, "unauthenticated");
    let refused =
        whoami(node, &ci.token(of("a", "acme-evil/shop"))).problem(401, "unauthenticated");
    assert!(refused.to_string().contains("`repository` with `acme-evil/shop`"), "{refused}");

    let [main, branch] = ["main", "branch"].map(|sub| ci.token(of(sub, "acme/shop")));
    files.write("token", &main);
    let said = files.ok(&format!("whoami --server {} --credential-file token", node.url()));
    assert!(
        said.starts_with("ci:main: operator") && said.contains("rule repository=acme/shop"),
        "{said}"
    );
    let token = node.client().bearing(Some(&main)).acquire(&ask("shop/1", "w", HOUR_MS)).token();
    let mut other = node.client().bearing(Some(&branch));
    assert_ne!(
        other.post("/v1/release-lock", &json!({"resource": "shop/1", "token": token})).status,
        200
    );
    other
        .post(
            "/v1/lock/force-release",
            &json!({"resource": "shop/1", "token": token, "reason": "r"}),
        )
        .ok();
    assert_eq!(node.client().get("/v1/audit").ok()["items"][0]["principal"], "ci:branch");
}

#[test]
fn a_credential_that_names_no_issuer_stays_with_the_first() {
    let (files, first, second) = (Files::new(), Issuer::start(), Issuer::start());
    let mut server = files.node().start();
    // It is stored as release 0.3.0 stored all of them.
    Credential::new(&server, &json!({"role": "client", "jwt_subject": "job"}));
    server.set_flag("--jwt-issuer", &first.url);
    server.stop_and_restart();
    whoami(&server, &first.token(json!({}))).ok();
    eventually("it is on record", || server.read_log().contains("assigned to this JWT issuer"));
    server.set_flag("--jwt-issuer", &second.url);
    server.stop_and_restart();
    whoami(&server, &second.token(json!({}))).problem(401, "unauthenticated");
}

#[test]
fn keys_outlast_a_restart_while_the_issuer_is_down() {
    let (files, issuer) = (Files::new(), Issuer::start());
    let mut server = with_job(&files, &issuer);
    whoami(&server, &issuer.token(json!({}))).ok();
    issuer.go_down();
    server.crash_and_restart();
    server.client().bearing(Some(&issuer.token(json!({})))).acquire(&ask("a", "w", HOUR_MS)).ok();
    assert!(concern(&server).contains("the last ones stay in use"));

    issuer.answer(DISCOVERY, "302 Found\r\nLocation: /moved\r\n\r\n");
    let without = concern(&with_job(&files, &issuer));
    assert!(without.contains("critical") && without.contains("`/moved`"), "{without}");
}

#[test]
fn a_new_key_gets_no_final_refusal_right_after_a_fetch() {
    let (files, issuer, new) = (Files::new(), Issuer::start(), Key::new("new"));
    let server = with_job(&files, &issuer);
    whoami(&server, &Key::new("stale").sign(&claims(&issuer.url))).problem(401, "unauthenticated");
    issuer.serve("/keys", &new.set());
    whoami(&server, &new.sign(&claims(&issuer.url))).ok();
}

#[test]
fn the_credential_of_the_node_goes_only_to_the_configured_origin() {
    let (files, issuer, other) = (Files::new(), Issuer::start(), Issuer::start());
    issuer.serve(
        DISCOVERY,
        &json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", other.url)}),
    );
    other.answer("/keys", "403 Forbidden\r\n\r\n");
    files.write("bearer", "sesame");
    let node = files.node().flag("--jwt-issuer", &issuer.url);
    let server = node.flag("--jwt-bearer-file", files.flag("bearer")).start();
    Credential::new(&server, &json!({"role": "client", "jwt_subject": "job"}));
    whoami(&server, &issuer.token(json!({}))).ok();
    assert!(issuer.received().contains("Bearer sesame"));
    let received = other.received();
    assert!(
        received.contains("user-agent: leasehold/") && !received.contains("sesame"),
        "{received}"
    );
}

#[test]
fn an_issuer_is_reached_through_the_https_proxy() {
    let (files, proxy) = (Files::new(), Issuer::start());
    let node = files.node().flag("--jwt-issuer", "https://issuer.invalid");
    let _server = node.env("HTTPS_PROXY", proxy.url.as_ref()).start();
    eventually("it asks for a tunnel", || proxy.received().contains("CONNECT issuer.invalid:443"));
}

#[test]
fn wrong_settings_are_named() {
    let files = Files::new();
    let serve = "serve --check-config --auth required";
    let table = |name: &str| format!("[[issuer]]\nname = '{name}'\nurl = 'https://ci.example'\n");
    for (text, words) in [
        (String::new(), "[[issuer]]"),
        (table("ci") + "audiance = 'x'", "audiance"),
        (table("a:b"), "lower-case letters"),
        (table("sso"), "--oidc-issuer"),
        (table("a") + &table("b"), "the same URL"),
    ] {
        files.write("issuers", text);
        files.fails(&format!("{serve} --jwt-issuers-file issuers"), 64, &[words]);
    }
    let oidc = format!(
        "{serve} --oidc-issuer https://id.example --oidc-redirect-url https://locks.example/ui/"
    );
    files.fails(&oidc, 64, &["--oidc-client-id", "/ui/sign-in-callback"]);
}

#[test]
fn a_rule_for_people_lets_no_service_of_the_same_provider_in() {
    let (files, provider) = (Files::new(), Issuer::start());
    let node =
        files.node().flag("--oidc-issuer", &provider.url).flag("--oidc-client-id", "dashboard");
    let server = node.flag("--jwt-issuer", &provider.url).start();
    Credential::new(&server, &json!({"role": "viewer", "issuer": "sso", "claims": ["groups=sre"]}));
    let token =
        |aud: &str| provider.token(json!({"aud": aud, "groups": "sre", "email": "a@example.com"}));
    whoami(&server, &token("dashboard")).ok();
    whoami(&server, &token("leasehold")).problem(401, "unauthenticated");
}
