//! Policies and bindings survive kills, snapshots, restores and recovery, and stay enforced.

use std::process::Command;
use std::time::{Duration, Instant};

use leasehold_harness::process::{self, clean_command, client_of, text};
use leasehold_harness::{
    Client, Cluster, Server, Stop, Value, ask, enforced_by, eventually, json, leasehold_bin,
    padded_guest, within,
};
use rustix::process::Signal;

use super::{TTL_MS, await_ready, with_ticket};
use crate::membership::empty;
use crate::{TIMEOUT, nodes};

const GUEST: &str = "required-metadata";

/// Enforces a policy that spans several log entries. The binding's earlier revision asks for a
/// reason instead of a ticket.
fn guard(client: &mut Client) {
    client.upload("gate", &padded_guest(GUEST, 300_000)).ok();
    for key in ["reason", "ticket"] {
        client.enforce("gate", "gate", "pay/**", json!({"keys": [key]}));
    }
}

fn catalog(client: &mut Client) -> (Vec<Value>, Value) {
    let mut binding = client.get("/v1/bindings/gate").ok();
    // It is kept in the leader's memory.
    binding["activity"].take();
    binding["coverage"].take();
    binding["denials"].take();
    (client.list("policies", 100, ""), binding)
}

/// Until a node can evaluate, it may only answer 503.
fn assert_guards(node: &Server) {
    let mut client = node.client();
    let answer = within(TIMEOUT, "the policy answers", || {
        Some(client.acquire(&ask("pay/x", "a", TTL_MS))).filter(|answer| answer.status != 503)
    });
    answer.problem(403, "policy_denied");
    let grant = client.acquire(&with_ticket("pay/x"));
    assert_eq!(grant.ok()["policies"], enforced_by("gate", 1, "allow"));
    client.let_go("pay/x", grant.token());
}

/// Stops the node's compiler process. `None` if none is caught at work.
fn stop_compiler(node: u32) -> Option<u32> {
    let compiles = |pid: &u32| {
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| text(&line).contains("compile-policy"))
    };
    let give_up_at = Instant::now() + Duration::from_secs(8);
    let child = within(TIMEOUT, "the search ends", || {
        let child = process::children(node).into_iter().find(compiles);
        (child.is_some() || Instant::now() > give_up_at).then_some(child)
    })?;
    process::signal(child, Signal::STOP);
    Some(child).filter(compiles)
}

/// Uploads at the leader and kills `victim` while it compiles. Returns the bytes.
fn kill_while_compiling(cluster: &mut Cluster, victim: u64, policy: &str) -> Vec<u8> {
    let (leader, path) = (cluster.leader(), format!("/v1/policies/{policy}/versions"));
    let attempts = (0..8).map(|attempt| padded_guest(GUEST, 100 * victim as usize + attempt));
    for bytes in attempts {
        let mut client = cluster.client(leader);
        let headers = [("Content-Type", "application/wasm")];
        let caught = std::thread::scope(|scope| {
            let upload = scope.spawn(|| client.try_call("POST", &path, &headers, &bytes));
            let child = stop_compiler(cluster.node(victim).pid())?;
            cluster.kill9(victim);
            process::signal(child, Signal::CONT);
            eventually("the orphaned compiler ends", || !process::lives(child));
            Some(upload.join().expect("it ends"))
        });
        if let Some(answer) = caught {
            if victim != leader {
                answer.expect("the leader answers").ok();
            }
            return bytes;
        }
    }
    panic!("node {victim} was never seen compiling");
}

