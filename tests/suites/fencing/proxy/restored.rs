//! A proxy does not trust the history of a restored or recovered service.

use super::process::{Proxy, copy_files};
use super::scripted::Scripted;
use super::short_ttl::{self, assert_stored, with_short_waits, write};
use super::succession::{patient, waits};
use super::tokens::{grant, release};
use super::{put, service};
use leasehold_harness::nginx::Nginx;
use leasehold_harness::process::{clean_command, client_of};
use leasehold_harness::{Server, leasehold_bin};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

fn back_up(service: &Server, home: &TempDir) -> PathBuf {
    let file = home.path().join("backup");
    let output = client_of(leasehold_bin(), service).arg("backup").arg(&file).output();
    let output = output.expect("the binary is there");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    file
}

/// Kills the service, deletes its data and restores it from the backup.
fn restore(service: &mut Server, file: &Path) {
    service.kill9();
    std::fs::remove_dir_all(service.data_dir()).expect("the data can be removed");
    let file = file.to_str().expect("a plain path");
    begin_from(service, &["restore", file], "auto");
}

/// Runs `restore` or `recover`, then starts the service.
fn begin_from(service: &mut Server, how: &[&str], floor: &str) {
    let mut command = clean_command(leasehold_bin());
    command.args(how).arg("--data-dir").arg(service.data_dir());
    let output = command.args(["--token-floor", floor, "--no-wait"]).output();
    let output = output.expect("the binary is there");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    service.restart();
}

/// Starts a proxy with short waits after an unclean takeover.
fn start_quick(service: &Server, nginx: &Nginx) -> Proxy {
    short_ttl::start(with_short_waits(Proxy::builder(service, &nginx.url())))
}

#[test]
fn what_may_be_in_flight_from_before_a_restore_is_waited_for() {
    let (mut service, upstream) = (service(), Scripted::start());
    let home = TempDir::new().expect("a directory");
    let file = back_up(&service, &home);
    // The backup knows nothing of it.
    let mut first = patient(&service, &upstream).start();
    first.kill9();
    restore(&mut service, &file);
    let proxy = patient(&service, &upstream).start();
    assert!(proxy.log().contains("recently restored or recovered"), "{}", proxy.log());
    waits(&proxy, &upstream, 34);
}

#[test]
fn what_may_be_in_flight_from_before_a_recovery_is_waited_for() {
    let (mut service, upstream) = (service(), Scripted::start());
    // As on a node that was behind when all others were lost.
    let behind = TempDir::new().expect("a directory");
    service.kill9();
    copy_files(service.data_dir(), behind.path());
    service.restart();
    let mut first = patient(&service, &upstream).start();
    first.kill9();
    service.kill9();
    copy_files(behind.path(), service.data_dir());
    begin_from(&mut service, &["recover", "--unsafe-from-one"], "auto");
    waits(&patient(&service, &upstream).start(), &upstream, 34);
}

#[test]
#[ignore = "needs nginx"]
fn a_directory_from_before_a_restore_takes_nothing_on_record_for_the_whole_story() {
    let (mut service, nginx) = (service(), Nginx::start());
    let mut first = start_quick(&service, &nginx);
    let older = grant(&service, "r");
    assert_stored(write(&first, older, "older"));
    assert!(first.stop().success());
    let home = TempDir::new().expect("a directory");
    let file = back_up(&service, &home);
    // Another directory, and a newer token: both after the backup.
    let mut second = start_quick(&service, &nginx);
    release(&service, "r", older);
    let newer = grant(&service, "r");
    assert_stored(write(&second, newer, "newer"));
    assert!(second.stop().success());
    restore(&mut service, &file);

    first.turn_to(&service);
    short_ttl::start_again(&mut first);
    let log = first.log();
    assert!(log.contains("this data directory was used with the cluster"), "{log}");
    assert!(log.contains("no clean shutdown") && !log.contains("lower tokens"), "{log}");
    write(&first, older, "older again").problem(412, "unknown_token");
    assert_eq!(nginx.stored("a"), Some(b"newer".to_vec()));
    let newest = grant(&service, "r");
    assert_stored(write(&first, newest, "newest"));
    // The directory now records the restored cluster.
    short_ttl::restart_in_order(&mut first);
    let log = first.log();
    assert!(!log.contains("was used with") && !log.contains("no clean shutdown"), "{log}");
    assert_stored(write(&first, newest, "newest again"));
    // A new directory refuses the old token too.
    assert!(first.stop().success());
    let third = start_quick(&service, &nginx);
    write(&third, older, "older again").problem(412, "stale_token");
    assert_eq!(nginx.stored("a"), Some(b"newest again".to_vec()));
}

