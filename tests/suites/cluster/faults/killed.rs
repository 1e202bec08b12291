//! Nodes that die or are stopped, and come back.

use std::time::{Duration, Instant};

use leasehold_harness::{
    Nodes, Roaming, Value, ask, ask_on, encode, json, slow_sync, with, within,
};

use super::trial::{Trial, for_each_seed, nodes, run, trial};
use super::workload::{Feature, PREFIX, Workload};
use crate::TIMEOUT;

/// From one kill of a leader to the next.
const EVERY: Duration = Duration::from_secs(4);
/// Longer than a round of replication, so that the followers commit ahead of the leader's disk.
const SLOW_MS: &str = "30";
/// The node whose disk can be slowed down.
const SLOW_NODE: u64 = 1;
const KEEPER: &str = "keeper";
/// Longer than any trial.
const KEPT_TTL_MS: u64 = 3_600_000;
/// The most operations in one batch.
const BATCH_MAX: usize = 256;

#[test]
fn the_leader_is_killed_every_few_seconds() {
    repeat_kills(&nodes(), |trial, keeper| {
        // Twice in a round, so that a successor is killed however slow the machine is.
        for _ in 0..2 {
            let next = Instant::now() + EVERY;
            let leader = trial.cluster.leader();
            keeper.acquire_more();
            trial.cluster.kill9(leader);
            keeper.assert_all_held();
            trial.progress("without the leader that was killed");
            trial.cluster.restart(leader);
            trial.stay(next.saturating_duration_since(Instant::now()));
        }
    });
}

#[test]
fn all_nodes_are_killed_at_once_and_started_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = slow_sync(dir.path());
    let delay = dir.path().join("delay");
    let set_delay = |ms: &str| std::fs::write(&delay, ms).expect("the file can be written");
    let nodes =
        nodes().with(SLOW_NODE, "LD_PRELOAD", &library).with(SLOW_NODE, "SLOW_SYNC_FILE", &delay);
    repeat_kills(&nodes, |trial, keeper| {
        // The leader dies first, before it has flushed entries that the followers have committed.
        // If it resumed its term after the crash, it would issue their tokens again.
        trial.cluster.hand_over(Some(SLOW_NODE));
        set_delay(SLOW_MS);
        trial.progress("while the disk of the leader is slow");
        keeper.acquire_more();
        trial.cluster.kill9(SLOW_NODE);
        kill_running_nodes(trial);
        set_delay("0");
        restart_all(trial, keeper);

        trial.stay_within(0..1_500);
        keeper.acquire_more();
        kill_running_nodes(trial);
        restart_all(trial, keeper);
    });
}

#[test]
fn nodes_are_stopped_and_started_one_after_the_other() {
    trial(&nodes(), |trial| {
        while trial.goes_on() {
            for id in trial.cluster.up() {
                let status = trial.cluster.stop(id, TIMEOUT);
                assert!(status.success(), "node {id} was asked to stop: {status}");
                trial.progress("while one is away");
                trial.cluster.restart(id);
            }
        }
    });
}

/// Kills in random order, so that any node may have the longest log.
fn kill_running_nodes(trial: &mut Trial<'_>) {
    let mut ids = trial.cluster.up();
    while !ids.is_empty() {
        let next = trial.random.below(ids.len() as u64) as usize;
        trial.cluster.kill9(ids.swap_remove(next));
    }
}

fn restart_all(trial: &mut Trial<'_>, keeper: &mut Keeper) {
    trial.cluster.restart_all();
    keeper.assert_all_held();
    trial.progress("after all were started again");
}

