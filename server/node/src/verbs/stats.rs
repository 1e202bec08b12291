//! Collects a node's counts, its usage of each *bound* (a limit such as the number of grants), and
//! its signs of trouble. `GET /v1/stats` shows these figures, and the warnings of
//! `leasehold attention` are derived from them.

use crate::answer::Failure;
use crate::node::Node;
use crate::runtime::{self, record_clock::ClockJump};
use crate::storage::history::History;
use crate::token_jump::TokenJump;
use leasehold_core::restore::InterimFloor;
use leasehold_core::row::Ticket;
use leasehold_core::view::Counts;
use leasehold_core::{Limits, LockTable, Token};
use std::sync::Arc;

/// A node's counts, usage and signs of trouble at one moment.
#[derive(Debug, Clone)]
pub struct Stats {
    /// The sizes of the lock table.
    pub counts: Counts,
    /// Clients with a lease.
    pub clients: usize,
    /// The newest revision.
    pub revision: u64,
    /// The newest token.
    pub last_token: Token,
    /// The highest token that is known to exist outside this cluster, from the settings or from a
    /// recent fence check; 0 if none is known.
    pub outside_token: u64,
    /// The oldest revision that a watcher can still read.
    pub oldest_change: Option<u64>,
    /// The usage of every bound.
    pub usage: Vec<Usage>,
    /// Whether acquires are refused, because only the disk space is left that is reserved for
    /// releases and expiries.
    pub storage_full: bool,
    /// Whether the disk has too little free space to set that whole reserve aside.
    pub reserve_incomplete: bool,
    /// For how many more milliseconds all grants are refused, after a restore or a loss of log
    /// entries; 0 without such a *grant pause*.
    pub pause_ms: u64,
    /// The signs of a wall clock that is or was wrong.
    pub clock: ClockSigns,
    /// Other voters that answer and could not help to form a quorum, and why.
    pub unhealthy: Vec<(u64, &'static str)>,
    /// The id of a member and the address of a second process that has lately claimed to be that
    /// member, probably from a copy of its data directory.
    pub twin: Option<(u64, String)>,
    /// Whether this node leads.
    pub leading: bool,
    /// How long the oldest waiter has waited, in milliseconds; 0 without one, and on a follower.
    pub oldest_waiter_ms: u64,
    /// The ticket (place in a queue) of the oldest waiter.
    pub oldest_waiter: Option<Arc<Ticket>>,
}

/// The signs of a wall clock that is or was wrong.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ClockSigns {
    /// A jump of this node's wall clock within the last hour.
    pub jump: Option<ClockJump>,
    /// How far the date of the newest record lies in the future, in milliseconds; 0 if it does not.
    pub records_ahead_ms: u64,
    /// By how many milliseconds the cluster's clock was set back, if that was within the last day.
    pub set_back_ms: Option<u64>,
    /// The `--token-floor`, a number that all new tokens exceed, with which to restore an earlier
    /// backup. It is set if `auto` may be too low. That happens if a start has raised the token
    /// counter by the time on a clock that was far ahead.
    pub floor_for_backups: Option<InterimFloor>,
}

impl ClockSigns {
    fn of(table: &LockTable) -> Self {
        /// How long a set-back of the clock is reported. One at night is still seen in the morning.
        const SET_BACK_SHOWN_MS: u64 = 24 * 3_600_000;

        let calendar = table.calendar();
        let clock = runtime::record_clock();
        let shown_since_ms = clock.now().saturating_sub(SET_BACK_SHOWN_MS);
        let floor_for_backups = match TokenJump::of(table) {
            TokenJump::On => table.floor_for_outrun_backups(clock.now()),
            TokenJump::Off => None,
        };
        Self {
            jump: clock.jump(),
            records_ahead_ms: clock.lead_of(calendar.date_of(table.at_ms())),
            set_back_ms: calendar.set_back_since(table.at_ms(), shown_since_ms),
            floor_for_backups,
        }
    }
}

/// A bound and how far it is used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The setting that bounds it.
    pub name: &'static str,
    /// How much is used.
    pub used: u64,
    /// How much there may be.
    pub max: u64,
}

impl Node {
    /// This node's statistics. Not linearizable, so that they are available without a leader.
    pub async fn stats(&self) -> Result<Stats, Failure> {
        let read = |history: &History| Ok((history.oldest_change()?, history.len()?));
        let (oldest_change, records) = self.read_history(read).await?;
        Ok(self.stats_with(oldest_change, records))
    }

    /// As [`Node::stats`], but from memory alone, and so without `oldest_change`.
    #[must_use]
    pub fn stats_in_memory(&self) -> Stats {
        self.stats_with(None, self.inner.metrics.history_records.get() as u64)
    }

    fn stats_with(&self, oldest_change: Option<u64>, records: u64) -> Stats {
        let table = self.table();
        let oldest = self.hub().oldest(&table);
        let oldest_waiter = oldest.and_then(|oldest| table.ticket(oldest.waiter?).cloned());
        let (counts, limits) = (table.counts(), table.limits().clone());
        let (revision, last_token) = (table.revision(), table.last_token());
        let (clients, pause_ms) = (table.clients_total(), table.pause_ms());
        let (clock, pinned_jobs) = (ClockSigns::of(&table), table.used_in_all().jobs);
        drop(table);
        let mut usage = usage(&counts, &limits, last_token);
        let jobs_max = self.inner.leader.job_bounds.count_max;
        usage.push(Usage { name: "jobs_max", used: pinned_jobs, max: jobs_max });
        usage.push(Usage { name: "history_max", used: records, max: limits.history_max });
        let (queued, queue_max) = (self.batcher().queued() as u64, self.batcher().queue_max as u64);
        usage.push(Usage { name: "propose_queue_max", used: queued, max: queue_max });
        if let Some(memory) = self.memory_verdict() {
            usage.push(Usage { name: "memory_max_bytes", used: memory.needed, max: memory.max });
        }
        let storage_full = self.inner.leader.reserve.refuses();
        Stats {
            counts,
            clients,
            revision,
            last_token,
            outside_token: self.inner.leader.token_floor.highest_outside(),
            oldest_change,
            usage,
            storage_full,
            reserve_incomplete: self.inner.leader.reserve.is_incomplete(),
            pause_ms: self.hub().pause_left_ms().unwrap_or(pause_ms).min(pause_ms),
            clock,
            unhealthy: self.inner.cluster.survey.unhealthy(),
            twin: self.inner.replica.identity.twin(),
            oldest_waiter,
            leading: oldest.is_some(),
            oldest_waiter_ms: oldest.map_or(0, |oldest| runtime::ms(oldest.ticket)),
        }
    }
}

fn usage(counts: &Counts, limits: &Limits, last_token: Token) -> Vec<Usage> {
    let one = |name, used, max| Usage { name, used, max };
    // Each waiter will need a grant, and a job blocks its lock like a holder in its at-least time.
    let grants = counts.grants + counts.tickets + counts.blocking_jobs;
    vec![
        one("grants_max", grants as u64, limits.grants_max),
        one("waiters_max", counts.tickets as u64, limits.tickets_max),
        one("leases_max", counts.leases as u64, limits.leases_max),
        one("metadata_max_bytes", counts.metadata_bytes, limits.metadata_bytes_max),
        one("remembered_max", counts.ended as u64, limits.ended_max),
        one("tokens", last_token.0, Token::LIMIT - 1),
    ]
}
