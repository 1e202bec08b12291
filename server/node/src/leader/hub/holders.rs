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
use std::time::Duration;

/// The caller of each method holds the table lock, so no entry is applied meanwhile.
#[derive(Debug, Default)]
pub(crate) struct HolderLimits(Mutex<HashMap<String, Domain>>);

#[derive(Debug)]
struct Domain {
    limit: HolderLimit,
    /// Each of its clones is an acquire that was admitted and is not applied yet.
    admitted: Admitted,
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
    pub(crate) fn record(&self, table: &LockTable, events: &[Event], is_leading: bool) {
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
            self.with(table, grant.resource.domain(), is_leading, |domain| match end {
                _ if grant.is_elected() => {}
                None => domain.limit.granted(grant.token.0),
                Some(end) => {
                    let held_ms = end.ended_at_ms.saturating_sub(grant.granted_at_ms);
                    let is_released = end.how == EndedHow::Released;
                    let released_after = is_released.then(|| Duration::from_millis(held_ms));
                    domain.limit.ended(grant.token.0, released_after);
                }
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
        let verdict = self.with(table, name, true, |Domain { limit, admitted }| {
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

    /// `None` if the domain has no hold target.
    pub(crate) fn status(&self, table: &LockTable, name: &str) -> Option<HolderStatus> {
        self.with(table, name, true, |domain| domain.limit.status())
    }

    /// Call it when this node begins to lead.
    pub(crate) fn take_over(&self) {
        for Domain { limit, .. } in self.0.lock().values_mut() {
            limit.advance_over_gap(runtime::now());
            limit.take_over();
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
        is_leading: bool,
        act: impl FnOnce(&mut Domain) -> T,
    ) -> Option<T> {
        let target = table.hold_target(name)?;
        let mut domains = self.0.lock();
        let now = runtime::now();
        if domains.get(name).is_none_or(|domain| domain.limit.target() != target) {
            let limit = HolderLimit::new(target, now);
            domains.insert(name.to_owned(), Domain { limit, admitted: Admitted::default() });
        }
        let domain = domains.get_mut(name)?;
        if is_leading {
            domain.limit.advance(now);
        } else {
            domain.limit.advance_over_gap(now);
        }
        Some(act(domain))
    }
}
