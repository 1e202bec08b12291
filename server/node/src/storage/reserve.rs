//! Disk space reserved for commands that free locks.
//!
//! When space is low, acquires are refused while releases and expiries continue. The reserve is
//! allocated space in the log's file. It is never freed, so no other program can take it. The other
//! files need none: their writes wait in the [`Backlog`].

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

/// With less free space than this many reserves, the disk may fill at any moment.
const LITTLE: u64 = 4;

/// The reserve takes at most this part of a volume, or a small one would be full from the start.
const VOLUME_PARTS: u64 = 4;

/// With less room a node does not start: its first writes would fail.
const START_MIN_BYTES: u64 = 256 << 10;
/// Enough for the files of a new directory.
const CREATE_MIN_BYTES: u64 = 1 << 20;
/// The most that a follower keeps for entries in flight, votes and restarts.
const KEPT_MAX_BYTES: u64 = 16 << 20;
/// The interval of measurements. Other processes can fill a disk quickly.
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
    /// No quorum of voters has space.
    quorum_full: AtomicBool,
    /// The last measurement failed, and that was logged.
    failing: AtomicBool,
    /// The log holds less than the reserve.
    incomplete: AtomicBool,
    /// The bytes by which the log could grow.
    growth: AtomicU64,
}

impl Reserve {
    pub(crate) fn new(dir: PathBuf, bytes: u64, metrics: Metrics, opened: &Opened) -> Self {
        let fitted = Space::of(&dir).map_or(0, |space| space.total / VOLUME_PARTS);
        // Some file systems report no size.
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

    /// Whether a node with these figures may soon run short.
    pub(crate) fn is_near(free: u64, reserve: u64) -> bool {
        free < reserve.saturating_mul(LITTLE)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// This node has little space left.
    pub(crate) fn is_needed(&self) -> bool {
        self.status.full.load(Ordering::Acquire)
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.status.incomplete.load(Ordering::Acquire)
    }

    /// Whether acquires are refused: this node is short of space, or no quorum has any.
    pub(crate) fn refuses(&self) -> bool {
        self.is_needed() || self.status.quorum_full.load(Ordering::Acquire)
    }

    /// Takes the voters that report space, and the number that report a shortage, this node included.
    pub(crate) fn compare(&self, with_space: &BTreeSet<u64>, short: usize, quorum: &Quorum) {
        // Silent voters alone are no reason to refuse; elections handle them.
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

    /// Whether this node must take no more entries from a leader. A quorum that has space keeps
    /// granting, which would use up any reserve.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_needed() && self.room() < KEPT_MAX_BYTES.min(self.bytes / 4)
    }

    /// The bytes that the log can still take.
    fn room(&self) -> u64 {
        self.log.spare_bytes().saturating_add(self.status.growth.load(Ordering::Acquire))
    }

    /// Measures for the first time, and waits until the log has room for an election.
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

    /// Watches the disk for ever. The lease timer does not, because writes would delay expiries.
    pub(crate) async fn run(self, history: History) {
        loop {
            history.put_off_writes(self.has_backlog());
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

    /// Gives free space to the log first and then to the backlog, and publishes what is left.
    fn measure(&self) -> io::Result<()> {
        let refilled = self.refill();
        let incomplete = !matches!(refilled, Ok(true));
        // The backlog reports its own faults.
        let behind = matches!(self.backlog.catch_up(), Ok(false));
        let Space { free, total } = Space::of(&self.dir)?;
        // Under a quota the log cannot grow although the disk has space.
        let grows = refilled.is_ok() && free >= self.log.step_bytes();
        self.status.growth.store(if grows { free } else { 0 }, Ordering::Release);
        self.status.incomplete.store(incomplete, Ordering::Release);
        let lacking = incomplete && self.log.spare_bytes() < self.bytes / 2;
        // A small disk cannot keep as much free again as the log has reserved.
        self.publish(free, behind || lacking || free < self.bytes.min(total / 6));
        self.publish_sizes(total);
        refilled.map(drop)
    }

    /// Returns whether the log holds the whole reserve.
    fn refill(&self) -> io::Result<bool> {
        let missing = self.bytes.saturating_sub(self.log.spare_bytes());
        if missing == 0 {
            return Ok(true);
        }
        // A failing allocation would fill the disk for a moment.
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

/// The bytes of a file system.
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

/// Waits while the log or its watermark has yet to be created and the disk is full.
pub(crate) async fn room_to_create(dir: &Path, metrics: &Metrics) {
    let is_full = || {
        let old = dir.join(OLD_RESERVE).metadata().map_or(0, |file| file.len());
        // Opening the directory reports what else is wrong with it.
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
