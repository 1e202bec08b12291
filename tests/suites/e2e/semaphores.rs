//! Semaphores over HTTP: slots, the queue, what readers see, and what is refused.

use leasehold_harness::{Value, ask, eventually, json, with};

use crate::{configured, server};

pub(crate) fn permit(client: &str, permits: u16) -> Value {
    with(ask("pool", client, 60_000), json!({"mode": "shared", "permits": permits}))
}

fn in_batch(client: &str, permits: u16) -> Value {
    with(permit(client, permits), json!({"op": "acquire"}))
}

#[test]
fn a_batch_takes_permits_up_to_the_limit_and_its_repeat_takes_no_more() {
    let mut server = server();
    let operations = ["1", "2", "3"].map(|id| with(in_batch("a", 2), json!({"request_id": id})));
    let before = server.client().acquire(&ask("before", "a", 60_000)).token();
    for _ in 0..2 {
        let results = server.client().batch(&operations);
        for slot in 0..2 {
            assert_eq!(results[slot]["grant"]["slot"], slot, "{results:?}");
            assert_eq!(results[slot]["grant"]["permits"], 2, "{results:?}");
        }
        assert_eq!(results[2]["problem"]["code"], "held", "{results:?}");
        assert_eq!(server.client().holders("pool"), [before + 1, before + 2]);
        server.crash_and_restart();
    }
    let release = json!({"op": "release", "resource": "pool", "token": before + 1});
    let results = server.client().batch(&[release, in_batch("b", 2)]);
    assert_eq!(results[1]["grant"]["slot"], 0, "{results:?}");
}

#[test]
fn a_waiter_gets_the_slot_that_is_freed_and_readers_see_it() {
    let server = server();
    let mut client = server.client();
    let first = client.acquire(&permit("a", 2));
    assert_eq!(first.header("fencing-token"), None);
    assert_eq!(first.ok()["slot"], 0);
    assert_eq!(client.acquire(&permit("b", 2)).ok()["slot"], 1);
    let full = client.acquire(&permit("c", 2)).problem(409, "held");
    assert_eq!(full["detail"], "the permits of the semaphore `pool` are held by 2 clients");

    let mut waiter = server.enqueue(&permit("c", 2), 1);
    let why = client.get("/v1/lock/why?resource=pool&client_id=c").ok();
    assert_eq!(why["explanation"], "client c waits first in line; 2 of 2 permits are taken");
    assert_eq!(why["waiter"]["permits"], 2);
    assert_eq!(client.get("/v1/lock?resource=pool").ok()["queue"][0]["permits"], 2);
    let page = client.get("/ui/lock?resource=pool").to_string();
    assert!(page.contains("<td>Limit of 2</td>"), "{page}");

    let token = first.token();
    client.let_go("pool", token);
    assert_eq!(waiter.finish().ok()["slot"], 0);
    let slots = json!([
        {"slot": 1, "token": token + 1, "permits": 2},
        {"slot": 0, "token": token + 2, "permits": 2},
    ]);
    let lock = client.get("/v1/lock?resource=pool").ok();
    assert_eq!(lock["semaphore"], json!({"permits": 2, "used": 2, "slots": slots}));
    let page = client.get("/ui/lock?resource=pool").to_string();
    assert!(page.contains("2 of 2 permits taken") && page.contains("Slot 1"), "{page}");
    let exports = [("locks", ",permits\r\n", ",2\r\n"), ("history", ",permits,slot,", ",,2,0,")];
    for (file, head, row) in exports {
        let export = client.get(&format!("/ui/{file}.csv")).to_string().replace('"', "");
        assert!(export.contains(head), "{export}");
        assert!(export.contains(row), "{export}");
    }
}

#[test]
fn slots_and_their_history_survive_a_restart() {
    let mut server = server();
    let tokens = ["a", "b", "c"].map(|holder| server.client().acquire(&permit(holder, 3)).token());
    server.client().let_go("pool", tokens[1]);
    server.crash_and_restart();
    assert_eq!(server.client().acquire(&permit("d", 3)).ok()["slot"], 1);
    server.stop_and_restart();
    assert_eq!(server.client().acquire(&permit("e", 3)).json()["code"], "held");
    let ended = &server.client().get(&format!("/v1/grants?token={}", tokens[1])).ok()["items"][0];
    assert_eq!((&ended["slot"], &ended["permits"]), (&json!(1), &json!(3)), "{ended}");
}

