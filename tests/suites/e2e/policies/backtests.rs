//! Verdicts without effect: back-tests over recorded requests, and each guest's table of cases.

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Client, Value, ask, by_tier, guest_path, json, leasehold_bin, repository};

use super::{TTL_MS, guarded, plain, with_ticket};
use crate::configured;

fn backtest(client: &mut Client, policy: &str, body: &Value) -> Value {
    client.post(&format!("/v1/policies/{policy}/versions/1/backtest"), body).ok()
}

fn counts(allow: u64, deny: u64) -> Value {
    json!({"allow": allow, "deny": deny, "adjust": 0, "shed": 0, "failed": 0})
}

#[test]
#[ignore = "needs example policies"]
fn a_backtest_repeats_the_live_verdicts_and_shows_what_would_change() {
    let (_server, mut client) = guarded("client-quota", json!({"max_held": 3}));
    for who in ["a", "b"] {
        let names = [0, 1, 2, 3, 4].map(|n| format!("pay/{who}/{n}"));
        let live = names.each_ref().map(|name| client.acquire(&ask(name, who, TTL_MS)));
        assert_eq!(live.each_ref().map(|answer| answer.status), [200, 200, 200, 403, 403]);
        // Only the recording still knows the load that these verdicts came from.
        for (name, grant) in names.iter().zip(&live[..3]) {
            client.let_go(name, grant.token());
        }
    }
    client.acquire(&plain("elsewhere/x")).token();
    let revision = client.revision();

    let same = backtest(&mut client, "client-quota", &json!({"binding": "gate"}));
    assert_eq!([&same["recorded"], &same["evaluated"], &same["changed"]], [10, 10, 0], "{same}");
    assert_eq!([&same["before"], &same["after"]], [&counts(6, 4); 2]);

    let looser = json!({"binding": "gate", "settings": {"max_held": 4}});
    let looser = backtest(&mut client, "client-quota", &looser);
    assert_eq!([&looser["before"], &looser["after"]], [&counts(6, 4), &counts(10, 0)]);
    let changes = looser["changes"].as_array().expect("a list");
    let mut names: Vec<_> = changes.iter().filter_map(|it| it["resource"].as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["pay/a/3", "pay/a/4", "pay/b/3", "pay/b/4"]);
    assert_eq!(client.revision(), revision, "a back-test writes nothing");

    client.push("hostile");
    let traps = json!({"binding": "gate", "settings": {"does": "trap"}});
    assert_eq!(backtest(&mut client, "hostile", &traps)["after"]["failed"], 10);
    assert_eq!(client.policy_states("hostile"), ["ready"], "it quarantines nothing");
}

#[test]
fn the_recording_is_bounded_and_redacted_and_needs_no_binding() {
    let server = configured().flag("--policy-recording-max", 16).flag("--policy-redact", "client");
    let server = server.start();
    let mut client = server.client();
    client.push("required-metadata");
    for n in 0..20 {
        client.acquire(&with_ticket(&format!("pay/{n}"))).token();
    }
    client.acquire(&ask("pay/last", "secret-name", TTL_MS)).token();
    let body = json!({"settings": {"keys": ["ticket"]}});
    let report = backtest(&mut client, "required-metadata", &body);
    // One sample stands for the five requests that have left the ring.
    assert_eq!([&report["before"], &report["after"]], [&counts(17, 0), &counts(16, 1)]);
    assert_eq!(report["coverage"]["gaps"][0]["code"], "evicted");
    assert_eq!(report["changes"][0]["resource"], "pay/last");
    assert!(!report.to_string().contains("secret-name"), "{report}");
}

#[test]
#[ignore = "needs example policies"]
fn every_guest_passes_its_table_of_cases() {
    let mut tested = 0;
    for (folder, prefix) in [("plugins/policies", ""), ("plugins/examples", "example-")] {
        let entries = std::fs::read_dir(repository().join(folder));
        for entry in entries.expect("the folder is there").flatten() {
            let name = format!("{prefix}{}", entry.file_name().display());
            let name = name.replace("example-hostile", "hostile");
            let large = matches!(&*name, "example-javascript" | "example-python");
            let cases = entry.path().join("cases.json");
            if !entry.path().is_dir() || by_tier(large, false) {
                continue;
            }
            let mut command = clean_command(leasehold_bin());
            command.args(["policy", "test"]).arg(guest_path(&name)).arg("--cases").arg(cases);
            let output = command.args(large.then_some("--large")).output().expect("it runs");
            let said = text(&output.stdout) + &text(&output.stderr);
            assert!(output.status.success(), "{name}: {said}");
            tested += 1;
        }
    }
    assert!(tested >= by_tier(11, 13), "only {tested} tables were found");
}

