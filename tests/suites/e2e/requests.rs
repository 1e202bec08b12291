//! Malformed HTTP gets the standard error shape and does not affect later requests.

use leasehold_harness::{Client, Server, ask};

use crate::server;

const ACQUIRE: &str = "/v1/acquire-lock";

fn body() -> Vec<u8> {
    ask("r", "a", 10_000).to_string().into_bytes()
}

#[test]
fn the_refusal_of_a_wrong_method_names_the_right_one() {
    let server = server();
    let mut client = server.client();
    let wrong = [
        ("GET", ACQUIRE, "POST"),
        ("PUT", ACQUIRE, "POST"),
        ("DELETE", "/v1/renew-lock", "POST"),
        ("PATCH", "/release-lock", "POST"),
        ("GET", "/v1/batch", "POST"),
        ("POST", "/v1/lock", "GET"),
        ("DELETE", "/v1/locks", "GET"),
        ("POST", "/livez", "GET"),
        ("PUT", "/v1/leases", "POST"),
    ];
    for (method, path, allowed) in wrong {
        let answer = client.call(method, path, &[], b"");
        answer.problem(405, "method_not_allowed");
        let allow = answer.header("allow").unwrap_or_default();
        assert!(allow.split(',').any(|one| one.trim() == allowed), "{method} {path}: {answer}");
    }
}

#[test]
fn an_unknown_route_is_not_found() {
    let server = server();
    let mut client = server.client();
    let unknown = [
        "/v1",
        "/v1/nothing",
        "/v2/lock",
        "/v1/acquire-lock/",
        "/v1/acquire-lock/x",
        "/v1//lock",
        "/V1/lock",
        "/acquire_lock",
        "/..",
        "/%00",
        "/v1/locks/%2e%2e/lock",
    ];
    for path in unknown {
        assert_eq!(client.get(path).problem(404, "not_found")["reason"], "no_route", "{path}");
        client.call("POST", path, &[], b"{}").problem(404, "not_found");
    }
}

#[test]
fn a_body_with_no_type_or_with_curls_default_type_is_read_as_json() {
    let server = server();
    let mut client = server.client();
    let fine: [&[(&str, &str)]; 5] = [
        &[],
        &[("Content-Type", "application/x-www-form-urlencoded")],
        &[("Content-Type", "application/json")],
        &[("Content-Type", "application/json; charset=utf-8")],
        &[("content-type", "APPLICATION/JSON")],
    ];
    for headers in fine {
        let token = client.call("POST", ACQUIRE, headers, &body()).token();
        client.let_go("r", token);
    }
    for kind in
        ["text/xml", "application/xml", "multipart/form-data; boundary=x", "application/cbor"]
    {
        let answer = client.call("POST", ACQUIRE, &[("Content-Type", kind)], &body());
        answer.problem(415, "unsupported_media_type");
    }
}

#[test]
fn a_body_over_the_limit_is_refused_without_being_read_to_its_end() {
    let server = server();
    let mut declared = server.client();
    let head =
        format!("POST {ACQUIRE} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\n");
    declared.send(head.as_bytes()).expect("the head is sent");
    declared.send(&[b' '; 1_000]).expect("some of the body is sent");
    declared.finish().problem(413, "too_large");

    // Without a declared length the server must count bytes.
    let mut chunked = server.client();
    let head =
        format!("POST {ACQUIRE} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    chunked.send(head.as_bytes()).expect("the head is sent");
    let chunk = [b"10000\r\n".to_vec(), vec![b' '; 0x10000], b"\r\n".to_vec()].concat();
    // The server may close early, so writes may fail.
    let _unread = (0..64).try_for_each(|_| chunked.send(&chunk));
    chunked.finish().problem(413, "too_large");

    assert_still_serves(&server);
}

#[test]
fn a_flood_of_headers_is_refused() {
    let server = server();
    let many: String = (0..400).map(|i| format!("X-{i}: {}\r\n", "v".repeat(100))).collect();
    let large = format!("X-Large: {}\r\n", "v".repeat(80_000));
    for flood in [many, large] {
        let mut client = server.client();
        let head = format!("GET /v1/lock?resource=r HTTP/1.1\r\nHost: localhost\r\n{flood}\r\n");
        let _unread = client.send(head.as_bytes());
        client.finish().problem(431, "headers_too_large");
    }
    assert_still_serves(&server);
}

#[test]
fn bytes_that_are_not_http_do_no_harm() {
    let server = server();
    let noise: [&[u8]; 6] = [
        b"\r\n\r\n",
        b"GARBAGE\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"POST /v1/acquire-lock HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        b"POST /v1/acquire-lock HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\n{}",
    ];
    for bytes in noise {
        let mut client = server.client();
        client.send(bytes).expect("the noise is sent");
        // The disconnect is part of the input.
        drop(client);
    }
    assert_still_serves(&server);
}

#[test]
fn requests_sent_in_one_go_are_answered_in_their_order() {
    let server = server();
    let mut client = server.client();
    let mut bytes = Vec::new();
    for i in 0..50 {
        let body = ask(&format!("r{i}"), "a", 10_000).to_string();
        let head = format!(
            "POST {ACQUIRE} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        bytes.extend_from_slice(head.as_bytes());
        bytes.extend_from_slice(body.as_bytes());
    }
    client.send(&bytes).expect("all are sent");
    for i in 0..50 {
        assert_eq!(client.finish().ok()["resource"], format!("r{i}"));
    }
}

#[test]
fn a_character_that_a_url_cannot_have_is_named_with_its_encoding() {
    let server = server();
    for (name, advice) in
        [("café", "`é` as %C3%A9"), ("a b", "the space as %20"), ("<a>", "`<` as %3C")]
    {
        let mut client = server.client();
        client.get("/livez").ok();
        let answer = client.get(&format!("/v1/lock?resource={name}"));
        let detail = answer.problem(400, "invalid_request")["detail"].to_string();
        assert!(detail.contains(advice), "{detail}");
    }
}

#[test]
fn the_plus_of_an_offset_needs_no_encoding() {
    let server = server();
    let mut client = server.client();
    let grant = client.acquire(&ask("r", "a", 60_000)).ok();
    for (offset, valid) in [("+00:00", true), ("+01:00", false)] {
        let at = grant["granted_at"].as_str().expect("a time").replace('Z', offset);
        let page = client.get(&format!("/v1/grants?token={}&at={at}", grant["token"])).ok();
        assert_eq!(page["items"][0]["valid"], valid, "{at}");
    }
}

#[test]
fn if_match_may_be_weak_or_a_list() {
    let server = server();
    let mut client = server.client();
    // Only a change makes a new version.
    let mut queue_max = 0;
    let mut put = |headers: &[(&str, &str)]| {
        queue_max += 1;
        let body = format!(r#"{{"queue_max":{queue_max}}}"#);
        client.call("PUT", "/v1/domains?domain=a", headers, body.as_bytes())
    };
    let mut answer = put(&[("If-None-Match", "*")]);
    for form in ["W/TAG", r#""999", "other",W/TAG"#, "\"999\"\nTAG"] {
        let lines = form.replace("TAG", answer.header("etag").expect("it has a version"));
        let headers: Vec<_> = lines.lines().map(|line| ("If-Match", line)).collect();
        answer = put(&headers);
        answer.ok();
        put(&headers).problem(412, "precondition_failed");
    }
}

#[track_caller]
fn assert_still_serves(server: &Server) {
    let mut client: Client = server.client();
    let token = client.acquire(&ask("still", "a", 10_000)).token();
    client.let_go("still", token);
}
