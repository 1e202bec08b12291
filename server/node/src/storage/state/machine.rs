//! Implements openraft's `RaftStateMachine`: applies committed log entries to the lock table, and
//! builds and installs snapshots.
//!
//! The events of each entry go to the history, and its outcomes go to the `Sink`, which wakes the
//! waiting requests. To save a switch of threads, this code may run on the thread that writes the
//! log. It calls `inline::leave` to move off that thread before anything slow.

use super::data::{SnapshotData, Totals};
use super::slots::SlotStore;
use super::{FILE, Position, Shared, Sink, SnapshotBuilder};
use crate::runtime::inline;
use crate::storage::fatal::{Fatal, Sentinel, StorageFault};
use crate::storage::history::{Effects, History};
use crate::storage::state::Snapshot;
use crate::types::{Batch, LogId, Payload, Reply, SnapshotMeta, StoredMembership, TypeConfig};
use futures_util::stream::TryReadyChunksError;
use futures_util::{Stream, StreamExt, TryStreamExt};
use leasehold_core::outcome::EventKind;
use leasehold_core::{Header, LockTable};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftStateMachine};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most entries that are applied under one write lock of the table. This bounds how long
/// readers wait.
const CHUNK: usize = 64;
/// The most entries that are applied at once on the log's writer thread. A larger chunk is moved to
/// the runtime, so that it does not delay the next sync.
const INLINE_MAX: usize = 4;
/// How long the log's writer thread waits for readers to release the table, before applying is
/// moved to the runtime.
const SHORT_READ: Duration = Duration::from_micros(200);

/// Applies entries to the table that [`Shared`] holds.
#[derive(Clone)]
pub(crate) struct StateMachine {
    shared: Arc<Shared>,
    slots: Arc<SlotStore>,
    history: History,
    sink: Arc<dyn Sink>,
    fatal: Fatal,
}

impl StateMachine {
    pub(crate) fn new(
        shared: Arc<Shared>,
        slots: Arc<SlotStore>,
        history: History,
        sink: Arc<dyn Sink>,
        fatal: Fatal,
    ) -> Self {
        Self { shared, slots, history, sink, fatal }
    }

