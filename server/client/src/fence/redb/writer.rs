//! The thread that writes new highest tokens to the fence's redb file.
//!
//! The thread takes all queued changes (each is a [`Job`]), applies them in one transaction, and
//! tells their callers only after the commit. So concurrent changes share one sync. No timer is
//! needed to collect a batch: while one sync runs, the next batch builds up in the channel.
//!
//! Each transaction also enforces `resources_max`. It *folds* the rows with the lowest tokens,
//! which means that it deletes them and keeps only the highest of their tokens, the *floor*.

use super::storage::Storage;
use super::tables::{Changed, Tables};
use crate::fence::counts::Counts;
use crate::fence::lanes::Job;
use crate::fence::refused::StorageFault;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use tokio::sync::oneshot;

/// The most messages in one transaction. Without a limit, a steady stream of changes could delay
/// the commit of the first one indefinitely.
const BATCH_MAX: usize = 4096;

const WRITING: &str = "the fence could not write its file";

pub(super) enum Message {
    Change(Job),
    /// Records in the file whether the shutdown was `clean`, answers on `closed`, and ends the
    /// thread.
    Close {
        clean: bool,
        closed: oneshot::Sender<Result<(), StorageFault>>,
    },
}

pub(super) struct Writer {
    pub(super) storage: Arc<Storage>,
    pub(super) counts: Arc<Counts>,
    pub(super) resources_max: u64,
}

impl Writer {
    /// Reads the number of rows and the floor into the gauges, without changing the file.
    pub(super) fn init_gauges(&self) {
        // The next write updates them again and reports any failure.
        let nothing = |tables: &mut Tables<'_>| Ok(((), Effect::none(tables)?));
        drop(self.transact(nothing));
    }

    /// The thread's main loop. It ends on [`Message::Close`], or when the channel is closed.
    pub(super) fn run(self, messages: &Receiver<Message>) {
        while let Ok(first) = messages.recv() {
            let mut jobs = Vec::new();
            let mut close = None;
            for message in std::iter::once(first).chain(messages.try_iter()).take(BATCH_MAX) {
                match message {
                    Message::Change(job) => jobs.push(job),
                    Message::Close { clean, closed } => close = Some((clean, closed)),
                }
            }
            self.write(jobs);
            if let Some((clean, closed)) = close {
                let outcome = self.mark(clean);
                self.storage.close();
                // The caller may be gone.
                drop(closed.send(outcome));
                return;
            }
        }
        self.storage.close();
    }

    fn write(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        match self.transact(|tables| self.apply(tables, &jobs)) {
            Ok(outcomes) => {
                jobs.into_iter().zip(outcomes).for_each(|(job, outcome)| job.done(Ok(outcome)));
            }
            Err(fault) => {
                tracing::error!(%fault, "the fence cannot record new tokens, so writes that carry one are refused");
                jobs.into_iter().for_each(|job| job.done(Err(fault.clone())));
            }
        }
    }

    fn apply(
        &self,
        tables: &mut Tables<'_>,
        jobs: &[Job],
    ) -> Result<(Vec<Changed>, Effect), ::redb::Error> {
        let apply = |job: &Job| tables.apply(job.resource(), job.change);
        let outcomes = jobs.iter().map(apply).collect::<Result<Vec<_>, _>>()?;
        let raises = outcomes.iter().filter(|outcome| outcome.is_ok()).count() as u64;
        let folded = tables.fold(self.resources_max)?;
        Ok((outcomes, Effect { raises, folded, ..Effect::none(tables)? }))
    }

    /// Records whether the fence was closed with no write in flight.
    fn mark(&self, clean: bool) -> Result<(), StorageFault> {
        self.transact(|tables| {
            tables.mark(clean)?;
            // `transact` commits only if `raises` is above 0.
            Ok(((), Effect { raises: 1, ..Effect::none(tables)? }))
        })
    }

    /// Runs `work` in a transaction, and commits if it has changed something. After a failure, the
    /// next access reopens the database.
    fn transact<T>(
        &self,
        work: impl FnOnce(&mut Tables<'_>) -> Result<(T, Effect), ::redb::Error>,
    ) -> Result<T, StorageFault> {
        let db = self.storage.database()?;
        let run = || -> Result<(T, Effect), ::redb::Error> {
            let txn = db.begin_write()?;
            let (done, effect) = work(&mut Tables::open(&txn)?)?;
            if effect.raises > 0 {
                // Commit before any caller sees the result.
                txn.commit()?;
            }
            Ok((done, effect))
        };
        let (done, effect) = run().map_err(|cause| {
            self.storage.give_up();
            StorageFault::new(WRITING, cause)
        })?;
        if effect.raises > 0 {
            self.counts.committed(effect.raises, effect.folded);
        }
        self.counts.set_gauges(effect.resources, effect.floor);
        Ok(done)
    }
}

/// What a transaction did.
struct Effect {
    /// How many changes were accepted.
    raises: u64,
    /// How many rows were folded into the floor.
    folded: u64,
    /// How many rows there are afterwards.
    resources: u64,
    floor: u64,
}

impl Effect {
    /// The effect of a transaction that has changed nothing.
    fn none(tables: &Tables<'_>) -> Result<Self, ::redb::Error> {
        let (resources, floor) = tables.gauges()?;
        Ok(Self { raises: 0, folded: 0, resources, floor })
    }
}