#[test]
fn shadow_mode_counts_and_names_what_enforcing_refuses() {
    let server = crate::server();
    let mut client = server.client();
    let lease = client.open_lease("long", 60_000);
    let rules = [
        ("short", "ttl-limits", json!({"max_ttl_ms": 30_000})),
        ("ticket", "required-metadata", json!({})),
    ];
    for (name, policy, settings) in rules {
        let rule = json!({"policy": policy, "pattern": format!("{name}/**"), "settings": settings});
        for (n, mode, status) in [(1, "shadow", 200), (2, "enforce", 403)] {
            client.bind(name, &leasehold_harness::with(rule.clone(), json!({"mode": mode}))).ok();
            let resource = format!("{name}/{n}");
            let answer = if name == "short" {
                client.acquire(&leasehold_harness::ask_on(&resource, "long", &lease))
            } else {
                let token = client.acquire(&with_ticket(&resource)).token();
                client.post(
                    "/v1/renew-lock",
                    &json!({"resource": resource, "token": token, "ttl_ms": super::TTL_MS + 1}),
                )
            };
            assert_eq!(answer.status, status, "{name} {mode}");
            if mode == "enforce" {
                let problem = answer.problem(403, "policy_denied");
                assert_eq!(
                    (&problem["policy"], &problem["reason_code"]),
                    (&json!(policy), &json!("ttl_above_cap"))
                );
                continue;
            }
            let did = &client.get(&format!("/v1/bindings/{name}")).ok()["activity"];
            let tested = client
                .post(
                    &format!("/v1/policies/{policy}/versions/1/backtest"),
                    &json!({"binding": name}),
                )
                .ok();
            assert_eq!(
                (&did["verdicts"]["deny"], &tested["after"]["deny"]),
                (&json!(1), &json!(1)),
                "{name}"
            );
            for named in [&did["refused"][0], &tested["refused"][0]] {
                assert_eq!(
                    (&named["resource"], &named["outcome"]["code"]),
                    (&json!(resource), &json!("ttl_above_cap"))
                );
            }
        }
    }
}

#[test]
fn a_cap_names_the_policy_that_set_it() {
    let server = crate::server();
    let mut client = server.client();
    client.enforce("a", "required-metadata", "pay/**", json!({}));
    client.enforce("b", "ttl-limits", "pay/**", json!({"max_ttl_ms": super::TTL_MS}));
    let token = client.acquire(&with_ticket("pay/x")).token();
    let longer = json!({"resource": "pay/x", "token": token, "ttl_ms": super::TTL_MS + 1});
    assert_eq!(
        client.post("/v1/renew-lock", &longer).problem(403, "policy_denied")["policy"],
        "ttl-limits"
    );
    let batch = client.batch(&[leasehold_harness::with(longer, json!({"op": "renew"}))]);
    assert!(batch[0].to_string().contains(r#""policy":"ttl-limits""#), "{}", batch[0]);
}

#[test]
fn a_limit_on_the_hold_needs_renewals_and_can_be_tested_with_facts() {
    let server = crate::server();
    let mut client = server.client();
    let settings = json!({"max_hold_ms": 60_000});
    let rule = |on_renew: bool| json!({"policy": "ttl-limits", "pattern": "**", "settings": settings, "on_renew": on_renew});
    client.bind("hold", &rule(true)).ok();
    let refused = client.bind("hold", &rule(false)).problem(422, "invalid_policy");
    assert!(refused["detail"].to_string().contains("--on-renew"), "{refused}");

    let request = json!({"resource": "a", "operation": "renew"});
    let test = json!({"request": request, "settings": settings, "facts": {"held_ms": 60_001}});
    let tested = client.post("/v1/policies/ttl-limits/versions/1/test", &test).ok();
    assert_eq!(tested["outcome"]["code"], "held_too_long", "{tested}");

    client.acquire(&plain("pay/x")).token();
    let report = backtest(&mut client, "ttl-limits", &json!({"binding": "hold"}));
    assert_eq!(report["coverage"]["gaps"][0]["code"], "missing_facts", "{report}");

    // A back-test refuses what a binding could not say, in the same words.
    client.enforce("plain", "ttl-limits", "**", json!({}));
    for body in [
        json!({"binding": "hold", "on_renew": false}),
        json!({"binding": "plain", "settings": settings}),
    ] {
        let answer = client.post("/v1/policies/ttl-limits/versions/1/backtest", &body);
        assert_eq!(answer.problem(422, "invalid_policy")["detail"], refused["detail"]);
    }
    for flags in ["", "--binding plain --on-renew"] {
        let line = format!("leasehold policy backtest ttl-limits --set max_hold_ms=1m {flags}");
        assert!(super::shell(&server, &line).contains("No renewal was tested"), "{line}");
    }
}
