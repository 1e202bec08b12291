//! `exec` with several locks, and the commands with semaphores.

use std::process::Output;

use leasehold_harness::process::{finish, lives, signal, text};
use leasehold_harness::{Server, ask, eventually, json, leasehold_bin};
use rustix::process::Signal;

use crate::exec::{exec, job, run, start_job};
use crate::server;

/// Runs a script in which `$L` is the binary.
pub(crate) fn run_script(server: &Server, flags: &str, script: &str) -> Output {
    let flags: Vec<&str> = flags.split_whitespace().collect();
    let mut command = exec(server, &flags, script);
    command.env("L", leasehold_bin());
    run(command)
}

pub(crate) fn force(server: &Server, resource: &str, when: &str) {
    let mut client = server.client();
    let token = client.holders(resource)[0];
    let order = json!({"resource": resource, "token": token, "reason": "stuck", "when": when});
    let _ = client.post("/v1/lock/force-release", &order);
}

#[test]
fn tokens_are_numbered_as_typed_and_locks_are_taken_in_sorted_order() {
    let server = server();
    let script = "echo $FENCING_RESOURCE $FENCING_RESOURCE_2 \
                  $FENCING_TOKEN $FENCING_TOKEN_1 $FENCING_TOKEN_2 $FENCING_TOKEN_3";
    let output = run_script(&server, "-r b -r a -r b", script);
    let [a, b] = ["a", "b"].map(|name| {
        let lock = server.client().lock(name);
        assert_eq!(lock["state"], "free");
        lock["last_token"].as_u64().expect("it was held")
    });
    assert!(a < b);
    assert_eq!(text(&output.stdout), format!("b a {b} {b} {a} {b}\n"), "{output:?}");
}

#[test]
fn several_locks_nest() {
    let server = server();
    let script = "$L exec -r x -r y -- sh -c 'echo $FENCING_RESOURCE_2 ${FENCING_TOKEN_3-none}'; \
                  $L exec -r x -r c -- true";
    let output = run_script(&server, "-r a -r b -r c", script);
    assert_eq!(text(&output.stdout), "y none\n", "{output:?}");
    assert!(text(&output.stderr).contains("would_deadlock: c "), "{output:?}");
}

#[test]
fn a_wait_that_fails_leaves_nothing() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("c", "other", 60_000)).token();
    assert_eq!(run_script(&server, "-r a -r c --wait 0s -E 9", "true").status.code(), Some(9));
    assert!(client.holders("a").is_empty());

    for cause in ["interrupted", "b was lost"] {
        let flags = ["-r", "a", "-r", "b", "-r", "c", "--ttl", "6s"];
        let waiter = exec(&server, &flags, "true").spawn().expect("it starts");
        eventually("it waits", || client.queue_length("c") == 1);
        match cause {
            "interrupted" => signal(waiter.id(), Signal::TERM),
            _ => force(&server, "b", "now"),
        }
        let output = finish(waiter);
        assert_eq!(output.status.code(), Some(75), "{output:?}");
        assert!(text(&output.stderr).contains(cause), "{output:?}");
        assert!(client.holders("a").is_empty());
        assert_eq!(client.queue_length("c"), 0);
    }
}

#[test]
fn renewals_of_one_lock_do_not_keep_a_job_that_loses_another() {
    let server = server();
    let (child, dir) = start_job(&server, &["-r", "a", "-r", "b", "--ttl", "4s"], "exec sleep 60");
    force(&server, "b", "drain");
    let output = finish(child);
    assert_eq!(output.status.code(), Some(76), "{output:?}");
    assert!(text(&output.stderr).contains("b is lost: an operator"), "{output:?}");
    assert!(!lives(job(&dir)));
}

#[test]
fn the_commands_show_permits_and_slots() {
    let server = server();
    for (script, expected) in [
        ("$L exec -r pool --permits 5 -- printenv LEASEHOLD_SLOT FENCING_MODE", "1\nshared\n"),
        ("$L exec -r pool/$LEASEHOLD_SLOT -- printenv LEASEHOLD_SLOT", "0\n"),
        ("$L lock pool", "1 of 5 permits"),
        ("$L lock pool", "SLOT"),
        ("$L why pool --client-id other", "1 of 5 permits"),
        ("$L grants --resource pool", "slot 0 of 5"),
        ("$L acquire second --permits 3", "slot 0 of 3"),
        ("$L acquire third --permits 3 --output json", "\"slot\":"),
    ] {
        let output = run_script(&server, "-r pool --permits 5", script);
        assert!(text(&output.stdout).contains(expected), "{script}: {output:?}");
    }
}

#[test]
fn bad_lists_and_permits_are_wrong_use() {
    let server = server();
    let many: Vec<String> = (0..16).map(|number| format!("-r r{number}")).collect();
    let many = many.join(" ");
    for flags in [
        "--permits 0",
        "--permits 1025",
        "--permits 2 --mode exclusive",
        "--permits 2 -r b",
        many.as_str(),
    ] {
        let output = run_script(&server, &format!("-r a {flags}"), "true");
        assert_eq!(output.status.code(), Some(64), "{flags}: {output:?}");
    }
    assert!(server.client().lock("a")["last_token"].is_null());
}