/// Runs a trial that repeats `round`. Its load is steady, so that each kill meets entries in flight.
fn repeat_kills(nodes: &Nodes, round: impl Fn(&mut Trial<'_>, &mut Keeper)) {
    for_each_seed(1, |seed| {
        let mut workload = Workload::plain();
        workload.features.insert(Feature::SteadyWrites);
        run(nodes.clone(), 3, workload, seed, |trial| {
            trial.judge_queues();
            let mut keeper = Keeper::new(trial);
            while trial.goes_on() {
                round(trial, &mut keeper);
            }
            assert_releases_are_remembered(trial);
            keeper.release_all();
        });
    });
}

/// Repeats each release that was acknowledged in the trial so far.
fn assert_releases_are_remembered(trial: &Trial<'_>) {
    let released = trial.scene.history.must_be_released().into_iter();
    let repeats: Vec<Value> = released
        .map(|(resource, token, _)| json!({"op": "release", "resource": resource, "token": token}))
        .collect();
    let mut roaming = Roaming::by(trial.cluster.book());
    for operations in repeats.chunks(BATCH_MAX) {
        // On a busy machine the leader can change meanwhile.
        let results = within(TIMEOUT, "each repeated release has an outcome", || {
            let answer = roaming.post("/v1/batch", &json!({"operations": operations}), TIMEOUT)?;
            let results = answer.ok()["results"].as_array().expect("a list").clone();
            results.iter().all(|result| result["status"] != 503).then_some(results)
        });
        assert_eq!(results.len(), operations.len());
        for (operation, result) in operations.iter().zip(results) {
            assert_eq!(result["released"]["reason"], "already_released", "{operation}: {result}");
        }
    }
}

/// A client that holds its locks through all kills, without renewals.
///
/// The workers' TTLs are so short that a grant which a kill has ended could pass for an expired one.
struct Keeper {
    roaming: Roaming,
    lease: String,
    /// The resource and the token of each lock.
    held: Vec<(String, u64)>,
}

impl Keeper {
    fn new(trial: &Trial<'_>) -> Self {
        let mut roaming = Roaming::by(trial.cluster.book());
        let body = json!({"client_id": KEEPER, "ttl_ms": KEPT_TTL_MS});
        let opened = roaming.post("/v1/leases", &body, TIMEOUT).expect("an answer").ok();
        let lease = opened["lease_id"].as_str().expect("an id").to_owned();
        Self { roaming, lease, held: Vec::new() }
    }

    /// Acquires one lock on the keeper's lease, and one with a TTL of its own.
    fn acquire_more(&mut self) {
        for is_on_lease in [true, false] {
            let resource = format!("{PREFIX}kept/{}", self.held.len());
            let body = if is_on_lease {
                ask_on(&resource, KEEPER, &self.lease)
            } else {
                ask(&resource, KEEPER, KEPT_TTL_MS)
            };
            let body = with(body, json!({"request_id": resource}));
            let answer = self.roaming.post("/v1/acquire-lock", &body, TIMEOUT);
            self.held.push((resource, answer.expect("an answer").token()));
        }
    }

    /// Reads the locks through each node in turn.
    fn assert_all_held(&mut self) {
        for (resource, token) in &self.held {
            self.roaming.next_node();
            let path = format!("/v1/lock?resource={}", encode(resource));
            let answer = within(TIMEOUT, "a node shows the lock", || {
                self.roaming.attempt(|client| client.try_call("GET", &path, &[], b""))
            });
            assert_eq!(answer.ok()["holders"][0]["token"], *token, "{answer}");
        }
    }

    /// The verdict needs a cluster without locks and leases.
    fn release_all(mut self) {
        for (resource, token) in &self.held {
            let body = json!({"resource": resource, "token": token});
            self.roaming.post("/v1/release-lock", &body, TIMEOUT).expect("an answer").ok();
        }
        let path = format!("/v1/leases/{}", self.lease);
        let answer = within(TIMEOUT, "a node ends the lease", || {
            self.roaming.attempt(|client| client.try_call("DELETE", &path, &[], b""))
        });
        // An attempt without an answer may have ended it already.
        assert!(matches!(answer.status, 200 | 410), "{answer}");
    }
}
