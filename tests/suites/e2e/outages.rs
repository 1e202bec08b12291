//! Commands that run for long say when their service is gone, and when it is back.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{Server, ask, fake_dns, free_ports, leasehold_bin};

#[test]
fn a_watch_and_both_kinds_of_wait_say_so() {
    let mut server = Server::builder(leasehold_bin()).flag("--listen", free_ports(1)[0]).start();
    server.client().acquire(&ask("r", "holder", 3_600_000)).token();
    let lines = ["watch", "acquire r --wait 1h", "exec -r r --wait 1h -- true"];
    let mut children = lines.map(|line| {
        let mut command = client_of(leasehold_bin(), &server);
        command.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::piped());
        command.spawn().expect("it runs")
    });
    let mut said =
        children.each_mut().map(|it| BufReader::new(it.stderr.take().expect("a pipe")).lines());
    let mut all_say = |word: &str| {
        for (lines, command) in said.iter_mut().zip(lines) {
            assert!(lines.any(|line| line.is_ok_and(|line| line.starts_with(word))), "{command}");
        }
    };
    server.kill9();
    all_say("leasehold: gone: the service at http://");
    server.restart();
    all_say("leasehold: back: ");
    server.freeze();
    all_say("leasehold: gone: ");
    server.thaw();
    all_say("leasehold: back: ");
    for mut child in children {
        child.kill().and_then(|()| child.wait()).expect("it is ours");
    }
}

#[test]
fn a_command_that_waits_for_dns_says_so_and_is_not_in_doubt() {
    let dir = tempfile::tempdir().expect("a directory");
    let output = clean_command(leasehold_bin())
        .env("LD_PRELOAD", fake_dns(dir.path()))
        .env("DEAD_DNS_FILE", dir.path())
        .args(["acquire", "r", "--server", "http://127.0.0.1.test:7070"])
        .output()
        .expect("it runs");
    let said = text(&output.stderr);
    assert!(said.contains("DNS lookup of 127.0.0.1.test"), "{said}");
    assert!(!said.contains("outcome_unknown"), "{said}");
}
