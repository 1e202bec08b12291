//! No route grants without the admission.

use super::*;
use crate::forward::inbound::answer_forwarded;
use crate::request::accept::Gives;
use crate::routes::{Effect, Route, TABLE};
use crate::testing::{Alone, Leader, alone, exchange, from_peer};
use actix_web::test::TestRequest;
use leasehold_core::command::Basis;
use leasehold_node::Forwarded;
use leasehold_wire::{BatchResults, Code};
use std::sync::Arc;

/// Refuses the resource `no`. Of any other acquire it sets the TTL and removes the wait.
struct StandIn;

impl Admission for StandIn {
    fn admit<'a>(&'a self, candidate: Candidate<'a>) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            if candidate.acquire.resource.as_str() == "no" {
                return Err(Box::new(Problem::new(403, Code::PolicyDenied, "stand-in")));
            }
            if let Basis::Single { ttl_ms, .. } = &mut candidate.acquire.basis {
                *ttl_ms = 60_000;
            }
            *candidate.wait_ms = 0;
            Ok(())
        })
    }
}

async fn with_stand_in(leader: Leader) -> Alone {
    let mut alone = alone(leader).await;
    Arc::get_mut(&mut alone.app).expect("not shared yet").admission = Some(Arc::new(StandIn));
    alone
}

/// Bodies that ask for `no`. A granting route with another shape needs its body here.
const BODIES: [&str; 2] = [
    r#"{"resource":"no","client_id":"c","ttl_ms":90000,"mode":"shared"}"#,
    r#"{"operations":[
        {"op":"acquire","resource":"no","client_id":"c","ttl_ms":90000,"mode":"shared"}]}"#,
];

async fn last_token(alone: &Alone) -> u64 {
    alone.app.node.stats().await.expect("it runs").last_token.0
}

/// Sends every body to a route. Returns whether it granted, and whether the stand-in refused.
async fn probe(alone: &Alone, route: &Route, forwarded: bool) -> (bool, bool) {
    let (before, path) = (last_token(alone).await, route.path.replace("{id}", "0a"));
    let mut refused = false;
    for body in BODIES {
        let answer = if forwarded {
            let request = from_peer(route.method.as_str(), &path, body);
            let request = Forwarded { role: "admin".to_owned(), ..request };
            answer_forwarded(&alone.app).answer(request).await.body
        } else {
            let request = TestRequest::with_uri(&path).method(route.method.clone());
            exchange(alone, request.set_payload(body)).await.body
        };
        // The list of recent refusals quotes the words too, but without a status.
        let answer = String::from_utf8_lossy(&answer);
        refused |= answer.contains("stand-in") && answer.contains(r#""status":403"#);
    }
    (last_token(alone).await > before, refused)
}

#[actix_web::test]
async fn every_route_that_grants_passes_the_admission() {
    let (control, guarded) = (alone(Leader::Here).await, with_stand_in(Leader::Here).await);
    for route in TABLE.iter().filter(|route| route.gives == Gives::Json || route.has_body()) {
        let (grants, path) = (route.effect == Effect::Grant, route.path);
        for forwarded in [false, true] {
            assert_eq!(probe(&control, route, forwarded).await, (grants, false), "{path}");
            assert_eq!(probe(&guarded, route, forwarded).await, (false, grants), "{path}");
        }
    }
    control.app.node.shutdown().await;
    guarded.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_batch_keeps_its_order_around_refusals_and_changes_take_effect() {
    let alone = with_stand_in(Leader::Here).await;
    let operations = ["no", "a", "no", "a", "b", "no"].map(|name| {
        format!(r#"{{"op":"acquire","resource":"{name}","client_id":"c","ttl_ms":90000}}"#)
    });
    let body = format!(r#"{{"operations":[{}]}}"#, operations.join(","));
    let response = exchange(&alone, TestRequest::post().uri("/v1/batch").set_payload(body)).await;
    let BatchResults { results } = serde_json::from_slice(&response.body).expect("results");
    let statuses: Vec<_> = results.iter().map(|result| result.status).collect();
    assert_eq!(statuses, [403, 200, 403, 409, 200, 403]);
    let grant = results[4].grant.as_ref().expect("a grant");
    assert_eq!((&*grant.resource, grant.ttl_ms), ("b", 60_000));

    let body = r#"{"resource":"a","client_id":"d","ttl_ms":90000,"wait_ms":1000}"#;
    let request = TestRequest::post().uri("/v1/acquire-lock").set_payload(body);
    assert_eq!(exchange(&alone, request).await.problem().code, Code::Held, "it did not wait");
    alone.app.node.shutdown().await;
}

/// Leader 7 is another node. Leader 1 is this one before it serves, so nothing is forwarded.
#[actix_web::test]
async fn only_the_leader_judges() {
    for leader in [7, 1] {
        let alone = with_stand_in(Leader::Fails(leader, Failure::NoLeader)).await;
        for route in TABLE.iter().filter(|route| route.effect == Effect::Grant) {
            assert_eq!(probe(&alone, route, false).await, (false, false), "{}", route.path);
        }
        alone.app.node.shutdown().await;
    }
}