#[test]
fn nodes_killed_while_compiling_lose_nothing_and_grant_nothing_unjudged() {
    let mut cluster = nodes().start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    guard(&mut cluster.client(follower));
    await_ready(&mut cluster.client(leader), "gate", 3);

    kill_while_compiling(&mut cluster, follower, "second");
    assert_eq!(cluster.client(leader).policy_states("second")[follower as usize - 1], "unknown");
    cluster.restart(follower);
    await_ready(&mut cluster.client(follower), "second", 3);

    let bytes = kill_while_compiling(&mut cluster, leader, "third");
    assert_guards(cluster.node(cluster.leader()));
    let mut client = cluster.client(cluster.leader());
    client.upload("third", &bytes).ok();
    let before = catalog(&mut client);
    assert_eq!(before.0.len(), 3);

    // Requests arrive from the moment that a node listens, before it has compiled anything.
    for id in cluster.up() {
        cluster.kill9(id);
    }
    let stop = Stop::default();
    std::thread::scope(|scope| {
        let (stop, _stopping) = (&stop, stop.on_drop());
        for id in 1..=3 {
            cluster.node_mut(id).begin_restart();
            let addr = cluster.node(id).addr();
            scope.spawn(move || {
                while !stop.wait(Duration::from_millis(5)) {
                    let request = ask("pay/early", "early", TTL_MS);
                    let answer = Client::try_new(addr)
                        .and_then(|mut client| client.try_post("/v1/acquire-lock", &request));
                    let Ok(answer) = answer else { continue };
                    assert!(matches!(answer.status, 403 | 503), "{answer}");
                }
            });
        }
        for id in 1..=3 {
            cluster.node_mut(id).ready();
            assert_guards(cluster.node(id));
        }
    });
    let mut client = cluster.client(leader);
    assert_eq!(client.lock("pay/early")["state"], "free");
    assert_eq!(catalog(&mut client), before);
    await_ready(&mut client, "third", 3);
}

#[track_caller]
fn succeed(command: &mut Command) {
    let output = command.output().expect("the binary is there");
    assert!(output.status.success(), "{}", text(&output.stderr));
}

#[test]
fn policies_pass_through_a_snapshot_a_recovery_and_a_restore() {
    let mut cluster = nodes().flag("--snapshot-log-bytes", 1 << 20).start(1);
    let mut client = cluster.client(1);
    guard(&mut client);
    // The log keeps up to 1,500 entries behind a snapshot. The upload then triggers one.
    for _ in 0..800 {
        let token = client.acquire(&ask("filler", "a", TTL_MS)).token();
        client.let_go("filler", token);
    }
    client.upload("bulk", &padded_guest(GUEST, 800_000)).ok();
    eventually("a snapshot is written", || client.metric("leasehold_snapshot_bytes") > 300_000);
    let before = catalog(&mut client);

    // With the default threshold, the new member writes no snapshot of its own.
    let new = empty(2).0.flag("--join", cluster.node(1).url()).start();
    eventually("it got the snapshot", || new.client().metric("leasehold_snapshot_bytes") > 300_000);
    await_ready(&mut client, "gate", 2);
    eventually("it votes", || client.post("/v1/cluster/promote", &json!({"id": 2})).status == 200);
    eventually("it leads", || {
        client.post("/v1/cluster/transfer", &json!({"to": 2}));
        new.client().metric("leasehold_leading") == 1
    });
    assert_guards(&new);
    assert_eq!(catalog(&mut new.client()), before);

    let home = tempfile::tempdir().expect("a directory");
    let backup = home.path().join("backup");
    succeed(client_of(leasehold_bin(), &new).arg("backup").arg(&backup));
    drop(new);
    let node = cluster.node_mut(1);
    for words in [["recover", "--unsafe-from-one"], ["restore", &backup.to_string_lossy()]] {
        node.kill9();
        if words[0] == "restore" {
            std::fs::remove_dir_all(node.data_dir()).expect("the data can be removed");
        }
        let flags = ["--token-floor", "auto", "--no-wait", "--data-dir"];
        succeed(clean_command(leasehold_bin()).args(words).args(flags).arg(node.data_dir()));
        node.restart();
        assert_guards(node);
        let mut client = node.client();
        assert_eq!(catalog(&mut client), before, "{words:?}");
        client.roll_back("gate").ok();
        client.acquire(&with_ticket("pay/x")).problem(403, "policy_denied");
    }
}
