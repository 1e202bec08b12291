//! A node that is ready, or that leads, can run the enforced policies.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_harness::{
    Client, Cluster, Server, Value, ask, enforced, eventually, guest, json, leasehold_bin, with,
    within,
};
use tempfile::TempDir;

use super::{TTL_MS, await_ready, with_ticket};
use crate::{TIMEOUT, nodes};

const GUEST: &str = "required-metadata";
const SETTING: &str = "MemoryDenyWriteExecute";

/// Builds `hinder.c`. Returns its directory, the library, and a path for `HOLD_COMPILES`.
fn hinder() -> (TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let [source, library, hold] =
        ["hinder.c", "hinder.so", "hold"].map(|name| dir.path().join(name));
    fs::write(&source, include_str!("hinder.c")).expect("the source can be written");
    let built =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(built.is_ok_and(|status| status.success()), "the C compiler builds the library");
    (dir, library, hold)
}

/// Requires a ticket on `pay/**`, and grants if the policy fails.
fn guard(client: &mut Client) {
    client.push(GUEST);
    let rule = enforced(GUEST, "pay/**", json!({"keys": ["ticket"]}));
    client.bind("gate", &with(rule, json!({"on_failure": "open", "on_renew": true}))).ok();
}

fn without_ticket() -> Value {
    ask("pay/x", "a", TTL_MS)
}

#[track_caller]
fn assert_says(problem: &Value, words: &str) {
    assert!(problem["detail"].as_str().is_some_and(|text| text.contains(words)), "{problem}");
}

/// Leaves node 3 as the only one that can win an election, beside node 2.
fn elect_the_third(cluster: &mut Cluster) {
    cluster.kill9(2);
    cluster.client(1).acquire(&ask("ahead", "a", TTL_MS)).token();
    cluster.kill9(1);
    cluster.restart(2);
}

#[test]
fn a_start_waits_for_enforced_policies_and_refuses_only_what_they_cover() {
    let (_dir, library, hold) = hinder();
    let builder = Server::builder(leasehold_bin()).env("LD_PRELOAD", &library);
    let mut server = builder.env("HOLD_COMPILES", &hold).start();
    let ready_lines = |server: &Server| server.read_log().matches("node 1 is ready").count();
    guard(&mut server.client());
    let token = server.client().acquire(&with_ticket("pay/held")).token();
    eventually("it says that it is ready", || ready_lines(&server) == 1);
    server.kill9();

    fs::write(&hold, "").expect("a file");
    server.begin_restart();
    eventually("it says what it waits for", || {
        let answer = server.client().get("/readyz");
        assert_eq!(answer.status, 503);
        answer.json()["detail"].to_string().contains("binding `gate`) to compile")
    });
    let mut client = server.client();
    assert_says(&client.acquire(&without_ticket()).problem(503, "policy_unavailable"), "compiling");
    client.acquire(&ask("other", "a", TTL_MS)).token();
    client.renew("pay/held", token).ok();
    client.let_go("pay/held", token);
    assert_eq!(ready_lines(&server), 1);

    fs::remove_file(&hold).expect("it is there");
    eventually("it says that it is ready", || ready_lines(&server) == 2);
    client.get("/readyz").ok();
    client.acquire(&without_ticket()).problem(403, "policy_denied");
}

#[test]
fn a_node_that_compiles_a_new_policy_stays_ready_and_as_the_leader_grants_nothing_unjudged() {
    let (_dir, library, hold) = hinder();
    fs::write(&hold, "").expect("a file");
    let held = |id| nodes().with(id, "LD_PRELOAD", &library).with(id, "HOLD_COMPILES", &hold);
    let mut cluster = held(3).start(3);
    cluster.hand_over(Some(1));
    let mut client = cluster.client(1);
    guard(&mut client);
    cluster.client(3).get("/v1/bindings/gate").ok();
    cluster.client(3).get("/readyz").ok();
    let refused = client.post("/v1/cluster/transfer", &json!({"to": 3})).problem(409, "conflict");
    assert_eq!(refused["reason"], "policy");

    elect_the_third(&mut cluster);
    let answer = within(TIMEOUT, "a leader judges", || {
        Some(cluster.client(3).acquire(&without_ticket())).filter(|answer| answer.status != 503)
    });
    answer.problem(403, "policy_denied");
    assert_eq!(cluster.leader(), 2);

    fs::remove_file(&hold).expect("it is there");
    cluster.hand_over(Some(3));
}

