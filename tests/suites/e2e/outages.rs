//! Commands that run for long say when their service is gone, and when it is back. The journal lists
//! a node that stood still.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{
    Server, Value, ask, eventually, fake_dns, free_ports, leasehold_bin, slow_sync,
};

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
fn a_held_sync_and_a_freeze_are_outages_but_a_slow_commit_is_none() {
    let dir = tempfile::tempdir().expect("a directory");
    let delay = dir.path().join("sync-ms");
    let builder = Server::builder(leasehold_bin()).env("LD_PRELOAD", &slow_sync(dir.path()));
    let server = builder.env("SLOW_SYNC_FILE", &delay).start();
    let list = |path: &str, key: &str| -> Vec<Value> {
        server.client().get(path).ok()[key].as_array().cloned().unwrap_or_default()
    };
    let outages = || list("/v1/journal?kind=outage", "entries");
    let begin_with_delay = |lock: &str, sync_ms: &str| {
        std::fs::write(&delay, sync_ms).expect("it is writable");
        let mut client = server.client();
        client.begin_acquire(&ask(lock, "job", 3_600_000));
        client
    };

    begin_with_delay("slow", "1200").read().expect("an answer");
    assert_eq!(outages(), Vec::<Value>::new());

    let _stuck = begin_with_delay("stuck", "7000");
    eventually("attention names the disk", || {
        list("/v1/attention", "items").iter().any(|it| it["code"] == "commit_stalled")
    });
    std::fs::remove_file(&delay).expect("it is there");
    eventually("the standstill is listed", || {
        outages().iter().any(|it| it["reason"] == "standstill")
    });
    eventually("it grants again", || {
        server.client().acquire(&ask("after", "job", 1_000)).status == 200
    });

    let before = outages()[0]["until"].take();
    server.freeze();
    // The length of the freeze is the input.
    std::thread::sleep(std::time::Duration::from_secs(5));
    server.thaw();
    // The freeze follows so closely that it may continue the first outage.
    let second = |time: &Value| {
        leasehold_client::wire::api::Time::parse(time.as_str().expect("a time")).expect("a time").0
            / 1_000
    };
    eventually("the freeze is listed", || second(&outages()[0]["until"]) >= second(&before) + 5);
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
