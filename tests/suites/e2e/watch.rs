//! A watch delivers every change once and in order, or an explicit gap.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use leasehold_harness::churn::{changes_in, revision};
use leasehold_harness::{Client, Value, WatchItem, Watcher, ask, by_tier, churn, eventually, json};

use crate::{configured, server};

/// Longer than a stop takes on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_watcher_that_is_cut_repeatedly_gets_every_event_once_and_in_order() {
    let server = server();
    let addr = server.addr();
    let mut watcher = Watcher::new(addr, "", None);
    watcher.connect();
    let start = watcher.position().expect("it says where it is");
    let count = by_tier(1_000, 10_000);
    let (expected, events) = std::thread::scope(|scope| {
        let traffic = scope.spawn(|| churn::paced(&[addr], "r", count));
        let mut events: Vec<Value> = Vec::new();
        let mut last = None;
        let (mut cuts, mut cut_at) = (0, Instant::now() + Duration::from_millis(50));
        while last.is_none_or(|last| events.last().map_or(start, revision) < last) {
            if last.is_none() && traffic.is_finished() {
                last = Some(Client::new(addr).revision());
            }
            if Instant::now() >= cut_at {
                watcher.cut();
                cuts += 1;
                cut_at = Instant::now() + Duration::from_millis(50);
            }
            events.extend(watcher.next_within(Duration::from_millis(20)).map(WatchItem::event));
        }
        assert!(cuts > 3, "it was cut {cuts} times");
        (traffic.join().expect("the traffic ends"), events)
    });
    let seen: Vec<u64> = events.iter().map(revision).collect();
    assert_eq!(seen, (start + 1..).take(count).collect::<Vec<_>>(), "each once, in order");
    assert_eq!(changes_in(&events), expected);
}

#[test]
fn a_watcher_that_stalls_is_cut_off_and_misses_nothing() {
    let server = configured().flag("--write-timeout-ms", 300).start();
    let addr = server.addr();
    let mut watcher = Watcher::new(addr, "", None).narrow();
    watcher.connect();
    let start = watcher.position().expect("it says where it is");
    // Long names overflow the socket buffers.
    let expected = churn::bulk(&[addr], &"n".repeat(500), 10_000);
    let mut client = server.client();
    eventually("the stream is cut off", || client.metric("leasehold_watch_streams") == 0);
    // The watcher reads one buffered event and resumes from there.
    let mut events = vec![watcher.wait().event()];
    let mut watcher = watcher.widened();
    events.extend(watcher.follow(start + 10_000));
    assert_eq!(events.len(), 10_000);
    assert_eq!(changes_in(&events), expected);
}

#[test]
fn a_list_and_a_watch_from_its_revision_have_no_hole_between_them() {
    let server = server();
    let addr = server.addr();
    let held = |client: &mut Client| -> (BTreeMap<u64, String>, u64) {
        let answer = client.get("/v1/locks?prefix=r/&limit=1000");
        let items = answer.ok()["items"].as_array().cloned().expect("a page has items");
        let holder = |item: &Value| {
            let token = item["holders"][0]["token"].as_u64()?;
            Some((token, item["resource"].as_str()?.to_owned()))
        };
        (items.iter().filter_map(holder).collect(), answer.revision())
    };
    std::thread::scope(|scope| {
        let traffic = scope.spawn(|| churn::paced(&[addr], "r", by_tier(400, 3_200)));
        let mut client = server.client();
        let mut views = Vec::new();
        while !traffic.is_finished() {
            let (state, at) = held(&mut client);
            views.push((state, Watcher::new(addr, "prefix=r/", Some(at))));
            std::thread::sleep(Duration::from_millis(2));
        }
        traffic.join().expect("the traffic ends");
        client.acquire(&ask("r/last", "a", 60_000)).token();
        let (expected, last) = held(&mut client);
        // Check a sample of the distinct revisions.
        views.dedup_by_key(|(_, watcher)| watcher.position());
        let step = views.len().div_ceil(20);
        for (mut state, mut watcher) in views.into_iter().step_by(step) {
            let from = watcher.position();
            for event in watcher.follow(last) {
                let token = event["token"].as_u64().expect("a grant has its token");
                let resource = event["resource"].as_str().unwrap_or_default().to_owned();
                match event["event"].as_str() {
                    Some("granted") => assert_eq!(state.insert(token, resource), None, "{event}"),
                    Some("released") => assert_eq!(state.remove(&token), Some(resource), "{event}"),
                    other => panic!("{other:?}"),
                }
            }
            assert_eq!(state, expected, "from {from:?}");
        }
    });
}

