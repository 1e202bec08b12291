//! When a proxy waits for its predecessor's writes.

use super::lock::held;
use super::process::{Builder, Proxy, TIMEOUT};
use super::scripted::Scripted;
use super::{begin_put, service, short_ttl, trusting};
use leasehold_harness::{Response, Server, eventually, json, process, within};
use rustix::process::Signal;

/// A proxy whose wait, if any, outlasts the test.
pub(super) fn patient(service: &Server, upstream: &Scripted) -> Builder {
    trusting(service, &upstream.url())
        .flag("--upstream-settle", "1h")
        .flag("--lock-ttl", "1h")
        .flag("--wait-max", "100ms")
}

pub(super) fn lock_of(upstream: &Scripted) -> String {
    format!("fence-proxy/{}", upstream.url())
}

/// Releases the proxy's lock from outside, as any client with the token can.
pub(super) fn release(service: &Server, resource: &str) {
    let token = held(service, resource).expect("it is held");
    let body = json!({ "resource": resource, "token": token });
    assert_eq!(service.client().post("/v1/release-lock", &body).status, 200);
}

/// A newer token passes at once.
#[track_caller]
fn passes(proxy: &Proxy, upstream: &Scripted, token: u64) {
    let mut client = begin_put(proxy, "/a", "r", token);
    upstream.complete(&mut client);
}

/// A newer token waits for what may be in flight.
#[track_caller]
pub(super) fn waits(proxy: &Proxy, upstream: &Scripted, token: u64) {
    assert_held_back(&begin_put(proxy, "/a", "r", token).finish(), upstream);
}

#[track_caller]
fn assert_held_back(answer: &Response, upstream: &Scripted) {
    let problem = answer.problem(503, "older_in_flight");
    let detail = problem["detail"].as_str().unwrap_or_default();
    assert!(detail.contains("newer token must wait for another"), "{detail}");
    assert!(upstream.try_accept().is_none());
}

#[test]
fn another_directory_waits_even_after_an_orderly_stop() {
    let (service, upstream) = (service(), Scripted::start());
    let mut first = patient(&service, &upstream).start();
    let (mut standby, refused) = patient(&service, &upstream).standby();
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    passes(&first, &upstream, 33);
    assert!(first.stop().success());
    standby.start_again();
    assert!(!standby.log().contains("did not release the lock"), "{}", standby.log());
    waits(&standby, &upstream, 34);
}

#[test]
fn a_start_while_the_service_is_away_leaves_nothing_to_be_waited_for() {
    let (mut service, upstream) = (service(), Scripted::start());
    let mut proxy = patient(&service, &upstream).start();
    passes(&proxy, &upstream, 33);
    assert!(proxy.stop().success());
    service.kill9();
    let refused = proxy.try_start_again().expect_err("nobody serves");
    assert_eq!(refused.status.code(), Some(69), "{}", refused.output);
    service.restart();
    proxy.turn_to(&service);
    proxy.start_again();
    let log = proxy.log();
    assert!(!log.contains("did not release the lock") && !log.contains("another"), "{log}");
    passes(&proxy, &upstream, 34);
}

#[test]
fn a_successor_with_shorter_times_waits_for_as_long_as_the_one_before_it_said() {
    let (service, upstream) = (service(), Scripted::start());
    let mut first = patient(&service, &upstream).start();
    first.kill9();
    release(&service, &lock_of(&upstream));
    // By its own times it would wait for ten minutes.
    let short = trusting(&service, &upstream.url())
        .flag("--upstream-settle", "1ms")
        .flag("--upstream-timeout", "500ms")
        .flag("--lock-ttl", "10m")
        .flag("--wait-max", "100ms")
        .start();
    assert!(short.log().contains("wait=7200s"), "{}", short.log());
    assert!(short.metric("held_seconds") > 6_000.0, "{}", short.log());
    waits(&short, &upstream, 34);
}

#[test]
fn a_stop_that_cannot_reach_the_service_ends_and_the_next_start_waits() {
    let (mut service, upstream) = (service(), Scripted::start());
    let mut proxy = patient(&service, &upstream).start();
    service.kill9();
    assert!(proxy.stop().success());
    assert!(proxy.log().contains("the service could not be notified"), "{}", proxy.log());
    service.restart();
    proxy.turn_to(&service);
    proxy.start_again();
    waits(&proxy, &upstream, 34);
}

#[test]
fn one_that_waits_in_line_is_not_let_in_by_the_restart_of_one_that_was_killed() {
    let (service, upstream) = (service(), Scripted::start());
    let lock = lock_of(&upstream);
    // This proxy loses its lock and queues for it, with nothing in flight.
    let waiting = short_ttl::start(trusting(&service, &upstream.url()).flag("--wait-max", "100ms"));
    process::freeze(waiting.pid());
    eventually("its lock is over", || held(&service, &lock).is_none());
    let mut killed = patient(&service, &upstream).unstarted();
    short_ttl::start_again(&mut killed);
    let before = held(&service, &lock);
    process::signal(waiting.pid(), Signal::CONT);
    // If the waiting proxy stalls, its new grant expires and the restart succeeds.
    let refused = within(TIMEOUT, "the one in line is first", || {
        eventually("it stands in line", || service.client().queue_length(&lock) == 1);
        begin_put(&waiting, "/a", "r", 33).finish().problem(503, "not_ready");
        killed.kill9();
        killed.try_start_again().err()
    });
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    eventually("it holds the lock", || held(&service, &lock) > before);
    eventually("it is ready", || waiting.ops("/readyz").status == 200);
    assert_held_back(&short_ttl::write(&waiting, 34, "body"), &upstream);
}
