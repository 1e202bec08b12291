//! How the demo refuses to start, and how it ends.

use super::{Demo, command, is_empty};
use leasehold_harness::{eventually, leasehold_bin, process};
use rustix::process::Signal;
use std::net::TcpListener;
use std::process::Stdio;

#[test]
fn a_signal_stops_the_nodes_and_removes_the_directory() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        // A terminal signals the whole group.
        Demo::start().assert_ends_cleanly(|child| process::signal_group(child.id(), signal));
    }
}

#[test]
fn nothing_is_left_after_sigkill() {
    let demo = Demo::start();
    let children = process::children(demo.child.id());
    assert!(children.len() >= 3, "{children:?}");
    process::signal_group(demo.child.id(), Signal::KILL);
    eventually("its children end", || !children.iter().copied().any(process::lives));
    assert!(is_empty(demo.temporary.path()));
}

#[test]
fn an_address_that_cannot_be_used_is_explained() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let busy = listener.local_addr().expect("it is bound");
    assert_refused(&busy.to_string(), 70, "takes a free port");
    assert_refused(&format!("0.0.0.0:{}", busy.port()), 64, "only on loopback");
    assert_refused("nonsense", 64, "like 127.0.0.1:7070");
}

#[test]
fn the_janitor_removes_no_other_directory() {
    let other = tempfile::tempdir().expect("a directory");
    let mut janitor = process::clean_command(leasehold_bin());
    let output = janitor.arg("demo-janitor").arg(other.path()).output().expect("it starts");
    assert_eq!(output.status.code(), Some(64));
    assert!(other.path().exists());
}

fn assert_refused(listen: &str, code: i32, advice: &str) {
    let temporary = tempfile::tempdir().expect("a directory");
    let child = command(temporary.path(), listen).stderr(Stdio::piped()).spawn();
    let output = process::finish(child.expect("it starts"));
    let said = process::text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(said.contains(listen) && said.contains(advice), "{said}");
    assert!(is_empty(temporary.path()));
}
