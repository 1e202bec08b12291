//! Measures the ages of tickets and grants on the monotonic clock, and counts their events. The
//! ages serve metrics, reports and the prediction of waits. No deadline depends on them.
//!
//! A *ticket* is a waiter's place in a queue, and a *stamp* is the wall-clock time that a log entry
//! records.

use super::blockers::Blockers;
use super::census::Census;
use crate::metrics::{EndedWait, Ending, LockEvents};
use crate::runtime;
use crate::runtime::dates::date_of;
use leasehold_core::ahead::Ahead;
use leasehold_core::command::EndedHow;
use leasehold_core::outcome::{Event, EventKind, Grant};
use leasehold_core::{LockTable, ResourceName, TicketId, Token};
use leasehold_gate::{Holds, Prediction};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The most tickets, and the most grants, that the search for the oldest looks at. The search holds
/// the table lock, so it must stay short.
const SEARCHED_MAX: usize = 20_000;

/// When each ticket and grant began. Ticket ids and tokens rise with time, so the first entry of
/// each map is the oldest.
///
/// Grants made by earlier leaders are not listed, because copying millions of them would delay a
/// new leader. Their age is computed from their time stamps instead.
#[derive(Debug, Default)]
pub(crate) struct Ages {
    tickets: BTreeMap<TicketId, Instant>,
    /// The tickets of standbys, which wait in a client's leader election. A long wait is normal for
    /// them.
    standbys: BTreeSet<TicketId>,
    grants: BTreeMap<Token, Instant>,
    /// The number of live grants in each domain.
    pub(crate) census: Census,
    takeover: Option<Takeover>,
    /// The recent hold times of locks, from which waits are predicted.
    holds: Holds<ResourceName>,
}

/// The moment at which this node began to lead, on the monotonic clock and on the wall clock. It
/// translates the time stamps of earlier leaders into instants.
#[derive(Debug, Clone, Copy)]
struct Takeover {
    at: Instant,
    at_ms: u64,
}

impl Takeover {
    fn instant_of(self, stamp_ms: u64) -> Instant {
        let earlier = Duration::from_millis(self.at_ms.saturating_sub(date_of(stamp_ms)));
        self.at.checked_sub(earlier).unwrap_or(self.at)
    }
}

impl Ages {
    pub(crate) fn inherit(table: &LockTable) -> Self {
        let takeover = Takeover { at: runtime::now(), at_ms: runtime::wall_clock_ms() };
        let tickets = table.tickets().map(|it| (it.id, takeover.instant_of(it.asked_at_ms)));
        let standbys = table.tickets().filter(|it| it.is_standby()).map(|it| it.id).collect();
        let mut census = Census::default();
        table.grants().for_each(|grant| census.add(grant));
        Self {
            tickets: tickets.collect(),
            standbys,
            census,
            takeover: Some(takeover),
            ..Self::default()
        }
    }

