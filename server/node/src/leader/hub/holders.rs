//! Keeps a [`HolderLimit`] for each domain that has a hold target. A *domain* is the locks whose
//! names have the same part before the first slash.
//!
//! A *hold target* is a domain's setting for how long a holder may take before its work is too late
//! to be of use. While the domain's holders take longer, for example because their database is
//! slow, the limit admits only as many new holders as finish in time. The rule itself is in the
//! crate `leasehold_gate`. This file gives it the grants, their ends and the time.
//!
//! Every node does that for the log entries that it applies, so a new leader knows the holders that
//! it inherits. Only the leader asks the limits to admit requests. The winners of clients' leader
//! elections are not counted, because they hold their locks indefinitely.

use crate::runtime;
use foldhash::HashMap;
use leasehold_core::LockTable;
use leasehold_core::command::{Acquire, EndedHow};
use leasehold_core::outcome::{Event, EventKind};
use leasehold_gate::{HolderLimit, HolderStatus};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A new leader assumes that the cluster had no leader for up to this long. Holders could not
/// release then, so that time is skipped. Otherwise they would wrongly look slow.
const ELECTION_MAX: Duration = Duration::from_secs(4);

/// The limits by the name of their domain. A method that takes the table is called under the
/// table's lock, so no entry is applied while it runs.
#[derive(Debug, Default)]
pub(crate) struct HolderLimits(Mutex<HashMap<String, Domain>>);

#[derive(Debug)]
struct Domain {
    limit: HolderLimit,
    /// Every acquire that is admitted and not yet applied holds a clone of this. So the reference
    /// count tells their number.
    admitted: Admitted,
    last_event: Option<Moment>,
}

/// When a grant began or ended.
///
/// A follower measures the time between two such events by `stamp_ms`, the leader's wall clock in
/// the log entry, because it may apply an entry late. It compares only stamps of the same `term`,
/// which come from one leader's clock.
#[derive(Debug, Clone, Copy)]
struct Moment {
    term: u64,
    stamp_ms: u64,
    applied: Instant,
}

/// Counts an acquire among the holders of its domain until this value is dropped. Without that,
/// each free place would admit all acquires that arrive during one commit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Admitted(Arc<()>);

/// How an acquire asks for a place among the holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asking {
    /// The caller has no wait or a short one, and gives up if it is refused.
    Once,
    /// The caller has a long wait, and retries if it is refused. It gets a little extra room, or
    /// callers that arrive more often would take every free place.
    WithLongWait,
    /// The acquire is part of a batch that was already admitted as a whole. It is counted, and
    /// never refused.
    Judged,
}

impl HolderLimits {
    /// Counts the grants that an applied log entry has made or ended.
    pub(crate) fn record(&self, table: &LockTable, events: &[Event], term: u64, is_leading: bool) {
        for event in events {
            let (grant, end) = match &event.kind {
                EventKind::Granted { grant, .. } => (grant, None),
                EventKind::Ended(record) => (&record.grant, Some(record)),
                EventKind::DomainChanged { domain } if table.hold_target(domain).is_none() => {
                    self.forget_domain(domain);
                    continue;
                }
                _ => continue,
            };
            if grant.is_elected() {
                continue;
            }
            self.with(table, grant.resource.domain(), |Domain { limit, last_event, .. }| {
                let stamp_ms = end.map_or(grant.granted_at_ms, |end| end.ended_at_ms);
                let applied = runtime::now();
                let before = last_event.replace(Moment { term, stamp_ms, applied });
                if is_leading {
                    limit.advance(applied);
                } else if let Some(before) = before.filter(|before| before.term == term) {
                    limit.follow(Duration::from_millis(stamp_ms.saturating_sub(before.stamp_ms)));
                }
                let Some(end) = end else { return limit.granted(grant.token.0) };
                let held = Duration::from_millis(stamp_ms.saturating_sub(grant.granted_at_ms));
                limit.ended(grant.token.0, (end.how == EndedHow::Released).then_some(held));
            });
        }
    }

    /// Decides on an acquire whose lock is free. Returns the guard that counts it, or `None` if its
    /// domain has no hold target. If the acquire is refused, the error has the figures for the
    /// response.
    ///
    /// A caller that already holds a counted lock of the domain is admitted. Refusing its second
    /// lock would waste the place that its first lock has taken.
    pub(crate) fn admit(
        &self,
        table: &LockTable,
        request: &Acquire,
        asking: Asking,
    ) -> Result<Option<Admitted>, HolderStatus> {
        let name = request.resource.domain();
        let verdict = self.with(table, name, |Domain { limit, admitted, .. }| {
            limit.advance(runtime::now());
            let mut held = request.holding.iter().filter_map(|named| table.grant(named.token));
            let is_inside = held.any(|grant| {
                grant.resource.domain() == name
                    && !grant.is_elected()
                    && limit.counts(grant.token.0)
            });
            if asking != Asking::Judged && !is_inside {
                // One reference is the domain's own.
                let unapplied = Arc::strong_count(&admitted.0) as u64 - 1;
                limit
                    .admit(unapplied, asking == Asking::WithLongWait)
                    .map_err(|_| limit.status())?;
            }
            Ok(admitted.clone())
        });
        verdict.transpose()
    }

    /// The number of a domain's holders and their limit; `None` if it has no hold target. Only the
    /// leader may call this, because it advances the limit by this node's own clock.
    pub(crate) fn status(&self, table: &LockTable, name: &str) -> Option<HolderStatus> {
        self.with(table, name, |Domain { limit, .. }| {
            limit.advance(runtime::now());
            limit.status()
        })
    }

    /// Switches the limits from the stamps in the log to this node's own clock. Call this when the
    /// node begins to lead.
    pub(crate) fn take_over(&self) {
        for Domain { limit, last_event, .. } in self.0.lock().values_mut() {
            let idle = last_event.map_or(Duration::ZERO, |event| runtime::since(event.applied));
            limit.follow(idle.saturating_sub(ELECTION_MAX));
            limit.take_over(runtime::now());
        }
    }

    /// Forgets all counts. Call this after the log has stalled: releases had to wait then, so the
    /// holders would wrongly look slow.
    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn forget_domain(&self, name: &str) {
        self.0.lock().remove(name);
    }

    /// Calls `act` with the domain's limit, if the domain has a hold target. If the target is new
    /// or has changed, the limit starts again with no holders.
    fn with<T>(
        &self,
        table: &LockTable,
        name: &str,
        act: impl FnOnce(&mut Domain) -> T,
    ) -> Option<T> {
        let target = table.hold_target(name)?;
        let mut domains = self.0.lock();
        if domains.get(name).is_none_or(|domain| domain.limit.target() != target) {
            let limit = HolderLimit::new(target, runtime::now());
            domains.insert(
                name.to_owned(),
                Domain { limit, admitted: Admitted::default(), last_event: None },
            );
        }
        domains.get_mut(name).map(act)
    }
}
