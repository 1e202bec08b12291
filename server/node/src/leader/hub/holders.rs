//! Keeps a [`HolderLimit`] for each domain that has a hold target.
//!
//! Every node feeds these from the entries that it applies, so a new leader knows the holders that
//! it inherits. Only the leader asks them to admit anybody.

use crate::runtime;
use foldhash::HashMap;
use leasehold_core::LockTable;
use leasehold_core::command::{Acquire, EndedHow};
use leasehold_core::outcome::{Event, EventKind};
use leasehold_gate::{HolderLimit, HolderStatus};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// So much of the time before a takeover may have been without a leader.
const ELECTION_MAX: Duration = Duration::from_secs(4);

/// The caller of each method holds the table lock, so no entry is applied meanwhile.
#[derive(Debug, Default)]
pub(crate) struct HolderLimits(Mutex<HashMap<String, Domain>>);

#[derive(Debug)]
struct Domain {
    limit: HolderLimit,
    /// Each of its clones is an acquire that was admitted and is not applied yet.
    admitted: Admitted,
    last_event: Option<Moment>,
}

/// When a grant began or ended. A follower goes by the leader's stamps, because it may apply an entry
/// late.
#[derive(Debug, Clone, Copy)]
struct Moment {
    term: u64,
    stamp_ms: u64,
    applied: Instant,
}

/// Counts an acquire among the holders of its domain until this value is dropped. Without that, each
/// free place would admit all acquires that arrive during one commit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Admitted(Arc<()>);

/// What the limit makes of an acquire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asking {
    /// Its caller gives up at a refusal.
    Once,
    /// Its caller asks again after a refusal.
    Patiently,
    /// It only counts, because its batch was judged as a whole.
    Judged,
}

impl HolderLimits {
    /// Counts the grants and the ends of an applied entry.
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

    /// Admits an acquire that would be granted now, or returns the state that refuses it.
    ///
    /// A caller that already holds a counted lock of the domain is admitted. Refusing its second lock
    /// would waste the place that its first lock has taken.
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
                let unapplied = Arc::strong_count(&admitted.0) as u64 - 1;
                limit.admit(unapplied, asking == Asking::Patiently).map_err(|_| limit.status())?;
            }
            Ok(admitted.clone())
        });
        verdict.transpose()
    }

    /// `None` if the domain has no hold target. Only the leader may ask.
    pub(crate) fn status(&self, table: &LockTable, name: &str) -> Option<HolderStatus> {
        self.with(table, name, |Domain { limit, .. }| {
            limit.advance(runtime::now());
            limit.status()
        })
    }

    /// Call it when this node begins to lead.
    pub(crate) fn take_over(&self) {
        for Domain { limit, last_event, .. } in self.0.lock().values_mut() {
            let idle = last_event.map_or(Duration::ZERO, |event| runtime::since(event.applied));
            limit.follow(idle.saturating_sub(ELECTION_MAX));
            limit.take_over(runtime::now());
        }
    }

    /// Call it after the log has stalled. Releases had to wait then, so the hold times say nothing
    /// about the holders.
    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn forget_domain(&self, name: &str) {
        self.0.lock().remove(name);
    }

    /// Calls `act` if the domain has a hold target. A new target begins with no holders.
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
