//! Disk space reserved for commands that free locks.
//!
//! When space is low, acquires are refused while releases and expiries continue. The reserve is
//! spare space that is allocated inside the log's file. It is never freed, so no other program can
//! take it. The snapshot and history files need no reserve, because their writes can wait in
//! memory, in the [`Backlog`].

use crate::metrics::Metrics;
use crate::quorum::Quorum;
use crate::runtime;
use crate::storage::backlog::Backlog;
use crate::storage::history::{self, History};
use crate::storage::log::{self, LogStore};
use crate::storage::open::Opened;
use crate::storage::open::directory::OLD_RESERVE;
use crate::storage::{state, watermark};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A disk counts as nearly full when its free space is less than this many times the reserve.
const LITTLE: u64 = 4;

/// The reserve is limited to the volume's size divided by this. Otherwise a small volume would be
/// full from the start.
const VOLUME_PARTS: u64 = 4;

/// A node waits at its start until the log has this much room, or a sixteenth of the reserve if
/// that is less. Otherwise its first writes, such as a vote, would fail.
const START_MIN_BYTES: u64 = 256 << 10;
/// The free space that a node waits for before it creates the files of a new data directory.
const CREATE_MIN_BYTES: u64 = 1 << 20;
/// A follower that is short of space stops accepting entries when its log has less room than this,
/// or than a quarter of the reserve if that is less. It keeps that room for entries in flight,
/// votes and restarts.
const KEPT_MAX_BYTES: u64 = 16 << 20;
/// How often the free space is measured. The interval is short, because other processes can fill a
/// disk quickly.
const POLL: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct Reserve {
    dir: PathBuf,
    bytes: u64,
    metrics: Metrics,
    log: LogStore,
    backlog: Backlog,
    status: Arc<Status>,
}

#[derive(Default)]
struct Status {
    full: AtomicBool,
    /// Whether some voters are short of space, and those that have space are no quorum.
    quorum_full: AtomicBool,
    /// Whether the last measurement failed. Only the first failure in a row is logged.
    failing: AtomicBool,
    /// Whether the log's spare space is smaller than the configured reserve.
    incomplete: AtomicBool,
    /// How many bytes the log's file could still grow by: the free space of the disk, or 0 if it
    /// cannot grow.
    growth: AtomicU64,
}

impl Reserve {
    pub(crate) fn new(dir: PathBuf, bytes: u64, metrics: Metrics, opened: &Opened) -> Self {
        let fitted = Space::of(&dir).map_or(0, |space| space.total / VOLUME_PARTS);
        // Some file systems report a size of 0. The configured reserve then stays as it is.
        let bytes = if (1..bytes).contains(&fitted) {
            tracing::info!(
                bytes = fitted,
                "this volume is small, so the reserved disk space is limited to a quarter of the \
                 volume"
            );
            fitted
        } else {
            bytes
        };
        let (log, backlog) = (opened.log.clone(), opened.backlog.clone());
        let status = Arc::new(Status { growth: u64::MAX.into(), ..Status::default() });
        Self { dir, bytes, metrics, log, backlog, status }
    }

    /// Whether a node with `free` bytes on its disk and a reserve of `reserve` bytes may soon run
    /// short of space.
    pub(crate) fn is_near(free: u64, reserve: u64) -> bool {
        free < reserve.saturating_mul(LITTLE)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether this node is short of disk space, and so depends on its reserve.
    pub(crate) fn is_needed(&self) -> bool {
        self.status.full.load(Ordering::Acquire)
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.status.incomplete.load(Ordering::Acquire)
    }

    /// Whether acquires are refused: this node is short of space, or the voters that have enough
    /// are no quorum.
    pub(crate) fn refuses(&self) -> bool {
        self.is_needed() || self.status.quorum_full.load(Ordering::Acquire)
    }

    /// Decides whether acquires must be refused because no quorum of voters has disk space.
    ///
    /// `with_space` are the voters that report enough space, and `short` is the number that report
    /// a shortage. Both include this node.
    pub(crate) fn compare(&self, with_space: &BTreeSet<u64>, short: usize, quorum: &Quorum) {
        // At least one voter must report a shortage. If the quorum is missed only because voters
        // are silent, that is a matter for elections, and no reason to report a full disk.
        let needed = short > 0 && !quorum.is_met_by(|id| with_space.contains(&id));
        if self.status.quorum_full.swap(needed, Ordering::AcqRel) != needed {
            if needed {
                tracing::warn!(
                    ?with_space,
                    short,
                    "no quorum of members has disk space: acquires are refused, but releases \
                     still work"
                );
            } else {
                tracing::info!(?with_space, "a quorum of members has disk space again");
            }
        }
    }

    /// Whether snapshots or history wait in memory for space.
    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog.is_behind()
    }

