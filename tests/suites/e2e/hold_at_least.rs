//! `exec --hold-at-least`: a short job keeps its lock.

use std::time::{Duration, Instant};

use leasehold_harness::process::{finish, signal, text};
use leasehold_harness::{enforced, eventually, json};
use rustix::process::Signal;

use crate::exec::{exec, run, start_job};
use crate::server;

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
