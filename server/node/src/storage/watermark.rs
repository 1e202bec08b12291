//! A small file that records how far the log has been acknowledged, so that a start can tell
//! whether the log has lost its end or is an older copy.
//!
//! The file is written after each sync of the log, before the acknowledgement. Syncing it each time
//! would double the time of a commit, so it is synced only once a second, with each vote, and when
//! an entry makes the token counter skip ahead. So it is exact as long as the machine keeps
//! running, even if the process crashes. After a power cut only its vote is exact, and the rest is
//! a lower bound.
//!
//! The file has two copies of its content, the *marks*. Each commit overwrites the first. The
//! second is written only while the first is synced, so a power cut never destroys both.
//!
//! The marks also hold upper bounds on the tokens and TTLs in the log. If entries are lost, the
//! node needs those for a *grant pause*: it grants nothing until the lost leases must have expired,
//! and raises its token counter to a *token floor* above the lost tokens.
//!
//! Source: the persist records of "Protocol-Aware Recovery" (Alagappan et al., FAST 2018).

use crate::codec::{self, MARKS_BYTES, Marks};
use crate::log_end::LogEnd;
use crate::platform::{boot_id, inode};
use crate::runtime;
use crate::storage::fatal::{Fatal, FaultRecorder};
use crate::storage::state::Shared;
use crate::types::{Entry, LogId, Payload, Vote};
use leasehold_core::Command;
use leasehold_core::command::{Action, Basis};
use leasehold_util::durable;
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) const FILE: &str = "watermark";
/// The file offsets of the two copies. They lie in different disk blocks, so that one torn write
/// cannot damage both.
const COPIES: [u64; 2] = [0, 4 << 10];
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// The period after which old TTLs are forgotten. A TTL counts as recent while its lease is open,
/// and for one or two such periods after it was used.
const TTL_PERIOD: Duration = Duration::from_secs(3_600);
/// How long the node waits after one of its files has left its path, before it writes the watermark
/// there again. A command such as `rm -r` or `mv` should have finished by then, and so does not
/// remove the new file too.
const MOVE_ENDS_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Watermark {
    dir: PathBuf,
    file: File,
    /// The current marks. This lock is held while they are written to the file.
    marks: Mutex<Marks>,
    /// A copy of `marks.end` under a lock of its own, so that readers are not blocked while a write
    /// hangs on the disk.
    end: Mutex<LogEnd>,
    unsynced: AtomicBool,
    /// Whether the commit that is being written raises the token floor, so that `advance` must sync
    /// the marks.
    ///
    /// Otherwise a power cut could lose both the raise in the marks and the end of the log. The
    /// next start would then compute its floor from the old bound, perhaps below the table's last
    /// token. A grant pause counts as committed once the last token has reached its floor, so the
    /// pause would be skipped.
    raises_floor: AtomicBool,
    /// The path of each open data file, with the device and inode that it had at the start. The log
    /// comes first.
    files: Vec<(PathBuf, (u64, u64))>,
}

/// Reads the marks in `dir`. `None` if both copies are missing or damaged.
///
/// If only the second copy is intact, it may be out of date, so it is returned as not exact.
pub(crate) fn read(dir: &Path) -> Option<Marks> {
    let file = File::open(dir.join(FILE)).ok()?;
    let [newer, older] = COPIES.map(|at| {
        let mut bytes = [0; MARKS_BYTES];
        file.read_exact_at(&mut bytes, at).ok()?;
        codec::decode_marks(&bytes).ok()
    });
    newer.or(older.map(|older| Marks { boot: 0, closed: false, ..older }))
}

/// A hash that identifies the current boot of the machine, or 0 if the system provides no boot id.
pub(crate) fn boot() -> u32 {
    boot_id().map_or(0, |id| crc32fast::hash(&id))
}

impl Marks {
    /// Whether the marks are known to include everything that the log has acknowledged.
    ///
    /// That holds if the log was closed, or if the machine has not rebooted since they were
    /// written, because the kernel then still has every unsynced write.
    pub(crate) fn is_exact(&self) -> bool {
        self.closed || (self.boot != 0 && self.boot == boot())
    }

    pub(crate) fn recent_ttl_ms(&self) -> u64 {
        self.ttl_ms[0].max(self.ttl_ms[1])
    }

