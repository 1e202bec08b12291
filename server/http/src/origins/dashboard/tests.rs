//! The dashboard behind the real router, with a real node.

use super::*;
use crate::origins::socket::Listener;
use crate::request::upload::FORM_MAX;
use crate::testing::{Alone, Leader, PeerEvent, Response, TIMEOUT, alone, exchange, starting};
use actix_web::body::MessageBody as _;
use actix_web::test::TestRequest;
use leasehold_access::{Caller, Identity};
use leasehold_node::Failure;
use leasehold_wire::api::{Code, Problem};
use serde_json::Value;
use web::Api as _;

const RELEASE: &str = "resource=pay&token=1&reason=stuck";

fn get(path: &str) -> TestRequest {
    TestRequest::with_uri(path).insert_header(("Accept", "text/html,*/*;q=0.8"))
}

fn post(path: &str, form: impl Into<Bytes>) -> TestRequest {
    get(path)
        .method(actix_web::http::Method::POST)
        .insert_header(("Content-Type", "application/x-www-form-urlencoded"))
        .peer_addr(([127, 0, 0, 9], 4_000).into())
        .set_payload(form)
}

async fn acquire(alone: &Alone, resource: &str) {
    let body = format!(r#"{{"resource":"{resource}","client_id":"billing","ttl_ms":600000}}"#);
    assert_eq!(exchange(alone, post("/v1/acquire-lock", body)).await.status, 200);
}

async fn json(alone: &Alone, path: &str) -> Value {
    serde_json::from_slice(&exchange(alone, get(path)).await.body).expect("JSON")
}

#[track_caller]
fn assert_page(page: &Response, status: u16, part: &str) {
    let html = String::from_utf8_lossy(&page.body);
    assert!(page.status == status && html.contains(part), "{}: {html}", page.status);
    assert_eq!(page.header("content-type"), ["text/html; charset=utf-8"]);
    assert!(page.header("content-security-policy")[0].starts_with("default-src 'none'"));
}

#[actix_web::test]
async fn pages_have_one_label_and_their_calls_are_not_counted() {
    let alone = alone(Leader::Here).await;
    acquire(&alone, "pay").await;
    for path in ["/", "/ui"] {
        assert_eq!(exchange(&alone, get(path)).await.header("location"), ["ui/"]);
    }
    assert_page(&exchange(&alone, get("/ui/locks")).await, 200, "billing");
    assert_page(&exchange(&alone, get("/ui/nothing")).await, 404, "nothing");
    let routes: Vec<_> = alone.app.metrics.latencies().into_iter().map(|it| it.route).collect();
    assert_eq!(routes, ["acquire-lock", "dashboard"]);
    let of_program = exchange(&alone, TestRequest::with_uri("/")).await;
    assert_eq!(of_program.problem().code, Code::NotFound);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn only_a_bounded_form_of_this_site_acts() {
    let alone = alone(Leader::Here).await;
    acquire(&alone, "pay").await;
    let release = || post("/ui/force-release", RELEASE);
    let padded = format!("{RELEASE}&more={}", "x".repeat(FORM_MAX));
    for (request, status, part) in [
        (release().insert_header(("Sec-Fetch-Site", "same-site")), 403, "cross-origin"),
        (release().insert_header(("Origin", "http://other.example")), 403, "cross-origin"),
        (post("/ui/force-release", padded), 413, "bytes"),
        (post("/ui/upload", vec![0; 33 << 20]), 422, "--large-policies"),
    ] {
        assert_page(&exchange(&alone, request).await, status, part);
    }
    let rebound = get("/ui/locks").insert_header(("Host", "other.example"));
    let rebound = rebound.insert_header(("User-Agent", "Mozilla/5.0"));
    assert_page(&exchange(&alone, rebound).await, 403, "--hosts other.example");
    assert_eq!(json(&alone, "/v1/stats").await["locks"], 1);

    assert_eq!(exchange(&alone, release()).await.status, 303);
    let audit = json(&alone, "/v1/audit").await["items"][0].to_string();
    assert!(audit.contains("127.0.0.9") && audit.contains("stuck"), "{audit}");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn the_fields_of_another_sites_form_are_not_offered_to_be_sent_again() {
    let alone = alone(Leader::Here).await;
    for (site, status, is_shown) in [("same-origin", 404, true), ("cross-site", 403, false)] {
        let request = post("/ui/rules", "binding=gone&rule-1=planted");
        let page = exchange(&alone, request.insert_header(("Sec-Fetch-Site", site))).await;
        let html = String::from_utf8_lossy(&page.body);
        assert!(page.status == status && html.contains("planted") == is_shown, "{site}: {html}");
    }
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn beyond_the_bound_on_pages_actions_and_assets_are_served() {
    let alone = alone(Leader::Here).await;
    acquire(&alone, "pay").await;
    let taken: Vec<_> = std::iter::from_fn(|| alone.app.bounds.pages.take().ok()).collect();
    let busy = exchange(&alone, get("/ui/locks")).await;
    assert_page(&busy, 503, "32 other pages");
    assert_eq!(busy.header("retry-after").len(), 1);
    assert_eq!(exchange(&alone, get("/ui/style.css")).await.status, 200);
    assert_eq!(exchange(&alone, post("/ui/force-release", RELEASE)).await.status, 303);
    drop(taken);
    assert_eq!(exchange(&alone, get("/ui/locks")).await.status, 200);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn both_formats_share_the_bound_on_exports() {
    let alone = alone(Leader::Here).await;
    let taken: Vec<_> = std::iter::from_fn(|| alone.app.bounds.exports.take().ok()).collect();
    for path in ["/ui/locks.csv", "/ui/locks.xlsx"] {
        assert_page(&exchange(&alone, get(path)).await, 503, "2 other exports");
    }
    drop(taken);
    assert!(exchange(&alone, get("/ui/locks.xlsx")).await.body.starts_with(b"PK"));
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_call_passes_the_checks_of_the_api_before_it_is_forwarded() {
    let mut alone = alone(Leader::Fails(2, Failure::OutcomeUnknown { request_id: None })).await;
    let context = TraceContext::root(0.0);
    let call = async |role: &str, query: &str, tag: &str, size| {
        let mut identity = Identity::clone(&Caller::anonymous());
        identity.role = role.parse().expect("a role");
        let caller = Caller::from(identity);
        let request = web::Request {
            method: "PUT".into(),
            path: "/v1/bindings/b".into(),
            query: query.into(),
            headers: vec![("if-match".into(), tag.into())],
            body: vec![b' '; size].into(),
        };
        let response = Visitor::new(&alone.app, caller, context).call(request).await;
        serde_json::from_slice::<Problem<'_>>(&response.body).expect("a problem").code
    };
    assert_eq!(call("client", "", "*", 2).await, Code::Forbidden);
    assert_eq!(call("admin", "", "*\n", 2).await, Code::InvalidRequest);
    assert_eq!(call("admin", "", "*", FORM_MAX).await, Code::TooLarge);
    assert_eq!(call("admin", &"x".repeat(FORM_MAX), "*", 2).await, Code::HeadersTooLarge);
    assert_eq!(call("admin", "reason=r", "*", 2).await, Code::OutcomeUnknown);
    let Ok(PeerEvent::Received(sent)) = alone.events.try_recv() else { panic!("not forwarded") };
    assert_eq!(sent.target, "/v1/bindings/b?reason=r");
    let parent = ("traceparent".to_owned(), context.header().as_bytes().to_vec());
    assert_eq!(sent.headers, [("if-match".to_owned(), b"*".to_vec()), parent]);
    assert!(alone.events.is_empty(), "a change is sent once");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_node_that_is_not_ready_says_so_in_a_whole_page() {
    let alone = starting([Leader::Here]).await;
    let page = exchange(&alone, get("/ui/locks")).await;
    assert!(String::from_utf8_lossy(&page.body).contains("it waits for"));
    assert_eq!(exchange(&alone, get("/ui/style.css")).await.status, 200);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn streams_are_bounded_and_end_when_the_node_stops() {
    let alone = alone(Leader::Here).await;
    let listener = Listener::new(&alone.app, Serves::Everything);
    let open = async || {
        let request = TestRequest::with_uri("/ui/events").to_request();
        let Ok(response) = std::rc::Rc::clone(&listener).serve(request).await;
        response
    };
    let mut others = Vec::new();
    for _ in 0..alone.app.bounds.ticks.max {
        others.push(open().await);
    }
    assert!(others.iter().all(|response| response.status() == 200));
    assert_eq!(open().await.status(), 503);
    others.pop();
    let mut body = Box::pin(open().await.into_body());
    let tick = std::future::poll_fn(|cx| body.as_mut().poll_next(cx)).await;
    assert!(tick.expect("a tick").expect("bytes").starts_with(b"data: "));
    alone.app.bounds.drain();
    let rest = tokio::time::timeout(TIMEOUT, actix_web::body::to_bytes(body)).await;
    assert_eq!(rest.expect("it ends").expect("bytes"), "");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn locks_are_searched_in_any_case_and_paged_in_their_order() {
    let alone = alone(Leader::Here).await;
    for name in ["b/ÄRGER", "other", "a/ärger.1", "c/Ärger"] {
        acquire(&alone, name).await;
    }
    let list = "/v1/locks?search=%C3%A4RG&limit=2";
    let first = json(&alone, &format!("{list}&sort=newest")).await;
    let cursor = first["next_cursor"].as_str().expect("a cursor").replace('ä', "%C3%A4");
    let last = json(&alone, &format!("{list}&sort=newest&cursor={cursor}")).await;
    let items = [&first["items"][0], &first["items"][1], &last["items"][0]];
    assert_eq!(items.map(|item| &item["resource"]), ["c/Ärger", "a/ärger.1", "b/ÄRGER"]);
    assert!(last["next_cursor"].is_null() && first["total"].is_null());
    assert_eq!(json(&alone, &format!("{list}&cursor={cursor}")).await["field"], "cursor");
    assert_eq!(json(&alone, "/v1/locks?search=%00").await["field"], "search");
    assert_eq!(json(&alone, "/v1/locks?sort=waiters").await["total"], 4);
    alone.app.node.shutdown().await;
}
