//! A team binds policies to its own names, and cannot get round an admin's.

use leasehold_harness::process::{client_of, text};
use leasehold_harness::{Server, Value, Watcher, ask, enforced, json, leasehold_bin, with};

use crate::{Credential, Files, HOUR_MS, open_page, sign_in};

/// The output of a command that succeeds.
#[track_caller]
fn command(server: &Server, secret: &str, line: &str) -> String {
    let mut command = client_of(leasehold_bin(), server);
    let output = command.env("LEASEHOLD_CREDENTIAL", secret).args(line.split(' ')).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn a_team_neither_loosens_an_admins_binding_nor_takes_its_room() {
    let files = Files::new();
    let server = files.node().start();
    let (mut team, mut admin) =
        (Credential::of(&server, "operator", "lead", "pay/").at(&server), server.client());
    admin.push("ttl-limits");
    let limit = |pattern, ms: u64| enforced("ttl-limits", pattern, json!({"max_ttl_ms": ms}));
    let fixed = admin.bind("fixed", &limit("pay/**", 9_000));
    team.bind_over("fixed", fixed.header("etag"), &limit("pay/**", HOUR_MS))
        .problem(403, "forbidden");
    let etag = [("If-Match", fixed.header("etag").expect("a tag"))];
    team.call("DELETE", "/v1/bindings/fixed", &etag, b"").problem(403, "forbidden");
    for wide in ["**", "*/x", "pay*/x", "pay", "payroll/**"] {
        team.bind("wide", &limit(wide, HOUR_MS)).problem(403, "forbidden");
    }

    let own = team.bind("a", &limit("pay/**", HOUR_MS));
    for name in ["b", "b2", "b3", "b4", "b5", "b6", "b7"] {
        team.bind(name, &limit("pay/**", HOUR_MS)).ok();
    }
    let full = team.bind("c", &limit("pay/**", HOUR_MS)).problem(409, "conflict");
    assert!(full["detail"].to_string().contains("bindings of teams"), "{full}");
    admin.bind("second", &limit("**", HOUR_MS)).ok();
    assert_eq!(
        team.acquire(&ask("pay/1", "w", 8_000)).ok()["policies"].as_array().map(Vec::len),
        Some(10)
    );
    let long = team.acquire(&ask("pay/2", "w", 60_000)).json();
    assert!(long["ttl_ms"] == 9_000 || long["code"] == "policy_denied", "{long}");

    // An admin's change makes it the admin's.
    let taken = admin.bind_over("a", own.header("etag"), &limit("pay/**", 20_000));
    let etag = [("If-Match", taken.header("etag").expect("a tag"))];
    team.call("POST", "/v1/bindings/a/rollback", &etag, b"").problem(403, "forbidden");
}

#[test]
fn a_team_binds_a_builtin_policy_and_is_told_which_bindings_it_may_change() {
    let files = Files::new();
    let server = files.node().start();
    let mut team = Credential::of(&server, "operator", "lead", "pay/").at(&server);
    team.enforce("own", "ttl-limits", "pay/**", json!({}));
    for (name, pattern) in [("fixed", "pay/**"), ("other", "hr/**")] {
        server.client().enforce(name, "ttl-limits", pattern, json!({}));
    }
    let listed: Vec<_> = team
        .list("bindings", 10, "")
        .iter()
        .map(|one| json!([one["name"], one["read_only"]]))
        .collect();
    assert_eq!(listed, [json!(["fixed", true]), json!(["own", null])]);
    for (name, read_only) in [("fixed", json!(true)), ("own", Value::Null)] {
        assert_eq!(team.get(&format!("/v1/bindings/{name}")).ok()["read_only"], read_only);
    }
}

#[test]
fn a_rollback_by_the_person_on_call_restores_the_order_and_leaves_the_binding_to_its_team() {
    let files = Files::new();
    let server = files.node().start();
    let mut team = Credential::of(&server, "operator", "lead", "pay/").at(&server);
    let on_call = Credential::of(&server, "operator", "on-call", "");
    let rule = |order: u32, key: &str| {
        let rule = enforced("required-metadata", "pay/**", json!({"keys": [key]}));
        with(rule, json!({"order": order}))
    };
    team.bind("z-first", &rule(1, "ticket")).ok();
    team.bind("a-second", &rule(2, "owner")).ok();
    team.bind("a-second", &rule(2, "typo")).ok();
    let listed = || -> Vec<String> {
        let list = command(&server, &on_call.secret, "policy list");
        let rows = list.lines().filter(|row| row.contains("pay/**"));
        let cells = rows.map(|row| row.split_whitespace().collect::<Vec<_>>());
        cells.map(|cells| format!("{} {}", cells[0], cells[5])).collect()
    };
    let denied_by = || {
        let answer = server.client().acquire(&ask("pay/1", "w", HOUR_MS));
        answer.problem(403, "policy_denied")["binding"].clone()
    };

    command(&server, &on_call.secret, "policy rollback a-second");
    assert_eq!(denied_by(), "z-first");
    assert_eq!(listed(), ["z-first team", "a-second team"]);
    team.bind("a-second", &rule(2, "approver")).ok();

    // Any other change takes the binding from the team, until it is rolled back.
    command(&server, &on_call.secret, "policy bind a-second --order 3");
    assert_eq!(denied_by(), "a-second");
    assert_eq!(listed(), ["a-second operator", "z-first team"]);
    command(&server, &on_call.secret, "policy rollback a-second");
    assert_eq!(team.roll_back("a-second").ok()["rank"], "team");
}

#[test]
fn the_audit_keeps_what_a_rule_said_for_those_who_may_read_the_binding() {
    let files = Files::new();
    let server = files.node().start();
    let mut admin = server.client();
    let rule =
        |pattern: &str, key: &str| enforced("required-metadata", pattern, json!({"keys": [key]}));
    let set = admin.bind("own", &rule("pay/**", "own-key")).ok();
    admin.bind("wide", &rule("**", "wide-key")).ok();
    admin.bind("wide", &rule("pay/**", "narrowed-key")).ok();
    admin.roll_back("wide").ok();
    for name in ["own", "wide"] {
        admin.call("DELETE", &format!("/v1/bindings/{name}"), &[("If-Match", "*")], b"").ok();
    }

    for (principal, scope) in [("lead", "pay/"), ("auditor", "")] {
        let reader = Credential::of(&server, "operator", principal, scope);
        let (mut client, cookie) = (reader.at(&server), sign_in(&server, &reader.secret));
        let page = |name| text(&open_page(&server, name, &cookie).body);
        let audit = client.get("/v1/audit").ok().to_string();
        for shown in
            [audit, command(&server, &reader.secret, "audit"), page("audit"), page("audit.csv")]
        {
            let counts =
                ["own-key", "narrowed-key", "wide-key"].map(|it| shown.matches(it).count());
            assert_eq!(counts, [2, 1, if scope.is_empty() { 3 } else { 0 }], "{shown}");
            assert!(shown.contains("enforce required-metadata@1 on **"), "{shown}");
        }
        let mut watcher = Watcher::new(server.addr(), "", Some(0)).bearing(Some(&reader.secret));
        // A watch without a scope has every event, so it reaches the newest revision.
        let events = if scope.is_empty() { watcher.follow(client.revision()) } else { Vec::new() };
        let journal = client.get("/v1/journal").ok().to_string();
        assert!(journal.contains("wide (revision 1"), "{journal}");
        for shown in [journal, page("journal"), json!(events).to_string(), server.read_log()] {
            assert!(!shown.contains("wide-key"), "{shown}");
        }
    }

    // The text binds the same rule again.
    let newest_rule = |name: &str| {
        let records = server.client().list("audit", 100, "");
        let is_wanted = |it: &&Value| it["target"].as_str().is_some_and(|it| it.starts_with(name));
        records.iter().find(is_wanted).and_then(|it| it["rule"].as_str()).expect(name).to_owned()
    };
    let again = admin.bind("own", &newest_rule("own").parse().expect("JSON")).ok();
    assert_eq!([&again["settings"], &again["mode"]], [&set["settings"], &set["mode"]]);

    // The largest binding, in characters that JSON doubles.
    let quotes = |count| "\"".repeat(count);
    let except = vec![format!("{}/**", quotes(509)); 4];
    let largest = rule(&format!("{}/**", quotes(509)), &"k".repeat(4_080));
    admin.bind("largest", &with(largest, json!({"mode": "off", "except": except}))).ok();
    let kept = newest_rule("largest");
    assert!(kept.parse::<Value>().is_ok() && kept.len() < 10 << 10, "{}", kept.len());
}

#[test]
#[ignore = "needs example policies"]
fn the_bad_requests_of_one_principal_cost_no_other() {
    for on_failure in ["closed", "open"] {
        let files = Files::new();
        let server = files.node().start();
        let [mut bad, mut good] =
            ["bad", "good"].map(|name| Credential::of(&server, "client", name, "pay/").at(&server));
        let mut admin = server.client();
        admin.push("hostile");
        admin
            .bind(
                "b",
                &with(
                    enforced("hostile", "pay/**", json!({"does": "slice"})),
                    json!({"on_failure": on_failure}),
                ),
            )
            .ok();
        let request = |name: &str, n, ticket| {
            with(
                ask(&format!("pay/{name}{n}"), &format!("c{n}"), HOUR_MS),
                json!({"metadata": {"ticket": ticket}}),
            )
        };
        for n in 0..20 {
            let granted = bad.acquire(&request("bad", n, "7")).status == 200;
            assert_eq!(granted, on_failure == "open", "{on_failure} {n}");
            assert_eq!(
                good.acquire(&request("good", n, "OPS-7")).ok()["policies"][0]["verdict"],
                "allow"
            );
        }
    }
}
