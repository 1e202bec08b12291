//! One trial: start the load, inject faults, heal, check.

#![allow(clippy::print_stderr, reason = "the seed and the verdict are what a run shows")]

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use leasehold_harness::{Cluster, History, Nodes, Random, enforced, json, rounds, within};

use super::load::{self, combining, readers};
use super::scene::Scene;
use super::workload::{Feature, Kind, PREFIX, URGENT, Workload, priority_of};
use super::{feed, jobs, rules, small_history, verdict};
use crate::TIMEOUT;

/// The grants that prove progress: more than can be in flight when a fault begins.
const PROGRESS: u64 = 20;
/// Fewer grants in a trial would prove nothing.
const GRANTS_MIN: usize = 50;
/// Request ids age by the wall clock. This is longer than all its jumps in a trial.
pub(super) const REMEMBER_MS: u64 = 86_400_000;
/// The end of each node's log that a failure prints, for a run whose files are not kept.
const LOG_LINES_SHOWN: usize = 3;

/// Stops the workers on drop, so that a failed assertion does not hang the scope.
struct Ending<'a>(&'a Scene);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The context of a fault injector.
pub(super) struct Trial<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) random: Random,
    pub(super) scene: &'a Scene,
    ends_at: OnceLock<Instant>,
}

impl Trial<'_> {
    /// Whether to inject another round of faults. The first call starts the clock and returns true.
    pub(super) fn goes_on(&self) -> bool {
        let now = Instant::now();
        now <= *self.ends_at.get_or_init(|| now + Duration::from_secs(seconds()))
    }

    /// Lets the load run against the current fault.
    pub(super) fn stay(&self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Like `stay`, for a random number of milliseconds.
    pub(super) fn stay_within(&mut self, ms: std::ops::Range<u64>) {
        let ms = ms.start + self.random.below(ms.end - ms.start);
        self.stay(Duration::from_millis(ms));
    }

    /// Waits until clients have received new grants.
    #[track_caller]
    pub(super) fn progress(&self, when: &str) {
        let before = self.scene.grants();
        self.until(&format!("locks are granted {when}"), || {
            self.scene.grants() >= before + PROGRESS
        });
    }

    /// Lets the load run until a condition holds. It fails at once if a promise has been broken.
    #[track_caller]
    pub(super) fn until(&self, what: &str, holds: impl Fn() -> bool) {
        within(TIMEOUT, what, || {
            let is_reached = holds();
            if let Some(breach) = self.scene.history.first_breach() {
                panic!("{breach}");
            }
            is_reached.then_some(())
        });
    }

    /// From now on the queues must follow today's rules. No node may run a release with other rules.
    pub(super) fn judge_queues(&self) {
        self.until("the cluster uses its newest command version", || {
            let mut client = self.cluster.client(self.cluster.leader());
            client.metric("leasehold_command_level") == client.metric("leasehold_command_version")
        });
        self.scene.has_todays_rules.store(true, Ordering::Relaxed);
    }

    /// Call it before a wall clock is stepped.
    pub(super) fn expect_wrong_dates(&self) {
        self.scene.has_wrong_clock.store(true, Ordering::Relaxed);
    }

    /// A trial proves nothing about a feature that has had no effect.
    fn use_whole_workload(&self) {
        let Scene { history, workload, .. } = self.scene;
        self.until("enough grants", || history.grants() >= GRANTS_MIN);
        self.until("the queues are judged", || history.views() > 0);
        if workload.kinds.iter().any(|it| matches!(it, Kind::Semaphore | Kind::UnevenSemaphore)) {
            self.until("a permit is granted", || history.has_permits());
        }
        for feature in &workload.features {
            self.until(&format!("the workers get to use {feature:?}"), || {
                self.scene.uses()[feature] > 0
            });
        }
    }
}

/// Nodes that need little disk space.
pub(super) fn nodes() -> Nodes {
    // A returning node must cope with snapshots and purged logs.
    let nodes =
        crate::nodes().flag("--reserve-bytes", 1 << 20).flag("--snapshot-log-bytes", 1 << 20);
    nodes.flag("--remember-ms", REMEMBER_MS)
}

/// Whether these are the long trials.
pub(super) fn is_long() -> bool {
    seconds() >= 60
}

fn seconds() -> u64 {
    rounds("LEASEHOLD_FAULT_SECONDS", 5, 10)
}

