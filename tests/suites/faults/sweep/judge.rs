//! The one checker of the sweep. It starts the nodes as an operator would, and does what they say.
//!
//! 1. The service grants again, by itself or after the command that a refusal names.
//! 2. No held lock is granted again, unless an operator has ended the hold that protects it.
//! 3. Every new token is above every old one, so no fence accepts two holders.
//! 4. All nodes have the same locks, and a new grant reaches the history.

use std::time::{Duration, Instant};

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{
    Client, Refused, Roaming, Server, Value, ask, eventually, free_ports, json, leasehold_bin,
    within,
};

use super::{Scene, TIMEOUT, TTL_MS};

/// Two elections, in which a victim without its witness must not help to grant.
const TEMPTED_FOR: Duration = Duration::from_millis(3_500);
const SPARE_ID: u64 = 4;

pub(super) fn outcome(scene: &mut Scene, alone_first: bool) {
    let Some(witness) = scene.witness else {
        if let Err(refused) = scene.cluster.try_begin(scene.victim) {
            recover(named(&refused, "recover"));
            scene.cluster.restart(scene.victim);
        }
        return check(scene, &[]);
    };
    let cluster = &mut scene.cluster;
    cluster.try_begin(3).expect("it is not harmed");
    if !alone_first {
        cluster.try_begin(witness).expect("it is not harmed");
    }
    let started = cluster.try_begin(scene.victim);
    if alone_first {
        let (began, mut client) = (Instant::now(), cluster.client(3));
        while started.is_ok() && began.elapsed() < TEMPTED_FOR {
            let answer = client.acquire(&ask("last", "b", TTL_MS));
            assert_ne!(answer.status, 200, "granted twice: {answer}");
            if answer.status == 409 {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        cluster.try_begin(witness).expect("it is not harmed");
    }
    let Err(refused) = started else { return check(scene, &[]) };
    let leader = cluster.node(cluster.leader());
    let command = named(&refused, "cluster remove");
    // A follower that has just started may not be known to answer yet.
    eventually("the named command works", || {
        client_of(leasehold_bin(), leader)
            .args(&command)
            .output()
            .expect("it runs")
            .status
            .success()
    });
    let spare =
        Server::builder(leasehold_bin()).flag("--node-id", SPARE_ID).flag("--reserve-bytes", 0);
    let spare = spare.flag("--peer-listen", free_ports(1)[0]).flag("--join", leader.url()).start();
    check(scene, &[&spare]);
}

/// Fills in the TTL, and gives up the settings if the command says that they are lost.
fn recover(mut command: Vec<String>) {
    let ttl = command.iter_mut().find(|word| *word == "TTL").expect("it asks for a pause");
    *ttl = format!("{TTL_MS}ms");
    let mut recover = clean_command(leasehold_bin());
    let mut output = recover.args(&command).output().expect("it runs");
    if text(&output.stderr).contains("`--forget-settings`") {
        output = recover.arg("--forget-settings").output().expect("it runs");
    }
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// The arguments of the command with this beginning, which the refusal must name.
fn named(refused: &Refused, verb: &str) -> Vec<String> {
    assert_eq!(refused.status.code(), Some(70), "{refused:?}");
    assert!(!refused.output.contains("panicked"), "{refused:?}");
    let commands = refused.output.split('`').filter_map(|text| text.strip_prefix("leasehold "));
    let command = commands.into_iter().find(|command| command.starts_with(verb));
    let command = command.unwrap_or_else(|| panic!("it names no `{verb}`: {refused:?}"));
    command.split(' ').map(str::to_owned).collect()
}

fn check(scene: &Scene, spares: &[&Server]) {
    let cluster = &scene.cluster;
    let nodes: Vec<&Server> = cluster.up().into_iter().map(|id| cluster.node(id)).collect();
    let nodes = [&nodes[..], spares].concat();
    for node in &nodes {
        within(TIMEOUT, "it is ready", || {
            (node.client().get("/readyz").status == 200).then_some(())
        });
    }
    let mut roaming = Roaming::new(cluster.addresses());
    let mut post = |path: &str, body: Value| roaming.post(path, &body, TIMEOUT).expect("it serves");
    let is_on_hold = nodes[0].client().concern("on_hold").is_some();
    if is_on_hold {
        assert!(scene.witness.is_none(), "a witness has it all");
        let refusal = nodes[0].client().acquire(&ask("last", "b", TTL_MS));
        let left_ms = refusal.problem(503, "not_ready")["retry_after_ms"].as_u64();
        assert!(left_ms > Some(TTL_MS / 2), "{refusal}");
        post("/v1/cluster/lift-hold", json!({"reason": "a fence guards all"})).ok();
    }
    let highest = scene.held.values().copied().max().expect("some are held");
    for (name, token) in &scene.held {
        let answer = post("/v1/acquire-lock", ask(name, "b", TTL_MS));
        match answer.status {
            200 => assert!(is_on_hold && answer.token() > highest, "{name}: {answer}"),
            _ => assert_eq!(answer.problem(409, "held")["holders"][0]["token"], *token),
        }
    }
    let token = post("/v1/acquire-lock", ask("new", "b", TTL_MS)).token();
    assert!(token > highest, "{token} after {highest}");
    post("/v1/release-lock", json!({"resource": "new", "token": token})).ok();
    let mut client = nodes[0].client();
    assert_eq!(client.list("grants", 10, "&resource=new")[0]["token"], token);

    let expected = holders(&mut client, "");
    for node in &nodes {
        let mut client = node.client();
        eventually("it has the same locks", || {
            holders(&mut client, "&consistency=stale") == expected
        });
    }
    eventually("every node counts for a quorum", || {
        let status = client.get("/v1/cluster").ok();
        let is_fit = |node: &Value| node["unfit"].is_null() && node["unreachable"].is_null();
        status["nodes"].as_array().expect("a list").iter().all(is_fit)
    });
}

fn holders(client: &mut Client, consistency: &str) -> Vec<Value> {
    let holder = |name| {
        let lock = client.get(&format!("/v1/lock?resource={name}{consistency}")).json();
        json!([lock["state"], lock["holders"][0]["token"], lock["holders"][0]["client_id"]])
    };
    ["early", "late", "last", "new"].map(holder).into()
}
