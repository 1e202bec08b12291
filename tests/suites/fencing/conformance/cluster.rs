//! The commands against the primaries of a Redis Cluster.

use std::time::Duration;

use leasehold_harness::redis::Redis;
use leasehold_harness::{by_tier, free_ports, within};

use super::{codes, fence, run_json, text};

#[track_caller]
fn ask(server: &Redis, line: &str) -> String {
    let client = redis::Client::open(server.url()).expect("an address");
    let mut connection = client.get_connection().expect("it listens");
    let words: Vec<&str> = line.split(' ').collect();
    redis::cmd(words[0]).arg(&words[1..]).query(&mut connection).expect("it obeys")
}

/// The first primary serves the lower half of the slots.
fn two_primaries() -> [Redis; 2] {
    let buses = free_ports(2);
    let primaries = [buses[0], buses[1]].map(|bus| {
        let builder = Redis::builder().setting("appendonly", "no");
        builder.setting("cluster-enabled", "yes").setting("cluster-port", bus.port()).start()
    });
    let [first, second] = &primaries;
    ask(first, "CLUSTER ADDSLOTSRANGE 0 8191");
    ask(second, "CLUSTER ADDSLOTSRANGE 8192 16383");
    ask(first, &format!("CLUSTER MEET 127.0.0.1 {} {}", second.addr().port(), buses[1].port()));
    for primary in &primaries {
        within(Duration::from_secs(60), "the cluster serves", || {
            ask(primary, "CLUSTER INFO").find("cluster_state:ok")
        });
    }
    primaries
}

/// Runs a command, and returns all that it prints.
#[track_caller]
fn printed(args: &[&str], exit_code: i32) -> String {
    let output = fence(args).output().expect("the binary is there");
    let all = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(exit_code), "{args:?}: {all}");
    all
}

#[test]
#[ignore = "needs Redis"]
fn in_a_cluster_each_command_covers_one_primary_and_names_the_others() {
    let [first, second] = two_primaries();
    let url = first.url();
    let left_out = format!("and not the primaries at {}", second.addr());

    let said = printed(&["install", "--redis", &url], 0);
    assert!(said.starts_with("on this node only: version") && said.contains(&left_out), "{said}");
    assert_eq!(run_json(&["install", "--redis", &url]).0["this_node_only"], true);
    let said = printed(&["status", "--redis", &url], 0);
    assert!(said.contains("(one node of a cluster): ") && said.contains(&left_out), "{said}");
    printed(&["status", "--redis", &second.url()], 1);

    let said = printed(&["test", "--redis", &url, "--rounds", by_tier("40", "400")], 0);
    assert!(said.contains("verdict: fenced on this node") && said.contains(&left_out), "{said}");
    assert!(!said.contains("left behind"), "{said}");

    // The slot of `a` is 15495.
    let said = printed(&["test", "--redis", &url, "--resource", "a"], 1);
    assert!(said.contains(&format!("the cluster node at {} serves", second.addr())), "{said}");
    assert!(!said.contains("MOVED"), "{said}");

    ask(&first, "ACL SETUSER app on >secret -@all +fcall");
    let (status, _) = run_json(&["status", "--redis", &url.replace("//", "//app:secret@")]);
    assert!(codes(&status).contains(&"one_cluster_node"), "{status}");

    let said = printed(&["remove", "--redis", &url], 0);
    assert!(said.starts_with("on this node only: version") && said.contains(&left_out), "{said}");
}
