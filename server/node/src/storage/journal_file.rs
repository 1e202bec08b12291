//! The file of the dashboard's journal: opaque rows, within a budget of bytes.
//!
//! No lock depends on the journal. So unlike the other files, this one never stops the node. Every
//! failure is returned as an error, even a panic, which redb may raise on a damaged file.

use parking_lot::RwLock;
use redb::{Database, ReadOnlyTable, ReadableDatabase as _, ReadableTable, TableDefinition};
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

const FILE: &str = "journal-2.redb";
/// The file of releases 0.5 to 0.8, which would replace a file whose rows they cannot read.
const FILE_OF_FIRST_FORMAT: &str = "journal.redb";
const PAGE_BYTES: u64 = 4_096;
/// A row is stored in pieces that fit a page. redb would round a larger value up to a power of two,
/// and could fail to find room for it in a file that has many free pages.
const PIECE_BYTES: usize = 4_000;
/// Rows may fill this percentage of the file. The rest stays free, because redb copies each page
/// that it changes.
const FULL_PERCENT: u64 = 85;
/// The size of redb's cache, which is enough for the rows behind a chart of one week.
const CACHE_BYTES: usize = 4 << 20;
/// How long a reader waits while the file is opened and checked.
const OPENED_WITHIN: Duration = Duration::from_secs(2);

/// The key of a row. Rows are read in its order.
pub type JournalKey = (u8, u64, u64, u64);
/// A callback that receives one row, and returns whether to continue with the next.
pub type JournalVisitor<'a> =
    dyn FnMut(JournalKey, &[u8]) -> Result<ControlFlow<()>, JournalFault> + 'a;
type PieceKey = (JournalKey, u16);

const PIECES: TableDefinition<'_, PieceKey, &[u8]> = TableDefinition::new("pieces");

/// Why the journal's file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalFault {
    /// The file is damaged, and trying again will not help.
    #[error("{FILE} is damaged: {0}")]
    Damaged(String),
    /// The file cannot be used now, for example after an I/O error, but may work later.
    #[error("{FILE} cannot be used: {0}")]
    Unavailable(String),
}

