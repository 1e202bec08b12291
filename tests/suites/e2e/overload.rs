//! A node at `--connections-max` refuses further clients at once, and says so.

use leasehold_harness::{ask, eventually, within};
use std::time::Duration;

use crate::configured;

#[test]
fn a_connection_beyond_the_bound_is_refused_counted_and_reported() {
    let server = configured().flag("--http-workers", 2).flag("--connections-max", 3).start();
    let admitted = || {
        let mut client = server.client();
        (client.get("/readyz").status == 200).then_some(client)
    };
    let mut inside: Vec<_> =
        (0..3).map(|_| within(Duration::from_secs(20), "there is room", admitted)).collect();

    let refused = server.client().acquire(&ask("r", "outside", 60_000));
    assert_eq!(refused.problem(503, "not_ready")["reason"], "connections");
    assert_eq!(refused.header("connection"), Some("close"));
    inside[0].acquire(&ask("r", "inside", 60_000)).token();

    server.client().get("/livez").ok();
    let attention = server.client().get("/v1/attention").ok().to_string();
    assert!(attention.contains("connections_refused"), "{attention}");
    let metrics = String::from_utf8(server.client().get("/metrics").body).expect("text");
    let series = r#"leasehold_http_over_bound_total{bound="connections_max"} "#;
    let count = metrics.lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok());
    assert!(count >= Some(4), "{count:?}");

    inside.pop();
    eventually("there is room again", || admitted().is_some());
}

#[test]
fn pipelined_posts_are_all_answered_and_keep_their_connection() {
    let server = crate::server();
    let body = "{\r\n\r\n\"resource\":\"a\",\n\n\"token\":1}";
    for framed in [
        format!("Content-Length: {}\r\n\r\n{body}", body.len()),
        format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
    ] {
        let request = format!("POST /v1/fence/check HTTP/1.1\r\nHost: localhost\r\n{framed}");
        let mut client = server.client();
        for count in [4, 9, 30] {
            client.send(request.repeat(count).as_bytes()).expect("it is open");
            for _ in 0..count {
                let answer = client.read().expect("an answer");
                assert_eq!((answer.status, answer.header("connection")), (200, None), "{answer}");
            }
        }
    }
}
