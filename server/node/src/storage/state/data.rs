//! The handle through which openraft passes a snapshot around.
//!
//! A snapshot can be large, so the handle does not hold it in memory, but reads it one *chunk* at a
//! time. The chunks are either in a *slot*, one of the two tables of the snapshot file, or in a
//! *spool*, the temporary file of a snapshot that a peer has sent.

use super::chunk::{Joiner, import_rows};
use super::incoming::Spool;
use super::slots::SlotChunks;
use crate::codec::DecodeError;
pub(crate) use crate::codec::Totals;
use crate::storage::fatal::StorageFault;
use crate::storage::history::History;
use leasehold_core::row::{Head, Row};
use leasehold_core::{ImportError, LockTable};

/// A handle to a complete snapshot, which is stored in a slot or was received from a peer.
///
/// The handle of a stored snapshot holds a read transaction, so it stays readable while newer ones
/// are written. Do not keep it for long, because redb cannot reuse its pages meanwhile.
#[derive(Debug)]
pub(crate) struct SnapshotData {
    source: Source,
    totals: Totals,
    /// This node's history, from which records are sent to a peer along with the snapshot.
    history: Option<History>,
}

#[derive(Debug)]
enum Source {
    Slot(SlotChunks),
    /// A snapshot from a peer, in a temporary file.
    Spool(Spool),
}

/// Why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("snapshot chunk {number} of {of} is missing")]
    Missing { number: u32, of: u32 },
    #[error("snapshot chunk {number} could not be read")]
    Read {
        number: u32,
        #[source]
        cause: StorageFault,
    },
    #[error("snapshot chunk {number} is damaged")]
    Chunk {
        number: u32,
        #[source]
        cause: DecodeError,
    },
    #[error("the snapshot has more than the expected {of} chunks")]
    Surplus { of: u32 },
    #[error("the snapshot does not begin with its header row")]
    NoHead,
    #[error("the snapshot contains {found:?}, but its header says {promised:?}")]
    Totals { found: Totals, promised: Totals },
    #[error("the snapshot's records are inconsistent")]
    Import(#[source] ImportError),
}

impl SnapshotData {
    pub(super) fn in_slot(chunks: SlotChunks, totals: Totals) -> Self {
        Self { source: Source::Slot(chunks), totals, history: None }
    }

    pub(super) fn spooled(chunks: Spool, totals: Totals) -> Self {
        Self { source: Source::Spool(chunks), totals, history: None }
    }

    pub(super) fn with_history(self, history: History) -> Self {
        Self { history: Some(history), ..self }
    }

    /// The history to send with this snapshot. It reaches at least to the snapshot's last entry.
    pub(crate) fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// Reads the snapshot's first row, which holds the counters of the lock table, such as its last
    /// token. Blocks the calling thread.
    pub(crate) fn head(&self) -> Result<Head, SnapshotError> {
        let mut rows = Rows { data: self, joiner: Joiner::default(), next: 0 };
        match rows.advance()? {
            Some(Row::Head(head)) => Ok(head),
            _ => Err(SnapshotError::NoHead),
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// Reads the chunk with this `number`, as it is stored, without decoding it. Blocks the calling
    /// thread.
    pub(crate) fn chunk(&self, number: u32) -> Result<Vec<u8>, SnapshotError> {
        let found = match &self.source {
            Source::Slot(chunks) => {
                chunks.get(number).map_err(|cause| SnapshotError::Read { number, cause })?
            }
            Source::Spool(chunks) => chunks.get(number).map_err(|cause| {
                let cause = StorageFault::new("incoming snapshot", "read a chunk", cause);
                SnapshotError::Read { number, cause }
            })?,
        };
        found.ok_or(SnapshotError::Missing { number, of: self.totals.chunks })
    }

    /// Rebuilds the lock table from the chunks. Fails unless the counts, the size and the digest
    /// match the snapshot's totals.
    pub(super) fn table(&self) -> Result<LockTable, SnapshotError> {
        let mut rows = Rows { data: self, joiner: Joiner::default(), next: 0 };
        let table = import_rows(|| rows.advance())?.map_err(SnapshotError::Import)?;
        let found = Totals {
            chunks: rows.next,
            rows: rows.joiner.count,
            bytes: rows.joiner.bytes,
            digest: table.freeze().digest(),
            command_version: table.command_version(),
        };
        if found != self.totals || !rows.joiner.is_done() {
            return Err(SnapshotError::Totals { found, promised: self.totals });
        }
        Ok(table)
    }
}

struct Rows<'a> {
    data: &'a SnapshotData,
    joiner: Joiner,
    next: u32,
}

impl Rows<'_> {
    fn advance(&mut self) -> Result<Option<Row>, SnapshotError> {
        loop {
            let number = self.next;
            let damaged = |cause| SnapshotError::Chunk { number, cause };
            if let Some(row) = self.joiner.row().map_err(damaged)? {
                return Ok(Some(row));
            }
            if number == self.data.totals.chunks {
                return Ok(None);
            }
            self.joiner.add(&self.data.chunk(number)?).map_err(damaged)?;
            self.next += 1;
        }
    }
}
