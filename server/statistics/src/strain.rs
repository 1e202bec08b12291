//! The concerns about this node's last five minutes. The alerts share the thresholds.

use crate::health;
use crate::histogram::Histogram;
use crate::journal::entry::{Entry, Kind};
use leasehold_wire::api::{About, Concern, Severity};
use std::collections::HashMap;
use std::time::Duration;

const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Below this, one hiccup of an idle node's disk would be more than 1 %.
const SLOW_SYNCS_MIN: u64 = 10;
/// So many expiries are a concern, if they are also over a twentieth of the grants that end.
const EXPIRIES_MIN: u64 = 10;

/// A view of the recorder's memory.
#[derive(Default)]
pub(crate) struct Strain<'a> {
    pub(crate) entries: Vec<&'a Entry>,
    pub(crate) syncs: Histogram,
    pub(crate) expired: u64,
    pub(crate) released: u64,
}

impl Strain<'_> {
    pub(crate) fn concerns(&self) -> Vec<Concern<'static>> {
        let shedding = health::shedding(self.entries.iter().copied());
        [self.slow_disk(), self.expiries(), shedding].into_iter().flatten().collect()
    }

    /// The newest expiry of the client that has most.
    fn typical_expiry(&self) -> Option<&Entry> {
        let is_named_expiry = |entry: &&Entry| entry.kind == Kind::Expiry && !entry.is_others();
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
        let message = format!(
            "{slow} of this node's {syncs} syncs in the last 5 minutes took over {} ms to flush \
             the Raft log to disk. Every write waits until a quorum has it on disk: look for \
             other load on this node's disk.",
            SLOW_SYNC.as_millis()
        );
        Some(Concern::new(Severity::Warning, "fsync_slow", message, slow, threshold))
    }

    fn expiries(&self) -> Option<Concern<'static>> {
        let expired = self.expired;
        let ended = expired + self.released;
        let threshold = Some(EXPIRIES_MIN.max(ended / 20 + 1)).filter(|min| expired >= *min)?;
        let example = self.typical_expiry()?;
        let resource = example.resource()?.to_string();
        let client = example.client()?.to_string();
        let message = format!(
            "{expired} of {ended} grants expired in the last 5 minutes. Recently the client \
             `{client}` lost the most grants, such as the lock `{resource}`. A holder that \
             neither renews nor releases has crashed, or keeps working without its lock."
        );
        let about = About { resource: Some(resource), client_id: Some(client), ..About::default() };
        Some(
            Concern::new(Severity::Warning, "expiries", message, expired, threshold)
                .about(about)
                .see("leasehold grants --how expired"),
        )
    }
}
