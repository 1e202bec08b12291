//! Streams a backup from a running node.
//!
//! The backup takes a copy-on-write view of the lock table at one log entry, so it does not block
//! writers. The history up to that entry comes from the history's file. A blocking thread encodes
//! both as *frames*, the checksummed units of a backup, only as fast as the consumer reads them.
//!
//! Only one backup runs at a time, because each keeps alive the old copy of every row that changes
//! meanwhile.

use super::frame::{END, Framer, HEAD, HISTORY, STATE};
use super::{BackupEnd, BackupHead};
use crate::answer::Failure;
use crate::codec;
use crate::node::Node;
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::storage::history::History;
use crate::storage::state::Cutter;
use leasehold_core::Frozen;
use tokio::sync::mpsc;

/// The most frames that wait for the consumer. They take about a megabyte.
const WAITING: usize = 4;

/// A running backup. Dropping it cancels it.
#[derive(Debug)]
pub struct Backup {
    frames: mpsc::Receiver<Result<Vec<u8>, Failure>>,
    revision: u64,
}

impl Backup {
    /// Returns the next bytes, or `None` at the end. After an error the file is unusable.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        self.frames.recv().await.transpose()
    }

    /// The revision of the backup.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }
}

impl Node {
    /// Starts a backup of every write acknowledged before this call. Works on any node.
    ///
    /// Fails with [`Failure::Overloaded`] while another backup runs, and with [`Failure::NoLeader`]
    /// if this node cannot confirm that it is up to date.
    pub async fn backup(&self) -> Result<Backup, Failure> {
        let permit = self.inner.backups.clone().try_acquire_owned();
        let permit = permit.map_err(|_| Failure::Overloaded)?;
        self.caught_up().await?;
        let (frozen, applied) = {
            let table = self.inner.shared.table.read();
            (table.freeze(), self.inner.shared.applied())
        };
        let revision = frozen.revision();
        let head = BackupHead {
            cluster: frozen.head().cluster,
            revision,
            last_token: frozen.head().last_token,
            term: applied.map_or(0, |id| id.leader_id.term),
            index: applied.map_or(0, |id| id.index),
            taken_at_ms: runtime::wall_clock_ms(),
            node: self.inner.replica.id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            command_version: frozen.command_version(),
        };
        let (sender, frames) = mpsc::channel(WAITING);
        let history = self.inner.history.clone();
        let writing = move || {
            let mut send = |bytes| sender.blocking_send(Ok(bytes)).map_err(|_| Stopped::Cancelled);
            if let Err(Stopped::Failed(cause)) = write(&head, &frozen, &history, &mut send) {
                let _ = sender.blocking_send(Err(Failure::Internal(cause)));
            }
            // Release the permit before `sender` is dropped. A client that sees the end of this
            // backup can then start the next one at once.
            drop(permit);
        };
        runtime::spawn(async move {
            // After a panic the stream lacks its last frame, which readers detect.
            let _ = runtime::blocking(writing).await;
        });
        Ok(Backup { frames, revision })
    }
}

/// Why a backup ends early.
#[derive(Debug)]
enum Stopped {
    /// The consumer is gone.
    Cancelled,
    /// The node failed.
    Failed(String),
}

impl From<StorageFault> for Stopped {
    fn from(fault: StorageFault) -> Self {
        Self::Failed(fault.to_string())
    }
}

/// Writes a backup frame by frame. Blocks.
fn write(
    head: &BackupHead,
    frozen: &Frozen,
    history: &History,
    send: &mut impl FnMut(Vec<u8>) -> Result<(), Stopped>,
) -> Result<(), Stopped> {
    let (mut framer, start) = Framer::begin();
    send(start)?;
    send(whole(framer.frame(HEAD, |out| codec::encode_backup_head(head, out)))?)?;
    let mut end = BackupEnd::default();
    let mut cutter = Cutter::new(frozen.rows());
    for chunk in &mut cutter {
        end.state.chunks += 1;
        send(whole(framer.frame(STATE, |out| out.extend_from_slice(&chunk)))?)?;
    }
    end.state.rows = cutter.count;
    end.state.bytes = cutter.bytes;
    end.state.digest = frozen.digest();
    end.state.command_version = head.command_version;
    // `everything` reads only the history's file, so first write the records that are still in
    // memory.
    history.flush(head.index)?;
    let mut outgoing = history.everything(frozen.head());
    while !outgoing.is_done() {
        let piece = outgoing.next()?;
        end.pieces += 1;
        end.history_rows += (piece.records.len() + piece.audits.len() + piece.changes.len()) as u64;
        send(whole(framer.frame(HISTORY, |out| codec::encode_backup_piece(&piece, out)))?)?;
    }
    end.sum = framer.sum();
    send(whole(framer.frame(END, |out| codec::encode_backup_end(&end, out)))?)
}

/// Turns the `None` of an oversized frame into an error.
fn whole(frame: Option<Vec<u8>>) -> Result<Vec<u8>, Stopped> {
    frame.ok_or_else(|| {
        Stopped::Failed(
            "a record of the lock state exceeds the size limit of the backup format".to_owned(),
        )
    })
}
