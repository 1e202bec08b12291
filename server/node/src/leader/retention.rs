//! Proposes the `Trim` commands that make all members forget old ended requests and history
//! records, and the sweeps that do so for jobs.
//!
//! The lock table remembers an *ended request* for `remember_ms`, to recognise a retry of it. The
//! history keeps the record of an ended grant for `history_ms`. A *stamp* is the time that a log
//! entry records. It follows the wall clock, but never falls.

use crate::cluster::replica::Replica;
use crate::leader::batcher::{Batcher, await_commit};
use crate::leader::hub::Hub;
use crate::leader::propose::Class;
use crate::runtime;
use crate::runtime::dates::stamp_of;
use crate::storage::history::History;
use leasehold_core::Command;
use leasehold_core::outcome::Outcome;
use std::sync::Arc;
use std::time::Duration;

/// The bounds of the interval between trims.
const INTERVAL: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(10);

/// A command that changes nothing but the state's stamp.
pub(crate) const STAMP_ONLY: Command = Command::Trim { ended_before_ms: 0, history_before_ms: 0 };

pub(crate) struct Trimmer {
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) history: History,
    /// How many jobs are kept after their at-least time.
    pub(crate) quiet_jobs_max: u64,
}

impl Trimmer {
    /// Proposes to trim the ended requests and history records that are too old, if there are any.
    /// Returns the delay until the next check.
    ///
    /// Age is measured against the clock, and never against the newest stamp in the state. A wrong
    /// clock may have put that stamp in the future, which would make everything look old.
    pub(super) async fn trim(&self, term: u64) -> Duration {
        let (limits, oldest) = {
            let table = self.replica.shared.table.read();
            (table.limits().clone(), table.oldest_ended_at_ms())
        };
        let ended_before_ms = stamp_before(limits.remember_ms);
        let history_before_ms = stamp_before(limits.history_ms);
        let requests = oldest.is_some_and(|oldest| oldest < ended_before_ms);
        let records = self.has_records_before(history_before_ms).await;
        if (requests || records) && self.hub.term() == Some(term) {
            // Trim in a task of its own, because the caller is the lease timer, and must not wait
            // for the commits.
            runtime::spawn(trim_all(self.batcher.clone(), ended_before_ms, history_before_ms));
        }
        let age_ms = limits.remember_ms.min(limits.history_ms);
        Duration::from_millis(age_ms / 16).clamp(*INTERVAL.start(), *INTERVAL.end())
    }

    /// Writes an entry that changes only the state's time stamp, if the calendar needs one.
    ///
    /// The calendar, which translates stamps into dates, sees the wall clock only in log entries.
    /// An idle leader must write one to record that its clock was set back, or so that its idle
    /// time is not mistaken for a leap of the clock.
    pub(super) fn stamp_if_needed(&self) {
        let now_ms = runtime::wall_clock_ms();
        if self.replica.shared.table.read().needs_stamp(now_ms) {
            self.batcher.propose(Class::Background, STAMP_ONLY);
        }
    }

    /// Sweeps the jobs, if the at-least time of one is over or there are too many.
    pub(super) fn sweep_if_needed(&self) {
        let (quiet_max, now_ms) = (self.quiet_jobs_max, stamp_of(runtime::wall_clock_ms()));
        if self.replica.shared.table.read().needs_sweep(now_ms, quiet_max) {
            let sweep = Command::SweepJobs { quiet_max };
            runtime::spawn(commit_until_done(self.batcher.clone(), sweep.clone(), sweep));
        }
    }

    async fn has_records_before(&self, ended_before_ms: u64) -> bool {
        let history = self.history.clone();
        let found = runtime::blocking(move || history.has_records_before(ended_before_ms)).await;
        matches!(found, Some(Ok(true)))
    }
}

/// Forgets the ended requests and the history records from before these stamps.
///
/// One `Trim` command forgets only a few thousand requests, so it is repeated until none is left or
/// a commit fails.
pub(crate) async fn trim_all(batcher: Arc<Batcher>, ended_before_ms: u64, history_before_ms: u64) {
    let trim = |history_before_ms| Command::Trim { ended_before_ms, history_before_ms };
    // The first command trims the history, so the others need not.
    commit_until_done(batcher, trim(history_before_ms), trim(0)).await;
}

/// Commits `first`, and then `next` for as long as work is left and no commit fails.
async fn commit_until_done(batcher: Arc<Batcher>, first: Command, next: Command) {
    for command in std::iter::once(first).chain(std::iter::repeat(next)) {
        let Some(resolution) = batcher.propose(Class::Background, command) else { return };
        let outcome = await_commit(resolution, None).await.map(|entry| entry.outcome);
        if !matches!(outcome, Ok(Outcome::Done { more: true })) {
            return;
        }
    }
}

/// The stamp before which a record is older than `age_ms`.
fn stamp_before(age_ms: u64) -> u64 {
    let date_ms = runtime::record_clock().cutoff(age_ms);
    stamp_of(date_ms)
}