    /// Raises the upper bounds on tokens and TTLs by what `entry` may grant. If the entry
    /// bootstraps a cluster, also stores the cluster's id.
    ///
    /// Should the log lose entries, these bounds give the token floor and the length of the grant
    /// pause.
    pub(crate) fn count(&mut self, entry: &Entry) {
        let Payload::Normal(batch) = &entry.payload else { return };
        for command in &batch.commands {
            if let Command::Bootstrap { cluster, .. } = command {
                self.cluster = Some(*cluster);
            }
            let (token, ttl_ms) = match command {
                Command::Acquire(acquire) => match acquire.basis {
                    Basis::Single { ttl_ms, .. } => {
                        (self.token + 1, ttl_ms.min(acquire.ttl_cap_ms.unwrap_or(ttl_ms)))
                    }
                    // This acquire uses an existing lease, whose TTL was counted when it was
                    // opened.
                    Basis::Explicit { .. } => (self.token + 1, 0),
                },
                Command::OpenLease(open) => (0, open.ttl_ms),
                Command::Renew { ttl_ms, .. } => (0, *ttl_ms),
                Command::Approve(order) => (0, order.ttl_ms.unwrap_or(0)),
                Command::RaiseTokenFloor { floor } => (*floor, 0),
                Command::Administer(order)
                    if let Action::PauseGrants { floor, .. } = order.action =>
                {
                    (floor, 0)
                }
                _ => continue,
            };
            self.token = self.token.max(token.min(leasehold_core::Token::LIMIT));
            self.ttl_ms[0] = self.ttl_ms[0].max(ttl_ms);
        }
    }
}

impl Watermark {
    /// Saves `marks` in `dir`, and remembers the inodes of `files`. If one of these files is later
    /// moved or replaced, the node stops. Blocks the calling thread.
    pub(crate) fn open(dir: &Path, marks: Marks, files: &[&str]) -> io::Result<Self> {
        // Use an absolute path. If the working directory were moved, a relative path would move
        // with it, and `check_paths` would notice nothing.
        let dir = std::path::absolute(dir).ok().filter(|it| it.exists()).unwrap_or(dir.to_owned());
        let file = write_both(&dir, &marks)?;
        let paths = files.iter().chain(&[FILE]).map(|name| dir.join(name));
        let files =
            paths.map(|path| inode(&path).map(|it| (path, it))).collect::<Result<_, _>>()?;
        let (end, marks) = (Mutex::new(marks.end), Mutex::new(marks));
        Ok(Self {
            dir,
            file,
            marks,
            end,
            unsynced: AtomicBool::new(false),
            raises_floor: AtomicBool::new(false),
            files,
        })
    }

    pub(crate) fn end(&self) -> LogEnd {
        *self.end.lock()
    }

    /// Applies `change` to the marks, and writes and syncs both copies. Blocks the calling thread.
    pub(crate) fn save(&self, change: impl FnOnce(&mut Marks)) -> io::Result<()> {
        let mut marks = self.marks.lock();
        let mut changed = marks.clone();
        change(&mut changed);
        write_copies(&self.file, &changed)?;
        (*self.end.lock(), *marks) = (changed.end, changed);
        Ok(())
    }

    /// Raises the bounds on tokens and TTLs in memory for entries that the log is about to write.
    /// The next `advance` stores them.
    pub(super) fn count(&self, entries: &[Entry]) {
        let mut marks = self.marks.lock();
        entries.iter().for_each(|entry| marks.count(entry));
        if entries.iter().any(raises_floor) {
            self.raises_floor.store(true, Ordering::Relaxed);
        }
    }

    /// Records the log's last entry and vote after a sync of the log, before the commit is
    /// acknowledged.
    ///
    /// Fails if the log's file is no longer at its path, because a restart would not find the
    /// commit.
    pub(super) fn advance(&self, last: Option<LogId>, vote: Option<Vote>) -> io::Result<()> {
        self.check_paths(&self.files[..1])?;
        let mut marks = self.marks.lock();
        marks.end.last = last;
        let has_voted = std::mem::replace(&mut marks.vote, vote) != vote;
        let has_raised_floor = self.raises_floor.swap(false, Ordering::Relaxed);
        if has_voted || has_raised_floor {
            write_copies(&self.file, &marks)?;
        } else {
            self.file.write_all_at(&codec::encode_marks(&marks), COPIES[0])?;
        }
        *self.end.lock() = marks.end;
        self.unsynced.store(true, Ordering::Release);
        Ok(())
    }

