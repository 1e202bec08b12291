//! Test support for storage.

mod disk;
mod drive;
mod history_bench;

pub(crate) use disk::Disk;
pub(crate) use drive::{Drive, Fate};

use crate::change::Change;
use crate::codec::samples;
use crate::storage::fatal::Fatal;
use crate::storage::history::{Filter, History, HistorySetup, Next};
use crate::storage::log::{LogObserver, LogSync};
use crate::storage::open::{Opened, Setup, Sizes, open};
use crate::storage::state::Sink;
use crate::types::{Batch, Entry, LogState, Payload, TypeConfig};
use leasehold_core::command::{Acquire, Basis, Caller, GrantRef, Mode};
use leasehold_core::outcome::GrantRecord;
use leasehold_core::{Applied, Command, LeaseId, Limits, LockTable, Outcome, Token};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use redb::Database;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Waits until a stopped node has closed its files. Some of its tasks end only after its drop.
pub(crate) async fn until_closed(dir: &Path) {
    let is_open = |file| {
        let opened = redb::ReadOnlyDatabase::open(dir.join(file));
        matches!(opened, Err(redb::DatabaseError::DatabaseAlreadyOpen))
    };
    for _ in 0..2_000 {
        if ![super::state::FILE, super::history::FILE].into_iter().any(is_open) {
            return;
        }
        crate::runtime::sleep(Duration::from_millis(5)).await;
    }
    panic!("a task keeps a file of {} open", dir.display());
}

/// A count for CI, or for the full tier.
pub(crate) fn rounds(short: u64, full: u64) -> u64 {
    leasehold_harness::by_tier(short, full)
}

/// A seeded pseudo-random sequence.
#[derive(Debug, Clone)]
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) % n
    }
}

/// Collects applied outcomes.
#[derive(Debug, Default)]
pub(crate) struct Outcomes(pub(crate) Mutex<Vec<Outcome>>);

impl Sink for Outcomes {
    fn applied(
        &self,
        _: u64,
        _: u64,
        _: &Batch,
        applied: Applied,
        _: &LockTable,
        _: std::time::Instant,
    ) {
        self.0.lock().extend(applied.outcomes);
    }
}

/// Collects log commits.
#[derive(Debug, Default)]
pub(crate) struct Syncs(pub(crate) Mutex<Vec<LogSync>>);

impl LogObserver for Syncs {
    fn synced(&self, sync: &LogSync) {
        self.0.lock().push(*sync);
    }
}

pub(crate) fn setup(dir: &Path) -> Setup {
    Setup {
        dir: dir.to_owned(),
        node: 1,
        commands: Command::NEWEST,
        command_version_max: None,
        seed: Limits::default(),
        sink: Arc::new(Outcomes::default()),
        observer: Arc::new(Syncs::default()),
        fatal: Fatal::new(),
        sizes: Sizes {
            history_settle: Duration::from_millis(50),
            ..Sizes::within(crate::NodeConfig::CACHE_BYTES)
        },
        keep_changes: 1_000,
        keep_audits: 100,
        history_budget: None,
        find_readers: |_| Vec::new(),
        digest_every: 0,
    }
}

pub(crate) fn open_dir(dir: &Path) -> Opened {
    open(setup(dir)).expect("the directory opens")
}

pub(crate) fn restart(opened: Opened, dir: &Path) -> Opened {
    opened.close().expect("nothing failed");
    drop(opened);
    open_dir(dir)
}

/// A history that writes only on a flush or a full batch.
pub(crate) fn history_setup() -> HistorySetup {
    HistorySetup {
        fatal: Fatal::new(),
        pending_max: 10_000,
        batch: 5_000,
        settle: Duration::from_secs(3600),
        keep: 1_000_000,
        keep_changes: 262_144,
        keep_audits: 1_000,
        budget: None,
        find_readers: |_| Vec::new(),
    }
}

