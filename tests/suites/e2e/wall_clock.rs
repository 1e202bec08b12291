//! A worker's wall clock jumps ahead of `CLOCK_BOOTTIME`, as after a pause by a hypervisor.
//!
//! The TTL is an hour, so only the jump can end or renew a lock within a test.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::Duration;

use leasehold_client::{Client, Lost};
use leasehold_harness::process::{
    children, client_of, finish, first_line, freeze, lives, signal, text,
};
use leasehold_harness::{Server, WallClock, eventually};
use rustix::process::Signal;

use crate::exec::exec;
use crate::server;

const HOLDER: &str = "WALL_CLOCK_HOLDER";

/// `exec` and the process id of its job.
fn holding(server: &Server, clock: &WallClock, resource: &str) -> (Child, u32) {
    let mut command = exec(server, &["-r", resource, "--ttl", "1h"], "echo $$ >&2; exec sleep 60");
    command.envs(clock.environment()).env("FAKETIME_NO_CACHE", "1");
    let mut child = command.spawn().expect("it starts");
    let job = first_line(&mut child).trim().parse().expect("a process id");
    (child, job)
}

#[test]
#[ignore = "needs libfaketime"]
fn exec_and_its_watchdog_each_end_the_job_after_a_jump_past_the_validity() {
    let server = server();
    for frozen in ["exec", "watchdog"] {
        let clock = WallClock::default();
        let (child, job) = holding(&server, &clock, frozen);
        let frozen = if frozen == "exec" { child.id() } else { children(child.id())[0] };
        freeze(frozen);
        clock.step(7_200);
        eventually("the job is gone", || !lives(job));
        signal(frozen, Signal::CONT);
        let output = finish(child);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(76), "{said}");
        assert!(said.contains("the wall clock jumped ahead by "), "{said}");
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn a_jump_within_the_validity_brings_the_renewal_forward() {
    let (server, clock) = (server(), WallClock::default());
    let (child, _) = holding(&server, &clock, "r");
    let mut client = server.client();
    let mut left = || client.lock("r")["holders"][0]["expires_in_ms"].as_u64().expect("held");
    // Together the jumps are longer than the TTL.
    for step in [2_000, 4_000] {
        eventually("the last renewal is old enough to tell", || left() < 3_599_500);
        let before = left();
        clock.step(step);
        eventually("it is renewed", || left() > before);
    }
    signal(child.id(), Signal::TERM);
    assert_eq!(finish(child).status.code(), Some(143));
}

#[test]
#[ignore = "needs libfaketime"]
fn a_guard_is_lost_after_a_jump_past_its_validity() {
    let (server, clock) = (server(), WallClock::default());
    let program = std::env::current_exe().expect("a test knows itself");
    let mut child = client_of(&program.to_string_lossy(), &server)
        .args(["wall_clock::the_holder", "--exact", "--ignored", "--nocapture"])
        .envs(clock.environment())
        .env(HOLDER, server.url())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    assert_eq!(first_line(&mut child), "held\n");
    clock.step(7_200);
    let output = finish(child);
    assert!(output.status.success(), "{}", text(&output.stderr));
}

#[tokio::test]
#[ignore = "the process that the test above starts, not a test"]
async fn the_holder() {
    let Ok(url) = std::env::var(HOLDER) else { return };
    let client = Client::new(url).expect("a URL");
    let guard = client.acquire("r").ttl(Duration::from_secs(3_600)).await.expect("it is free");
    writeln!(std::io::stderr(), "held").expect("the test reads");
    tokio::select! {
        // Poll the timer first, so that its wake-up cannot hide a missing one for the jump.
        biased;
        () = tokio::time::sleep(Duration::from_secs(20)) => panic!("it is still held"),
        lost = guard.lost() => assert_eq!(lost, Lost::ValidityOver),
    }
}
