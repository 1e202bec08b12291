//! Which requests are forwarded, and what the client gets when that fails.

use super::*;
use crate::router::{AnsweredBy, Gives};
use crate::server;
use crate::testing::{Alone, Leader, PeerEvent, TIMEOUT, alone, alone_with, api, exchange};
use actix_web::http::{Method, StatusCode};
use actix_web::test::TestRequest;
use bytes::Bytes;
use leasehold_wire::api::Code;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

fn post(uri: &str, body: &'static str) -> TestRequest {
    TestRequest::post().uri(uri).set_payload(body)
}

fn answer(status: u16, body: &'static str) -> ForwardedAnswer {
    let headers = [("content-type", "application/json"), ("leasehold-revision", "9")];
    ForwardedAnswer {
        status,
        headers: headers.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec())).into(),
        body: Bytes::from_static(body.as_bytes()),
    }
}

fn count(alone: &Alone, outcome: &str) -> u64 {
    let families = alone.app.registry.gather();
    let family = families.iter().find(|family| family.name() == "leasehold_http_forwarded_total");
    let metrics = family.expect("registered").get_metric();
    let of = metrics.iter().find(|metric| metric.get_label()[0].value() == outcome);
    of.expect("there from the start").get_counter().get_value() as u64
}

#[actix_web::test]
async fn the_leader_gets_the_request_and_its_answer_returns_unchanged() {
    let mut alone = alone(Leader::Answers(7, answer(200, "{ \"any\" : 1}"))).await;
    let source = SocketAddr::from(([127, 0, 0, 9], 77));
    let request = post("/v1/domains?domain=a%2Fb&reason=x+y", "{\"no\": \"sense\"")
        .method(Method::PUT)
        .peer_addr(source)
        .insert_header(("If-Match", "\"3\""))
        .insert_header(("Idempotency-Key", "k"))
        .insert_header(("Leasehold-Timeout-Ms", "60000"))
        .insert_header(("X-Other", "1"));
    let response = exchange(&alone, request).await;
    assert_eq!((response.status.as_u16(), &response.body[..]), (200, &b"{ \"any\" : 1}"[..]));
    assert_eq!(response.header("content-type"), ["application/json"]);
    assert_eq!(response.header("leasehold-revision"), ["9"]);
    assert_eq!(response.header("leasehold-leader"), ["7"]);

    let Some(PeerEvent::Received(mut request)) = alone.events.recv().await else {
        panic!("nothing was sent")
    };
    let remaining = request.remaining.take().expect("it has a deadline");
    assert!(remaining + request.elapsed <= Duration::from_secs(60) && !remaining.is_zero());
    request.headers.sort();
    assert_eq!(request.headers.pop().expect("a trace id for the leader").0, "traceparent");
    let expected = Forwarded {
        method: "PUT".to_owned(),
        target: "/v1/domains?domain=a%2Fb&reason=x+y".to_owned(),
        headers: vec![
            ("idempotency-key".to_owned(), b"k".to_vec()),
            ("if-match".to_owned(), b"\"3\"".to_vec()),
        ],
        body: Bytes::from_static(b"{\"no\": \"sense\""),
        principal: "anonymous".to_owned(),
        role: "admin".to_owned(),
        source: Some(source),
        elapsed: request.elapsed,
        remaining: None,
    };
    assert_eq!(*request, expected);
    assert_eq!(count(&alone, "answered"), 1);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn what_the_head_and_the_size_decide_is_not_sent() {
    let mut alone = alone(Leader::Silent(7)).await;
    let refusals = [
        (post("/v1/nowhere", "{}"), 404),
        (TestRequest::with_uri("/v1/acquire-lock"), 405),
        (post("/v1/renew-lock", "{}").insert_header(("Accept", "text/html")), 406),
        (post("/v1/renew-lock", "{}").insert_header(("Content-Type", "text/xml")), 415),
        (post("/v1/renew-lock", "{}").insert_header(("Content-Length", "40000")), 413),
        (
            post("/v1/renew-lock", "{}")
                .insert_header(("Host", "evil.example"))
                .insert_header(("Origin", "http://evil.example")),
            403,
        ),
        (post("/v1/renew-lock", "{}").insert_header(("Origin", "http://evil.example")), 403),
        (post("/v1/renew-lock", "{}").insert_header(("Leasehold-Timeout-Ms", "0")), 400),
    ];
    for (request, status) in refusals {
        let response = exchange(&alone, request).await;
        assert_eq!(response.status.as_u16(), status);
        assert!(response.header("leasehold-leader").is_empty());
    }
    alone.app.bounds.drain();
    let response = exchange(&alone, post("/v1/acquire-lock", "{}")).await;
    assert_eq!(response.problem().code, Code::ShuttingDown);
    assert!(alone.events.try_recv().is_err(), "nothing was sent");
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn each_route_is_answered_where_the_table_says() {
    let mut alone = alone(Leader::Answers(7, answer(200, "{}"))).await;
    for route in api() {
        let uri = route.path.replace(['{', '}'], "");
        for query in ["", "?consistency=stale", "?consistency=linearizable"] {
            let uri = format!("{uri}{query}");
            let request = TestRequest::with_uri(&uri).method(route.method.clone());
            // Its stream would have no end.
            let request =
                if route.gives == Gives::Events { request.method(Method::HEAD) } else { request };
            exchange(&alone, request).await;
            let sent = match route.answers {
                AnsweredBy::Here => false,
                AnsweredBy::Leader => true,
                AnsweredBy::Either => query != "?consistency=stale",
            };
            assert_eq!(alone.events.try_recv().is_ok(), sent, "{} {uri}", route.method);
        }
    }
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_leader_does_not_forward() {
    let alone = alone(Leader::Here).await;
    let response = exchange(&alone, TestRequest::with_uri("/v1/locks")).await;
    assert_eq!(response.status, StatusCode::OK);
    assert!(response.header("leasehold-leader").is_empty());
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_stale_answer_is_never_younger_than_the_last_word_of_a_quorum() {
    let heard = Leader::Answers(7, answer(200, "{}"));
    for (leader, ages) in
        [(Leader::Here, Some(0..=0)), (heard, Some(71..=u64::MAX)), (Leader::Silent(7), None)]
    {
        let alone = alone(leader).await;
        let response = exchange(&alone, TestRequest::with_uri("/v1/locks?consistency=stale")).await;
        assert_eq!(response.status, StatusCode::OK);
        let reported: Vec<u64> = response
            .header("leasehold-age-ms")
            .iter()
            .map(|age| age.parse().expect("a number"))
            .collect();
        match ages {
            Some(ages) => assert!(ages.contains(&reported[0]), "{reported:?}"),
            None => assert_eq!(reported, [0; 0]),
        }
        alone.app.node.shutdown().await;
    }
}

const ACQUIRE: &str = r#"{"resource":"r","request_id":"q1","x":[]}"#;

#[actix_web::test]
async fn an_unanswered_request_reports_what_is_known_of_its_outcome() {
    let unknown = || Failure::OutcomeUnknown { request_id: None };
    let plain = r#"{"resource":"r","token":1}"#;
    let cases: [(Failure, TestRequest, Code, Option<&str>); 10] = [
        (
            unknown(),
            post("/v1/acquire-lock", "\u{feff}{\"request_id\":\"q\"}"),
            Code::OutcomeUnknown,
            Some("q"),
        ),
        (
            unknown(),
            post("/v1/acquire-lock", plain).insert_header(("Idempotency-Key", "\"q\"")),
            Code::OutcomeUnknown,
            Some("q"),
        ),
        (Failure::NoLeader, post("/v1/acquire-lock", ACQUIRE), Code::NoLeader, None),
        (unknown(), post("/v1/acquire-lock", ACQUIRE), Code::OutcomeUnknown, Some("q1")),
        (unknown(), post("/v1/acquire-lock", "{\"request_id\":1}"), Code::OutcomeUnknown, None),
        (unknown(), post("/v1/renew-lock", plain), Code::OutcomeUnknown, None),
        (
            unknown(),
            post("/v1/acquire-lock", plain).insert_header(("Idempotency-Key", "q2")),
            Code::OutcomeUnknown,
            Some("q2"),
        ),
        (unknown(), post("/v1/fence/check", plain), Code::NoLeader, None),
        (unknown(), TestRequest::with_uri("/v1/lock?resource=r"), Code::NoLeader, None),
        (Failure::Overloaded, post("/v1/renew-lock", plain), Code::Overloaded, None),
    ];
    for (failure, request, code, request_id) in cases {
        let counted = if matches!(failure, Failure::OutcomeUnknown { .. }) {
            "no_answer"
        } else {
            "not_sent"
        };
        let mut alone = alone(Leader::Fails(7, failure)).await;
        let response = exchange(&alone, request).await;
        let problem = response.problem();
        assert_eq!((response.status.as_u16(), problem.code), (503, code));
        assert_eq!(problem.request_id.as_deref(), request_id, "{code}");
        assert_eq!(response.header("retry-after"), ["1"]);
        let named = code != Code::Overloaded;
        assert_eq!(!response.header("leasehold-leader").is_empty(), named, "{code}");
        assert_eq!(count(&alone, counted), 1, "{code}");
        assert!(matches!(alone.events.try_recv(), Ok(PeerEvent::Received(_))));
        assert!(alone.events.try_recv().is_err(), "it was sent once");
        alone.app.node.shutdown().await;
    }
}

#[actix_web::test]
async fn no_request_waits_for_a_silent_leader_beyond_its_deadline() {
    let mut alone = alone(Leader::Silent(7)).await;
    let hasty = post("/v1/acquire-lock", ACQUIRE).insert_header(("Leasehold-Timeout-Ms", "50"));
    let response = timeout(TIMEOUT, exchange(&alone, hasty)).await.expect("in time");
    let problem = response.problem();
    let expected = (Code::OutcomeUnknown, Some("q1"));
    assert_eq!((problem.code, problem.request_id.as_deref()), expected);
    assert!(matches!(alone.events.recv().await, Some(PeerEvent::Received(_))));
    assert!(matches!(alone.events.recv().await, Some(PeerEvent::Dropped)), "the leader is told");
    alone.app.node.shutdown().await;
}

fn lost(id: u64) -> Leader {
    Leader::Fails(id, Failure::OutcomeUnknown { request_id: None })
}

/// Counts the forwarded requests, and asserts that all were equal.
fn sent(alone: &mut Alone) -> usize {
    let mut bodies = Vec::new();
    while let Ok(events) = alone.events.try_recv() {
        if let PeerEvent::Received(request) = events {
            bodies.push((request.method, request.target, request.headers, request.body));
        }
    }
    assert!(bodies.windows(2).all(|pair| pair[0] == pair[1]), "{bodies:?}");
    bodies.len()
}

#[actix_web::test]
async fn what_only_looks_or_is_known_again_by_its_id_is_sent_to_the_next_leader() {
    let body = r#"{"resource":"r","token":1}"#;
    let repeated = [
        post("/v1/acquire-lock", ACQUIRE),
        post("/v1/acquire-lock", body).insert_header(("Idempotency-Key", "q")),
        post("/v1/fence/check", body),
        TestRequest::with_uri("/v1/lock?resource=r"),
        TestRequest::with_uri("/v1/audit"),
    ];
    for request in repeated {
        let unreached = Leader::Fails(6, Failure::NoLeader);
        let deposed = Leader::Answers(7, answer(503, r#"{"code":"no_leader"}"#));
        let next = Leader::Answers(8, answer(200, "{}"));
        let mut alone = alone_with([lost(5), unreached, deposed, next]).await;
        let response = exchange(&alone, request).await;
        assert_eq!(
            (response.status, response.header("leasehold-leader")),
            (StatusCode::OK, vec!["8"])
        );
        assert_eq!(sent(&mut alone), 4);
        alone.app.node.shutdown().await;
    }
}

#[actix_web::test]
async fn a_leader_that_was_lost_for_a_moment_is_asked_again() {
    let unreached = Leader::Fails(5, Failure::NoLeader);
    let mut alone = alone_with([lost(5), unreached, Leader::Answers(5, answer(200, "{}"))]).await;
    let response = exchange(&alone, post("/v1/acquire-lock", ACQUIRE)).await;
    assert_eq!((response.status, response.header("leasehold-leader")), (StatusCode::OK, vec!["5"]));
    assert_eq!(sent(&mut alone), 3);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn everything_else_is_sent_once() {
    let body = r#"{"resource":"r","token":1}"#;
    let once = [
        post("/v1/acquire-lock", body),
        post("/v1/acquire-lock", "{\"request_id\":1}"),
        // After a repeat the client could not tell which request released the lock.
        post("/v1/release-lock", body),
        post("/v1/renew-lock", body),
        post("/v1/leases/0a/keep-alive", "{}"),
        post("/v1/leases/keep-alive", "{}"),
        post("/v1/cancel-wait", "{}"),
        post("/v1/withdraw", "{}"),
        post("/v1/leases", "{}"),
        post("/v1/lock/force-release", "{}"),
        post("/v1/batch", "{}"),
        post("/v1/cluster/remove", "{}"),
        post("/v1/domains?domain=d", "{}").method(Method::PUT),
        TestRequest::delete().uri("/v1/leases/0a"),
    ];
    for request in once {
        let mut alone = alone_with([lost(5), Leader::Answers(8, answer(200, "{}"))]).await;
        let response = exchange(&alone, request).await;
        assert_eq!(response.problem().code, Code::OutcomeUnknown);
        assert_eq!(sent(&mut alone), 1);
        alone.app.node.shutdown().await;
    }
}

#[actix_web::test]
async fn a_known_successor_gets_a_release_only_if_it_was_never_sent() {
    let unknown = Failure::OutcomeUnknown { request_id: None };
    for next in [Leader::Here, Leader::Answers(8, answer(409, "{}"))] {
        for (failure, status) in [(unknown.clone(), 503), (Failure::NoLeader, 409)] {
            let alone = alone_with([Leader::Replaced(5, failure), next.clone()]).await;
            let release = post("/v1/release-lock", r#"{"resource":"r","token":1}"#);
            assert_eq!(exchange(&alone, release).await.status.as_u16(), status, "{next:?}");
            alone.app.node.shutdown().await;
        }
    }
}

#[actix_web::test]
async fn one_who_cannot_serve_does_not_settle_what_another_may_have_done() {
    let deposed = || Leader::Answers(7, answer(503, r#"{"code":"no_leader"}"#));
    let mut alone = alone_with([lost(5), deposed()]).await;
    let response = exchange(&alone, post("/v1/acquire-lock", ACQUIRE)).await;
    let problem = response.problem();
    let expected = (Code::OutcomeUnknown, Some("q1"));
    assert_eq!((problem.code, problem.request_id.as_deref()), expected);
    assert_eq!(sent(&mut alone), 2);
    alone.app.node.shutdown().await;

    // Without an earlier attempt the 503 passes unchanged.
    let alone = self::alone(deposed()).await;
    let response = exchange(&alone, post("/v1/acquire-lock", ACQUIRE)).await;
    assert_eq!(
        (response.status.as_u16(), &response.body[..]),
        (503, &br#"{"code":"no_leader"}"#[..])
    );
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_node_that_becomes_the_leader_answers_what_it_had_passed_on() {
    let mut alone = alone_with([lost(5), Leader::Here]).await;
    let body = r#"{"resource":"r","client_id":"c","ttl_ms":10000,"request_id":"q1"}"#;
    let response = exchange(&alone, post("/v1/acquire-lock", body)).await;
    assert_eq!((response.status, response.header("leasehold-leader").len()), (StatusCode::OK, 0));
    assert_eq!(sent(&mut alone), 1);
    // A stopped node cannot serve, but the first attempt may have taken effect.
    alone.app.node.shutdown().await;
    let mut alone = alone_with([lost(5), Leader::Here]).await;
    alone.app.node.shutdown().await;
    let response = exchange(&alone, post("/v1/acquire-lock", body)).await;
    assert_eq!(response.problem().code, Code::OutcomeUnknown);
    assert_eq!(sent(&mut alone), 1);
}

#[actix_web::test]
async fn the_problems_of_the_leader_are_counted_by_their_code() {
    let held = r#"{"type":"","title":"Held","status":409,"code":"held","detail":""}"#;
    for (body, code) in [(held, Code::Held), ("?", Code::Internal)] {
        let alone = alone(Leader::Answers(7, answer(409, body))).await;
        let response = exchange(&alone, post("/v1/acquire-lock", ACQUIRE)).await;
        assert_eq!((response.status.as_u16(), &response.body[..]), (409, body.as_bytes()));
        let families = alone.app.registry.gather();
        let family =
            families.iter().find(|family| family.name() == "leasehold_http_requests_total");
        let of = family.expect("registered").get_metric().iter().filter(|metric| {
            let labels = metric.get_label();
            let is = |value: &str| labels.iter().any(|label| label.value() == value);
            is("acquire-lock") && is(code.as_str())
        });
        assert_eq!(of.map(|metric| metric.get_counter().get_value() as u64).sum::<u64>(), 1);
        alone.app.node.shutdown().await;
    }
}

#[actix_web::test]
async fn a_client_that_hangs_up_is_gone_for_the_leader_too() {
    let mut alone = alone(Leader::Silent(7)).await;
    let sockets = server::Sockets::bind(&alone.app.settings).expect("a free port");
    let server = server::serve(Arc::clone(&alone.app), sockets).expect("it is bound");
    let mut client = TcpStream::connect(server.addresses()[0]).await.expect("somebody listens");
    let head = "POST /v1/acquire-lock HTTP/1.1\r\nHost: localhost\r\n";
    let request = format!("{head}Content-Length: {}\r\n\r\n{ACQUIRE}", ACQUIRE.len());
    client.write_all(request.as_bytes()).await.expect("the server reads");
    let request = timeout(TIMEOUT, alone.events.recv()).await.expect("in time");
    assert!(matches!(request, Some(PeerEvent::Received(_))));
    drop(client);
    let dropped = timeout(TIMEOUT, alone.events.recv()).await.expect("in time");
    assert_eq!(dropped, Some(PeerEvent::Dropped));
    server.stop(Duration::from_secs(5)).await;
    assert_eq!(count(&alone, "hung_up"), 1);
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_stopping_node_says_that_it_does_not_know() {
    let mut alone = alone(Leader::Silent(7)).await;
    let response = {
        let asking = exchange(&alone, post("/v1/renew-lock", ACQUIRE));
        alone.app.bounds.drain();
        timeout(TIMEOUT, asking).await.expect("in time")
    };
    assert_eq!(response.problem().code, Code::OutcomeUnknown);
    assert!(matches!(alone.events.try_recv(), Ok(PeerEvent::Received(_))));
    assert_eq!(alone.events.try_recv().ok(), Some(PeerEvent::Dropped));
    alone.app.node.shutdown().await;
}