/// Runs each seed on a new three-node cluster. `harm` must undo its faults before it returns.
pub(super) fn trial(nodes: &Nodes, harm: impl Fn(&mut Trial<'_>)) {
    for_each_seed(1, |seed| {
        run(nodes.clone(), 3, Workload::plain(), seed, |trial| {
            trial.judge_queues();
            harm(trial);
        });
    });
}

/// Runs consecutive seeds, by default `count`. One that fails does not keep the later ones from running.
pub(super) fn for_each_seed(count: u64, run_seed: impl Fn(u64)) {
    let first = Random::seed_from_environment();
    let mut failed = Vec::new();
    for nth in 0..rounds("LEASEHOLD_FAULT_SEEDS", count, count) {
        let seed = first.wrapping_add(nth);
        eprintln!("LEASEHOLD_SEED={seed}");
        if catch_unwind(AssertUnwindSafe(|| run_seed(seed))).is_err() {
            eprintln!("Seed {seed} has failed. To repeat it:\n  {}", command_for(seed));
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "the seeds {failed:?} have failed");
}

fn command_for(seed: u64) -> String {
    let mut words = Vec::new();
    for variable in ["LEASEHOLD_BIN", "LEASEHOLD_RELEASED_BIN", "LEASEHOLD_FULL"] {
        words.extend(std::env::var(variable).map(|value| format!("{variable}={value}")));
    }
    words.push(format!("LEASEHOLD_SEED={seed} LEASEHOLD_FAULT_SEEDS=1"));
    words.push(format!("LEASEHOLD_FAULT_SECONDS={}", seconds()));
    words.push(format!(
        "cargo test --test cluster -- --include-ignored --nocapture {}",
        test_name()
    ));
    words.join(" ")
}

fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

/// Runs one trial on a new cluster of `size` nodes.
pub(super) fn run(
    nodes: Nodes,
    size: u64,
    workload: Workload,
    seed: u64,
    harm: impl FnOnce(&mut Trial<'_>),
) {
    let mut cluster = nodes.start(size);
    let scene = Scene::new(cluster.book(), workload);
    let played = catch_unwind(AssertUnwindSafe(|| play(&mut cluster, &scene, seed, harm)));
    if let Err(panic) = played {
        keep_evidence(&cluster, &scene.history, seed);
        // During a panic, each node would print its whole log.
        drop(cluster);
        resume_unwind(panic);
    }
    eprintln!("The features had these effects: {:?}", scene.uses());
    eprintln!("{} grants, and no promise was broken", scene.history.grants());
}

/// Keeps the history, the events and the logs of a failed trial.
fn keep_evidence(cluster: &Cluster, history: &History, seed: u64) {
    let name = format!("{}-{seed}", test_name().replace("::", "-"));
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(&dir).expect("a directory can be made");
    std::fs::write(dir.join("history.txt"), history.table()).expect("the file can be written");
    std::fs::write(dir.join("events.jsonl"), history.event_lines())
        .expect("the file can be written");
    for id in cluster.ids() {
        let log = cluster.node(id).read_log();
        for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN)) {
            eprintln!("node {id}: {line}");
        }
        std::fs::write(dir.join(format!("{id}.log")), log).expect("the file can be written");
    }
    eprintln!("The history, the events and the logs are in {}.", dir.display());
}

fn play(cluster: &mut Cluster, scene: &Scene, seed: u64, harm: impl FnOnce(&mut Trial<'_>)) {
    if scene.workload.has(Feature::Priorities) {
        bind_priorities(cluster);
    }
    if scene.workload.has(Feature::Rules) {
        rules::bind_all(scene);
    }
    let has_small_history = scene.workload.has(Feature::SmallHistory);
    if has_small_history {
        small_history::prepare(cluster);
    }
    let combines = scene.workload.has(Feature::Combining);
    let (mut events, loader) = std::thread::scope(|scope| {
        let _ending = Ending(scene);
        let mut random = Random::new(seed);
        let watching = scope.spawn(|| readers::watch(scene));
        scope.spawn(|| readers::view_locks(scene));
        let mut working = load::start(scope, scene, &mut random);
        if scene.workload.has(Feature::Rules) {
            working.extend(rules::start(scope, scene, &mut random));
        }
        // With a generator of their own, these callers do not change the faults that a seed draws.
        if combines {
            working.push(scope.spawn(move || combining::compete(scene, Random::new(!seed))));
        }
        if scene.workload.has(Feature::Jobs) {
            working.extend(jobs::start(scope, scene, Random::new(seed.reverse_bits())));
        }
        if has_small_history {
            working.push(scope.spawn(|| small_history::keep_asking(scene)));
        }
        if scene.workload.has(Feature::HoldTarget) {
            working.push(scope.spawn(|| super::hold_target::keep_changing(scene)));
        }
        let follow_feed = move || feed::follow(scene, Random::new(seed.swap_bytes()));
        let loading = scene.workload.has(Feature::Feed).then(|| scope.spawn(follow_feed));
        let mut trial = Trial { cluster: &mut *cluster, random, scene, ends_at: OnceLock::new() };
        trial.progress("before anything goes wrong");
        harm(&mut trial);
        trial.progress("when all is healed");
        trial.use_whole_workload();
        scene.end();
        working.into_iter().for_each(|worker| worker.join().expect("a worker ends"));
        let loader = loading.map(|loading| loading.join().expect("the loader ends"));
        if combines {
            combining::prove_batches(cluster, scene, Random::new(!seed));
        }
        verdict::everything_ends(cluster);
        verdict::mark_the_end(&scene.book);
        (watching.join().expect("the watcher ends"), loader)
    });
    if let Some(loader) = loader {
        loader.judge(cluster, &events);
    }
    if has_small_history {
        small_history::judge_reserve(cluster, &scene.history, &events);
    }
    if scene.workload.has(Feature::Rules) {
        rules::judge(scene, &events);
        events.retain(|event| event["resource"].as_str().is_some_and(|it| it.starts_with(PREFIX)));
    }
    if scene.workload.has(Feature::Jobs) {
        jobs::judge(cluster, scene, &events);
    }
    scene.history.judge_fairness(&events, priority_of);
    verdict::judge(cluster, scene, &events);
}

fn bind_priorities(cluster: &Cluster) {
    let settings = json!({"classes": [format!("client:{URGENT}*=1")]});
    let binding = enforced("priority-class", &format!("{PREFIX}**"), settings);
    // On a busy machine the leader can change meanwhile.
    let answer = within(TIMEOUT, "the binding has an answer", || {
        let answer = cluster.client(cluster.leader()).bind("priorities", &binding);
        (answer.status != 503).then_some(answer)
    });
    answer.ok();
}
