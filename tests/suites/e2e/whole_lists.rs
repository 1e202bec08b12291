//! A list is complete or says that it is not, and an empty list means that nothing matches.

use leasehold_harness::{Client, Value, ask, eventually, json, with};

use crate::cli::{document, expect_ok, leasehold};
use crate::server;

/// The client `a` takes this many locks. Returns their names in order.
fn hold(client: &mut Client, count: usize) -> Vec<String> {
    let names: Vec<_> = (0..count).map(|n| format!("r/{n:05}")).collect();
    client.acquire_all(names.clone(), "a", 600_000);
    names
}

#[track_caller]
fn resources(page: &Value) -> Vec<&str> {
    assert_eq!(page.get("next_cursor"), None);
    let items = page["items"].as_array().expect("items");
    items.iter().map(|item| item["resource"].as_str().expect("a name")).collect()
}

#[test]
fn a_pipe_gets_every_row() {
    let server = server();
    let names = hold(&mut server.client(), 1_100);
    for list in [&["locks"][..], &["locks", "--all"], &["grants"], &["leases", "list"]] {
        assert_eq!(expect_ok(&server, list).lines().count(), 1_101, "one head: {list:?}");
    }
    let all = document(&server, &["locks"]);
    assert_eq!(resources(&all), names);
    assert_eq!(all["total"], 1_100);

    let cut = leasehold(&server, &["locks", "--limit", "2"]);
    assert_eq!(String::from_utf8_lossy(&cut.stdout).lines().count(), 3);
    assert_eq!(
        String::from_utf8_lossy(&cut.stderr),
        "leasehold: there are more rows (1100 in total): use --cursor 'nr/00001', or --all\n"
    );
}

#[test]
fn the_first_page_has_a_match_behind_ten_thousand_misses() {
    let server = server();
    let (mut client, mut waiter) = (server.client(), server.client());
    client.acquire(&ask("first", "a", 600_000)).token();
    let at = client.lock("first")["holders"][0]["granted_at"].take();
    eventually("the clock has moved on", || {
        let token = client.acquire(&ask("tick", "b", 600_000)).token();
        let later = client.lock("tick")["holders"][0]["granted_at"] != at;
        client.let_go("tick", token);
        later
    });
    hold(&mut client, 10_010);
    waiter.begin_acquire(&with(ask("r/10009", "b", 60_000), json!({"wait_ms": 60_000})));
    eventually("it waits", || client.queue_length("r/10009") == 1);
    for (query, expected) in [
        ("locks?client_id=a&state=contended", &["r/10009"][..]),
        ("locks?client_id=a&prefix=none", &[]),
        (&format!("grants?client_id=a&at={}", at.as_str().expect("a time")), &["first"]),
    ] {
        assert_eq!(resources(&client.get(&format!("/v1/{query}")).ok()), expected, "{query}");
    }
}

#[test]
fn a_filter_that_no_name_can_match_is_refused() {
    let server = server();
    let mut client = server.client();
    let long = "x".repeat(513);
    for route in ["locks", "watch"] {
        for (field, value, advice) in [
            ("domain", "payments/", r#"write "payments""#),
            ("domain", "", "empty"),
            ("domain", &long, "512 bytes"),
            ("prefix", &long, "512 bytes"),
            ("prefix", "a%0D", "control characters"),
        ] {
            let answer = client.get(&format!("/v1/{route}?{field}={value}"));
            let problem = answer.problem(400, "invalid_request");
            assert_eq!(problem["field"], field);
            assert!(problem["detail"].as_str().expect("a text").contains(advice), "{problem}");
        }
    }
    let names = hold(&mut client, 1);
    assert_eq!(resources(&client.get("/v1/locks?prefix=").ok()), names);
}
