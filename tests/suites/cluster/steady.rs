//! Under the profile `lan` and with a cluster key, a leader that is merely hindered stays the leader.
//!
//! These tests need a quiet machine. `LEASEHOLD_STEADY_SECONDS` sets the length of each.

#![allow(clippy::print_stdout, reason = "the runs report their cycles")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use leasehold_client::Client;
use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Cluster, Network, Nodes, Random, Uplink, leasehold_bin, rounds, slow_sync, within,
};
use tempfile::TempDir;

use crate::{TIMEOUT, nodes};

/// How many workers acquire and release a lock, and the pause of each after a cycle.
#[derive(Clone, Copy)]
struct Load(usize, Duration);

/// Without a stream of entries, only heartbeats and pings show that the leader lives.
const LIGHT: Load = Load(1, Duration::from_secs(1));
const FULL: Load = Load(256, Duration::ZERO);

fn with_a_key() -> (Nodes, TempDir) {
    let dir = TempDir::new().expect("a directory");
    let key = dir.path().join("key");
    let made = clean_command(leasehold_bin()).args(["generate", "cluster-key"]).arg(&key).output();
    assert!(made.as_ref().is_ok_and(|made| made.status.success()), "{made:?}");
    (nodes().flag("--cluster-key-file", key.display()), dir)
}

fn term(cluster: &Cluster) -> u64 {
    within(TIMEOUT, "the cluster is described", || {
        cluster.client(1).get("/v1/cluster").json()["term"].as_u64()
    })
}

/// Calls `hinder` again and again, with a random pause of up to `pause_ms` after each call.
fn assert_no_election(cluster: &Cluster, load: Load, pause_ms: u64, hinder: impl Fn()) {
    let Load(workers, pause) = load;
    let before = term(cluster);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let urls = cluster.ids().into_iter().map(|id| cluster.node(id).url());
    let client = Client::builder().servers(urls).build().expect("legal settings");
    let cycles = Arc::new(AtomicU64::new(0));
    for worker in 0..workers {
        let (client, cycles) = (client.clone(), Arc::clone(&cycles));
        runtime.spawn(async move {
            loop {
                if let Ok(guard) = client.acquire(format!("steady/{worker}")).await {
                    cycles.fetch_add(guard.release().await.is_ok().into(), Ordering::Relaxed);
                }
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            }
        });
    }

    let length = Duration::from_secs(rounds("LEASEHOLD_STEADY_SECONDS", 10, 600));
    let mut random = Random::new(Random::seed_from_environment());
    let begun = Instant::now();
    while begun.elapsed() < length {
        hinder();
        sleep(Duration::from_millis(pause_ms / 2 + random.below(pause_ms / 2)));
    }
    drop(runtime);
    let cycles = cycles.load(Ordering::Relaxed);
    println!("{cycles} cycles in {:.0?}", begun.elapsed());
    assert_eq!(term(cluster), before, "there was an election");
    assert!(cycles > 0);
}

#[test]
fn at_full_load() {
    let (nodes, _dir) = with_a_key();
    assert_no_election(&nodes.start(3), FULL, 1_000, || ());
}

/// Runs a cluster whose packets pass through uplinks.
fn with_uplinks(test: impl FnOnce(&Cluster, &[Uplink])) {
    let (nodes, dir) = with_a_key();
    let network = Network::between(3);
    let uplinks: Vec<_> = network.ids().map(|id| Uplink::of(&network, id, dir.path())).collect();
    test(&nodes.on(&network).start(3), &uplinks);
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN, TUN"]
fn when_two_packets_in_a_hundred_are_lost() {
    with_uplinks(|cluster, uplinks| {
        uplinks.iter().for_each(|uplink| uplink.lose(2));
        assert_no_election(cluster, LIGHT, 1_000, || ());
    });
}

/// The uplinks add up to 25 ms of jitter to this round trip.
#[test]
#[ignore = "needs CAP_SYS_ADMIN, TUN"]
fn when_a_firewall_forgets_all_connections_at_a_round_trip_of_50_ms() {
    with_uplinks(|cluster, uplinks| {
        uplinks.iter().for_each(|uplink| uplink.set_round_trip(Duration::from_millis(50)));
        within(TIMEOUT, "each member knows its round trip", || {
            let network = &cluster.client(1).get("/v1/cluster").json()["network"];
            (0..3).all(|nth| network[nth]["round_trip_us"].as_u64() >= Some(50_000)).then_some(())
        });
        let forget = || uplinks.iter().for_each(Uplink::forget_connections);
        assert_no_election(cluster, LIGHT, 8_000, forget);
    });
}

#[test]
fn when_every_sync_takes_700_ms() {
    let (nodes, dir) = with_a_key();
    let (library, delay) = (slow_sync(dir.path()), dir.path().join("delay"));
    let slow = (1..=3).fold(nodes, |nodes, id| {
        nodes.with(id, "LD_PRELOAD", &library).with(id, "SLOW_SYNC_FILE", &delay)
    });
    let cluster = slow.start(3);
    fs::write(&delay, "700").expect("a file");
    assert_no_election(&cluster, Load(8, Duration::ZERO), 1_000, || ());
}

#[test]
fn when_the_leader_pauses_for_350_ms() {
    let (nodes, _dir) = with_a_key();
    let cluster = nodes.start(3);
    let leader = cluster.node(cluster.leader());
    assert_no_election(&cluster, LIGHT, 1_000, || {
        leader.freeze();
        sleep(Duration::from_millis(350));
        leader.thaw();
    });
}

#[test]
#[ignore = "needs root"]
fn at_full_load_with_a_fifth_of_a_core_for_each_node() {
    let (nodes, _dir) = with_a_key();
    // They are dropped after the nodes, because only an empty group can be removed.
    let limits = [1, 2, 3].map(CpuLimit::for_node);
    let cluster = nodes.start(3);
    for (id, CpuLimit(group)) in (1..).zip(&limits) {
        let pid = cluster.node(id).pid().to_string();
        fs::write(group.join("cgroup.procs"), pid).expect("the node joins its group");
    }
    assert_no_election(&cluster, FULL, 1_000, || ());
}

/// A cgroup that gets 20 ms of CPU time in every 100 ms.
struct CpuLimit(PathBuf);

impl CpuLimit {
    fn for_node(id: u64) -> Self {
        let root = Path::new("/sys/fs/cgroup");
        let (parent, setting) = match root.join("cgroup.controllers").exists() {
            true => (root.to_owned(), "cpu.max"),
            false => (root.join("cpu"), "cpu.cfs_quota_us"),
        };
        let limit = Self(parent.join(format!("leasehold-{}-{id}", std::process::id())));
        fs::create_dir(&limit.0).expect("a cgroup can be made");
        fs::write(limit.0.join(setting), "20000").expect("it has the CPU controller");
        limit
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
