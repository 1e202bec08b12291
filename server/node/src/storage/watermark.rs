//! A small file that says how far the log has come, so that a start can tell if the log went back.
//!
//! It is written after each sync of the log and before the acknowledgement, but synced only once a
//! second, with each vote and with each raised token floor: a second sync would double the time of a
//! commit. So it is exact while the machine keeps running. After a power cut its vote is, and the
//! rest is a lower bound.
//!
//! The file has two copies. Each commit overwrites the first. The second changes only while the
//! first is durable, so a power cut never takes both.
//!
//! Source: the persist records of "Protocol-Aware Recovery" (Alagappan et al., FAST 2018).

use crate::codec::{self, MARKS_BYTES, Marks};
use crate::log_end::LogEnd;
use crate::platform::{boot_id, inode};
use crate::runtime;
use crate::storage::fatal::{Fatal, LastWill};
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
/// The offsets of the copies, in different blocks.
const COPIES: [u64; 2] = [0, 4 << 10];
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A TTL is recent while its lease is open, and for one or two such periods.
const TTL_PERIOD: Duration = Duration::from_secs(3_600);
/// The time for a command that removes or replaces the directory to finish.
const MOVE_ENDS_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Watermark {
    dir: PathBuf,
    file: File,
    /// Held during a write.
    marks: Mutex<Marks>,
    /// A copy for readers, whom a disk that hangs must not block.
    end: Mutex<LogEnd>,
    unsynced: AtomicBool,
    /// The next commit raises the token floor. Without it in the marks, the floor of a later grant
    /// pause could lie below the tokens, and the pause would count as over.
    raises_floor: AtomicBool,
    /// The open files of the node with their device and inode, the log first.
    files: Vec<(PathBuf, (u64, u64))>,
}

/// The marks in `dir`, unless both copies are missing or damaged.
pub(crate) fn read(dir: &Path) -> Option<Marks> {
    let file = File::open(dir.join(FILE)).ok()?;
    let [newer, older] = COPIES.map(|at| {
        let mut bytes = [0; MARKS_BYTES];
        file.read_exact_at(&mut bytes, at).ok()?;
        codec::decode_marks(&bytes).ok()
    });
    newer.or(older.map(|older| Marks { boot: 0, closed: false, ..older }))
}

/// Names this boot of the machine; 0 if it has no name.
pub(crate) fn boot() -> u32 {
    boot_id().map_or(0, |id| crc32fast::hash(&id))
}

impl Marks {
    /// Whether the log cannot have acknowledged more than this says.
    pub(crate) fn is_exact(&self) -> bool {
        self.closed || (self.boot != 0 && self.boot == boot())
    }

    pub(crate) fn recent_ttl_ms(&self) -> u64 {
        self.ttl_ms[0].max(self.ttl_ms[1])
    }

    /// Raises the bounds by all that `entry` may grant, and notes the id of a new cluster.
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
    /// Saves `marks` in `dir`. From now on, `files` must stay at their paths. Blocks.
    pub(crate) fn open(dir: &Path, marks: Marks, files: &[&str]) -> io::Result<Self> {
        // A relative path would follow a working directory that is moved.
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

    /// Changes the marks durably. Blocks.
    pub(crate) fn save(&self, change: impl FnOnce(&mut Marks)) -> io::Result<()> {
        let mut marks = self.marks.lock();
        let mut changed = marks.clone();
        change(&mut changed);
        write_copies(&self.file, &changed)?;
        (*self.end.lock(), *marks) = (changed.end, changed);
        Ok(())
    }

    /// Takes note of entries that are about to be written.
    pub(super) fn count(&self, entries: &[Entry]) {
        let mut marks = self.marks.lock();
        entries.iter().for_each(|entry| marks.count(entry));
        if entries.iter().any(raises_floor) {
            self.raises_floor.store(true, Ordering::Relaxed);
        }
    }

    /// Records a synced commit. Fails if a restart would not find that commit.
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

    /// Syncs the file, watches the paths and forgets old TTLs, until a fault.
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

    /// A restart goes by the paths. If they lead elsewhere, it finds the marks there, and so takes
    /// neither an empty directory for a new node nor an older copy for the newest.
    fn check_paths(&self, files: &[(PathBuf, (u64, u64))]) -> io::Result<()> {
        let gone = files.iter().find(|(path, open)| inode(path).ok() != Some(*open));
        let Some((path, _)) = gone else { return Ok(()) };
        std::thread::sleep(MOVE_ENDS_WITHIN);
        let marks = self.marks.lock();
        if read(&self.dir).is_none_or(|there| there.incarnation == marks.incarnation) {
            // Where nothing can be written, no node can start either.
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

impl LastWill for Watermark {
    fn note_fault(&self) {
        // The holder of the lock may hang in a sync. No sync here: the flag is about the cache.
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