#[test]
fn changes_are_kept_over_a_crash_and_what_is_not_kept_is_a_gap() {
    let mut server = configured().flag("--events-max", 1_000).start();
    let founded = server.client().revision();
    let expected = churn::bulk(&[server.addr()], "before", 400);
    let last = founded + 400;
    let mut watcher = Watcher::new(server.addr(), "", Some(0));
    let first = watcher.follow(last);
    assert_eq!(changes_in(&first), expected);

    server.crash_and_restart();
    let mut again = Watcher::new(server.addr(), "", Some(0));
    assert_eq!(again.follow(last), first, "the same after a crash");

    // A clean stop flushes the events. After it the node has only those on disk.
    churn::bulk(&[server.addr()], "after", 3_200);
    let newest = server.client().revision();
    server.stop_and_restart();
    let mut late = Watcher::new(server.addr(), "", Some(5));
    let WatchItem::Gap(5, to) = late.wait() else { panic!("what is gone is said to be gone") };
    assert!(newest - to >= 1_000 && newest - to < 2_000, "{to} of {newest}");
    assert_eq!(revision(&late.wait().event()), to + 1);
    assert_eq!(server.client().metric("leasehold_watch_gaps_total"), 1);
    watcher.moved_to(server.addr());
    let WatchItem::Gap(from, _) = watcher.wait() else { panic!("it was away for too long") };
    assert_eq!(from, last);
}

#[test]
fn a_revision_of_the_future_is_a_gap_and_garbage_an_error() {
    let server = server();
    let mut watcher = Watcher::new(server.addr(), "", Some(1_000_000));
    watcher.connect();
    // The position stays until the gap is delivered, so a reconnect sees the gap too.
    watcher.cut();
    let WatchItem::Gap(1_000_000, to) = watcher.wait() else {
        panic!("nobody knows that revision")
    };
    let token = server.client().acquire(&ask("r", "a", 60_000)).token();
    let event = watcher.wait().event();
    assert_eq!((revision(&event), event["token"].as_u64()), (to + 1, Some(token)));

    let mut client = server.client();
    for (query, field) in [
        ("from=x", "from"),
        ("from=-1", "from"),
        ("from=", "from"),
        ("from=99999999999999999999", "from"),
        ("resource=", "resource"),
        ("resource=a&prefix=a", "prefix"),
        ("resource=a&domain=a", "domain"),
        ("prefix=a&domain=a", "prefix"),
        ("since=1", "since"),
    ] {
        let answer = client.get(&format!("/v1/watch?{query}"));
        assert_eq!(answer.problem(400, "invalid_request")["field"], field, "{query}");
    }
    let answer = client.call("GET", "/v1/watch", &[("Accept", "text/html")], b"");
    answer.problem(406, "not_acceptable");
    let answer = client.call("GET", "/v1/watch", &[("Last-Event-ID", "x")], b"");
    assert_eq!(answer.problem(400, "invalid_request")["field"], "Last-Event-ID");
}

