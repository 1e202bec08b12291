//! A forwarded request gets the same answer as a direct one.

use super::*;
use crate::testing::{Alone, Leader, TIMEOUT, alone, from_peer, starting};
use bytes::Bytes;
use leasehold_node::{ChangeKind, Watch, WatchFilter, Watched};
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

fn acquire() -> Forwarded {
    from_peer("POST", "/v1/acquire-lock", r#"{"resource":"r","client_id":"c","ttl_ms":60000}"#)
}

async fn exchange(alone: &Alone, request: Forwarded) -> (u16, Value) {
    let answer = alone.answer_peer(request).await;
    (answer.status, serde_json::from_slice(&answer.body).expect("JSON"))
}

fn is_problem(reply: &(u16, Value), status: u16, code: &str) {
    assert_eq!((reply.0, reply.1["code"].as_str()), (status, Some(code)), "{reply:?}");
}

#[actix_web::test]
async fn a_method_that_the_path_does_not_take_is_refused() {
    let alone = alone(Leader::Here).await;
    let answer = alone.answer_peer(from_peer("GET", "/v1/batch", "")).await;
    assert_eq!(answer.status, 405);
    assert!(answer.headers.contains(&("allow".to_owned(), b"POST".to_vec())));
    is_problem(&exchange(&alone, from_peer("GET", "/livez", "")).await, 404, "not_found");
    is_problem(&exchange(&alone, from_peer("GET", "/v1/watch", "")).await, 404, "not_found");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn what_another_node_passes_on_is_answered_as_here() {
    let alone = alone(Leader::Here).await;
    let mut sent = acquire();
    sent.headers = vec![("idempotency-key".to_owned(), b"k1".to_vec())];
    let first = alone.answer_peer(sent.clone()).await;
    let shape: Value = serde_json::from_slice(&first.body).expect("JSON");
    assert_eq!(first.status, 200);
    let token = ("fencing-token".to_owned(), shape["token"].to_string().into_bytes());
    assert!(first.headers.contains(&token), "{:?}", first.headers);
    let again = exchange(&alone, sent).await;
    assert_eq!((again.0, &again.1["token"]), (200, &shape["token"]), "the key was read");
    let held = exchange(&alone, acquire()).await;
    is_problem(&held, 409, "held");
    let lease = format!("/v1/leases/{}", shape["lease_id"].as_str().expect("an id"));
    let (status, found) = exchange(&alone, from_peer("GET", &lease, "")).await;
    assert_eq!((status, &found["lease_id"]), (200, &shape["lease_id"]));
    let families = alone.app.registry.gather();
    let count = families.iter().find(|family| family.name() == "leasehold_http_forwarded_in_total");
    let count = count.expect("registered").get_metric()[0].get_counter().get_value();
    assert_eq!(count as u64, 4);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn what_is_promised_counts_from_the_first_receipt() {
    let alone = alone(Leader::Here).await;
    let elapsed = Duration::from_secs(10);
    let (status, grant) = exchange(&alone, Forwarded { elapsed, ..acquire() }).await;
    assert_eq!(status, 200);
    // 70 s from the sending, less 10 % and 20 ms.
    let valid = grant["valid_for_ms"].as_u64().expect("a number");
    assert!(valid >= 62_980, "{valid}");
    assert!(grant["waited_ms"].as_u64().expect("a number") >= 10_000);
    assert!(grant["expires_in_ms"].as_u64().expect("a number") <= 60_000);
    let late = Forwarded {
        remaining: Some(Duration::ZERO),
        body: Bytes::from_static(br#"{"resource":"s","client_id":"c","ttl_ms":60000}"#),
        ..acquire()
    };
    is_problem(&exchange(&alone, late).await, 503, "overloaded");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn the_role_counts_here_as_well() {
    let alone = alone(Leader::Here).await;
    let viewer = Forwarded { role: "viewer".to_owned(), ..acquire() };
    is_problem(&exchange(&alone, viewer).await, 403, "forbidden");
    is_problem(&exchange(&alone, from_peer("GET", "/v1/audit", "")).await, 403, "forbidden");
    for garbled in [
        Forwarded { role: "root".to_owned(), ..acquire() },
        Forwarded { principal: String::new(), ..acquire() },
        Forwarded { method: "G T".to_owned(), ..acquire() },
        Forwarded { target: "no path".to_owned(), ..acquire() },
        Forwarded { headers: vec![("a b".to_owned(), Vec::new())], ..acquire() },
    ] {
        is_problem(&exchange(&alone, garbled).await, 500, "internal");
    }
    alone.app.bounds.drain();
    is_problem(&exchange(&alone, acquire()).await, 503, "shutting_down");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn nothing_is_passed_on_a_second_time() {
    let mut alone = alone(Leader::Silent(7)).await;
    let answer = alone.answer_peer(acquire()).await;
    assert_eq!(answer.status, 503);
    let shape: Value = serde_json::from_slice(&answer.body).expect("JSON");
    assert_eq!(shape["code"], "no_leader");
    assert!(answer.headers.contains(&("leasehold-leader".to_owned(), b"7".to_vec())));
    assert_eq!(alone.events.try_recv().ok(), None);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_node_that_is_not_ready_is_one_that_does_not_lead() {
    let alone = starting([Leader::Here]).await;
    is_problem(&exchange(&alone, acquire()).await, 503, "no_leader");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_dropped_application_gives_no_answer() {
    let alone = alone(Leader::Here).await;
    let (node, inbound) = (alone.app.node.clone(), Peers(Arc::downgrade(&alone.app)));
    drop(alone);
    assert_eq!(inbound.answer(acquire()).await.status, 503);
    node.shutdown().await;
}

/// Waits for a change of a kind.
async fn until(watch: &mut Watch, wanted: impl Fn(&ChangeKind) -> bool) {
    loop {
        let reply = timeout(TIMEOUT, watch.next()).await.expect("in time").expect("it is read");
        let Watched::Changes(changes) = reply else { panic!("no gap") };
        if changes.iter().any(|change| wanted(&change.kind)) {
            return;
        }
    }
}

#[actix_web::test]
async fn a_waiter_whose_client_is_gone_leaves_the_line() {
    let alone = alone(Leader::Here).await;
    let (status, _) = exchange(&alone, acquire()).await;
    assert_eq!(status, 200);
    let node = &alone.app.node;
    let mut watch = node.watch(WatchFilter::All, None).await.expect("it leads");
    let body = r#"{"resource":"r","client_id":"d","ttl_ms":60000,"wait_ms":60000}"#;
    let waiting = alone.answer_peer(from_peer("POST", "/v1/acquire-lock", body));
    let waiting = tokio::spawn(waiting);
    until(&mut watch, |kind| matches!(kind, ChangeKind::Queued { .. })).await;
    waiting.abort();
    until(&mut watch, |kind| matches!(kind, ChangeKind::Left { .. })).await;
    node.shutdown().await;
}
