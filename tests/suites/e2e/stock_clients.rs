//! The usual HTTP clients and JSON serialisers work with their defaults.
//!
//! Each file in `stock_clients/` is a list of what one client has sent to the routes of
//! `docs/api.md`, byte for byte, each with the status that it must get.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use leasehold_harness::{Server, Value, json};

use crate::{configured, server};

/// The recorded tokens follow this floor, so that each is above 2^32.
const TOKEN_FLOOR: u64 = 5_000_000_000;
/// Stands for the id of the lease that was opened last.
const LEASE_ID: &str = "0123456789abcdef0123456789abcdef";

const OFFER: &str = "GET /v1/locks HTTP/1.1\r\nHost: localhost\r\n\
    Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAIAAAAA\r\n\r\n";

#[test]
fn what_stock_clients_send_is_served() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("e2e/stock_clients");
    let files: Vec<_> = fs::read_dir(folder).expect("the recordings are there").collect();
    assert!(!files.is_empty());
    for file in files {
        replay(&file.expect("it can be listed").path());
    }
}

fn replay(file: &Path) {
    let recorded = fs::read_to_string(file).expect("it is text");
    let steps: Vec<(u16, String)> = serde_json::from_str(&recorded).expect("a list of pairs");
    let server =
        configured().flag("--token-floor", TOKEN_FLOOR).flag("--token-jump", "off").start();
    let mut client = server.client();
    let mut lease_id = LEASE_ID.to_owned();
    for (status, request) in steps {
        let request = request.replace(LEASE_ID, &lease_id);
        let what = format!("{}: {request}", file.display());
        if request.starts_with("GET /v1/watch") {
            assert_eq!(start_of_stream(&server, &request), format!("HTTP/1.1 {status}"), "{what}");
            continue;
        }
        client.send(request.as_bytes()).expect(&what);
        let answer = client.read().expect(&what);
        assert_eq!(answer.status, status, "{what}\n{answer}");
        assert_eq!(answer.header("leasehold-warning"), None, "{what}");
        if request.starts_with("POST /v1/leases ") {
            lease_id = answer.json()["lease_id"].as_str().expect("an id").to_owned();
        }
        if request.contains("\r\nConnection: close\r\n") {
            client = server.client();
        } else {
            assert_eq!(answer.header("connection"), None, "the connection stays open: {what}");
        }
    }
}

/// The version and the status of an answer that never ends.
fn start_of_stream(server: &Server, request: &str) -> String {
    let mut stream = TcpStream::connect(server.addr()).expect("the node listens");
    stream.set_read_timeout(Some(Duration::from_secs(90))).expect("a time");
    stream.write_all(request.as_bytes()).expect("the node reads");
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).expect("an answer");
    String::from_utf8_lossy(&start).into_owned()
}

#[test]
fn an_offer_to_upgrade_is_ignored_or_the_answer_says_that_the_connection_closes() {
    let server = server();
    let mut client = server.client();
    for protocol in ["h2c", "websocket", "TLS/1.2"] {
        client.send(OFFER.replace("h2c", protocol).as_bytes()).expect("the node reads");
        let answer = client.finish();
        assert_eq!((answer.status, answer.header("connection")), (200, None), "{protocol}");
    }
    // The second head does not begin a read, so its offer reaches the HTTP layer.
    client.send(OFFER.repeat(2).as_bytes()).expect("the node reads");
    client.finish().ok();
    let answer = client.finish();
    assert_eq!((answer.status, answer.header("connection")), (200, Some("close")));
}

#[test]
fn null_in_the_test_of_a_policy_gets_the_default_of_its_field() {
    let server = server();
    let mut client = server.client();
    let mut outcome = |request: Value| {
        let body = json!({"request": request, "settings": {"max_ttl_ms": 5_000}});
        client.post("/v1/policies/ttl-limits/versions/1/test", &body).ok()["outcome"].clone()
    };
    let left_out = outcome(json!({"resource": "r"}));
    assert_eq!(left_out["ttl_ms"], 5_000);
    assert_eq!(outcome(json!({"resource": "r", "ttl_ms": null})), left_out);
}
