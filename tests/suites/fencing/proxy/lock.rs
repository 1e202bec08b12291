//! One proxy per upstream.

use super::process::TIMEOUT;
use super::scripted::Scripted;
use super::short_ttl::{self, assert_stored, with_settle_time, with_short_waits, write};
use super::{begin_put, put, service, trusting};
use leasehold_harness::nginx::Nginx;
use leasehold_harness::{Client, eventually, json, process, within};
use rustix::process::Signal;

#[test]
#[ignore = "needs nginx"]
fn a_second_proxy_is_refused_with_the_name_of_the_first() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = trusting(&service, &nginx.url()).start();
    let refused = proxy.second();
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    assert!(
        refused.output.contains("another proxy already serves this upstream"),
        "{}",
        refused.output
    );
    assert!(refused.output.contains("/fence-proxy-"), "{}", refused.output);
    // The first proxy is unaffected.
    assert_eq!(begin_put(&proxy, "/a", "r", 1).finish().status, 201);
}

#[test]
fn one_upstream_has_one_lock_however_its_address_is_written() {
    let (service, upstream) = (service(), Scripted::start());
    let port = upstream.url().rsplit_once(':').expect("a port").1.to_owned();
    let url = |host: &str| format!("http://{host}:{port}");
    let proxy = trusting(&service, &url("127.1")).start();
    let held = format!("holds the lock fence-proxy/{}\n", upstream.url());
    assert!(proxy.log().contains(&held), "{}", proxy.log());
    for host in ["127.0.0.1", "0x7f000001", "[::ffff:127.0.0.1]", "127.0.0.1."] {
        let refused = trusting(&service, &url(host)).refused();
        assert_eq!(refused.status.code(), Some(75), "{host}: {}", refused.output);
    }
    // It connects to the normalised address.
    let mut client = begin_put(&proxy, "/a", "r", 1);
    upstream.complete(&mut client);
}

#[test]
#[ignore = "needs nginx"]
fn a_program_reads_of_a_refused_start_what_it_reads_of_every_refusal() {
    let (service, nginx) = (service(), Nginx::start());
    let _proxy = trusting(&service, &nginx.url()).start();
    let json = |builder: super::process::Builder| {
        let refused = builder.flag("--output", "json").refused();
        let last = refused.output.lines().last().unwrap_or_default().to_owned();
        let problem: leasehold_harness::Value = last.parse().expect(&refused.output);
        assert!(problem["detail"].as_str().is_some_and(|text| !text.is_empty()), "{problem}");
        (refused.status.code(), problem["code"].as_str().unwrap_or_default().to_owned())
    };
    let of = |upstream: &str| trusting(&service, upstream);
    assert_eq!(json(of(&nginx.url())), (Some(75), "held".to_owned()));
    assert_eq!(json(of("http://a/path")), (Some(64), "usage".to_owned()));
    let variable = of("http://a").variable("LEASEHOLD_FENCE_PROXY_DRAIN", "soon");
    assert_eq!(json(variable), (Some(64), "usage".to_owned()));
}

#[test]
#[ignore = "needs nginx"]
fn a_second_proxy_on_the_same_directory_is_refused_as_well() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = trusting(&service, &nginx.url()).start();
    let refused = proxy.twin();
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    assert!(
        refused.output.contains("another proxy runs on this data directory"),
        "{}",
        refused.output
    );
    assert!(refused.output.contains("/fence-proxy-"), "{}", refused.output);
    assert_eq!(begin_put(&proxy, "/a", "r", 1).finish().status, 201);
}

#[test]
#[ignore = "needs nginx"]
fn a_copy_of_a_directory_in_use_is_another_proxy() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--lock-ttl", "30m").start();
    let first = holder(&service, &nginx);
    let copy = proxy.back_up().display().to_string();
    let refused = proxy.second_on(&copy);
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    assert!(refused.output.contains("is a copy"), "{}", refused.output);
    assert_eq!(holder(&service, &nginx), first);
    // Nor does it take the lock of one that was killed.
    proxy.kill9();
    assert_eq!(proxy.second_on(&copy).status.code(), Some(75));
    proxy.start_again();
    assert!(holder(&service, &nginx) > first);
}