pub(crate) fn all_records(history: &History, filter: &Filter) -> Vec<Arc<GrantRecord>> {
    let page = |before| history.page(filter, before, 9).expect("readable");
    let pages = std::iter::successors(Some(page(None)), |last| Some(page(Some(last.next?))));
    pages.flat_map(|page| page.records).collect()
}

/// What a watcher reads after the revision `at`: changes, and gaps with their bounds.
pub(crate) fn all_changes(
    history: &History,
    mut at: u64,
    newest: u64,
    limit: usize,
) -> Vec<Result<Change, (u64, u64)>> {
    let mut all = Vec::new();
    while at < newest {
        match history.changes(at, newest, limit).expect("readable") {
            Next::Changes(changes) => {
                assert!(changes.len() <= limit);
                at = changes.last().expect("a change or a gap follows").revision;
                all.extend(changes.into_iter().map(Ok));
            }
            Next::Gap { to } => {
                assert!(to > at, "a gap leads forward");
                all.push(Err((at, to)));
                at = to;
            }
        }
    }
    all
}

/// A database on a disk of its own, with the tables that `create` makes.
pub(crate) fn database(disk: &Disk, create: fn(&Database) -> Result<(), redb::Error>) -> Database {
    let db = reopen(disk);
    create(&db).expect("tables can be made");
    db
}

pub(crate) fn reopen(disk: &Disk) -> Database {
    let db = Database::builder().set_cache_size(1 << 20).create_with_backend(disk.clone());
    db.expect("a crash leaves a file that opens")
}

pub(crate) fn take(name: &str, lease: u64) -> Command {
    Command::Acquire(Box::new(Acquire {
        basis: Basis::Single { lease: LeaseId(u128::from(lease) + 1), ttl_ms: 30_000 },
        mode: Mode::Exclusive,
        wait: false,
        request_id: None,
        holding: Vec::new(),
        ..samples::acquire(name)
    }))
}

pub(crate) fn give_back(name: &str, token: u64) -> Command {
    let owner = samples::owner("worker-1");
    Command::Release(GrantRef {
        resource: samples::resource(name),
        token: Token(token),
        caller: Caller { principal: owner.principal, client: Some(owner.client) },
    })
}

pub(crate) fn entry(term: u64, index: u64, commands: Vec<Command>) -> Entry {
    let payload = match commands.is_empty() {
        true => Payload::Blank,
        false => Payload::Normal(samples::batch(commands)),
    };
    Entry { log_id: samples::log_id(term, index), payload }
}

/// Acquires the lock `busy/<index>`, and releases it if `index` is even.
pub(crate) fn busy_entry(term: u64, index: u64) -> Entry {
    let name = format!("busy/{index}");
    let mut commands = vec![take(&name, index)];
    if index.is_multiple_of(2) {
        // In a log of only these entries, the token equals the index.
        commands.push(give_back(&name, index));
    }
    entry(term, index, commands)
}

pub(crate) fn entries(indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| busy_entry(1, index)).collect()
}

/// Appends and waits for the sync.
pub(crate) async fn append(
    log: &mut impl RaftLogStorage<TypeConfig>,
    entries: Vec<Entry>,
) -> Result<(), std::io::Error> {
    let (done, durable) = TypeConfig::oneshot();
    log.append(entries, openraft::storage::IOFlushed::signal(done)).await?;
    durable.await.map_err(std::io::Error::other)?
}

pub(crate) async fn log_state(log: &mut impl RaftLogStorage<TypeConfig>) -> LogState {
    log.get_log_state().await.expect("it is in memory")
}

pub(crate) async fn apply(machine: &mut impl RaftStateMachine<TypeConfig>, entries: Vec<Entry>) {
    let stream = futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    machine.apply(stream).await.expect("applying does not fail");
}

/// Writes an empty snapshot, as Raft does before it purges up to `index`.
pub(crate) async fn snapshot_at(opened: &mut Opened, index: u64) {
    use openraft::storage::RaftSnapshotBuilder as _;
    apply(&mut opened.machine, vec![entry(1, index, Vec::new())]).await;
    drop(opened.machine.get_snapshot_builder().await.build_snapshot().await.expect("written"));
}
