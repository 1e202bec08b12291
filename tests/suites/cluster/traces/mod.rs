//! One trace id on follower and leader, in the log and at an OTLP collector.

mod collector;

use std::path::Path;

use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Builder, Client, Response, Server, Value, ask, eventually, json, leasehold_bin, with, within,
};

use crate::{TIMEOUT, nodes};
use collector::Collector;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "00ad6b7169203331";

fn exporting_to(collector: &Collector) -> Builder {
    Server::builder(leasehold_bin()).flag("--otlp-url", collector.url())
}

fn acquire_in_trace(client: &mut Client, resource: &str, flags: &str) -> Response {
    let parent = format!("00-{TRACE}-{PARENT}-{flags}");
    let body = ask(resource, "a", 600_000).to_string();
    let headers = [("traceparent", &*parent), ("tracestate", "a=1"), ("tracestate", "b=2")];
    client.call("POST", "/v1/acquire-lock", &headers, body.as_bytes())
}

fn count(client: &mut Client, outcome: &str) -> u64 {
    client.get("/metrics").total("leasehold_trace_spans_total", &[("outcome", outcome)])
}

#[track_caller]
fn assert_has(value: &Value, fields: Value) {
    assert_eq!(*value, with(value.clone(), fields));
}

#[test]
fn follower_and_leader_log_a_request_with_the_same_id() {
    let logging = (1..=3).fold(nodes().flag("--log-format", "json"), |nodes, id| {
        let nodes = nodes.with(id, "LEASEHOLD_LOG", Path::new("warn"));
        nodes.with(id, "LEASEHOLD_LOG_REQUESTS", Path::new("true"))
    });
    let cluster = logging.start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let token = cluster.client(follower).acquire(&ask("r", "a", 600_000)).token();
    let problem = cluster.client(follower).acquire(&ask("r", "b", 600_000)).problem(409, "held");
    let line = |id, client: &str| {
        within(TIMEOUT, "a line", || {
            let log = cluster.node(id).read_log();
            let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.map(|line| line["fields"].clone()).find(|line| line["client_id"] == client)
        })
    };
    let trace = &line(follower, "a")["trace"];
    assert_ne!(*trace, problem["trace_id"]);
    for id in [follower, leader] {
        let (granted, refused) = (line(id, "a"), line(id, "b"));
        assert_has(&granted, json!({"trace": trace, "token": token, "forwarded": id == leader}));
        assert_has(
            &refused,
            json!({"trace": problem["trace_id"], "outcome": "held", "status": 409}),
        );
    }
}

#[test]
fn the_leaders_span_is_a_child_of_the_followers() {
    let collector = Collector::start();
    let cluster = nodes().flag("--otlp-url", collector.url()).flag("--trace-ratio", 0).start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    client.acquire(&ask("not-sampled", "a", 600_000)).token();
    let token = acquire_in_trace(&mut client, "r", "01").token();
    let mut spans = collector.take(2);
    spans.sort_by_key(|span| span["leasehold.forwarded"] == true);
    assert_ne!(spans[0]["spanId"], spans[1]["spanId"]);
    let expected = [(follower, json!(PARENT)), (leader, spans[0]["spanId"].clone())];
    for (span, (node, parent)) in spans.iter().zip(expected) {
        let fields = json!({
            "traceId": TRACE, "parentSpanId": parent, "service.instance.id": node.to_string(),
            "name": "POST /v1/acquire-lock", "leasehold.resource": "r", "leasehold.client_id": "a",
            "leasehold.outcome": "ok", "leasehold.token": token.to_string(),
            "traceState": "a=1,b=2", "url.scheme": "http", "http.request.method": "POST",
        });
        assert_has(span, fields);
    }
}

#[test]
fn a_span_has_the_scheme_of_its_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |line: &str| {
        let mut command = clean_command(leasehold_bin());
        let output = command.current_dir(&dir).args(line.split(' ')).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    run("generate certificates .");
    let collector = Collector::start();
    let server = exporting_to(&collector)
        .flag("--tls-cert", dir.path().join("node.pem").display())
        .flag("--tls-key", dir.path().join("node.key").display())
        .start();
    run(&format!("whoami --server https://{} --server-ca ca.pem", server.addr()));
    assert_has(&collector.take(1)[0], json!({"url.scheme": "https"}));
    server.client().get("/v1/whoami");
    assert_has(&collector.take(1)[0], json!({"url.scheme": "http"}));
}

