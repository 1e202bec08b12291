//! After any stop the fence keeps its tokens and waits for writes in flight.

use super::lock::{grants, held};
use super::process::{Proxy, TIMEOUT};
use super::scripted::Scripted;
use super::short_ttl::{self, assert_stored, with_settle_time, with_short_waits, write};
use super::succession::{lock_of, release, waits};
use super::{begin_put, put, service, trusting};
use leasehold_harness::nginx::Nginx;
use leasehold_harness::{Server, eventually, leasehold_bin, process, within};
use rustix::process::Signal;
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn killed_between_persisting_and_forwarding_it_still_refuses_the_older_token() {
    let (service, upstream) = (service(), Scripted::start());
    let mut proxy = trusting(&service, &upstream.url())
        .flag("--upstream-settle", "1h")
        .flag("--lock-ttl", "10m")
        .start();
    let _older = begin_put(&proxy, "/older", "r", 33);
    let mut link = upstream.accept();
    link.request();
    // 34 is recorded, and not forwarded: the older write is in flight.
    let _newer = begin_put(&proxy, "/newer", "r", 34);
    eventually("34 is recorded", || proxy.metric("raises_total") == 2.0);
    proxy.kill9();
    link.closed();

    proxy.set("--wait-max", "100ms");
    proxy.start_again();
    let problem = begin_put(&proxy, "/older", "r", 33).finish().problem(412, "stale_token");
    assert_eq!(problem["highest_token"], 34);
    // The upstream may still be at work on 33, so 34 waits out the settle time although it is recorded.
    assert!(proxy.metric("held_seconds") > 3_000.0, "{}", proxy.log());
    waits(&proxy, &upstream, 34);
}

#[test]
fn what_the_upstream_may_take_for_an_answer_is_waited_out_as_well() {
    let (service, upstream) = (service(), Scripted::start());
    let patient_for = |timeout: &str| {
        trusting(&service, &upstream.url())
            .flag("--upstream-settle", "1ms")
            .flag("--upstream-timeout", timeout)
            .flag("--lock-ttl", "10m")
            .flag("--wait-max", "100ms")
    };
    let mut proxy = patient_for("1h").start();
    let _older = begin_put(&proxy, "/a", "r", 33);
    upstream.accept().request();
    proxy.kill9();
    // The wait exceeds both the settle time and the TTL.
    let waits_an_hour = |proxy: &Proxy| {
        assert!(proxy.metric("held_seconds") > 3_000.0, "{}", proxy.log());
        waits(proxy, &upstream, 34);
    };
    proxy.start_again();
    waits_an_hour(&proxy);
    proxy.kill9();
    release(&service, &lock_of(&upstream));
    // A successor with a shorter time-out waits as long.
    waits_an_hour(&patient_for("500ms").start());
}

#[test]
#[ignore = "needs nginx"]
fn every_acknowledged_write_is_remembered_through_many_kills() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = short_ttl::start(with_short_waits(trusting(&service, &nginx.url())));
    for token in (10..leasehold_harness::by_tier(40, 60)).step_by(10) {
        assert_stored(write(&proxy, token, &token.to_string()));
        proxy.kill9();
        short_ttl::start_again(&mut proxy);
        let problem = write(&proxy, token - 1, "older").problem(412, "stale_token");
        assert_eq!(problem["highest_token"], token);
        assert_eq!(nginx.stored("a"), Some(token.to_string().into_bytes()));
    }
}

#[test]
#[ignore = "needs nginx"]
fn after_an_orderly_stop_nothing_has_to_settle() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--upstream-settle", "1h").start();
    assert_eq!(begin_put(&proxy, "/a", "r", 33).finish().status, 201);
    assert!(proxy.stop().success());
    proxy.start_again();
    begin_put(&proxy, "/a", "r", 32).finish().problem(412, "stale_token");
    // A wait would last an hour.
    assert_eq!(begin_put(&proxy, "/a", "r", 34).finish().status, 204);
}