#[test]
#[ignore = "needs nginx"]
fn a_copy_to_the_last_bit_takes_the_lock_over_and_waits_for_the_original() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = trusting(&service, &nginx.url())
        .flag("--lock-ttl", "1h")
        .flag("--wait-max", "100ms")
        .start();
    let first = holder(&service, &nginx).expect("it is held");
    assert_eq!(begin_put(&proxy, "/a", "r", 33).finish().status, 201);
    let copy = proxy.start_copy();
    assert!(holder(&service, &nginx) > Some(first));
    assert!(copy.log().contains("did not release the lock"), "{}", copy.log());
    // The original goes on writing until its next renewal fails, so the copy waits for the TTL.
    service.client().renew(&lock(&nginx), first).problem(410, "grant_ended");
    assert!(copy.metric("held_seconds") > 3_000.0, "{}", copy.log());
    begin_put(&copy, "/a", "r", 34).finish().problem(503, "older_in_flight");
    begin_put(&copy, "/a", "r", 33).finish().problem(412, "stale_token");
}

#[test]
#[ignore = "needs nginx"]
fn the_original_does_not_take_the_lock_back_from_its_copy() {
    let (service, nginx) = (service(), Nginx::start());
    let mut original = short_ttl::start(with_short_waits(trusting(&service, &nginx.url())));
    // Frozen, the original cannot acquire the lock again before the copy does.
    process::freeze(original.pid());
    // The copy starts with this TTL, and so keeps the lock through any stall.
    original.set("--lock-ttl", "1h");
    let _copy = original.start_copy();
    let token_of_copy = holder(&service, &nginx).expect("the copy holds it");

    process::signal(original.pid(), Signal::CONT);
    eventually("the original waits for the lock", || {
        service.client().lock(&lock(&nginx))["queue"][0].is_object()
    });
    assert_eq!(holder(&service, &nginx), Some(token_of_copy));
    assert_eq!(original.ops("/readyz").status, 503);
    begin_put(&original, "/a", "r", 33).finish().problem(503, "not_ready");
}

#[test]
fn a_write_that_waited_while_the_lock_was_lost_is_not_begun_in_the_next_tenure() {
    let (service, upstream) = (service(), Scripted::start());
    let builder = with_settle_time(trusting(&service, &upstream.url()), "4s");
    let proxy = short_ttl::start(builder.flag("--wait-max", "10m"));
    let forward = |path: &str, token: u64| {
        short_ttl::forward(&proxy, &upstream, &put(path, "r", token, "body"), b"body")
    };
    let resource = format!("fence-proxy/{}", upstream.url());
    // Both writes must arrive in one tenure. If a stall ends it between them, the proxy cuts the
    // older write off, and rightly lets the newer one through once the older has settled.
    let mut newer_token = 32;
    let (_older, mut link, mut newer) = within(TIMEOUT, "one write waits for another", || {
        newer_token += 2;
        let tenure = held(&service, &resource)?;
        let (older, link) = forward("/older", newer_token - 1);
        let mut newer = begin_put(&proxy, "/newer", "r", newer_token);
        let waits = within(TIMEOUT, "it waits, is refused or is forwarded", || {
            let is_refused = newer.has_answer();
            let is_forwarded = upstream.try_accept().is_some();
            let waits = proxy.metric("waiting") == 1.0;
            (is_refused || is_forwarded || waits).then_some(waits)
        });
        if waits && held(&service, &resource) == Some(tenure) {
            return Some((older, link, newer));
        }
        // This leaves no write behind that the next round could take for its own.
        drop(link);
        within(TIMEOUT, "the newer write ends", || {
            drop(upstream.try_accept());
            newer.has_answer().then_some(())
        });
        None
    });
    let token = take_away(&service, &resource);
    link.closed();
    eventually("it holds another grant", || held(&service, &resource) > Some(token));
    // The write was let through in a tenure that is over.
    newer.finish().problem(503, "not_ready");
    assert!(upstream.try_accept().is_none());
    eventually("a repeat of it passes", || {
        let (mut newer, mut link) = forward("/newer", newer_token);
        assert_eq!(link.request().line, "PUT /newer HTTP/1.1");
        link.answer("201 Created", "");
        newer.finish().status == 201
    });
}

