//! A rule holds at the moment of the grant.

use leasehold_harness::{Client, Server, Value, ask_on, enforced, json, padded_guest, with};

use super::{TTL_MS, force, plain, waiter};
use crate::cli::expect_ok;

const ONCE_A_DAY: &str = "now - previous.ended >= duration('20h')";
const AFTER_A_RELEASE: &str = "previous.how in ['', 'released'] && now >= previous.ended";

fn rule(client: &mut Client, domain: &str, rule: &str) {
    client.enforce(domain, "cel", &format!("{domain}/**"), json!({"rules": [rule]}));
}

fn release_and_acquire(client: &mut Client, resource: &str) -> Value {
    let token = client.acquire(&plain(resource)).token();
    let release = json!({"op": "release", "resource": resource, "token": token});
    client.batch(&[release, with(plain(resource), json!({"op": "acquire"}))]).remove(1)
}

/// One node serves all, because each node would compile the policy anew.
#[test]
fn rules_see_the_state_at_the_grant() {
    let server = crate::server();
    let mut client = server.client();
    once_a_day(&server, &mut client);
    time_is_that_of_the_turn(&server, &mut client);
    the_head_is_not_punished(&server, &mut client);
    an_outdated_verdict_fails_nothing(&server, &mut client);
    the_reader_that_ends_last_is_previous(&server, &mut client);
    a_cap_by_the_queue_holds_at_the_turn(&server, &mut client);
}

fn once_a_day(server: &Server, client: &mut Client) {
    rule(client, "daily", ONCE_A_DAY);
    let token = client.acquire(&plain("daily/job")).token();
    let asked = |n| with(waiter("daily/job", &format!("w{n}")), json!({"request_id": "r"}));
    let mut waiting = Vec::from([1, 2].map(|n| server.enqueue(&asked(n), n)));
    // The first one has two attempts open.
    waiting.push(server.enqueue(&asked(1), 2));
    client.let_go("daily/job", token);
    for mut one in waiting {
        assert_eq!(one.finish().problem(403, "policy_denied")["binding"], "daily");
    }
    assert_eq!(client.lock("daily/job")["last_token"], token);
    assert_eq!(release_and_acquire(client, "daily/batch")["status"], 403);
}

fn time_is_that_of_the_turn(server: &Server, client: &mut Client) {
    rule(client, "late", "waited == duration('0s')");
    let token = client.acquire(&plain("late/x")).token();
    let mut waiting = server.enqueue(&waiter("late/x", "w"), 1);
    client.acquire(&with(plain("late/x"), json!({"wait_ms": 5}))).problem(409, "wait_timeout");
    client.let_go("late/x", token);
    waiting.finish().problem(403, "policy_denied");
}

fn the_head_is_not_punished(server: &Server, client: &mut Client) {
    let token = client.acquire(&plain("queue/x")).token();
    let [mut head, mut next] =
        [1, 2].map(|n| server.enqueue(&waiter("queue/x", &format!("w{n}")), n));
    client.enforce("shed", "load-shedding", "queue/**", json!({"max_inflight_percent": 0}));
    rule(client, "queue", "load.queue_depth == 0");
    next.finish().problem(403, "policy_denied");
    client.let_go("queue/x", token);
    head.finish().token();
}

fn an_outdated_verdict_fails_nothing(server: &Server, client: &mut Client) {
    rule(client, "hot", AFTER_A_RELEASE);
    assert_eq!(release_and_acquire(client, "hot/batch")["status"], 200);

    let token = client.acquire(&plain("hot/part")).token();
    let part = |wait_ms: u64| {
        with(plain("hot/part"), json!({"request_id": "r", "keep_place": true, "wait_ms": wait_ms}))
    };
    client.acquire(&part(1)).problem(409, "wait_timeout");
    client.let_go("hot/part", token);
    client.acquire(&part(0)).token();

    let cycle = || {
        let mut client = server.client();
        for _ in 0..40 {
            let token = client
                .acquire(&with(plain("hot/pool"), json!({"mode": "shared", "permits": 6})))
                .token();
            client.let_go("hot/pool", token);
            let tried = client.acquire(&plain("hot/lock"));
            match tried.status {
                409 => {}
                _ => client.let_go("hot/lock", tried.token()),
            }
        }
    };
    std::thread::scope(|scope| {
        let callers: Vec<_> = (0..6).map(|_| scope.spawn(cycle)).collect();
        while !callers.iter().all(|caller| caller.is_finished()) {
            rule(client, "hot", AFTER_A_RELEASE);
        }
    });
}

fn the_reader_that_ends_last_is_previous(server: &Server, client: &mut Client) {
    let [first, second] = [(); 2]
        .map(|()| client.acquire(&with(plain("hot/read"), json!({"mode": "shared"}))).token());
    let mut writer = server.enqueue(&waiter("hot/read", "w"), 1);
    client.let_go("hot/read", second);
    force(client, "hot/read", first);
    writer.finish().problem(403, "policy_denied");
}