    /// Whether the reserve is nearly used up, so that this node must accept no more entries from a
    /// leader.
    ///
    /// If a quorum of other nodes has space, the cluster keeps granting. Those entries would fill
    /// any reserve, and this node would stop on a failed write.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_needed() && self.room() < KEPT_MAX_BYTES.min(self.bytes / 4)
    }

    /// How many more bytes the log can take: its spare space, plus what its file could grow by.
    fn room(&self) -> u64 {
        self.log.spare_bytes().saturating_add(self.status.growth.load(Ordering::Acquire))
    }

    /// Takes the first measurement of the disk, and waits until the log has enough room for an
    /// election.
    pub(crate) async fn room_to_start(&self) {
        let mut logged = false;
        loop {
            self.refresh().await;
            if self.room() >= START_MIN_BYTES.min(self.bytes / 16) {
                return;
            }
            pause_start(&self.dir, &self.metrics, &mut logged).await;
        }
    }

    /// Measures the disk and refills the reserve, for ever. This is a task of its own, because on
    /// the lease timer its writes would delay expiries.
    pub(crate) async fn run(self, history: History) {
        loop {
            history.put_off_writes(self.has_backlog());
            history.allow_indexing(!self.is_needed());
            runtime::sleep(POLL).await;
            self.refresh().await;
        }
    }

    async fn refresh(&self) {
        let this = self.clone();
        let Some(measured) = runtime::blocking(move || this.measure()).await else { return };
        let failed_before = self.status.failing.swap(measured.is_err(), Ordering::AcqRel);
        if let (Err(error), false) = (measured, failed_before) {
            tracing::warn!(
                %error,
                "could not maintain the disk space reserve: releases may fail when other programs \
                 fill the disk"
            );
        }
    }

    /// Uses free disk space first to refill the reserve, and then to write the backlog. Afterwards
    /// it updates the status and the metrics from the space that is left.
    fn measure(&self) -> io::Result<()> {
        let refilled = self.refill();
        let incomplete = !matches!(refilled, Ok(true));
        // An error is ignored here, because `catch_up` has already reported any I/O error as a
        // fault.
        let behind = matches!(self.backlog.catch_up(), Ok(false));
        let Space { free, total } = Space::of(&self.dir)?;
        // Free space alone does not prove that the log can grow: under a disk quota, the refill
        // fails although the file system reports space.
        let grows = refilled.is_ok() && free >= self.log.step_bytes();
        self.status.growth.store(if grows { free } else { 0 }, Ordering::Release);
        self.status.incomplete.store(incomplete, Ordering::Release);
        let lacking = incomplete && self.log.spare_bytes() < self.bytes / 2;
        // The node is also short of space if less than one more reserve is free. A small volume
        // cannot keep that much free, so the threshold is at most a sixth of its size.
        self.publish(free, behind || lacking || free < self.bytes.min(total / 6));
        self.publish_sizes(total);
        refilled.map(drop)
    }

    /// Grows the log until its spare space equals the reserve, if the disk has room. Returns
    /// whether the reserve is complete.
    fn refill(&self) -> io::Result<bool> {
        let missing = self.bytes.saturating_sub(self.log.spare_bytes());
        if missing == 0 {
            return Ok(true);
        }
        // Do not try an allocation that cannot succeed. It would take all free space for a moment
        // before it fails.
        if Space::of(&self.dir)?.free < missing.max(self.log.step_bytes()) {
            return Ok(false);
        }
        self.log.grow(missing).map(|()| true)
    }

    fn publish_sizes(&self, total: u64) {
        self.metrics.storage_size_bytes.set(i64::try_from(total).unwrap_or(i64::MAX));
        for (label, name) in
            [("log", log::FILE), ("state", state::FILE), ("history", history::FILE)]
        {
            if let Ok(file) = self.dir.join(name).metadata() {
                self.metrics.storage_file_bytes.with_label_values(&[label]).set(file.len() as i64);
            }
        }
    }

    fn publish(&self, free: u64, needed: bool) {
        self.metrics.storage_full.set(i64::from(needed));
        self.metrics.storage_free_bytes.set(i64::try_from(free).unwrap_or(i64::MAX));
        let was_needed = self.status.full.swap(needed, Ordering::AcqRel);
        match (was_needed, needed) {
            (false, true) => tracing::warn!(
                free_bytes = free,
                reserve_bytes = self.bytes,
                "little disk space is left: acquires are refused while the leader or a majority of \
                 the voters lacks space, but releases and expiries still work"
            ),
            (true, false) => tracing::info!(free_bytes = free, "there is disk space again"),
            _ => {}
        }
    }
}