    /// The background task of the watermark, which runs until a storage fault.
    ///
    /// Once a second, it checks that the data files are still at their paths, and syncs the
    /// watermark if it has changed. Once per `TTL_PERIOD`, it forgets old TTLs.
    pub(crate) async fn keep(self: Arc<Self>, shared: Arc<Shared>, fatal: Fatal) {
        let mut period_began = runtime::now();
        while fatal.get().is_none() {
            runtime::sleep(SYNC_EVERY).await;
            let table = (runtime::since(period_began) >= TTL_PERIOD).then(|| {
                period_began = runtime::now();
                shared.table.read().clone()
            });
            let this = Arc::clone(&self);
            let kept = runtime::blocking(move || {
                table.inspect(|table| this.begin_period(table.longest_ttl_ms()));
                this.check_paths(&this.files)?;
                let is_due = this.unsynced.swap(false, Ordering::AcqRel);
                if is_due { this.file.sync_data() } else { Ok(()) }
            });
            if let Some(Err(cause)) = kept.await {
                fatal.raise("the data directory", "verify and sync its files", cause);
            }
        }
    }

    fn begin_period(&self, longest_open_ms: u64) {
        let ttl_ms = &mut self.marks.lock().ttl_ms;
        *ttl_ms = [0, ttl_ms[0].max(longest_open_ms)];
    }

    /// Fails if one of the open `files` has been moved, replaced or deleted.
    ///
    /// The node would go on writing to the open file, but a restart opens whatever is at the path.
    /// So before it fails, this writes the current marks into the original directory, unless that
    /// now belongs to another node. A restart there then mistakes neither an empty directory for a
    /// new node, nor an older copy for the newest.
    fn check_paths(&self, files: &[(PathBuf, (u64, u64))]) -> io::Result<()> {
        let gone = files.iter().find(|(path, open)| inode(path).ok() != Some(*open));
        let Some((path, _)) = gone else { return Ok(()) };
        std::thread::sleep(MOVE_ENDS_WITHIN);
        let marks = self.marks.lock();
        if read(&self.dir).is_none_or(|there| there.incarnation == marks.incarnation) {
            // Errors are ignored: if the directory cannot be written, no node can start in it
            // either.
            let _ = fs::create_dir_all(&self.dir);
            let _ = write_both(&self.dir, &marks);
        }
        Err(io::Error::other(format!(
            "{} was moved, replaced or deleted while the node ran. A copy of the data files may \
             lack the last commits: before you start a node on such a copy, put the file `{FILE}` \
             from this data directory into it",
            path.display()
        )))
    }
}

impl FaultRecorder for Watermark {
    fn note_fault(&self) {
        // Wait for the lock only briefly, because its holder may hang in a sync. The flag needs no
        // sync: it warns the next start about the kernel's cache, and a reboot that loses the flag
        // also clears that cache.
        if let Some(mut marks) = self.marks.try_lock_for(SYNC_EVERY) {
            marks.failed = true;
            let _ = self.file.write_all_at(&codec::encode_marks(&marks), COPIES[0]);
        }
    }
}

fn raises_floor(entry: &Entry) -> bool {
    let Payload::Normal(batch) = &entry.payload else { return false };
    batch.commands.iter().any(|command| matches!(command, Command::RaiseTokenFloor { .. }))
}

fn write_both(dir: &Path, marks: &Marks) -> io::Result<File> {
    let path = dir.join(FILE);
    let file = File::options().write(true).create(true).truncate(false).open(&path)?;
    write_copies(&file, marks)?;
    durable::sync_parent(&path).map(|()| file)
}

fn write_copies(file: &File, marks: &Marks) -> io::Result<()> {
    let bytes = codec::encode_marks(marks);
    COPIES
        .into_iter()
        .try_for_each(|at| file.write_all_at(&bytes, at).and_then(|()| file.sync_data()))
}

#[cfg(test)]
#[path = "watermark_tests.rs"]
mod tests;
