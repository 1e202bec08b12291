//! Slow syncs and expiries on this node in the last five minutes. The alerts share the thresholds.

use super::refusal::Subject;
use super::ring::Ring;
use leasehold_wire::api::{About, Concern, Severity};
use std::collections::VecDeque;
use std::time::Duration;

const STEP_MS: u64 = 5_000;
const STEPS: usize = 60;
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Below this, one hiccup of an idle node's disk would be more than 1 %.
const SLOW_SYNCS_MIN: u64 = 10;
/// So many expiries are a concern, if they are also over a twentieth of the grants that end.
const EXPIRIES_MIN: u64 = 10;
/// A concern names the most frequent among so many.
const EXAMPLES: usize = 64;

#[derive(Default)]
struct Counts {
    syncs: u64,
    slow_syncs: u64,
    expired: u64,
    released: u64,
}

#[derive(Default)]
pub(crate) struct Strain {
    counts: Ring<Counts, STEPS>,
    expired: VecDeque<Subject>,
}

/// The newest example of the most frequent client.
fn most_frequent(examples: &VecDeque<Subject>) -> Option<&Subject> {
    let count = |one: &Subject| examples.iter().filter(|other| other.client == one.client).count();
    examples.iter().rev().max_by_key(|one| count(one))
}

impl Strain {
    pub(crate) fn count_sync(&mut self, now_ms: u64, took: Duration) {
        let counts = self.counts.advance(now_ms / STEP_MS);
        counts.syncs += 1;
        counts.slow_syncs += u64::from(took > SLOW_SYNC);
    }

    pub(crate) fn count_expiry(&mut self, now_ms: u64, subject: Subject) {
        self.counts.advance(now_ms / STEP_MS).expired += 1;
        self.expired.truncate(EXAMPLES - 1);
        self.expired.push_front(subject);
    }

    pub(crate) fn count_releases(&mut self, now_ms: u64, count: u64) {
        self.counts.advance(now_ms / STEP_MS).released += count;
    }

    pub(crate) fn concerns(&mut self, now_ms: u64) -> Vec<Concern<'static>> {
        self.counts.advance(now_ms / STEP_MS);
        let all = [self.slow_disk(), self.expiries()];
        all.into_iter().flatten().collect()
    }

    fn sum(&self, of: fn(&Counts) -> u64) -> u64 {
        self.counts.newest_first().map(of).sum()
    }

    fn slow_disk(&self) -> Option<Concern<'static>> {
        let (syncs, slow) = (self.sum(|it| it.syncs), self.sum(|it| it.slow_syncs));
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
        let expired = self.sum(|it| it.expired);
        let ended = expired + self.sum(|it| it.released);
        let threshold = Some(EXPIRIES_MIN.max(ended / 20 + 1)).filter(|min| expired >= *min)?;
        let Subject { resource, client } = most_frequent(&self.expired)?;
        let (resource, client) = (resource.as_ref()?.to_string(), client.as_ref()?.to_string());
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

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(fast: u64, slow: u64, later_ms: u64) -> String {
        let mut strain = Strain::default();
        (0..fast).for_each(|_| strain.count_sync(0, SLOW_SYNC));
        (0..slow).for_each(|_| strain.count_sync(0, 2 * SLOW_SYNC));
        strain.concerns(later_ms).into_iter().map(|it| it.code).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn expiries_are_a_concern_above_a_twentieth_and_name_the_most_frequent_client() {
        for (released, named) in [(189, Some("slow")), (190, None)] {
            let mut strain = Strain::default();
            for client in ["other", "slow", "slow", "slow", "slow", "slow", "slow", "a", "b", "c"] {
                let body = format!(r#"{{"resource":"r","client_id":"{client}"}}"#);
                strain.count_expiry(0, Subject::all_in(body.as_bytes()).remove(0));
            }
            strain.count_releases(0, released);
            let concern = strain.concerns(0).pop();
            assert_eq!(concern.and_then(|it| it.about.client_id).as_deref(), named);
        }
    }

    #[test]
    fn concerns_begin_at_their_thresholds_and_last_five_minutes() {
        assert_eq!(codes(0, 9, 0), "");
        assert_eq!(codes(990, 10, 0), "");
        assert_eq!(codes(989, 10, 299_999), "fsync_slow");
        assert_eq!(codes(989, 10, 300_000), "");
    }
}
