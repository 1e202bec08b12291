//! The proxy verifies tokens with the service.

use super::process::{Proxy, copy_files};
use super::scripted::Scripted;
use super::short_ttl::{self, assert_stored, with_short_waits, write};
use super::{begin_put, service};
use leasehold_harness::nginx::Nginx;
use leasehold_harness::{Server, eventually, json};
use std::path::Path;

pub(super) fn grant(service: &Server, resource: &str) -> u64 {
    let asked = json!({ "resource": resource, "client_id": "me", "ttl_ms": 60_000 });
    service.client().post("/v1/acquire-lock", &asked).token()
}

pub(super) fn release(service: &Server, resource: &str, token: u64) {
    let asked = json!({ "resource": resource, "token": token });
    service.client().post("/v1/release-lock", &asked).ok();
}

#[test]
#[ignore = "needs nginx"]
fn an_invented_token_is_refused_and_leaves_the_resource_as_it_was() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = Proxy::builder(&service, &nginx.url()).start();
    let token = grant(&service, "r");
    let huge = (1 << 53) - 1;
    let problem = begin_put(&proxy, "/a", "r", huge).finish().problem(412, "unknown_token");
    assert_eq!((&problem["token"], &problem["highest_token"]), (&huge.into(), &token.into()));
    begin_put(&proxy, "/a", "never-locked", 1).finish().problem(412, "unknown_token");
    // Recording the invented token would have locked out every holder.
    assert_eq!(begin_put(&proxy, "/a", "r", token).finish().status, 201);
    assert_eq!(proxy.metric("checks_total{verdict=\"good\"}"), 1.0);
    // A token that was seen is not asked about again.
    assert_eq!(begin_put(&proxy, "/a", "r", token).finish().status, 204);
    assert_eq!(proxy.metric("checks_total{verdict=\"good\"}"), 1.0);
}

#[test]
fn a_token_that_the_service_knows_to_be_overtaken_is_stale_at_first_sight() {
    let (service, upstream) = (service(), Scripted::start());
    let proxy = Proxy::builder(&service, &upstream.url()).start();
    let older = grant(&service, "r");
    release(&service, "r", older);
    let newer = grant(&service, "r");
    let problem = begin_put(&proxy, "/a", "r", older).finish().problem(412, "stale_token");
    assert_eq!(problem["highest_token"], newer);
    assert!(upstream.try_accept().is_none());
}

/// An overtaken token stays refused after `lose` has damaged the directory.
#[track_caller]
fn after_a_loss(lose: impl FnOnce(&Path, &Path)) {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = short_ttl::start(with_short_waits(Proxy::builder(&service, &nginx.url())));
    let older = grant(&service, "r");
    assert_stored(write(&proxy, older, "older"));
    assert!(proxy.stop().success());
    let backup = proxy.back_up();
    short_ttl::start_again(&mut proxy);
    release(&service, "r", older);
    let newer = grant(&service, "r");
    assert_stored(write(&proxy, newer, "newer"));
    assert!(proxy.stop().success());
    lose(&proxy.data(), &backup);
    short_ttl::start_again(&mut proxy);
    let problem = write(&proxy, older, "older").problem(412, "stale_token");
    assert_eq!(problem["highest_token"], newer);
    assert_stored(write(&proxy, newer, "newer"));
}

#[test]
#[ignore = "needs nginx"]
fn an_older_directory_that_was_restored_trusts_no_earlier_token() {
    after_a_loss(|data, backup| {
        std::fs::remove_dir_all(data).expect("removed");
        std::fs::rename(backup, data).expect("renamed");
    });
}

#[test]
#[ignore = "needs nginx"]
fn a_file_system_that_was_turned_back_trusts_no_earlier_token() {
    after_a_loss(|data, backup| copy_files(backup, data));
}

#[test]
#[ignore = "needs nginx"]
fn a_directory_that_was_turned_back_within_its_tenure_asks_about_each_token_once() {
    let (service, nginx) = (service(), Nginx::start());
    let mut proxy = short_ttl::start(with_short_waits(Proxy::builder(&service, &nginx.url())));
    let older = grant(&service, "r");
    assert_stored(write(&proxy, older, "older"));
    let backup = proxy.back_up();
    release(&service, "r", older);
    let newer = grant(&service, "r");
    assert_stored(write(&proxy, newer, "newer"));
    proxy.kill9();
    copy_files(&backup, &proxy.data());
    short_ttl::start_again(&mut proxy);
    let problem = write(&proxy, older, "older").problem(412, "stale_token");
    assert_eq!(problem["highest_token"], newer);
    eventually("the newer one is asked about no more", || {
        let asked = proxy.metric("checks_total{verdict=\"good\"}");
        assert_stored(write(&proxy, newer, "newer"));
        asked >= 1.0 && proxy.metric("checks_total{verdict=\"good\"}") == asked
    });
}

#[test]
#[ignore = "needs nginx"]
fn a_directory_that_lost_its_tokens_trusts_no_earlier_token() {
    after_a_loss(|data, _| std::fs::remove_file(data.join("fence.redb")).expect("removed"));
}

#[test]
#[ignore = "needs nginx"]
fn a_service_that_is_away_stops_new_tokens_and_not_those_that_were_seen() {
    let (mut service, nginx) = (service(), Nginx::start());
    let proxy = Proxy::builder(&service, &nginx.url())
        .flag("--check-timeout", "3s")
        .flag("--lock-ttl", "1h")
        .start();
    let (seen, unseen) = (grant(&service, "r"), grant(&service, "s"));
    assert_eq!(begin_put(&proxy, "/a", "r", seen).finish().status, 201);
    service.kill9();
    let answer = begin_put(&proxy, "/a", "s", unseen).finish();
    answer.problem(503, "check_unavailable");
    assert!(answer.header("retry-after").is_some(), "{answer}");
    assert_eq!(begin_put(&proxy, "/a", "r", seen).finish().status, 204);
    service.restart();
}