#[test]
fn wrong_permits_are_named_and_nothing_is_held() {
    let server = server();
    let mut client = server.client();
    for wrong in [json!(0), json!(1_025), json!(65_537), json!(-1), json!(1.5), json!("2")] {
        let answer = client.acquire(&with(permit("a", 2), json!({"permits": wrong})));
        assert_eq!((answer.status, &answer.json()["field"]), (400, &json!("permits")), "{answer}");
    }
    let exclusive = client.acquire(&with(permit("a", 2), json!({"mode": "exclusive"})));
    assert_eq!(
        exclusive.json()["detail"],
        "`mode` is exclusive, but a semaphore (`permits` 2) needs the mode shared"
    );
    for (wrong, field) in [
        (json!({"op": "acquire", "permits": 0}), "operations[1].permits"),
        (json!({"op": "acquire", "permits": 65_537}), "operations[1].permits"),
        (json!({"op": "acquire", "mode": "exclusive"}), "operations[1].mode"),
    ] {
        let operations = [in_batch("a", 2), with(permit("a", 2), wrong)];
        let answer = client.post("/v1/batch", &json!({"operations": operations}));
        assert_eq!(answer.problem(400, "invalid_request")["field"], field);
    }
    let release = json!({"op": "release", "resource": "pool", "token": 1, "permits": 2});
    let answer = client.post("/v1/batch", &json!({"operations": [release]}));
    assert_eq!(answer.problem(400, "invalid_request")["field"], "operations[0].permits");
    assert_eq!(client.get("/v1/lock?resource=pool").ok()["state"], "free");
}

#[test]
fn the_wait_of_a_standby_does_not_count_for_the_alert() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("leader", "a", 60_000)).token();
    let standby = json!({"metadata": {"leasehold.election": "true"}});
    let _standby = server.enqueue(&with(ask("leader", "b", 60_000), standby), 1);
    let mut is_zero =
        || client.get("/metrics").to_string().contains("\nleasehold_oldest_waiter_age_seconds 0\n");
    eventually("the gauge is there", || {
        server
            .client()
            .get("/metrics")
            .to_string()
            .contains("\nleasehold_oldest_waiter_age_seconds ")
    });
    let other = server.enqueue(&ask("leader", "c", 60_000), 2);
    eventually("an ordinary waiter counts", || !is_zero());
    drop(other);
    eventually("the older standby does not", is_zero);
}

#[test]
fn standbys_beyond_a_full_queue_raise_no_warning() {
    let server = crate::configured().flag("--queue-max", 1).start();
    let mut client = server.client();
    let standby = json!({"wait_ms": 60_000, "metadata": {"leasehold.election": "true"}});
    let ordinary = json!({"wait_ms": 60_000});
    for (resource, terms) in [("election/leader", standby), ("jobs/nightly", ordinary)] {
        client.acquire(&ask(resource, "holder", 3_600_000)).token();
        let request = with(ask(resource, "waiter", 60_000), terms);
        let _first = server.enqueue(&request, 1);
        for _ in 0..20 {
            client.acquire(&request).problem(429, "shed");
        }
    }

    eventually("the others do", || client.concern("always_shed").is_some());
    let attention = client.get("/v1/attention").ok().to_string();
    assert!(!attention.contains("election"), "{attention}");
    assert_eq!(client.get("/v1/health").ok()["shed"], 20);
}

#[test]
fn a_candidate_that_is_shed_for_another_reason_raises_a_warning() {
    let server = crate::configured().flag("--client-grants-max", 1).start();
    let mut client = server.client();
    client.acquire(&ask("other", "a", 3_600_000)).token();
    let standby = json!({"wait_ms": 60_000, "metadata": {"leasehold.election": "true"}});
    let request = with(ask("election/leader", "a", 60_000), standby);
    for _ in 0..20 {
        client.acquire(&request).problem(429, "shed");
    }
    eventually("nobody leads, and it says so", || client.concern("always_shed").is_some());
}

#[test]
fn a_waiter_that_has_hung_up_keeps_its_place_but_no_free_permit() {
    let server = configured().flag("--claim-window-ms", 3_600_000).start();
    let mut client = server.client();
    client.acquire(&permit("a", 2)).token();
    let second = client.acquire(&permit("b", 2)).token();
    let impatient = with(permit("c", 2), json!({"request_id": "1"}));
    drop(server.enqueue(&impatient, 1));
    eventually("it is away", || client.lock("pool")["queue"][0]["attached"] == false);

    client.let_go("pool", second);
    let passing = client.acquire(&permit("d", 2)).token();

    let _later = server.enqueue(&permit("e", 2), 2);
    let mut returned = server.enqueue(&impatient, 2);
    eventually("it is back", || client.lock("pool")["queue"][0]["attached"] == true);
    client.let_go("pool", passing);
    assert_eq!(returned.finish().token(), passing + 1);
}
