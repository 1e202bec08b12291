//! No route grants without the policies.

use crate::router::{Gives, Mark, Route};
use crate::testing::{Alone, Leader, alone, api, exchange, from_peer};
use actix_web::test::TestRequest;
use leasehold_node::{Call, Forwarded};
use leasehold_wire::api::BatchResults;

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
    let control = alone(Leader::Here).await;
    let guarded = alone(Leader::Here).await;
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
async fn a_repeat_is_not_evaluated_and_a_batch_keeps_its_order_around_refusals() {
    let alone = alone(Leader::Here).await;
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
