//! The node in numbers, and how far each bound is used up.

use crate::answer::Failure;
use crate::node::Node;
use crate::runtime::{self, record_clock::ClockJump};
use crate::storage::history::History;
use leasehold_core::row::Ticket;
use leasehold_core::view::Counts;
use leasehold_core::{Limits, Token};
use std::sync::Arc;

/// The node in numbers.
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
    /// The highest token that storage or a token floor is known to have; 0 if none is known.
    pub outside_token: u64,
    /// The oldest revision that a watcher can still read.
    pub oldest_change: Option<u64>,
    /// Every bound.
    pub usage: Vec<Usage>,
    /// The disk has only its reserve left.
    pub storage_full: bool,
    /// Too little space is free to fill the reserve.
    pub reserve_incomplete: bool,
    /// For how long a grant pause refuses all grants, in milliseconds.
    pub pause_ms: u64,
    /// A jump of this node's wall clock within the last hour.
    pub clock_jump: Option<ClockJump>,
    /// How far the newest time stamp lies in the future, in milliseconds; 0 if it does not.
    pub stamps_ahead_ms: u64,
    /// Other voters that answer and could not help to form a quorum, and why.
    pub unhealthy: Vec<(u64, &'static str)>,
    /// A member as which a second process has called lately, and the address of that process.
    pub twin: Option<(u64, String)>,
    /// Whether this node leads.
    pub leading: bool,
    /// The age of the oldest ticket in milliseconds; 0 without one, and on a follower.
    pub oldest_waiter_ms: u64,
    /// That ticket.
    pub oldest_waiter: Option<Arc<Ticket>>,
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
        let (clock_jump, stamps_ahead_ms) = {
            let mut clock = runtime::record_clock();
            clock.set_newest_stamp(table.at_ms());
            (clock.jump(), clock.stamps_ahead())
        };
        drop(table);
        let mut usage = usage(&counts, &limits, last_token);
        usage.push(Usage { name: "history_max", used: records, max: limits.history_max });
        let (queued, queue_max) = (self.batcher().queued() as u64, self.batcher().queue_max as u64);
        usage.push(Usage { name: "propose_queue_max", used: queued, max: queue_max });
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
            clock_jump,
            stamps_ahead_ms,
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
    vec![
        // Each waiter will need a grant, so both count.
        one("grants_max", (counts.grants + counts.tickets) as u64, limits.grants_max),
        one("waiters_max", counts.tickets as u64, limits.tickets_max),
        one("leases_max", counts.leases as u64, limits.leases_max),
        one("metadata_max_bytes", counts.metadata_bytes, limits.metadata_bytes_max),
        one("remembered_max", counts.ended as u64, limits.ended_max),
        one("tokens", last_token.0, Token::LIMIT - 1),
    ]
}