#[test]
#[ignore = "needs nginx"]
fn a_directory_stays_with_its_upstream() {
    let (service, first, other) = (service(), Nginx::start(), Nginx::start());
    let mut proxy = trusting(&service, &first.url()).start();
    assert_eq!(begin_put(&proxy, "/a", "r", 34).finish().status, 201);
    assert!(proxy.stop().success());
    proxy.set("--upstream", &other.url());
    let refused = proxy.try_start_again().expect_err("the tokens of another upstream");
    assert_eq!(refused.status.code(), Some(64), "{}", refused.output);
    let belongs = format!("belongs to the upstream {}", first.url());
    assert!(refused.output.contains(&belongs), "{}", refused.output);
    // The same storage at another address keeps its name, and so its tokens.
    proxy.set("--upstream-name", &first.url());
    proxy.start_again();
    begin_put(&proxy, "/a", "r", 33).finish().problem(412, "stale_token");
    assert_eq!(begin_put(&proxy, "/a", "r", 34).finish().status, 201);
}

#[test]
fn a_name_that_fits_into_no_lock_is_refused_at_once() {
    let service = service();
    let proxy = |bytes| {
        trusting(&service, "http://127.0.0.1:1").flag("--upstream-name", &"x".repeat(bytes))
    };
    let refused = proxy(495).refused();
    assert_eq!(refused.status.code(), Some(64), "{}", refused.output);
    assert!(refused.output.contains("--upstream-name"), "{}", refused.output);
    let mut longest = proxy(494).start();
    assert!(longest.stop().success());
    assert!(!longest.log().contains("could not be notified"), "{}", longest.log());
}

#[test]
#[ignore = "needs nginx"]
fn a_start_that_its_settings_forbid_leaves_nothing_behind() {
    let (service, nginx) = (service(), Nginx::start());
    let long = "x".repeat(495);
    for (flag, wrong) in
        [("--upstream-ca", "/nowhere"), ("--credential-file", "/nowhere"), ("--server", "nowhere")]
    {
        let refused = trusting(&service, &nginx.url()).flag(flag, wrong).standby();
        assert_eq!(refused.1.status.code(), Some(64), "{}", refused.1.output);
        assert!(!refused.0.data().exists(), "{flag}");
    }
    let (mut proxy, refused) =
        trusting(&service, &nginx.url()).flag("--upstream-name", &long).standby();
    assert_eq!(refused.status.code(), Some(64), "{}", refused.output);
    proxy.set("--upstream-name", "short");
    proxy.start_again();
    let log = proxy.log();
    assert!(!log.contains("is a copy") && !log.contains("another data directory"), "{log}");
}

#[test]
#[ignore = "needs nginx"]
fn a_first_start_that_was_refused_binds_its_directory_to_no_upstream() {
    let (service, taken, free) = (service(), Nginx::start(), Nginx::start());
    let _first = trusting(&service, &taken.url()).start();
    let (mut proxy, refused) = trusting(&service, &taken.url()).standby();
    assert_eq!(refused.status.code(), Some(75), "{}", refused.output);
    proxy.set("--upstream", &free.url());
    proxy.start_again();
    let log = proxy.log();
    assert!(!log.contains("is a copy") && !log.contains("another data directory"), "{log}");
    assert_eq!(begin_put(&proxy, "/a", "r", 1).finish().status, 201);
}

