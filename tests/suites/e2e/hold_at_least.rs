//! `exec --hold-at-least`: a short job keeps its lock.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use leasehold_harness::process::{finish, lives, signal, text};
use leasehold_harness::{ask, enforced, eventually, free_ports, json};
use rustix::process::Signal;

use crate::exec::{exec, job, run, start_job};
use crate::{configured, server};

#[test]
fn a_failed_job_keeps_its_lock_so_long_and_no_longer_also_under_a_cap() {
    let server = server();
    let cap = enforced("ttl-limits", "capped", json!({"max_ttl_ms": 2_000}));
    server.client().bind("cap", &cap).ok();
    for resource in ["plain", "capped"] {
        let (began, flags) =
            (Instant::now(), ["-r", resource, "--ttl", "1h", "--hold-at-least", "3s"]);
        let output = run(exec(&server, &flags, "exit 7"));
        assert_eq!((output.status.code(), text(&output.stderr)), (Some(7), String::new()));
        assert!(began.elapsed() >= Duration::from_secs(3));
        let grants = server.client().get(&format!("/v1/grants?resource={resource}")).ok();
        assert_eq!(grants["items"][0]["how"], "released", "{grants}");
    }
}

#[test]
fn the_hold_outlives_an_exec_that_is_told_to_stop() {
    let server = server();
    let (child, _dir) = start_job(&server, &["-r", "r", "--hold-at-least", "1h"], "exec sleep 600");
    let is_extended =
        || server.client().lock("r")["holders"][0]["expires_in_ms"].as_u64() > Some(3_000_000);
    eventually("the TTL covers the hold", is_extended);
    signal(child.id(), Signal::TERM);
    assert_eq!(finish(child).status.code(), Some(143));
    assert!(is_extended());
}

#[test]
fn a_delayed_try_does_not_run_a_job_that_has_just_run() {
    let server = server();
    let token = server.client().acquire(&ask("ran", "punctual", 60_000)).token();
    server.client().let_go("ran", token);
    // It accepts connections, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let servers = format!("http://{},{}", silent.local_addr().expect("bound"), server.url());
    let try_late = |resource, hold| {
        let mut late = exec(
            &server,
            &["-r", resource, "-E", "9", "--ttl", "1h", "--hold-at-least", hold],
            "exit 7",
        );
        late.env("LEASEHOLD_SERVER", &servers);
        run(late).status.code()
    };
    assert_eq!(try_late("fresh", "1s"), Some(7));
    assert_eq!(try_late("ran", "1h"), Some(9));
    assert_eq!(server.client().lock("ran")["state"], "free");
}

#[test]
fn the_release_of_a_long_ttl_outlasts_a_restart() {
    let mut server = configured().flag("--listen", free_ports(1)[0]).start();
    let (child, dir) = start_job(&server, &["-r", "r", "--ttl", "1h"], "exec sleep 600");
    server.kill9();
    signal(job(&dir), Signal::TERM);
    // Longer than the release of a short TTL is tried.
    std::thread::sleep(Duration::from_secs(6));
    server.restart();
    finish(child);
    assert_eq!(server.client().lock("r")["state"], "free");
}

#[test]
fn a_hold_that_ends_early_and_a_ttl_that_is_refused_name_the_flag() {
    let server = server();
    let too_long = run(exec(&server, &["-r", "r", "--hold-at-least", "23h30m"], "true"));
    let said = text(&too_long.stderr);
    assert!(said.contains("--hold-at-least has raised the TTL to"), "{said}");

    let cap = enforced("ttl-limits", "r", json!({"max_ttl_ms": 5_000}));
    server.client().bind("cap", &cap).ok();
    let (child, dir) = start_job(&server, &["-r", "r", "--hold-at-least", "1h"], "true");
    eventually("the job has ended", || !lives(job(&dir)));
    let token = server.client().holders("r")[0];
    server.client().let_go("r", token);
    let said = text(&finish(child).stderr);
    assert!(said.contains("lost before --hold-at-least was over"), "{said}");
}
