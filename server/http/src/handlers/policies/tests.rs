//! What is refused before any policy is compiled.

use crate::testing::{Leader, PeerEvent, alone, exchange, from_peer};
use actix_web::test::TestRequest;
use bytes::Bytes;
use leasehold_node::{Forwarded, ForwardedAnswer};
use leasehold_wire::api::{Code, Problem};

const UPLOAD: &str = "/v1/policies/p/versions?reason=new";

fn upload(bytes: usize) -> TestRequest {
    let request = TestRequest::post().uri(UPLOAD).insert_header(("content-length", bytes));
    request.set_payload(vec![0; bytes])
}

fn willing() -> Leader {
    Leader::Answers(7, ForwardedAnswer { status: 200, headers: Vec::new(), body: Bytes::new() })
}

#[actix_web::test]
async fn a_follower_checks_the_size_and_the_type_of_an_upload() {
    let mut alone = alone(willing()).await;
    for kind in ["application/wasm", "application/x-www-form-urlencoded"] {
        let response =
            exchange(&alone, upload(1 << 20).insert_header(("content-type", kind))).await;
        assert_eq!((response.status.as_u16(), response.header("leasehold-warning")), (200, vec![]));
        let Ok(PeerEvent::Received(sent)) = alone.events.try_recv() else { panic!("{kind}") };
        assert_eq!(sent.body.len(), 1 << 20);
    }
    for header in [("content-type", "multipart/form-data"), ("content-encoding", "gzip")] {
        assert_eq!(exchange(&alone, upload(8).insert_header(header)).await.status, 415);
    }
    let response = exchange(&alone, upload((1 << 20) + 1)).await;
    let Problem { status, code, max, detail, .. } = response.problem();
    assert_eq!((status, code, max), (422, Code::InvalidPolicy, Some(1 << 20)));
    assert!(detail.contains("1048577") && detail.contains("--large-policies"), "{detail}");
    assert!(alone.events.try_recv().is_err(), "no refused upload was sent");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn an_upload_takes_room_for_as_long_as_its_bytes_live() {
    // The fake leader keeps what it gets.
    let mut alone = alone(willing()).await;
    for _ in 0..alone.app.bounds.uploads.max {
        assert_eq!(exchange(&alone, upload(8)).await.status, 200);
    }
    assert_eq!(exchange(&alone, upload(8)).await.problem().reason.as_deref(), Some("uploads"));
    drop(alone.events.try_recv());
    assert_eq!(exchange(&alone, upload(8)).await.status, 200);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_forwarded_upload_needs_room_on_the_leader() {
    let alone = alone(Leader::Here).await;
    let _full: Vec<_> = std::iter::from_fn(|| alone.app.bounds.uploads.try_take()).collect();
    let sent = Forwarded { role: "admin".into(), ..from_peer("POST", UPLOAD, "x") };
    let answer = alone.answer_peer(sent).await;
    let problem: Problem<'_> = serde_json::from_slice(&answer.body).expect("a problem");
    assert_eq!((problem.status, problem.reason.as_deref()), (503, Some("uploads")));
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn bad_input_is_named() {
    let alone = alone(Leader::Here).await;
    for (method, uri, body, field) in [
        ("POST", "/v1/policies/a%2Fb/versions", "", "name"),
        ("POST", "/v1/policies/p/versions?why=x", "", "why"),
        ("DELETE", "/v1/policies/p/versions/latest", "", "version"),
        (
            "POST",
            "/v1/policies/p/versions/1/test",
            r#"{"request":{"resource":""}}"#,
            "request.resource",
        ),
        ("PUT", "/v1/bindings/b", r#"{"pattern":"**","policy":"p@1"}"#, "policy"),
        ("POST", "/v1/bindings/b/rollback?revision=1", "", "revision"),
        ("GET", "/v1/bindings?cursor=x", "", "cursor"),
    ] {
        let request = TestRequest::with_uri(uri).method(method.parse().expect("a method"));
        let response = exchange(&alone, request.set_payload(body)).await;
        let problem = response.problem();
        assert_eq!((problem.status, problem.field.as_deref()), (400, Some(field)), "{uri}");
    }
    alone.app.node.shutdown().await;
}