    /// The index of the last entry that the current snapshot covers. `None` without a snapshot.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.slots.active().and_then(|head| head.meta.last_log_id).map(|id| id.index)
    }

    /// The size of the current snapshot in bytes, or 0 without one.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.slots.active().map_or(0, |head| head.bytes)
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    async fn apply_chunk(&self, items: Vec<EntryResponder<TypeConfig>>) {
        // This task may be running on the log's writer thread, where it delays the next sync. So
        // move to the runtime if there are many entries, or if a reader keeps the table locked.
        if items.len() > INLINE_MAX || !self.shared.table.is_free_within(SHORT_READ) {
            inline::leave().await;
        }
        // Wait while the history has too many unwritten records. Do so before locking the table, so
        // that a slow disk does not block its readers.
        self.history.room().await;
        let mut responders = Vec::with_capacity(items.len());
        {
            // Stops the node if applying panics, because the table may then be half changed.
            let _sentinel = Sentinel { fatal: self.fatal.clone(), file: FILE };
            let mut table = self.shared.table.write();
            for (entry, responder) in items {
                responders.extend(responder);
                let id = entry.log_id;
                debug_assert!(
                    self.is_next_to_apply(id),
                    "entries are applied in log order, each once and without a gap"
                );
                match entry.payload {
                    Payload::Normal(batch) => self.apply_batch(&mut table, id, &batch),
                    Payload::Membership(members) => {
                        let members = StoredMembership::new(Some(id), members);
                        self.shared.position.lock().membership = members;
                        self.history.push(Effects::default(), id.index);
                    }
                    Payload::Blank => self.history.push(Effects::default(), id.index),
                }
                self.shared.position.lock().last = Some(id);
                self.shared.digests.applied(id.index, &table);
            }
        }
        // Respond only after the table's lock is released, because responding wakes other tasks.
        responders.into_iter().for_each(|responder| responder.send(Reply));
    }

    /// Whether the entry `id` directly follows the last applied one, if there is any.
    ///
    /// Unit tests, among them openraft's storage suite, skip indexes. For them it is enough that
    /// the index rises.
    fn is_next_to_apply(&self, id: LogId) -> bool {
        let Some(last) = self.shared.applied() else { return true };
        if cfg!(test) { id.index > last.index } else { id.index == last.index + 1 }
    }

    fn apply_batch(&self, table: &mut LockTable, id: LogId, batch: &Batch) {
        let (term, began) = (id.leader_id.term, crate::runtime::now());
        let history_max = table.limits().history_max;
        let catalog_version = table.catalog().version();
        let applied = table.apply(Header { term, at_ms: batch.at_ms }, &batch.commands);
        // Each domain with settings, and some policy bindings, *claim* a share of the history that
        // other traffic cannot push out. Update these claims if either may have changed.
        let changes_domain =
            applied.events.iter().any(|it| matches!(it.kind, EventKind::DomainChanged { .. }));
        if changes_domain || table.catalog().version() != catalog_version {
            self.history.follow_claims(table);
        }
        // Pass a changed limit to the history right at this entry. Otherwise a node that is
        // catching up would trim the records of the following entries by the old limit.
        if table.limits().history_max != history_max {
            self.history.keep_at_most(table.limits().history_max, id.index);
        }
        // If the limit has risen, enforce the old one once more. A node that is catching up would
        // otherwise keep records that the other nodes have deleted.
        if table.limits().history_max > history_max {
            self.history.finish_limit(history_max, id.index);
        }
        // Update the history and the catalog before calling the sink. The sink wakes requests,
        // which may at once look up the ended grant or read the catalog.
        self.history.record(&applied.events, id.index);
        self.shared.publish(table);
        self.shared.stamped_term.store(term, Ordering::Relaxed);
        self.sink.applied(id.index, term, batch, applied, table, began);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let position = self.shared.position.lock().clone();
        Ok((position.last, position.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.try_ready_chunks(CHUNK);
        while let Some(chunk) = chunks.next().await {
            match chunk {
                Ok(items) => self.apply_chunk(items).await,
                Err(TryReadyChunksError(items, cause)) => {
                    self.apply_chunk(items).await;
                    return Err(cause);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let table = self.shared.table.read();
        let position = self.shared.position.lock().clone();
        let (slots, history) = (Arc::clone(&self.slots), self.history.clone());
        SnapshotBuilder { frozen: Arc::new(table.freeze()), position, slots, history }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let (slots, history, to_keep) =
            (Arc::clone(&self.slots), self.history.clone(), meta.clone());
        let installing =
            crate::runtime::blocking(move || install(to_keep, &snapshot, &slots, &history));
        let table =
            installing.await.ok_or_else(crate::runtime::lost)?.map_err(|fault| fault.to_io())?;
        let mut current = self.shared.table.write();
        *current = table;
        self.shared.publish(&current);
        *self.shared.position.lock() =
            Position { last: meta.last_log_id, membership: meta.last_membership.clone() };
        let newest = current.revision();
        drop(current);
        // Wake the watchers only after the table has been replaced. A woken watcher reads the table
        // first, and must find the new revision there.
        self.history.wake(newest);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        inline::leave().await;
        let current = self.slots.current().map_err(|fault| fault.to_io())?;
        Ok(current.map(|(meta, snapshot)| {
            let snapshot = snapshot.with_history(self.history.clone());
            Snapshot { meta, snapshot }
        }))
    }
}

/// Rebuilds the table from a peer's snapshot, which verifies all of it, and only then stores the
/// snapshot. So a damaged snapshot changes nothing.
fn install(
    meta: SnapshotMeta,
    snapshot: &SnapshotData,
    slots: &SlotStore,
    history: &History,
) -> Result<LockTable, StorageFault> {
    let table =
        snapshot.table().map_err(|cause| StorageFault::new(FILE, "install a snapshot", cause))?;
    let totals: Totals = snapshot.totals();
    let mut next = 0;
    let chunks = || {
        let number = next;
        next += 1;
        (number < totals.chunks).then(|| snapshot.chunk(number)).transpose()
    };
    let upto = meta.last_log_id.map_or(0, |id| id.index);
    // This node will never apply the entries that the snapshot covers. So their history has come
    // from the peer, and must be durable before the snapshot becomes valid (S4).
    let flush_history = || history.adopt(upto, &table);
    slots.write(meta, chunks, || totals, flush_history)?;
    Ok(table)
}