/// Uses up tokens, so that a service that forgets them issues lower ones.
fn go_on(service: &Server) -> u64 {
    let use_up = || {
        let token = grant(service, "x");
        release(service, "x", token);
        token
    };
    (0..50).map(|_| use_up()).max().unwrap_or_default()
}

/// A token overtaken through another directory stays refused when the service issues lower tokens.
/// `begin` recreates the service, given a backup and its token counter.
#[track_caller]
fn stays_refused(begin: impl FnOnce(&mut Server, &Path, u64)) {
    // The jump would make up for a floor that is too low.
    let mut service = Server::builder(leasehold_bin()).flag("--token-jump", "off").start();
    let nginx = Nginx::start();
    let home = TempDir::new().expect("a directory");
    let counter = grant(&service, "x");
    release(&service, "x", counter);
    let file = back_up(&service, &home);
    go_on(&service);
    let mut first = start_quick(&service, &nginx);
    let older = grant(&service, "r");
    assert_stored(write(&first, older, "older"));
    assert!(first.stop().success());
    let mut second = start_quick(&service, &nginx);
    release(&service, "r", older);
    let newer = grant(&service, "r");
    assert_stored(write(&second, newer, "newer"));
    assert!(second.stop().success());
    service.kill9();
    begin(&mut service, &file, counter);

    first.turn_to(&service);
    short_ttl::start_again(&mut first);
    let log = first.log();
    assert!(log.contains("this data directory was used with the cluster"), "{log}");
    assert!(log.contains("issues lower tokens than this proxy has seen"), "{log}");
    assert!(!log.contains("no action is needed"), "{log}");
    // It stays refused after an orderly stop and after a kill.
    for kill in [false, true] {
        if kill {
            first.kill9();
            short_ttl::start_again(&mut first);
        }
        short_ttl::restart_in_order(&mut first);
        assert!(!first.log().contains("no clean shutdown"), "{}", first.log());
        write(&first, older, "older again").problem(412, "unknown_token");
        assert_eq!(nginx.stored("a"), Some(b"newer".to_vec()));
    }
    // Low tokens work for a fresh resource.
    let token = grant(&service, "s");
    assert!(token < older, "{token}");
    for body in ["new", "again"] {
        assert_stored(short_ttl::send(&first, &put("/b", "s", token, body)));
        assert_eq!(nginx.stored("b"), Some(body.as_bytes().to_vec()));
    }
}

#[test]
#[ignore = "needs nginx"]
fn a_service_that_lost_its_data_does_not_clear_what_was_overtaken_before() {
    stays_refused(|service, _, _| {
        std::fs::remove_dir_all(service.data_dir()).expect("the data can be removed");
        service.restart();
    });
}

#[test]
#[ignore = "needs nginx"]
fn a_token_floor_that_is_too_low_does_not_clear_what_was_overtaken_before() {
    stays_refused(|service, file, counter| {
        std::fs::remove_dir_all(service.data_dir()).expect("the data can be removed");
        let file = file.to_str().expect("a plain path");
        begin_from(service, &["restore", file], &counter.to_string());
    });
}