#[test]
fn a_stop_lets_what_is_under_way_end() {
    let (service, upstream) = (service(), Scripted::start());
    let mut proxy = trusting(&service, &upstream.url()).start();
    let mut client = begin_put(&proxy, "/a", "r", 33);
    let mut link = upstream.accept();
    link.request();
    proxy.ask_to_stop();
    let addr = proxy.addr();
    eventually("nobody new is let in", || TcpStream::connect(addr).is_err());
    link.answer("201 Created", "");
    assert_eq!(client.finish().status, 201);
    assert!(proxy.ended().success());
}

#[test]
fn a_stop_waits_for_a_write_whose_client_is_gone() {
    let (service, upstream) = (service(), Scripted::start());
    let mut proxy = trusting(&service, &upstream.url()).flag("--upstream-settle", "1h").start();
    let client = begin_put(&proxy, "/a", "r", 33);
    let mut link = upstream.accept();
    link.request();
    drop(client);
    eventually("the client is gone", || proxy.metric("connections") == 0.0);
    let addr = proxy.addr();
    proxy.ask_to_stop();
    eventually("nobody new is let in", || TcpStream::connect(addr).is_err());
    link.answer("201 Created", "");
    assert!(proxy.ended().success());
    assert!(!proxy.log().contains("in flight"), "{}", proxy.log());
}

#[test]
fn a_stop_waits_for_what_settles_within_its_time() {
    let (service, upstream) = (service(), Scripted::start());
    let mut proxy = trusting(&service, &upstream.url()).flag("--upstream-settle", "1500ms").start();
    let mut client = begin_put(&proxy, "/a", "r", 33);
    let mut link = upstream.accept();
    link.request();
    drop(link);
    client.finish().problem(502, "upstream_failed");
    assert!(proxy.stop().success(), "{}", proxy.log());
    assert!(!proxy.log().contains("in flight"), "{}", proxy.log());
    proxy.set("--upstream-settle", "1h");
    proxy.start_again();
    // A wait would last an hour.
    let mut newer = begin_put(&proxy, "/a", "r", 34);
    upstream.complete(&mut newer);
}

#[test]
#[ignore = "needs nginx"]
fn a_start_on_a_file_that_cannot_be_opened_says_why() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).start();
    assert!(proxy.stop().success());
    let fence = proxy.data().join("fence.redb");
    std::fs::remove_file(&fence).expect("it is there");
    std::fs::create_dir(&fence).expect("it is gone");
    let refused = proxy.try_start_again().expect_err("no file");
    assert_eq!(refused.status.code(), Some(70), "{}", refused.output);
    assert!(refused.output.contains("os error"), "{}", refused.output);
}

#[test]
#[ignore = "needs nginx"]
fn a_write_that_never_settles_is_asked_for_with_a_warning() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = trusting(&service, &nginx.url()).flag("--upstream-settle", "0s").start();
    assert!(proxy.log().contains("--upstream-settle is 0s"), "{}", proxy.log());
    let proxy = trusting(&super::service(), &nginx.url()).start();
    assert!(!proxy.log().contains("--upstream-settle"), "{}", proxy.log());
}

#[test]
#[ignore = "needs nginx"]
fn a_start_that_comes_to_nothing_leaves_the_directory_as_it_was() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--upstream-settle", "1h").start();
    assert!(proxy.stop().success());
    proxy.set("--upstream-name", "another");
    let refused = proxy.try_start_again().expect_err("it belongs to another upstream");
    assert_eq!(refused.status.code(), Some(64), "{}", refused.output);
    proxy.set("--upstream-name", &nginx.url());
    proxy.start_again();
    // A wait would last an hour.
    assert_eq!(begin_put(&proxy, "/a", "r", 34).finish().status, 201);
}

#[test]
#[ignore = "needs nginx"]
fn a_successor_on_another_directory_trusts_no_earlier_token() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = short_ttl::start(with_short_waits(trusting(&service, &nginx.url())));
    assert_stored(write(&proxy, 33, "older"));
    proxy.kill9();
    proxy.forget();
    let began = within(TIMEOUT, "the lock of the dead is over", || {
        let began = Instant::now();
        proxy.try_start_again().is_ok().then_some(began)
    });
    // Writes in flight are unknown, so every token waits for the TTL and the upstream's time-out.
    assert_stored(write(&proxy, 34, "newer"));
    let waited = began.elapsed();
    assert!(waited >= Duration::from_millis(1_500), "it passed after {waited:?}");

    // The warning appears once, with advice.
    let warning = "had another data directory";
    let log = proxy.log();
    assert!(log.contains(warning) && log.contains("--check-tokens on"), "{log}");
    proxy.kill9();
    proxy.set("--lock-ttl", "1h");
    proxy.start_again();
    assert!(!proxy.log().contains(warning), "{}", proxy.log());
}

