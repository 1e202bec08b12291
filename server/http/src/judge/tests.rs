//! No route grants without the policies.

use super::*;
use crate::route::{Gives, Mark, Route};
use crate::testing::{Alone, api, exchange, from_peer, ready_for_policies};
use actix_web::test::TestRequest;
use futures_util::FutureExt as _;
use leasehold_convert::from_wire::{self, Rules};
use leasehold_node::{Call, Forwarded};
use leasehold_wire::api::{BatchResults, PolicyInput, PolicyOperation, PolicyRequest};

/// Sets a key to a byte. A binding that cannot be read refuses every acquire.
async fn write(alone: &Alone, key: &str) {
    let (node, writes) = (&alone.app.node, vec![(key, Some([0].into()))]);
    node.write_catalog(Call::now(), node.catalog_version(), writes, None).await.expect("it leads");
}

const UNREADABLE: &str = "binding/b";

/// A granting route with another shape needs its body here.
const BODIES: [&str; 2] = [
    r#"{"resource":"r","client_id":"c","ttl_ms":90000,"mode":"shared"}"#,
    r#"{"operations":[
        {"op":"acquire","resource":"r","client_id":"c","ttl_ms":90000,"mode":"shared"}]}"#,
];

/// Sends every body to a route. Returns whether it granted.
async fn grants(alone: &Alone, route: &Route, forwarded: bool) -> bool {
    let last_token = async || alone.app.node.stats().await.expect("it runs").last_token;
    let (before, path) = (last_token().await, route.path.replace("{id}", "0a"));
    for body in BODIES {
        if forwarded {
            let request = from_peer(route.method.as_str(), &path, body);
            alone.answer_peer(Forwarded { role: "admin".to_owned(), ..request }).await;
        } else {
            let request = TestRequest::with_uri(&path).method(route.method.clone());
            exchange(alone, request.set_payload(body)).await;
        }
    }
    last_token().await > before
}

#[actix_web::test]
async fn every_route_that_grants_asks_the_policies() {
    let (control, guarded) = (ready_for_policies().await, ready_for_policies().await);
    write(&guarded, UNREADABLE).await;
    for route in api().filter(|route| route.gives == Gives::Json) {
        for forwarded in [false, true] {
            assert_eq!(
                grants(&control, route, forwarded).await,
                route.is(Mark::Grants),
                "{}",
                route.path
            );
            assert!(!grants(&guarded, route, forwarded).await, "{}", route.path);
        }
    }
    control.app.node.shutdown().await;
    guarded.app.node.shutdown().await;
}

#[actix_web::test]
async fn other_keys_of_the_catalog_do_not_turn_the_policies_on() {
    let alone = ready_for_policies().await;
    for (key, judged) in [("other", false), (UNREADABLE, true)] {
        write(&alone, key).await;
        assert!(alone.app.judge.may_have_policies().expect("it leads"), "the change is unread");
        alone.app.policies.sync().await.expect("it is read");
        assert_eq!(alone.app.judge.may_have_policies().expect("it leads"), judged);
    }
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_repeat_is_not_judged_and_a_batch_keeps_its_order_around_refusals() {
    let alone = ready_for_policies().await;
    let post = async |path, body: String| {
        exchange(&alone, TestRequest::post().uri(path).set_payload(body)).await
    };
    let fields =
        |id| format!(r#""resource":"{id}","request_id":"{id}","client_id":"c","ttl_ms":90000"#);
    let acquire = async |id| post("/v1/acquire-lock", format!("{{{}}}", fields(id))).await.status;
    assert_eq!(acquire("old").await, 200);
    write(&alone, UNREADABLE).await;
    assert_eq!([acquire("old").await, acquire("new").await], [200, 503]);

    let [new, old] = ["new", "old"].map(|id| format!(r#"{{"op":"acquire",{}}}"#, fields(id)));
    let release = r#"{"op":"release","resource":"old","token":9}"#;
    let response =
        post("/v1/batch", format!(r#"{{"operations":[{new},{old},{new},{release}]}}"#)).await;
    let BatchResults { results, .. } = serde_json::from_slice(&response.body).expect("results");
    assert_eq!(results.iter().map(|it| it.status).collect::<Vec<_>>(), [503, 200, 503, 409]);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_policy_is_told_the_request_and_the_load_as_they_are() {
    let alone = ready_for_policies().await;
    let (judge, node, call) = (&alone.app.judge, &alone.app.node, Call::now());
    let json = |resource: &str, client: &str| {
        let rest = r#""ttl_ms":600000,"wait_ms":60000,"metadata":{"k":"v"}"#;
        format!(r#"{{"resource":"{resource}","client_id":"{client}",{rest}}}"#)
    };
    let ask = |resource, client| {
        let body = json(resource, client);
        let shape = leasehold_wire::api::parse(body.as_bytes()).expect("an acquire");
        let rules = Rules::new(alone.app.access.anonymous.sender(), node);
        from_wire::acquire(shape, None, &rules).expect("it is valid").0
    };
    let wait = leasehold_node::Wait { ms: 60_000, shed_early: false };
    let acquire = |resource, client| judge.judged(call, ask(resource, client), wait);
    acquire("pay/x", "holder").await.expect("it is free");
    let mut waiter = Box::pin(acquire("pay/x", "a"));
    assert!((&mut waiter).now_or_never().is_none());
    acquire("own/1", "a").await.expect("it is free");
    let mut unapplied = Box::pin(acquire("own/2", "a"));
    // It counts the same if the log's thread is quick enough to apply it.
    let _ = (&mut unapplied).now_or_never();

    write(&alone, UNREADABLE).await;
    alone.app.policies.sync().await.expect("it is read");
    let chain =
        alone.app.policies.engine.chain("pay/x", PolicyOperation::Acquire).expect("a chain");
    let PolicyInput { request: told, load } =
        judge.of_acquire((call, &chain), &ask("pay/x", "a"), 60_000, |_| 0).input;
    let asked: PolicyRequest = serde_json::from_str(&json("pay/x", "a")).expect("a request");
    let received_ms = told.received_ms;
    assert_eq!(told, PolicyRequest { domain: "pay".into(), received_ms, ..asked });
    assert_eq!((load.queue_depth, load.client_held, load.client_queued), (1, 2, 1));
    let holder = &load.resource_holders[0];
    assert_eq!(holder.client_id, "holder");
    let measured = [received_ms, holder.remaining_ms, load.p50_us, load.node_limit.into()];
    assert!(!measured.contains(&0), "{measured:?}");
    drop((waiter, unapplied));
    node.shutdown().await;
}

#[actix_web::test]
async fn only_the_leader_judges() {
    let alone = crate::testing::starting([crate::testing::Leader::Here]).await;
    assert!(matches!(alone.app.judge.may_have_policies(), Err(Failure::NoLeader)));
    alone.app.node.shutdown().await;
}
