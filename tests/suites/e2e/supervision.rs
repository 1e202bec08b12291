//! What a service manager or a container runtime relies on: SIGHUP, priorities, the health check.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;

use leasehold_harness::process::{clean_command, finish, signal, text};
use leasehold_harness::{ask, eventually, free_ports, leasehold_bin};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;

use crate::{HOUR_MS, configured, server};

#[test]
fn sighup_rereads_the_files_and_the_node_serves_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("admin.secret");
    std::fs::write(&secret, "0123456789abcdefghijklmnopqrstuvwxyz").expect("a file");
    let closed = configured().flag("--auth", "required");
    let server = closed.flag("--admin-credential-file", secret.display()).start();
    signal(server.pid(), Signal::HUP);
    eventually("it has read the secret", || server.read_log().contains("unchanged files="));
    server.client().acquire(&ask("r", "a", HOUR_MS)).token();
}

#[test]
fn sighup_does_not_end_a_node_that_still_reads_its_settings() {
    let dir = tempfile::tempdir().expect("a directory");
    let pipe = dir.path().join("settings");
    mkfifoat(CWD, &pipe, Mode::RWXU).expect("a pipe");
    let mut command = clean_command(leasehold_bin());
    command.args(["serve", "--check-config", "--config"]).arg(&pipe).stdout(Stdio::null());
    let child = command.spawn().expect("it runs");
    // This returns when the node has opened the other end.
    let mut settings = File::options().write(true).open(&pipe).expect("it is there");
    signal(child.id(), Signal::HUP);
    settings.write_all(b"drain_ms = 30000\n").expect("the node reads");
    drop(settings);
    assert_eq!(finish(child).status.code(), Some(0));
}

#[test]
fn lines_have_a_priority_only_in_the_journal() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, other) = (dir.path().join("journal"), dir.path().join("other"));
    let stream = File::create(&journal).and_then(|file| file.metadata()).expect("a file");
    let logged = |to: &Path, line: &str| {
        let mut command = clean_command(leasehold_bin());
        command.env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()));
        command.env("LEASEHOLD_MISSPELT", "1").args(line.split(' '));
        command.stderr(File::create(to).expect("a file")).output().expect("it runs");
        std::fs::read_to_string(to).expect("text")
    };
    assert!(logged(&journal, "serve --check-config").starts_with("<4>"));
    assert!(logged(&journal, "serve --check-config --listen nowhere").starts_with("<3>"));
    assert!(logged(&journal, "stats --server ftp://127.0.0.1").starts_with("<3>"));
    let plain = logged(&other, "serve --check-config");
    assert!(plain.contains("LEASEHOLD_MISSPELT") && !plain.starts_with('<'), "{plain}");
}

#[test]
fn health_finds_the_node_by_its_variables_unless_a_server_is_named() {
    let server = server();
    let here = format!("0.0.0.0:{}", server.addr().port());
    let closed = free_ports(1)[0].to_string();
    for variables in [
        [("LEASEHOLD_LISTEN", here.clone()), ("LEASEHOLD_OPS_LISTEN", String::new())],
        [("LEASEHOLD_LISTEN", closed.clone()), ("LEASEHOLD_OPS_LISTEN", here)],
        [("LEASEHOLD_LISTEN", closed), ("LEASEHOLD_SERVER", server.url())],
    ] {
        let mut health = clean_command(leasehold_bin());
        health.args(["health", "--wait", "20s"]).envs(variables);
        let output = health.output().expect("it runs");
        assert_eq!(text(&output.stdout), "ready\n", "{}", text(&output.stderr));
    }
}

#[test]
fn health_names_the_flag_that_has_moved_the_checks() {
    let ops = free_ports(1)[0];
    let server = configured().flag("--ops-listen", ops).begin();
    let health = |url: String| {
        let mut health = clean_command(leasehold_bin());
        health.args(["health", "--wait", "20s", "--server", &url]).output().expect("it runs")
    };
    let there = health(format!("http://{ops}"));
    assert_eq!((text(&there.stdout), text(&there.stderr)), ("ready\n".into(), "".into()));
    let moved = health(server.url());
    assert_eq!(moved.status.code(), Some(1), "{moved:?}");
    assert!(text(&moved.stderr).contains("--ops-listen"), "{moved:?}");
}
