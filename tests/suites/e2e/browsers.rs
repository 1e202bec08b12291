//! Protection against cross-site requests and DNS rebinding.

use leasehold_harness::{Response, Server, ask, eventually};

use crate::{configured, server};

#[test]
fn a_write_that_a_foreign_page_made_is_forbidden_and_changes_nothing() {
    let server = server();
    let mut client = server.client();
    let body = ask("r", "a", 10_000).to_string();
    let foreign: [(&str, &str); 5] = [
        ("Origin", "https://evil.example"),
        ("Origin", "http://localhost.evil.example"),
        ("Origin", "null"),
        ("Sec-Fetch-Site", "cross-site"),
        ("Sec-Fetch-Site", "same-site"),
    ];
    for header in foreign {
        let answer = client.call("POST", "/v1/acquire-lock", &[header], body.as_bytes());
        answer.problem(403, "forbidden");
        assert_eq!(client.lock("r")["state"], "free", "{header:?}");
    }
    let own: [(&str, &str); 3] = [
        ("Origin", "http://localhost"),
        ("Sec-Fetch-Site", "same-origin"),
        ("Sec-Fetch-Site", "none"),
    ];
    for header in own {
        let token = client.call("POST", "/v1/acquire-lock", &[header], body.as_bytes()).token();
        client.let_go("r", token);
    }
}

const READ: &str = "GET /v1/locks";
const WRITE: &str = "POST /v1/leases";

fn by_name(server: &Server, request: &str, host: &str, headers: &str) -> Response {
    let body = if request == WRITE { r#"{"client_id":"a","ttl_ms":9000}"# } else { "" };
    let rest = format!("{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut client = server.client();
    let request = format!("{request} HTTP/1.1\r\nHost: {host}\r\n{rest}");
    client.send(request.as_bytes()).expect("the request is sent");
    client.finish()
}

#[test]
fn an_unknown_name_is_forbidden_to_browsers_only() {
    let server = server();
    for (request, headers, status) in [
        (READ, "User-Agent: curl/8", 200),
        (READ, "Accept-Encoding: gzip", 200),
        (READ, "Accept-Encoding: identity", 200),
        (WRITE, "Accept-Encoding: gzip, deflate", 200),
        (READ, "User-Agent: Mozilla/5.0", 403),
        // A page that overrides every header it can.
        (READ, "User-Agent: curl/8\r\nAccept-Encoding: gzip, deflate", 403),
        (READ, "User-Agent: curl/8\r\nAccept-Encoding: identity\r\nRange: bytes=0-", 403),
        (READ, "User-Agent: curl/8\r\nAccept-Language:", 403),
        (WRITE, "User-Agent: curl/8\r\nOrigin: http://vm:7070", 403),
    ] {
        assert_eq!(by_name(&server, request, "vm:7070", headers).status, status, "{headers}");
    }
}

#[test]
fn the_refusal_the_log_and_readyz_name_the_cure() {
    const CURE: &str =
        "`vm` is not a name of this node: to allow it, start the node with --hosts vm";
    let server = configured().flag("--hosts", "locks.example,other:7070").start();
    let browse = |request, host| by_name(&server, request, host, "User-Agent: Mozilla/5.0");
    let detail = |host| browse(READ, host).problem(403, "forbidden")["detail"].to_string();
    assert!(detail("vm:7070").contains(CURE));
    eventually("it is logged", || server.read_log().contains(CURE));
    assert!(!detail("a;b").contains("a;b"), "advice is pasted into shells");
    let ready = browse("GET /readyz", "vm:7070");
    ready.ok();
    assert!(ready.header("leasehold-warning").is_some_and(|text| text.contains(CURE)), "{ready}");
    for host in ["locks.example", "other:7070", "127.0.0.1:7070", "[::1]"] {
        browse(READ, host).ok();
        assert_eq!(browse("GET /readyz", host).header("leasehold-warning"), None);
    }
}

#[test]
fn readyz_of_a_closed_node_does_not_ask_for_host_names() {
    let server = configured().flag("--auth", "required").start();
    let ready = by_name(&server, "GET /readyz", "vm:7070", "User-Agent: Mozilla/5.0");
    ready.ok();
    assert_eq!(ready.header("leasehold-warning"), None);
}