    /// Updates the ages and the metrics from the events of an applied entry. `handed` is when that
    /// entry was handed to Raft. `blockers` tells which client a waiter had to wait for.
    pub(crate) fn record(
        &mut self,
        table: &LockTable,
        events: &[Event],
        handed: Instant,
        blockers: &Blockers,
        metrics: &LockEvents,
    ) {
        let now = runtime::now();
        let age = |began| now.saturating_duration_since(began);
        // The locks that this entry grants to a waiter.
        let handed_over = events.iter().filter_map(|event| match &event.kind {
            EventKind::Granted { grant, .. } => grant.ticket.map(|_| &grant.resource),
            _ => None,
        });
        let handed_over: BTreeSet<_> = handed_over.collect();
        for event in events {
            match &event.kind {
                EventKind::Queued { ticket, .. } => {
                    self.tickets.insert(*ticket, now);
                    if table.ticket(*ticket).is_some_and(|it| it.is_standby()) {
                        self.standbys.insert(*ticket);
                    }
                }
                EventKind::Left { ticket, how, resource, owner } => {
                    let waited = self.tickets.remove(ticket).map(age);
                    metrics.end_wait(Some(*how), waited);
                    if !self.standbys.remove(ticket) {
                        let behind =
                            waited.and_then(|it| blockers.longest(table, resource, it, None));
                        let ended = |waited| EndedWait { waited, outcome: Err(*how), behind };
                        metrics.endings.record(
                            resource,
                            owner,
                            waited.map(ended).map(Ending::Wait),
                        );
                    }
                }
                EventKind::Granted { grant, .. } => {
                    self.grants.insert(grant.token, now);
                    self.census.add(grant);
                    metrics.issued.inc();
                    let Some(ticket) = grant.ticket else { continue };
                    let waited = self.tickets.remove(&ticket).map(age);
                    metrics.end_wait(None, waited);
                    metrics.handover.observe(age(handed).as_secs_f64());
                    if !self.standbys.remove(&ticket) {
                        let notable = waited.filter(|it| *it >= EndedWait::NOTABLE);
                        let behind = notable.and_then(|it| {
                            blockers.longest(table, &grant.resource, it, Some(grant.token))
                        });
                        let ended = |waited| EndedWait { waited, outcome: Ok(grant.token), behind };
                        let ending = waited.map(ended).map(Ending::Wait);
                        metrics.endings.record(&grant.resource, &grant.owner, ending);
                    }
                }
                EventKind::Ended(record) => {
                    let grant = &record.grant;
                    let began = self.grants.remove(&grant.token).or_else(|| self.inherited(grant));
                    self.census.remove(grant);
                    metrics.end_grant(record.how, began.map(age));
                    let ending = match record.how {
                        EndedHow::Expired => {
                            Some(Ending::Expiry(grant.token, began.map(age).unwrap_or_default()))
                        }
                        // The winner of a client's leader election holds indefinitely, so its hold
                        // time would distort the statistics.
                        EndedHow::Released if grant.is_elected() => Some(Ending::Release(None)),
                        EndedHow::Released => Some(Ending::Release(began.map(age))),
                        _ => None,
                    };
                    metrics.endings.record(&grant.resource, &grant.owner, ending);
                    if let Some(held) = began.map(age) {
                        let resource = &grant.resource;
                        self.holds.record(resource, held, || handed_over.contains(resource));
                    }
                }
                _ => {}
            }
        }
    }

    pub(crate) fn standbys(&self) -> usize {
        self.standbys.len()
    }

    /// The time since a ticket was created, which spans all attempts that have waited on it.
    pub(crate) fn of_ticket(&self, ticket: TicketId) -> Option<Duration> {
        self.tickets.get(&ticket).copied().map(runtime::since)
    }

    /// The age of a live grant.
    pub(crate) fn of_grant(&self, grant: &Grant) -> Option<Duration> {
        self.grants.get(&grant.token).copied().or_else(|| self.inherited(grant)).map(runtime::since)
    }

    /// Predicts how long a request would wait for `resource` behind the holders and waiters in
    /// `ahead`, from how long that lock has been held in the past.
    pub(crate) fn predict(
        &self,
        table: &LockTable,
        resource: &ResourceName,
        ahead: Ahead,
    ) -> Option<Prediction> {
        let first = ahead.first.and_then(|token| table.grant(token));
        let held = first.and_then(|grant| self.of_grant(grant)).unwrap_or_default();
        let prediction = self.holds.predict(resource, ahead.holds, held)?;
        Some(prediction.among(ahead.side_by_side))
    }

    /// How long ago this node began to lead; zero if it does not lead.
    pub(crate) fn of_term(&self) -> Duration {
        self.takeover.map_or(Duration::ZERO, |takeover| runtime::since(takeover.at))
    }

    fn inherited(&self, grant: &Grant) -> Option<Instant> {
        self.takeover.map(|takeover| takeover.instant_of(grant.granted_at_ms))
    }

    pub(crate) fn oldest(&self, table: &LockTable) -> Oldest {
        let is_concern = |(id, _): &(&TicketId, _)| {
            let Some(ticket) = table.ticket(**id) else { return true };
            let domain = table.domain(ticket.resource.domain());
            !ticket.is_standby() && domain.is_none_or(|settings| !settings.limits.share.long_waits)
        };
        let oldest = self.tickets.iter().take(SEARCHED_MAX).find(is_concern);
        let grant = table.grants().take(SEARCHED_MAX).find(|grant| !grant.is_elected());
        Oldest {
            waiter: oldest.map(|(id, _)| *id),
            ticket: oldest.map(|(_, began)| runtime::since(*began)).unwrap_or_default(),
            grant: grant.and_then(|grant| self.of_grant(grant)).unwrap_or_default(),
        }
    }
}

/// The ages of the oldest waiter and the oldest grant; zero if there is none.
///
/// Waiters that are expected to wait long are left out: standbys, and those in a domain with the
/// setting `long_waits`. So are the winners of elections, whose old grants would hide a stuck lock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Oldest {
    pub(crate) waiter: Option<TicketId>,
    pub(crate) ticket: Duration,
    pub(crate) grant: Duration,
}