fn a_cap_by_the_queue_holds_at_the_turn(server: &Server, client: &mut Client) {
    let cap = json!({"max_ttl": "load.queue_depth > 0 ? duration('50s') : duration('1h')"});
    client.enforce("fair", "cel", "fair/**", cap.clone());
    let mut token = client.acquire(&plain("fair/x")).token();
    let waiting = [1, 2, 3].map(|n| server.enqueue(&waiter("fair/x", &format!("w{n}")), n));
    let terms = [(TTL_MS, "allow"), (50_000, "adjust"), (TTL_MS, "allow")];
    for (turn, (mut next, (ttl_ms, verdict))) in waiting.into_iter().zip(terms).enumerate() {
        if turn == 2 {
            // A changed binding decides anew.
            client.enforce("fair", "cel", "fair/**", cap.clone());
        }
        client.let_go("fair/x", token);
        let grant = next.finish();
        assert_eq!(grant.ok()["ttl_ms"], ttl_ms, "turn {turn}");
        assert_eq!(grant.ok()["policies"][0]["verdict"], verdict, "turn {turn}");
        token = grant.token();
    }
}

#[test]
fn an_edit_of_a_large_policy_costs_no_waiter_its_place() {
    let server = crate::configured().env("LEASEHOLD_LARGE_POLICIES", "true".as_ref()).start();
    let mut client = server.client();
    client.upload("large", &padded_guest("ttl-limits", 1 << 20)).ok();
    let mut token = client.acquire(&plain("pay/x")).token();
    let waiting: Vec<_> =
        (1..=200).map(|n| server.enqueue(&waiter("pay/x", &format!("w{n}")), n)).collect();
    client.enforce("cap", "large", "pay/**", json!({}));
    for mut next in waiting {
        client.let_go("pay/x", token);
        token = next.finish().token();
    }
}

#[test]
fn a_waiter_gets_the_cap_of_its_turn() {
    let server = crate::server();
    let mut client = server.client();
    let token = client.acquire(&plain("pay/x")).token();
    let lease = client.open_lease("leased", TTL_MS);
    let mut on_lease =
        server.enqueue(&with(ask_on("pay/x", "leased", &lease), json!({"wait_ms": 60_000})), 1);
    let mut before_cap = server.enqueue(&waiter("pay/x", "w1"), 2);
    client.enforce("cap", "ttl-limits", "pay/**", json!({"max_ttl_ms": 50_000}));
    assert_eq!(on_lease.finish().problem(403, "policy_denied")["reason_code"], "ttl_above_cap");
    client.let_go("pay/x", token);
    let capped = before_cap.finish();
    assert_eq!(capped.ok()["ttl_ms"], 50_000);

    let mut under_cap = server.enqueue(&waiter("pay/x", "w2"), 1);
    expect_ok(&server, &["policy", "unbind", "cap"]);
    client.let_go("pay/x", capped.token());
    assert_eq!(under_cap.finish().ok()["ttl_ms"], TTL_MS);
}

#[test]
fn a_lowered_quota_admits_only_so_many_of_those_who_are_called_together() {
    let server = crate::server();
    let mut client = server.client();
    let token = client.acquire(&plain("pay/x")).token();
    let reader = with(waiter("pay/x", "w"), json!({"mode": "shared"}));
    let mut waiting: Vec<_> = (1..=8).map(|n| server.enqueue(&reader, n)).collect();
    client.enforce("quota", "client-quota", "pay/**", json!({"max_held": 3}));
    client.let_go("pay/x", token);
    let mut statuses: Vec<_> = waiting.iter_mut().map(|one| one.finish().status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 200, 403, 403, 403, 403, 403]);
}

#[test]
fn only_a_verdict_that_can_change_costs_a_second_entry() {
    let server = crate::server();
    let mut client = server.client();
    client.upload("own", &padded_guest("ttl-limits", 1)).ok();
    client.enforce("known", "ttl-limits", "known/**", json!({}));
    client.enforce("uploaded", "own", "uploaded/**", json!({}));
    client.enforce("opted", "own", "opted/**", json!({}));
    expect_ok(&server, &["policy", "bind", "opted", "--on-turn=false"]);
    assert!(expect_ok(&server, &["policy", "export"]).contains("on_turn = false"));
    for (resource, is_one_entry) in
        [("free/x", true), ("known/x", true), ("opted/x", true), ("uploaded/x", false)]
    {
        let token = client.acquire(&plain(resource)).token();
        let mut waiting = server.enqueue(&waiter(resource, "w"), 1);
        client.enforce("elsewhere", "ttl-limits", "elsewhere/**", json!({}));
        client
            .bind("shadow", &with(enforced("own", "**", json!({})), json!({"mode": "shadow"})))
            .ok();
        let released = client.release(resource, token).revision();
        assert_eq!(waiting.finish().revision() == released, is_one_entry, "{resource}");
    }
}
