//! Times tickets and grants on the monotonic clock, and counts their events. Only metrics read it.

use crate::metrics::LockEvents;
use crate::runtime;
use leasehold_core::outcome::{Event, EventKind};
use leasehold_core::{LockTable, TicketId, Token};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// When each ticket and grant began. Their numbers rise with time, so the first is the oldest.
#[derive(Debug, Default)]
pub(crate) struct Ages {
    tickets: BTreeMap<TicketId, Instant>,
    grants: BTreeMap<Token, Instant>,
}

impl Ages {
    /// Only time stamps tell what began under an earlier leader.
    pub(crate) fn inherit(table: &LockTable) -> Self {
        let (now, now_ms) = (runtime::now(), runtime::wall_clock_ms());
        let instant = |at_ms| {
            now.checked_sub(Duration::from_millis(now_ms.saturating_sub(at_ms))).unwrap_or(now)
        };
        Self {
            tickets: table.tickets().map(|it| (it.id, instant(it.asked_at_ms))).collect(),
            grants: table.grants().map(|it| (it.token, instant(it.granted_at_ms))).collect(),
        }
    }

    /// Records the events of an entry that was proposed at `handed`.
    pub(crate) fn record(&mut self, events: &[Event], handed: Instant, metrics: &LockEvents) {
        let now = runtime::now();
        let age = |began| now.saturating_duration_since(began);
        for event in events {
            match &event.kind {
                EventKind::Queued { ticket, .. } => {
                    self.tickets.insert(*ticket, now);
                }
                EventKind::Left { ticket, how, .. } => {
                    metrics.end_wait(Some(*how), self.tickets.remove(ticket).map(age));
                }
                EventKind::Granted { grant, .. } => {
                    self.grants.insert(grant.token, now);
                    metrics.issued.inc();
                    if let Some(ticket) = grant.ticket {
                        metrics.end_wait(None, self.tickets.remove(&ticket).map(age));
                        metrics.handover.observe(age(handed).as_secs_f64());
                    }
                }
                EventKind::Ended(record) => {
                    metrics.end_grant(record.how, self.grants.remove(&record.grant.token).map(age));
                }
                _ => {}
            }
        }
    }

    pub(crate) fn of_grant(&self, token: Token) -> Option<Duration> {
        self.grants.get(&token).copied().map(runtime::since)
    }

    pub(crate) fn oldest(&self) -> Oldest {
        let age = |began: Option<&Instant>| began.copied().map_or(Duration::ZERO, runtime::since);
        Oldest {
            ticket: age(self.tickets.values().next()),
            grant: age(self.grants.values().next()),
        }
    }
}

/// The highest ages; zero where there is nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Oldest {
    pub(crate) ticket: Duration,
    pub(crate) grant: Duration,
}