#[test]
fn a_node_that_cannot_run_wasm_says_why_and_leads_only_if_no_other_can() {
    let (_dir, library, _) = hinder();
    let nodes = nodes().with(3, "LD_PRELOAD", &library).with(3, "DENY_EXECUTE", Path::new("yes"));
    let mut cluster = nodes.start(3);
    cluster.hand_over(Some(3));
    let refused = cluster.client(1).upload(GUEST, &guest(GUEST));
    assert_says(&refused.problem(503, "policy_unavailable"), SETTING);

    cluster.hand_over(Some(1));
    let mut client = cluster.client(1);
    guard(&mut client);
    let settled = |client: &mut Client| {
        within(TIMEOUT, "each node has tried", || {
            (client.policy_states(GUEST) == ["ready", "ready", "failed"]).then_some(())
        });
    };
    settled(&mut client);
    cluster.client(3).get("/v1/bindings/gate").ok();
    let attention = client.get("/v1/attention").ok().to_string();
    assert!(attention.contains(SETTING) && !attention.contains("switch it off"), "{attention}");
    let refused = client.post("/v1/cluster/transfer", &json!({"to": 3}));
    assert_says(&refused.problem(409, "conflict"), SETTING);

    // Neither a transfer without a target nor a stop chooses it.
    assert_eq!(client.post("/v1/cluster/transfer", &json!({})).ok()["leader"], 2);
    // A stop hands over only once the leader has begun its term, to a voter that follows it.
    let token = within(TIMEOUT, "the new leader serves", || {
        let answer = cluster.client(2).acquire(&with_ticket("pay/new"));
        (answer.status == 200).then(|| answer.token())
    });
    eventually("node 1 follows", || {
        client.get("/v1/lock?resource=pay/new&consistency=stale").json()["last_token"] == token
    });
    assert!(cluster.stop(2, TIMEOUT).success());
    assert_eq!(cluster.leader(), 1, "{}", cluster.node(2).read_log());
    cluster.restart(2);
    // A failed compile does not keep it from becoming ready.
    cluster.kill9(3);
    cluster.restart(3);
    settled(&mut client);
    let handed_over =
        |cluster: &Cluster| cluster.node(3).read_log().contains("cannot run a policy");
    assert!(!handed_over(&cluster));

    elect_the_third(&mut cluster);
    within(TIMEOUT, "it hands over", || handed_over(&cluster).then_some(()));
    assert_eq!(cluster.leader(), 2);
    cluster.client(2).acquire(&without_ticket()).problem(403, "policy_denied");
}

#[test]
fn policies_compile_after_a_start_through_the_loader_and_an_upgrade_of_the_file() {
    let maps = fs::read_to_string("/proc/self/maps").expect("this test's mappings");
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).expect("a loader");
    let dir = tempfile::tempdir().expect("a directory");
    let program = dir.path().join("leasehold");
    std::os::unix::fs::symlink(leasehold_bin(), &program).expect("a link");
    let through = [loader, "--library-path", "/nowhere"].map(String::from);
    let server = Server::builder(&program).through(through.into()).start();
    fs::remove_file(&program).expect("it is there");
    let mut client = server.client();
    guard(&mut client);
    await_ready(&mut client, GUEST, 1);
    client.acquire(&without_ticket()).problem(403, "policy_denied");
}
