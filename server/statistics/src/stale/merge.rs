//! Merges the reports of all nodes into one reader's answer.

use super::fair;
use super::notes::{Report, merge_into};
use leasehold_core::{ResourceName, Scope};
use leasehold_wire::api::{StaleHolder, StaleHolders, Time};

/// What a reader asks for, and may see.
#[derive(Debug)]
#[non_exhaustive]
pub struct StaleFilter<'a> {
    pub(crate) scope: &'a Scope,
    /// Only those of this domain.
    pub domain: Option<&'a str>,
    /// Only those of this lock.
    pub resource: Option<&'a str>,
    /// Only those of this client.
    pub client: Option<&'a str>,
    pub(crate) window_ms: u64,
    pub(crate) limit: usize,
}

/// The report of each member, all made at about `now`.
pub(super) struct Collected {
    pub(super) now: Time,
    pub(super) reports: Vec<(u64, Option<Report>)>,
}

impl<'a> StaleFilter<'a> {
    /// The `limit` newest of the scope in the last `window_ms`.
    pub fn new(scope: &'a Scope, window_ms: u64, limit: usize) -> Self {
        Self { scope, domain: None, resource: None, client: None, window_ms, limit }
    }

    fn takes(&self, holder: &StaleHolder) -> bool {
        self.scope.covers(&holder.resource)
            && self.domain.is_none_or(|it| it == ResourceName::domain_of(&holder.resource))
            && self.resource.is_none_or(|it| it == holder.resource)
            && self.client.is_none_or(|it| it == holder.client_id)
    }
}

impl Collected {
    pub(super) fn select(&self, filter: &StaleFilter<'_>) -> StaleHolders {
        let mut answer = StaleHolders::default();
        for (id, report) in &self.reports {
            let Some(report) = report else {
                answer.missing_nodes.push(*id);
                continue;
            };
            if report.now_ms < filter.window_ms {
                answer.started_nodes.push(*id);
            }
            let age_ms = |at_ms: u64| report.now_ms.saturating_sub(at_ms);
            answer.capped |= report.dropped_ms.is_some_and(|ms| age_ms(ms) <= filter.window_ms);
            for holder in report.holders.iter().filter(|it| filter.takes(it)) {
                let mut dated = holder.clone();
                dated.at = Time(self.now.0.saturating_sub(age_ms(holder.at.0)));
                merge_into(&mut answer.items, dated);
            }
        }
        let from = Time(self.now.0.saturating_sub(filter.window_ms));
        answer.items.retain(|it| it.at >= from);
        answer.total = answer.items.len() as u64;
        fair::trim(&mut answer.items, filter.limit);
        answer
    }
}