#[test]
fn refusals_and_hang_ups_have_spans_but_probes_and_unsampled_requests_have_none() {
    let collector = Collector::start();
    let server = exporting_to(&collector).start();
    let mut client = server.client();
    client.get("/livez").ok();
    acquire_in_trace(&mut client, "r", "00").token();
    let problem = client.acquire(&ask("r", "b", 600_000)).problem(409, "held");
    let span = &collector.take(1)[0];
    assert_has(span, json!({"traceId": problem["trace_id"], "leasehold.outcome": "held"}));
    assert_eq!(span.get("parentSpanId"), None);

    client.lock("r");
    assert_has(&collector.take(1)[0], json!({"name": "GET /v1/lock", "leasehold.resource": "r"}));

    client.call("BREW", "/v1/lock", &[("tracestate", "without=parent")], b"");
    let span = &collector.take(1)[0];
    let fields = json!({"http.request.method": "_OTHER", "http.request.method_original": "BREW"});
    assert_has(span, fields);
    assert_eq!(span.get("traceState"), None);

    let mut waiter = server.client();
    waiter.begin_acquire(&with(ask("r", "c", 600_000), json!({"wait_ms": 60_000})));
    eventually("it waits", || client.metric("leasehold_waiters ") == 1);
    drop(waiter);
    let fields = json!({"leasehold.client_id": "c", "leasehold.outcome": "hung_up"});
    assert_has(&collector.take(1)[0], fields);
    assert!(!server.read_log().contains("duration_ms"), "requests are not logged by default");
}

#[test]
fn a_busy_collector_is_tried_again_and_what_it_rejects_is_counted() {
    let collector = Collector::start();
    let server = exporting_to(&collector).flag("--otlp-headers", "X-Key=open%20sesame=").start();
    let mut client = server.client();
    assert!(!client.get("/v1/config").ok().to_string().contains("sesame"));
    let export = collector.accept();
    for line in ["POST /v1/traces ", "x-key: open sesame=\r", "content-type: application/json"] {
        assert!(export.head.contains(line), "{}", export.head);
    }
    assert_eq!(export.answer(503, ""), collector.take(1));
    for (status, body) in [(401, "wrong key"), (200, r#"{"partialSuccess":{"rejectedSpans":"1"}}"#)]
    {
        client.lock("r");
        collector.accept().answer(status, body);
    }
    eventually("both count", || count(&mut client, "failed") == 2);
    assert_eq!(count(&mut client, "exported"), 1);
    eventually("the log says why", || server.read_log().contains("401 Unauthorized: wrong key"));
}

#[test]
fn a_silent_collector_holds_up_neither_requests_nor_the_stop() {
    let collector = Collector::start();
    let mut server = exporting_to(&collector).start();
    let mut client = server.client();
    within(TIMEOUT, "the queue overflows", || {
        (0..1_000).for_each(|_| assert_eq!(client.get("/nowhere").status, 404));
        (count(&mut client, "dropped") > 0).then_some(())
    });
    client.acquire(&ask("r", "a", 600_000)).token();
    drop(client);
    server.begin_stop();
    assert_eq!(server.finish_stop(TIMEOUT).code(), Some(0));
    eventually("the log says so", || server.read_log().contains("the last spans are lost"));
}

#[test]
fn a_stop_sends_what_is_queued() {
    let collector = Collector::start();
    let mut server = exporting_to(&collector).start();
    server.client().lock("first");
    let unanswered = collector.accept();
    server.client().lock("last");
    server.begin_stop();
    eventually("all else has stopped", || server.read_log().contains("sending the last spans"));
    unanswered.answer(200, "{}");
    assert_eq!(collector.take(1)[0]["leasehold.resource"], "last");
    assert_eq!(server.finish_stop(TIMEOUT).code(), Some(0));
}
