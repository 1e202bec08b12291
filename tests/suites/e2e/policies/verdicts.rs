//! The verdicts of bindings: each attempt counts once, and the counts outlive the node.

use leasehold_harness::{Client, Server, Value, enforced, json, with};

use super::{bind_cel, caller, closed_server, force, plain, waiter, with_ticket};

fn counts(allow: u64, adjust: u64, deny: u64) -> Value {
    json!({"allow": allow, "adjust": adjust, "deny": deny, "shed": 0, "failed": 0})
}

fn of_revision(client: &mut Client, binding: &str) -> Value {
    client.get(&format!("/v1/bindings/{binding}")).ok()["activity"]["verdicts"].take()
}

/// One node serves all, because each node would compile the policy anew.
#[test]
fn shadow_mode_counts_what_enforcing_does() {
    let server = crate::server();
    let mut client = server.client();
    for mode in ["enforce", "shadow"] {
        a_waiter_counts_once(&server, &mut client, mode);
        a_denial_at_the_turn_counts(&server, &mut client, mode);
    }
}

fn a_waiter_counts_once(server: &Server, client: &mut Client, mode: &str) {
    let domain = format!("cap-{mode}");
    let lock = format!("{domain}/x");
    let cap = "load.queue_depth > 0 ? duration('50s') : duration('1h')";
    bind_cel(client, &domain, mode, json!({"max_ttl": cap}));
    let mut token = client.acquire(&plain(&lock)).token();
    for mut next in [1, 2, 3].map(|n| server.enqueue(&waiter(&lock, &format!("w{n}")), n)) {
        client.let_go(&lock, token);
        token = next.finish().token();
    }
    assert_eq!(of_revision(client, &domain), counts(2, 2, 0), "{mode}");
    let labels = [("binding", domain.as_str()), ("mode", mode)];
    assert_eq!(client.get("/metrics").total("leasehold_binding_verdicts_total", &labels), 4);
}

fn a_denial_at_the_turn_counts(server: &Server, client: &mut Client, mode: &str) {
    let domain = format!("turn-{mode}");
    let lock = format!("{domain}/x");
    bind_cel(client, &domain, mode, json!({"rules": ["previous.how != 'forced'"]}));
    let token = client.acquire(&plain(&lock)).token();
    let mut waiting = server.enqueue(&waiter(&lock, "w"), 1);
    force(client, &lock, token);
    assert_eq!(waiting.finish().status, if mode == "shadow" { 200 } else { 403 });
    assert_eq!(of_revision(client, &domain), counts(1, 0, 1), "{mode}");
    let denial = &client.get(&format!("/v1/bindings/{domain}")).ok()["denials"][0];
    assert_eq!([&denial["occasion"], &denial["facts"]["previous"]["how"]], ["turn", "forced"]);
}

#[test]
fn the_counts_outlive_a_restart_and_stay_in_their_scope() {
    let (mut server, _secrets) = closed_server();
    let mut client = server.client();
    let ticket = enforced("required-metadata", "pay/**", json!({"keys": ["ticket"]}));
    client.bind("ticket", &with(ticket.clone(), json!({"mode": "shadow"}))).ok();
    client.enforce("foreign", "required-metadata", "hr/**", json!({"keys": ["ticket"]}));
    client.acquire(&plain("pay/1")).token();
    client.acquire(&plain("pay/2")).token();
    client.bind("ticket", &ticket).ok();
    client.acquire(&with_ticket("pay/3")).token();
    client.acquire(&plain("pay/4")).problem(403, "policy_denied");
    client.acquire(&plain("hr/1")).problem(403, "policy_denied");
    let own = json!({"name": "ticket", "enforced": counts(1, 0, 1), "shadow": counts(0, 0, 2)});

    // The first reading has the short steps in memory, and the second the journal's file.
    for is_restarted in [false, true] {
        if is_restarted {
            server.stop_and_restart();
        }
        let mut client = server.client();
        let all = client.get("/v1/verdicts").ok();
        assert_eq!(all["window"]["step_ms"] == 60_000, is_restarted);
        assert_eq!(all["bindings"][1], own);
        let steps = all["enforced"].as_array().expect("a list");
        let denied: u64 = steps.iter().filter_map(|step| step["deny"].as_u64()).sum();
        assert_eq!(client.get("/v1/refusals").ok()["reasons"][0]["count"], denied);
        assert_eq!(client.get("/v1/verdicts?binding=ticket").ok()["bindings"], json!([own]));

        let of_team =
            caller(&server, &format!("team-{is_restarted}"), &["pay/"]).get("/v1/verdicts").ok();
        assert_eq!(of_team["bindings"], json!([own]));
        assert!(!of_team.to_string().contains("foreign"), "{of_team}");

        let binding = client.get("/v1/bindings/ticket").ok();
        assert_eq!(binding["activity"]["verdicts"], counts(1, 0, 1));
        assert_eq!(binding["coverage"]["gaps"], json!([]));
        assert_eq!(binding["coverage"]["more_refused"], u64::from(is_restarted));
    }

    // A new binding of the same name starts without verdicts, but the sums keep those that were given.
    let mut client = server.client();
    client.call("DELETE", "/v1/bindings/ticket", &[("If-Match", "*")], b"").ok();
    client.bind("ticket", &ticket).ok();
    let denied = |verdicts: &Value| -> u64 {
        let steps = verdicts["enforced"].as_array().expect("a list");
        steps.iter().filter_map(|step| step["deny"].as_u64()).sum()
    };
    let of_new = client.get("/v1/verdicts?binding=ticket").ok();
    assert_eq!((&of_new["bindings"], denied(&of_new)), (&json!([]), 0));
    let all = client.get("/v1/verdicts").ok();
    assert_eq!((all["bindings"].as_array().map(Vec::len), denied(&all)), (Some(1), 2), "{all}");
}