impl JournalFault {
    fn of(cause: impl Into<redb::Error>) -> Self {
        let cause = cause.into();
        let is_passing = match &cause {
            redb::Error::Io(io) => {
                !matches!(io.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
            }
            redb::Error::DatabaseAlreadyOpen | redb::Error::PreviousIo => true,
            _ => false,
        };
        let text = cause.to_string();
        if is_passing { Self::Unavailable(text) } else { Self::Damaged(text) }
    }

    fn closed() -> Self {
        Self::Unavailable("it is not open".to_owned())
    }
}

/// The journal's file. Many threads may read it, and one may change it.
#[derive(Debug)]
pub struct JournalFile {
    path: PathBuf,
    max_bytes: u64,
    db: RwLock<Option<Database>>,
}

/// A read-only view of the journal's rows, as they were when the read began.
#[derive(Debug)]
pub struct JournalRows(ReadOnlyTable<PieceKey, &'static [u8]>);

impl JournalFile {
    /// Names the journal's file in the data directory `dir`, with a size limit of `max_bytes`. The
    /// file is not opened yet.
    #[must_use]
    pub fn new(dir: &Path, max_bytes: u64) -> Self {
        let max_bytes = max_bytes - max_bytes % PAGE_BYTES;
        Self { path: dir.join(FILE), max_bytes, db: RwLock::default() }
    }

    /// The journal that an earlier release has left in the same directory, if there is one.
    #[must_use]
    pub fn of_first_format(&self) -> Option<Self> {
        let path = self.path.with_file_name(FILE_OF_FIRST_FORMAT);
        path.exists().then(|| Self { path, max_bytes: self.max_bytes, db: RwLock::default() })
    }

    /// Closes the file, and puts it in the place of `other`.
    pub fn rename_to(&self, other: &Self) -> Result<(), JournalFault> {
        self.close();
        fs::rename(&self.path, &other.path).map_err(JournalFault::of)
    }

    /// Closes and deletes the file.
    pub fn remove(&self) -> Result<(), JournalFault> {
        self.close();
        fs::remove_file(&self.path).map_err(JournalFault::of)
    }

    /// The size limit of the file, in bytes.
    #[must_use]
    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// The length of the file; 0 if there is none.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.path.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Opens or creates the file, and verifies its checksums.
    pub fn open(&self) -> Result<(), JournalFault> {
        self.reopen(|| Ok(()))
    }

    /// Deletes the file, and opens an empty one in its place.
    pub fn replace(&self) -> Result<(), JournalFault> {
        self.reopen(|| match fs::remove_file(&self.path) {
            Err(cause) if cause.kind() != ErrorKind::NotFound => Err(cause),
            _ => Ok(()),
        })
    }

    /// Closes the file, so that the next start need not repair it.
    pub fn close(&self) {
        let db = self.db.write().take();
        // redb writes when it closes a file, and may panic if the file is damaged.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(db)));
    }

    fn reopen(&self, prepare: impl FnOnce() -> io::Result<()>) -> Result<(), JournalFault> {
        let mut db = self.db.write();
        let before = db.take();
        let _ = catch_unwind(AssertUnwindSafe(|| drop(before)));
        prepare().map_err(JournalFault::of)?;
        *db = Some(guarded(|| {
            let mut builder = Database::builder();
            builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
            builder.create(&self.path).map_err(JournalFault::of)
        })?);
        Ok(())
    }

    fn with_open<T>(
        &self,
        work: impl FnOnce(&Database) -> Result<T, JournalFault>,
    ) -> Result<T, JournalFault> {
        let db = self.db.try_read_for(OPENED_WITHIN).ok_or_else(JournalFault::closed)?;
        guarded(|| work(db.as_ref().ok_or_else(JournalFault::closed)?))
    }

    /// Calls `look` with a consistent view of the current rows. Returns `None` if nothing has ever
    /// been written to the file.
    pub fn read<T>(
        &self,
        look: impl FnOnce(&JournalRows) -> Result<T, JournalFault>,
    ) -> Result<Option<T>, JournalFault> {
        self.with_open(|db| match db.begin_read().map_err(JournalFault::of)?.open_table(PIECES) {
            Ok(table) => look(&JournalRows(table)).map(Some),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            Err(cause) => Err(JournalFault::of(cause)),
        })
    }

    /// Writes `rows` and then deletes the ranges `outdated`, durably and all or nothing.
    pub fn write(
        &self,
        rows: &[(JournalKey, Vec<u8>)],
        outdated: &[Range<JournalKey>],
    ) -> Result<(), JournalFault> {
        let write = |db: &Database| -> Result<(), redb::Error> {
            let txn = db.begin_write()?;
            let mut table = txn.open_table(PIECES)?;
            for (key, bytes) in rows {
                table.retain_in((*key, 0)..=(*key, u16::MAX), |_, _| false)?;
                for (piece, number) in bytes.chunks(PIECE_BYTES).zip(0..) {
                    table.insert((*key, number), piece)?;
                }
            }
            for keys in outdated {
                table.retain_in((keys.start, 0)..(keys.end, 0), |_, _| false)?;
            }
            drop(table);
            Ok(txn.commit()?)
        };
        self.with_open(|db| write(db).map_err(JournalFault::of))
    }

    /// Returns how many more bytes fit within the size limit. A negative result means that the
    /// caller must delete rows. This reads the whole file, and may compact or extend it.
    ///
    /// redb doubles the length of a file that is full. If that would exceed the limit, this method
    /// extends the file exactly to the limit instead. The caller must then keep it from filling up,
    /// or redb would double it after all.
    pub fn room(&self) -> Result<i64, JournalFault> {
        let used = self.with_open(|db| {
            let stats = db.begin_write().map_err(JournalFault::of)?.stats();
            Ok(stats.map_err(JournalFault::of)?.allocated_pages() * PAGE_BYTES)
        })?;
        let room_in = |bytes: u64| (bytes / 100 * FULL_PERCENT).cast_signed() - used.cast_signed();
        let half = self.max_bytes / 2;
        if self.bytes() > self.max_bytes {
            // The limit has been lowered, so the file must be compacted. A compacted file is full,
            // and doubles at the next write. So the rows must first fit into half of the limit.
            if room_in(half) < 0 {
                return Ok(room_in(half));
            }
            self.compact()?;
        }
        let bytes = self.bytes();
        if bytes <= half {
            // The file can double once more within the limit, so count on the length that it will
            // then have.
            return Ok(room_in(half.max(2 * bytes)));
        }
        let is_nearly_full = room_in(bytes) < (self.max_bytes / 50).cast_signed();
        if is_nearly_full && bytes < self.max_bytes {
            self.reopen(|| {
                OpenOptions::new().write(true).open(&self.path)?.set_len(self.max_bytes)
            })?;
        }
        Ok(room_in(self.bytes()))
    }

    fn compact(&self) -> Result<(), JournalFault> {
        let mut db = self.db.write();
        let db = db.as_mut().ok_or_else(JournalFault::closed)?;
        guarded(|| db.compact(redb::CompactionMode::Balanced).map(drop).map_err(JournalFault::of))
    }
}

impl JournalRows {
    /// The row with this key, if there is one.
    pub fn get(&self, key: JournalKey) -> Result<Option<Vec<u8>>, JournalFault> {
        let mut found = None;
        self.visit(key..(key.0, key.1, key.2, key.3 + 1), &mut |_, row| {
            found = Some(row.to_vec());
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// Calls `visit` for each row in the range `keys`, in order, until it returns `Break`.
    pub fn visit(
        &self,
        keys: Range<JournalKey>,
        visit: &mut JournalVisitor<'_>,
    ) -> Result<(), JournalFault> {
        let pieces = self.0.range((keys.start, 0)..(keys.end, 0)).map_err(JournalFault::of)?;
        let mut pieces = pieces.peekable();
        let mut row = Vec::new();
        while let Some(piece) = pieces.next() {
            let (key, bytes) = piece.map_err(JournalFault::of)?;
            let (key, _) = key.value();
            row.extend_from_slice(bytes.value());
            let goes_on = match pieces.peek() {
                Some(Ok((next, _))) => next.value().0 == key,
                Some(Err(_)) => true,
                None => false,
            };
            if !goes_on {
                if visit(key, &row)?.is_break() {
                    break;
                }
                row.clear();
            }
        }
        Ok(())
    }
}

fn guarded<T>(work: impl FnOnce() -> Result<T, JournalFault>) -> Result<T, JournalFault> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(JournalFault::Damaged("it cannot be parsed".to_owned())))
}
