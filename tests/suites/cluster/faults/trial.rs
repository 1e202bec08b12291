//! One trial: start the load, inject faults, heal, check.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use leasehold_harness::{AddressBook, Cluster, History, Nodes, Random, rounds, within};

use super::load::{Worker, watch};
use super::verdict;
use crate::PATIENCE;

const WORKERS: u64 = 16;
/// The grants that prove progress: more than can be in flight when a fault begins.
const PROGRESS: u64 = 20;
/// Fewer grants in a trial would prove nothing.
const GRANTS_MIN: usize = 50;

/// Shared between the workers and the fault injector.
pub(super) struct Scene {
    pub(super) book: AddressBook,
    pub(super) history: History,
    hasty: u64,
    acknowledged: AtomicU64,
    over: OnceLock<Instant>,
    abandoned: AtomicBool,
}

impl Scene {
    /// Whether workers start new requests.
    pub(super) fn goes_on(&self) -> bool {
        self.over.get().is_none()
    }

    /// Whether workers abandon open requests, after a panic or a hang.
    pub(super) fn is_given_up(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed)
            || self.over.get().is_some_and(|since| since.elapsed() > PATIENCE)
    }

    /// Counts a grant.
    pub(super) fn acknowledged(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
}

/// Stops the workers on drop, so that a failed assertion does not hang the scope.
struct Ending<'a>(&'a Scene);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.over.get_or_init(Instant::now);
        self.0.abandoned.store(std::thread::panicking(), Ordering::Relaxed);
    }
}

/// The context of a fault injector.
pub(super) struct Trial<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) random: Random,
    scene: &'a Scene,
    ends_at: OnceLock<Instant>,
}

impl Trial<'_> {
    /// Whether to inject another round of faults. The first call starts the clock and returns true.
    pub(super) fn goes_on(&self) -> bool {
        let now = Instant::now();
        now <= *self.ends_at.get_or_init(|| now + Duration::from_secs(seconds()))
    }

    /// The grants that clients have received.
    pub(super) fn grants(&self) -> u64 {
        self.scene.acknowledged.load(Ordering::Relaxed)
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
        let before = self.grants();
        within(PATIENCE, &format!("locks are granted {when}"), || {
            (self.grants() >= before + PROGRESS).then_some(())
        });
    }
}

/// Nodes that need little disk space.
pub(super) fn nodes() -> Nodes {
    // A returning node must cope with snapshots and purged logs.
    crate::nodes().flag("--reserve-bytes", 1 << 20).flag("--snapshot-log-bytes", 1 << 20)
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
    busy_trial(nodes, 0, harm);
}

/// Like `trial`, with more workers who hurry, so that each fault meets entries in flight.
#[allow(clippy::print_stderr)]
pub(super) fn busy_trial(nodes: &Nodes, hasty: u64, harm: impl Fn(&mut Trial<'_>)) {
    let first = Random::seed_from_environment();
    for nth in 0..rounds("LEASEHOLD_FAULT_SEEDS", 1, 1) {
        let seed = first.wrapping_add(nth);
        eprintln!("LEASEHOLD_SEED={seed}");
        let grants = run_seed(nodes.clone(), hasty, seed, &harm);
        eprintln!("{grants} grants, and no promise was broken");
    }
}

fn run_seed(nodes: Nodes, hasty: u64, seed: u64, harm: &impl Fn(&mut Trial<'_>)) -> usize {
    let mut cluster = nodes.start(3);
    let scene = Scene {
        book: cluster.book(),
        hasty,
        history: History::default(),
        acknowledged: AtomicU64::new(0),
        over: OnceLock::new(),
        abandoned: AtomicBool::new(false),
    };
    let played = catch_unwind(AssertUnwindSafe(|| play(&mut cluster, &scene, seed, harm)));
    if let Err(panic) = played {
        keep_evidence(&cluster, &scene.history, seed);
        resume_unwind(panic);
    }
    scene.history.grants()
}

/// Keeps the history and the logs of a failed trial, and prints the command that repeats it.
#[allow(clippy::print_stderr)]
fn keep_evidence(cluster: &Cluster, history: &History, seed: u64) {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let name = format!("{}-{seed}", test.replace("::", "-"));
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let logs =
        cluster.ids().into_iter().map(|id| (format!("{id}.log"), cluster.node(id).read_log()));
    std::fs::create_dir_all(&dir).expect("a directory can be made");
    for (name, text) in logs.chain([("history.txt".to_owned(), history.table())]) {
        std::fs::write(dir.join(name), text).expect("the file can be written");
    }
    let released = std::env::var("LEASEHOLD_RELEASED_BIN");
    let released = released.map_or(String::new(), |it| format!("LEASEHOLD_RELEASED_BIN={it} "));
    eprintln!(
        "The history and the logs are in {}. To repeat the faults:\n  {released}LEASEHOLD_SEED={seed} \
         LEASEHOLD_FAULT_SECONDS={} cargo test --workspace --test cluster -- --include-ignored \
         --nocapture {test}",
        dir.display(),
        seconds()
    );
}

fn play(cluster: &mut Cluster, scene: &Scene, seed: u64, harm: &impl Fn(&mut Trial<'_>)) {
    let events = std::thread::scope(|scope| {
        let ending = Ending(scene);
        let watching = scope.spawn(|| watch(scene));
        let working: Vec<_> = (0..WORKERS + scene.hasty)
            .map(|id| Worker::new(scene, id, id >= WORKERS, seed))
            .map(|worker| scope.spawn(move || worker.run()))
            .collect();
        let ends_at = OnceLock::new();
        let random = Random::new(seed);
        let mut trial = Trial { cluster: &mut *cluster, random, scene, ends_at };
        trial.progress("before anything goes wrong");
        harm(&mut trial);
        trial.progress("when all is healed");
        within(PATIENCE, "enough grants", || (scene.history.grants() >= GRANTS_MIN).then_some(()));
        within(PATIENCE, "a permit is granted", || scene.history.has_permits().then_some(()));
        scene.over.get_or_init(Instant::now);
        working.into_iter().for_each(|worker| worker.join().expect("a worker ends"));
        verdict::everything_ends(cluster);
        verdict::mark_the_end(&scene.book);
        let events = watching.join().expect("the watcher ends");
        drop(ending);
        events
    });
    // The last release lets readers pass a waiter that is away.
    if std::env::var_os("LEASEHOLD_RELEASED_BIN").is_none() {
        scene.history.judge_fairness(&events);
    }
    verdict::judge(cluster, &scene.history, &events);
}