#[test]
#[ignore = "needs nginx"]
fn a_record_that_does_not_reach_back_is_no_proof_of_order() {
    let service = Server::builder(leasehold_bin()).flag("--history-max", 20).start();
    let nginx = Nginx::start();
    let mut proxy = trusting(&service, &nginx.url()).flag("--lock-ttl", "1h").start();
    assert_eq!(begin_put(&proxy, "/a", "r", 33).finish().status, 201);
    proxy.kill9();
    proxy.forget();
    let lock = format!("fence-proxy/{}", nginx.url());
    release(&service, &lock);
    let mut client = service.client();
    eventually("its grant is forgotten", || {
        let asked = serde_json::json!({ "resource": "x", "client_id": "c", "ttl_ms": 60_000 });
        let token = client.acquire(&asked).token();
        client.release("x", token).ok();
        grants(&service, &lock) == 0
    });
    proxy.start_again();
    assert!(proxy.log().contains("no clean shutdown"), "{}", proxy.log());
    assert!(proxy.metric("held_seconds") > 0.0);
}

#[test]
#[ignore = "needs nginx"]
fn a_stop_after_the_lock_was_lost_speaks_of_no_writes() {
    let (mut service, nginx) = (service(), Nginx::start());
    let mut proxy = short_ttl::start(trusting(&service, &nginx.url()));
    service.kill9();
    eventually("the lock is lost", || proxy.ops("/readyz").status == 503);
    eventually("and known to be", || proxy.log().contains("is lost: writes are refused"));
    assert!(proxy.stop().success(), "{}", proxy.log());
    assert!(proxy.log().contains("could not be notified"), "{}", proxy.log());
}

#[test]
#[ignore = "needs nginx"]
fn a_start_after_a_kill_says_what_it_found_and_raises_no_alarm() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--lock-ttl", "1h").start();
    // In its first tenure, and in the one after a kill.
    for _ in 0..2 {
        proxy.kill9();
        proxy.start_again();
        let log = proxy.log();
        assert!(log.contains("did not release the lock"), "{log}");
        assert!(!log.contains("another data directory") && !log.contains("is a copy"), "{log}");
    }
}

#[test]
fn a_frozen_proxy_passes_nothing_on_when_it_wakes_up_without_its_lock() {
    let (service, upstream) = (service(), Scripted::start());
    let proxy = short_ttl::start(with_settle_time(trusting(&service, &upstream.url()), "1ms"));
    let whole = put("/a", "r", 33, "0123456789");
    let (begin, rest) = whole.split_at(whole.len() - 5);
    let (mut client, mut link) = short_ttl::forward(&proxy, &upstream, begin, b"01234");
    link.head();
    assert_eq!(link.take(5), b"01234");
    process::freeze(proxy.pid());
    client.send(rest).expect("the kernel takes it");
    let lock = lock_of(&upstream);
    eventually("its lock is over", || held(&service, &lock).is_none());
    process::signal(proxy.pid(), Signal::CONT);
    assert_eq!(link.rest(), b"");
    client.finish().problem(503, "not_ready");
}

#[test]
#[ignore = "needs nginx"]
fn a_stop_before_all_has_settled_says_so_and_speaks_of_no_writes_of_its_own() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--upstream-settle", "1h").start();
    proxy.kill9();
    proxy.start_again();
    assert!(proxy.stop().success());
    let log = proxy.log();
    assert!(log.contains("writes from the previous run"), "{log}");
    assert!(!log.contains("in flight"), "{log}");
    // The next start waits again.
    proxy.set("--wait-max", "100ms");
    proxy.start_again();
    begin_put(&proxy, "/a", "r", 34).finish().problem(503, "older_in_flight");
}