#[test]
#[ignore = "needs nginx"]
fn a_restart_gets_the_lock_at_once_and_may_change_its_ttl() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = trusting(&service, &nginx.url()).flag("--lock-ttl", "30m").start();
    let before = holder(&service, &nginx);
    assert!(proxy.stop().success());
    assert_eq!(holder(&service, &nginx), None, "an orderly stop releases the lock");
    proxy.set("--lock-ttl", "40m");
    proxy.start_again();
    let again = holder(&service, &nginx);
    assert!(again > before);
    proxy.kill9();
    proxy.set("--lock-ttl", "50m");
    proxy.start_again();
    assert!(holder(&service, &nginx) > again, "the one before is found, and ended");
    assert_eq!(proxy.ops("/readyz").status, 200);
}

#[test]
fn without_its_lock_it_begins_no_write_and_cuts_those_under_way_and_reads_go_on() {
    let (mut service, upstream) = (service(), Scripted::start());
    let proxy = short_ttl::start(with_settle_time(trusting(&service, &upstream.url()), "1ms"));
    eventually("it is ready", || proxy.ops("/readyz").status == 200);
    let request = put("/a", "r", 33, "body");
    let (mut writing, mut link) = short_ttl::forward(&proxy, &upstream, &request, b"body");
    service.kill9();
    link.closed();
    let problem = writing.finish().problem(503, "not_ready");
    assert!(problem["detail"].as_str().is_some_and(|text| text.contains("may have happened")));
    eventually("the lock is lost", || proxy.ops("/readyz").status == 503);
    assert_eq!(proxy.ops("/livez").status, 200);
    begin_put(&proxy, "/b", "r", 33).finish().problem(503, "not_ready");
    assert!(upstream.try_accept().is_none(), "a write was begun without the lock");

    let mut reading = proxy.client();
    reading.send(b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n").expect("sent");
    let mut link = upstream.accept();
    link.request();
    link.answer("200 OK", "read");
    assert_eq!(reading.finish().body, b"read");
    drop(link);
}

#[test]
#[ignore = "needs nginx"]
fn a_lock_that_was_taken_away_is_got_again() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = short_ttl::start(with_short_waits(trusting(&service, &nginx.url())));
    let logged_before = proxy.log().len();
    let token = take_away(&service, &lock(&nginx));
    eventually("it holds another grant", || holder(&service, &nginx) > Some(token));
    eventually("it knows that", || proxy.log()[logged_before..].contains("is held again"));
    eventually("it is ready", || proxy.ops("/readyz").status == 200);
    assert_stored(write(&proxy, 33, "body"));
    // It has no reason to wait, unless a stall has left an unused grant between its two tenures.
    let log = proxy.log().split_off(logged_before);
    let has_missed_a_grant = log.contains("has not been reacquired yet");
    assert!(has_missed_a_grant || !log.contains("no clean shutdown"), "{log}");
}

/// Releases the proxy's lock by force, and returns its token. After a stall it may be free for a moment.
fn take_away(service: &leasehold_harness::Server, resource: &str) -> u64 {
    within(TIMEOUT, "the lock is taken away", || {
        let token = held(service, resource)?;
        let body = json!({"resource": resource, "token": token, "reason": "a test", "when": "now"});
        let forced = service.client().post("/v1/lock/force-release", &body);
        assert!(matches!(forced.status, 200 | 410), "{forced}");
        (forced.status == 200).then_some(token)
    })
}

fn lock(nginx: &Nginx) -> String {
    format!("fence-proxy/{}", nginx.url())
}

/// The token of the proxy's lock, if it is held.
fn holder(service: &leasehold_harness::Server, nginx: &Nginx) -> Option<u64> {
    held(service, &lock(nginx))
}

pub(super) fn held(service: &leasehold_harness::Server, resource: &str) -> Option<u64> {
    let resource = leasehold_harness::encode(resource);
    let mut client: Client = service.client();
    client.get(&format!("/v1/lock?resource={resource}")).ok()["holders"][0]["token"].as_u64()
}

/// How many grants of a lock are on record.
pub(super) fn grants(service: &leasehold_harness::Server, resource: &str) -> usize {
    let resource = leasehold_harness::encode(resource);
    let mut client: Client = service.client();
    let page = client.get(&format!("/v1/grants?resource={resource}"));
    page.ok()["items"].as_array().map_or(0, Vec::len)
}
