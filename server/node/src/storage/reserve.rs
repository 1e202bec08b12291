//! Disk space reserved for commands that free locks.
//!
//! When space is low, acquires are refused while releases and expiries continue. A file holds the
//! reserve, because other programs can take space that is merely counted. If they keep filling the
//! disk, the file shrinks to make room. Only a start frees the last part: it must write a vote and
//! a log entry before the node can serve even a read.

use crate::metrics::Metrics;
use crate::runtime;
use crate::storage::open::directory;
use crate::storage::{history, log, state};
use rustix::fs::FallocateFlags;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FILE: &str = "reserve";

/// With less free space than this many reserves, the disk may fill at any moment.
const LITTLE: u64 = 4;

/// With less free space a node does not start: its first writes would fail.
const START_MIN_BYTES: u64 = 256 << 10;
/// How often a start that waits for space measures it.
const START_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone)]
pub(crate) struct Reserve {
    dir: PathBuf,
    bytes: u64,
    metrics: Metrics,
    full: Arc<AtomicBool>,
    /// No quorum of voters has space.
    quorum_full: Arc<AtomicBool>,
    /// The last measurement failed, and that was logged.
    failing: Arc<AtomicBool>,
    /// Too little space is free to fill the reserve file.
    incomplete: Arc<AtomicBool>,
}

impl Reserve {
    pub(crate) fn new(dir: PathBuf, bytes: u64, metrics: Metrics) -> Self {
        let (full, quorum_full, failing, incomplete) = Default::default();
        Self { dir, bytes, metrics, full, quorum_full, failing, incomplete }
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
        self.full.load(Ordering::Acquire)
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.incomplete.load(Ordering::Acquire)
    }

    /// Whether acquires are refused: this node is short of space, or no quorum has any.
    pub(crate) fn refuses(&self) -> bool {
        self.is_needed() || self.quorum_full.load(Ordering::Acquire)
    }

    /// Takes the numbers of voters that report space and shortage, this node included.
    pub(crate) fn compare(&self, with_space: usize, short: usize, voters: usize) {
        // Silent voters alone are no reason to refuse; elections handle them.
        let needed = short > 0 && with_space < voters / 2 + 1;
        if self.quorum_full.swap(needed, Ordering::AcqRel) != needed {
            if needed {
                tracing::warn!(
                    with_space,
                    short,
                    voters,
                    "no quorum of members has disk space: acquires are refused, releases go on"
                );
            } else {
                tracing::info!(with_space, voters, "a quorum of members has disk space again");
            }
        }
    }

    /// Measures the free space and resizes the reserve file.
    pub(crate) async fn refresh(&self) {
        let this = self.clone();
        let Some(measured) = runtime::blocking(move || this.measure()).await else { return };
        let failed_before = self.failing.swap(measured.is_err(), Ordering::AcqRel);
        if let (Err(error), false) = (measured, failed_before) {
            tracing::warn!(%error, "no disk space is reserved: releases may fail when other programs fill the disk");
        }
    }

    /// Frees reserved space if a start needs it, and waits while that is not enough.
    pub(crate) async fn room_to_start(&self) {
        let needed_bytes = START_MIN_BYTES.min(self.for_start() / 2);
        let mut logged = false;
        loop {
            let this = self.clone();
            // Opening the directory reports what else is wrong with it.
            let Some(Ok(free_bytes)) = runtime::blocking(move || this.free_for_start()).await
            else {
                return;
            };
            if free_bytes >= needed_bytes {
                return;
            }
            if !std::mem::replace(&mut logged, true) {
                self.metrics.storage_full.set(1);
                tracing::error!(
                    dir = ?self.dir,
                    free_bytes,
                    needed_bytes,
                    "the disk is full and the reserve is used up: free some space, and the node starts"
                );
            }
            runtime::sleep(START_POLL).await;
        }
    }

    /// The extra bytes that the file holds for a start.
    fn for_start(&self) -> u64 {
        self.bytes / 4
    }

    fn free_for_start(&self) -> io::Result<u64> {
        for keep in [self.for_start(), 0] {
            if self.free()? < self.for_start() {
                // The reserve of a running node must stay.
                let _hold = directory::take(&self.dir).map_err(io::Error::other)?;
                self.shrink(keep)?;
            }
        }
        self.free()
    }

    fn shrink(&self, bytes: u64) -> io::Result<()> {
        if self.held() > bytes { self.hold(bytes) } else { Ok(()) }
    }

    fn held(&self) -> u64 {
        self.dir.join(FILE).metadata().map_or(0, |file| file.len())
    }

    fn measure(&self) -> io::Result<()> {
        let free = self.free()?;
        // First, because a file system without `fallocate` fails below.
        self.publish(free, free < self.bytes);
        self.publish_sizes();
        if free < self.bytes / 2 {
            // Something else is filling the disk: release the reserve.
            self.shrink(self.for_start())?;
        } else if free >= self.bytes.saturating_mul(3) {
            // Refill only when that cannot make the node short again.
            self.hold(self.bytes.saturating_add(self.for_start()))?;
        } else if free >= self.bytes.saturating_add(2 * self.for_start()) {
            self.hold(self.held().max(self.for_start()))?;
        }
        self.incomplete.store(self.held() < self.bytes, Ordering::Release);
        Ok(())
    }

    fn free(&self) -> io::Result<u64> {
        let fs = rustix::fs::statvfs(&self.dir)?;
        Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
    }

    /// Makes the file this large, in allocated blocks.
    fn hold(&self, bytes: u64) -> io::Result<()> {
        let path = self.dir.join(FILE);
        let file: File = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        let held = file.metadata()?.len();
        if bytes < held {
            file.set_len(bytes)?;
        } else if bytes > held {
            rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
        }
        Ok(())
    }

    fn publish_sizes(&self) {
        if let Ok(fs) = rustix::fs::statvfs(&self.dir) {
            let bytes = fs.f_blocks.saturating_mul(fs.f_frsize);
            self.metrics.storage_size_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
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
        let was_needed = self.full.swap(needed, Ordering::AcqRel);
        match (was_needed, needed) {
            (false, true) => tracing::warn!(
                free_bytes = free,
                reserve_bytes = self.bytes,
                "little disk space is left: acquires are refused, releases and expiries go on"
            ),
            (true, false) => tracing::info!(free_bytes = free, "there is disk space again"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquires_are_refused_while_no_quorum_has_space() {
        let metrics = Metrics::new(&prometheus::Registry::new()).expect("new names");
        let reserve = Reserve::new(PathBuf::new(), 1, metrics);
        let refuses = |with_space, short, voters| {
            reserve.compare(with_space, short, voters);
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
