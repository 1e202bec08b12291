//! The concerns (warnings for an operator) about the strain on this node in the last five minutes:
//! a slow disk, many expired grants, and many requests that were refused because of load. The
//! Prometheus alerts use the same thresholds.

use crate::health;
use crate::histogram::Histogram;
use crate::journal::entry::{Entry, Event};
use leasehold_wire::api::{About, Concern, Severity};
use std::collections::HashMap;
use std::time::Duration;

/// A sync of the Raft log is slow if it takes longer than this.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Slow syncs are a concern if they are over 1 % of all syncs, and at least this many. Without the
/// minimum, one slow sync on a nearly idle node would raise the concern.
const SLOW_SYNCS_MIN: u64 = 10;
/// Expiries are a concern if they are over 5 % of the grants that end, and at least this many.
const EXPIRIES_MIN: u64 = 10;

/// What this node has recorded in the last five minutes.
#[derive(Default)]
pub(crate) struct Strain<'a> {
    /// The notable events, such as refusals and expiries.
    pub(crate) entries: Vec<&'a Entry>,
    /// The durations of the syncs of the Raft log.
    pub(crate) syncs: Histogram,
    pub(crate) expired: u64,
    pub(crate) released: u64,
}

impl Strain<'_> {
    pub(crate) fn concerns(&self) -> Vec<Concern<'static>> {
        let shedding = health::shedding(self.entries.iter().copied());
        [self.slow_disk(), self.expiries(), shedding].into_iter().flatten().collect()
    }

    /// The newest expiry of the client that has had the most expiries. Entries that only count
    /// events, without naming a lock or client (`is_counting`), are skipped.
    fn typical_expiry(&self) -> Option<&Entry> {
        let is_named_expiry = |entry: &&Entry| entry.event == Event::Expiry && !entry.is_counting();
        let expiries = self.entries.iter().copied().filter(is_named_expiry);
        let mut counts = HashMap::new();
        for entry in expiries.clone() {
            *counts.entry(entry.client()).or_insert(0) += entry.count;
        }
        expiries.max_by_key(|entry| (counts[&entry.client()], entry.until_ms))
    }

    fn slow_disk(&self) -> Option<Concern<'static>> {
        let syncs = self.syncs.count();
        let slow = self.syncs.count_above(SLOW_SYNC);
        let threshold = Some(SLOW_SYNCS_MIN.max(syncs / 100 + 1)).filter(|min| slow >= *min)?;
        let finding = format!(
            "{slow} of this node's {syncs} syncs in the last 5 minutes took over {} ms to flush \
             the Raft log to disk.",
            SLOW_SYNC.as_millis()
        );
        let advice = "Every write waits until a quorum has it on disk: look for other load on this \
            node's disk.";
        Some(Concern::new(Severity::Warning, "fsync_slow", finding, slow, threshold).advise(advice))
    }

    fn expiries(&self) -> Option<Concern<'static>> {
        let expired = self.expired;
        let ended = expired + self.released;
        let threshold = Some(EXPIRIES_MIN.max(ended / 20 + 1)).filter(|min| expired >= *min)?;
        let example = self.typical_expiry()?;
        let resource = example.resource()?.to_string();
        let client = example.client()?.to_string();
        let finding = format!(
            "Of the {ended} grants that ended under one leader in the last 5 minutes, {expired} \
             expired. Recently the client `{client}` lost the most grants, such as the lock \
             `{resource}`."
        );
        let advice = "A holder that neither renews nor releases has crashed, or keeps working \
            without its lock.";
        let about = About { resource: Some(resource), client_id: Some(client), ..About::default() };
        Some(
            Concern::new(Severity::Warning, "expiries", finding, expired, threshold)
                .advise(advice)
                .about(about)
                .see("leasehold grants --how expired"),
        )
    }
}