#[test]
fn each_filter_lets_its_own_through() {
    let server = server();
    let mut client = server.client();
    for (resource, client_id) in [("a/1", "x"), ("a/12", "y"), ("b", "x")] {
        let token = client.acquire(&ask(resource, client_id, 60_000)).token();
        client.let_go(resource, token);
    }
    let lease = client.open_lease("x", 60_000);
    client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").ok();
    client
        .call("PUT", "/v1/domains?domain=a", &[("If-None-Match", "*")], b"{\"queue_max\":1}")
        .ok();
    let last = client.revision();

    // Connected together, the streams wait for their first heartbeat at the same time.
    let queries = ["resource=a/1", "prefix=a/1", "domain=default", "domain=a", ""];
    let mut watchers = queries.map(|query| Watcher::new(server.addr(), query, Some(0)));
    watchers.iter_mut().for_each(Watcher::connect);
    let [resource, prefix, default, domain, all] = watchers.map(|mut watcher| {
        let mut seen = Vec::new();
        while watcher.position().is_none_or(|at| at < last) {
            // A heartbeat moves the position past the filtered events.
            let Some(WatchItem::Event(event)) = watcher.next_within(Duration::from_secs(1)) else {
                continue;
            };
            let resource = event["resource"].as_str().unwrap_or("-");
            seen.push(format!("{} {resource}", event["event"].as_str().unwrap_or_default()));
        }
        seen
    });
    assert_eq!(resource, ["granted a/1", "released a/1"]);
    assert_eq!(prefix, ["granted a/1", "released a/1", "granted a/12", "released a/12"]);
    assert_eq!(default, ["granted b", "released b"]);
    let of_a = ["granted a/1", "released a/1", "granted a/12", "released a/12"];
    assert_eq!(domain[..4], of_a);
    assert_eq!(domain[4..], ["domain_changed -", "audited -"]);
    assert_eq!(all[7..], ["lease_opened -", "lease_ended -", "domain_changed -", "audited -"]);
}

#[test]
fn waiting_is_reported_too_and_no_lease_id_is() {
    let server = server();
    let mut watcher = Watcher::new(server.addr(), "resource=r", Some(0));
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", 60_000)).token();
    let mut waiter = server.enqueue(&ask("r", "b", 60_000), 1);
    let gone = server.enqueue(&ask("r", "c", 60_000), 2);
    drop(gone);
    eventually("which leaves", || holder.queue_length("r") == 1);
    holder.let_go("r", token);
    waiter.finish().ok();

    let mut seen = Vec::new();
    for _ in 0..6 {
        let event = watcher.wait().event();
        assert!(!event.to_string().contains("lease_id"), "{event}");
        let word = |name: &str| event[name].as_str().unwrap_or("-").to_owned();
        seen.push([word("event"), word("client_id"), word("how")].join(" "));
    }
    assert_eq!(
        seen,
        [
            "granted a -",
            "queued b -",
            "queued c -",
            "left c disconnected",
            "released a -",
            "granted b -"
        ]
    );
}

#[test]
fn streams_are_bounded_and_end_when_the_server_stops() {
    let mut server = configured().flag("--watch-streams-max", 2).start();
    let mut watchers: Vec<_> = (0..2).map(|_| Watcher::new(server.addr(), "", None)).collect();
    watchers.iter_mut().for_each(Watcher::connect);
    let answer = server.client().get("/v1/watch");
    let problem = answer.problem(429, "shed");
    assert_eq!((&problem["reason"], &problem["max"]), (&json!("capacity"), &json!(2)));
    let mut socket = TcpStream::connect(server.addr()).expect("the server listens");
    let head = b"HEAD /v1/watch HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    socket.write_all(head).expect("a request can be sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("the answer ends");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("\r\n\r\n"), "{answer}");

    watchers.pop();
    eventually("a place is free", || server.client().metric("leasehold_watch_streams") == 1);
    Watcher::new(server.addr(), "", None).connect();
    // Open streams do not delay a stop.
    server.begin_stop();
    assert!(server.finish_stop(TIMEOUT).success());
}