/// The free and the total bytes of a file system.
struct Space {
    free: u64,
    total: u64,
}

impl Space {
    fn of(dir: &Path) -> io::Result<Self> {
        let fs = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(fs.f_frsize);
        Ok(Self { free: bytes(fs.f_bavail), total: bytes(fs.f_blocks) })
    }
}

/// Waits for free disk space if the log or the watermark has yet to be created. A directory that
/// has both files does not wait here.
pub(crate) async fn room_to_create(dir: &Path, metrics: &Metrics) {
    let is_full = || {
        let old = dir.join(OLD_RESERVE).metadata().map_or(0, |file| file.len());
        // If the space cannot be measured, do not wait. Opening the directory will report what is
        // wrong with it.
        let short =
            |space: Space| space.free.saturating_add(old) < CREATE_MIN_BYTES.min(space.total);
        Space::of(dir).is_ok_and(short)
    };
    let mut logged = false;
    while ![log::FILE, watermark::FILE].iter().all(|file| dir.join(file).exists()) && is_full() {
        pause_start(dir, metrics, &mut logged).await;
    }
}

async fn pause_start(dir: &Path, metrics: &Metrics, logged: &mut bool) {
    if !std::mem::replace(logged, true) {
        metrics.storage_full.set(1);
        tracing::error!(
            ?dir,
            "the disk is full and the reserve is used up: free some space; startup is paused \
             until then"
        );
    }
    runtime::sleep(POLL).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquires_are_refused_while_no_quorum_has_space() {
        let metrics = Metrics::new(&prometheus::Registry::new()).expect("new names");
        let dir = tempfile::tempdir().expect("a directory");
        let opened = crate::storage::testing::open_dir(dir.path());
        let reserve = Reserve::new(dir.path().to_owned(), 1, metrics, &opened);
        let refuses = |with_space, short, voters| {
            let voters: Vec<u64> = (0..voters).collect();
            reserve.compare(&(0..with_space).collect(), short, &Quorum::of_sets(&[&voters]));
            reserve.refuses()
        };
        assert!(!refuses(1, 0, 1));
        assert!(!refuses(2, 1, 3), "two go on without the third");
        assert!(refuses(1, 2, 3));
        assert!(refuses(1, 1, 3), "the silent one may be gone");
        assert!(!refuses(1, 0, 3), "silence is a matter of elections");
        assert!(!refuses(3, 0, 3));
    }
}
