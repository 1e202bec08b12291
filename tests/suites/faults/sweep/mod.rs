//! Harms the directory of a stopped node in every listed way, and judges what follows.
//!
//! In a cluster, the last grant is known only to the victim and to one witness. The victim first
//! meets the node that lacks it, so those two can grant it again unless the victim knows better.

mod judge;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_harness::harms::{self, Harm};
use leasehold_harness::{
    Client, Cluster, Files, Nodes, Random, Server, ask, by_tier, eventually, json, leasehold_bin,
    with,
};

const TIMEOUT: Duration = Duration::from_secs(90);
/// No lock expires during a case.
const TTL_MS: u64 = 3_600_000;
/// Nearly enough for a snapshot. They have no deadline, since a slow disk needs minutes for them.
const CYCLES_TO_SNAPSHOT: u64 = 800;
/// Small, because every case writes the whole log.
const RESERVE_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    SoleVoter,
    Follower,
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Clean,
    Kill,
}

/// A stopped cluster with a snapshot, a purged log, a history and held locks.
struct Scene {
    cluster: Cluster,
    victim: u64,
    /// The other node that has the last grant.
    witness: Option<u64>,
    files: BTreeMap<u64, Files>,
    /// The victim's files after an early clean stop.
    older: Files,
    held: BTreeMap<&'static str, u64>,
}

/// The token jump would hide a counter that has gone back.
fn nodes() -> Nodes {
    let nodes = Nodes::of(leasehold_bin()).flag("--reserve-bytes", RESERVE_BYTES);
    let nodes = nodes.flag("--token-jump", "off");
    nodes.flag("--snapshot-log-bytes", 1 << 20).flag("--digest-every", 64)
}

fn churn(client: &mut Client, cycles: u64) {
    // So large that the first snapshot comes after about 1,700 entries.
    let padding = json!({"metadata": {"a": "a".repeat(250), "b": "b".repeat(250), "c": "c".repeat(250), "d": "d".repeat(200)}});
    for cycle in 0..cycles {
        let name = format!("churn/{}", cycle % 7);
        let token = client.acquire(&with(ask(&name, "a", TTL_MS), padding.clone())).token();
        client.let_go(&name, token);
    }
}

impl Scene {
    fn set(role: Victim, stop: Stop) -> Self {
        let mut cluster = nodes().start(if role == Victim::SoleVoter { 1 } else { 3 });
        let (victim, witness) = (1, (role != Victim::SoleVoter).then_some(2));
        let mut held = BTreeMap::new();
        let mut hold = |client: &mut Client, name| {
            held.insert(name, client.acquire(&ask(name, "a", TTL_MS)).token());
        };
        hold(&mut cluster.client(cluster.leader()), "early");
        assert!(cluster.stop(victim, TIMEOUT).success());
        let older = Files::read(cluster.node(victim).data_dir());
        cluster.restart(victim);

        let leader = if role == Victim::Follower { 2 } else { victim };
        cluster.hand_over(Some(leader));
        let mut client = cluster.client(leader);
        churn(&mut client, CYCLES_TO_SNAPSHOT);
        eventually("the victim has purged its log", || {
            churn(&mut client, 10);
            cluster.client(victim).metric("leasehold_snapshot_index") > 1_550
        });
        hold(&mut client, "late");
        if witness.is_some() {
            cluster.kill9(3);
        }
        hold(&mut client, "last");
        // The witness first, so that no handover writes another entry.
        for id in witness.into_iter().chain([victim]) {
            match stop {
                Stop::Clean if id == victim => assert!(cluster.stop(id, TIMEOUT).success()),
                _ => cluster.kill9(id),
            }
        }
        let ids = 1..=witness.map_or(1, |_| 3);
        let files = ids.map(|id| (id, Files::read(cluster.node(id).data_dir()))).collect();
        Self { cluster, victim, witness, files, older, held }
    }

    fn try_harm(&mut self, harm: Harm, strangers: &Files) {
        for (id, files) in &self.files {
            let mut files = files.clone();
            if *id == self.victim {
                harm.inflict(&mut files, &self.older, strangers);
            }
            files.put(self.cluster.node(*id).data_dir());
        }
        // No node can detect that while its only witness is down.
        let alone_first = !matches!(harm, Harm::PutBack);
        judge::outcome(self, alone_first);
        for id in self.cluster.up() {
            self.cluster.kill9(id);
        }
    }
}

/// The files of another service's node with the same id, and with a snapshot.
fn strangers() -> Files {
    let mut server = Server::builder(leasehold_bin())
        .flag("--reserve-bytes", RESERVE_BYTES)
        .flag("--snapshot-log-bytes", 1 << 20)
        .start();
    let mut client = server.client();
    churn(&mut client, CYCLES_TO_SNAPSHOT);
    eventually("it has a snapshot", || {
        churn(&mut client, 50);
        client.metric("leasehold_snapshot_index") > 0
    });
    server.kill9();
    Files::read(server.data_dir())
}

/// Tries all harms in the full tier, and otherwise `sample` of them after each kind of stop.
#[allow(clippy::print_stderr)]
fn sweep(role: Victim, sample: usize) {
    let (mut random, strangers) = (Random::new(Random::seed_from_environment()), strangers());
    for stop in [Stop::Kill, Stop::Clean] {
        let (mut scene, mut harms) = (Scene::set(role, stop), harms::all());
        harms.extend(scene.witness.map(|_| Harm::PutBack));
        for _ in 0..by_tier(sample, harms.len()) {
            let harm = harms.swap_remove(random.below(harms.len() as u64) as usize);
            eprintln!("{role:?}, {stop:?}, {harm:?}");
            scene.try_harm(harm, &strangers);
        }
    }
}

#[test]
fn a_sole_voter_grants_nothing_twice_whatever_happens_to_its_files() {
    sweep(Victim::SoleVoter, 5);
}

#[test]
fn a_cluster_grants_nothing_twice_whatever_happens_to_the_files_of_a_follower() {
    sweep(Victim::Follower, 2);
}

#[test]
fn a_cluster_grants_nothing_twice_whatever_happens_to_the_files_of_its_leader() {
    sweep(Victim::Leader, 2);
}
