//! Slow syncs and shedding on this node in the last five minutes. The alerts share the thresholds.

use super::ring::Ring;
use leasehold_wire::{Concern, Severity};
use std::time::Duration;

const STEP_MS: u64 = 5_000;
const STEPS: usize = 60;
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Below this, one hiccup of an idle node's disk would be more than 1 %.
const SLOW_SYNCS_MIN: u64 = 10;
/// A count and no share: a follower counts refusals, but not successes.
const SHED_MIN: u64 = 100;

#[derive(Default)]
struct Counts {
    syncs: u64,
    slow_syncs: u64,
    shed: u64,
}

#[derive(Default)]
pub(super) struct Strain(Ring<Counts, STEPS>);

impl Strain {
    pub(super) fn count_sync(&mut self, now_ms: u64, took: Duration) {
        let counts = self.0.advance(now_ms / STEP_MS);
        counts.syncs += 1;
        counts.slow_syncs += u64::from(took > SLOW_SYNC);
    }

    pub(super) fn count_shed(&mut self, now_ms: u64) {
        self.0.advance(now_ms / STEP_MS).shed += 1;
    }

    pub(super) fn concerns(&mut self, now_ms: u64) -> Vec<Concern<'static>> {
        self.0.advance(now_ms / STEP_MS);
        let sum = |of: fn(&Counts) -> u64| self.0.newest_first().map(of).sum::<u64>();
        let (syncs, slow, shed) = (sum(|it| it.syncs), sum(|it| it.slow_syncs), sum(|it| it.shed));
        let concern = |code: &'static str, value, threshold, message: String| {
            let (severity, code, message) = (Severity::Warning, code.into(), message.into());
            (value >= threshold).then_some(Concern { severity, code, message, value, threshold })
        };
        let disk = format!(
            "{slow} of this node's {syncs} syncs in the last 5 minutes took over {} ms. Writes \
             wait for a quorum of disks: look for other load on this one.",
            SLOW_SYNC.as_millis()
        );
        let load = format!(
            "This node shed {shed} operations in the last 5 minutes. `/v1/refusals` has the \
             reasons and the clients."
        );
        let disk = concern("fsync_slow", slow, SLOW_SYNCS_MIN.max(syncs / 100 + 1), disk);
        disk.into_iter().chain(concern("shedding", shed, SHED_MIN, load)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(fast: u64, slow: u64, shed: u64, later_ms: u64) -> String {
        let mut strain = Strain::default();
        (0..fast).for_each(|_| strain.count_sync(0, SLOW_SYNC));
        (0..slow).for_each(|_| strain.count_sync(0, 2 * SLOW_SYNC));
        (0..shed).for_each(|_| strain.count_shed(0));
        strain.concerns(later_ms).into_iter().map(|it| it.code).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn concerns_begin_at_their_thresholds_and_last_five_minutes() {
        assert_eq!(codes(0, 9, 99, 0), "");
        assert_eq!(codes(990, 10, 100, 0), "shedding");
        assert_eq!(codes(989, 10, 100, 299_999), "fsync_slow shedding");
        assert_eq!(codes(989, 10, 100, 300_000), "");
    }
}
