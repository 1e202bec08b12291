//! A team binds policies to its own names, and cannot get round an admin's.

use leasehold_harness::{ask, enforced, json, with};

use crate::{Credential, Files, HOUR_MS};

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
