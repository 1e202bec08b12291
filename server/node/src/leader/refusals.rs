//! Limits how many refused administrative changes get an audit record, so that they cannot push
//! other records out of the audit log.
//!
//! Each principal (a caller's identity) has a *ration* of records per day. Further refusals are
//! only counted, and the principal's next record of a refusal tells how many were left out.

use leasehold_core::Principal;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The period after which the rations are renewed. At one ration a day, refusals need years to fill
/// an audit log of the default size.
const PERIOD: Duration = Duration::from_secs(24 * 3_600);
/// The most refusals of one principal that are recorded per period. This is enough for a person who
/// tries a few things.
const RATION_MAX: u64 = 20;
/// The audit log must have room for this many rations, so a small audit log makes the ration
/// smaller.
const RATIONS_IN_AUDIT: u64 = 100;
/// All principals together get at most this many rations per period. A limit per principal is not
/// enough, because one credential can stand for any number of principals.
const RATIONS_MAX: u64 = 5;
/// The most principals whose refusals are counted. It equals the most credentials that can exist.
const PRINCIPALS_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Refusals {
    ration: u64,
    since: Instant,
    recorded: u64,
    principals: HashMap<Principal, Tally>,
}

#[derive(Debug, Default)]
struct Tally {
    recorded: u64,
    skipped: u64,
}

impl Refusals {
    pub(crate) fn new(audit_max: u64, now: Instant) -> Self {
        let ration = (audit_max / RATIONS_IN_AUDIT).clamp(1, RATION_MAX);
        Self { ration, since: now, recorded: 0, principals: HashMap::new() }
    }

    /// Counts a refused change by the principal `by`. Returns `None` if it gets no audit record.
    /// Otherwise returns how many of that principal's refusals were left out since its last record.
    pub(crate) fn count(&mut self, by: &Principal, now: Instant) -> Option<u64> {
        if now.saturating_duration_since(self.since) >= PERIOD {
            self.begin_period(now);
        }
        if self.principals.len() >= PRINCIPALS_MAX && !self.principals.contains_key(by) {
            return None;
        }
        let tally = self.principals.entry(by.clone()).or_default();
        if tally.recorded < self.ration && self.recorded < self.ration * RATIONS_MAX {
            tally.recorded += 1;
            self.recorded += 1;
            return Some(std::mem::take(&mut tally.skipped));
        }
        tally.skipped += 1;
        // Warn ever more rarely, so that the refusals do not flood the node's log instead.
        if tally.skipped.is_power_of_two() {
            tracing::warn!(
                principal = %by,
                count = tally.skipped,
                "audit rate limit reached: some refused changes are left out of the audit log"
            );
        }
        None
    }

    fn begin_period(&mut self, now: Instant) {
        self.since = now;
        self.recorded = 0;
        // Keep the principals whose skipped refusals are still to be reported. But clear a full
        // map, which would otherwise keep new principals out for ever.
        let has_room = self.principals.len() < PRINCIPALS_MAX;
        self.principals.retain(|_, tally| has_room && tally.skipped > 0);
        self.principals.values_mut().for_each(|tally| tally.recorded = 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_beyond_a_ration_are_summed_in_the_next_record() {
        let now = Instant::now();
        let mut refusals = Refusals::new(100_000, now);
        let name = |n: u32| Principal::parse(&n.to_string()).expect("a name");
        assert_eq!((0..500).filter_map(|_| refusals.count(&name(0), now)).count(), 20);
        assert_eq!((1..500).filter_map(|n| refusals.count(&name(n), now)).count(), 80);
        assert_eq!(refusals.count(&name(0), now + PERIOD), Some(480));
        assert_eq!(refusals.count(&name(0), now + PERIOD), Some(0));
    }
}
