//! Decides how many commands of each kind the next batch may take.
//!
//! The upper bound is [`crate::Settings::batch_max`].

use super::draft::Limits;
use crate::cost::{COMMANDS_PER_REQUEST, NeighbourClass, Pace};
use crate::{Gate, STRETCH};
use std::time::Instant;

/// The first probe may still carry the releases of a large batch. The second does not, so a third would
/// teach nothing.
const PROBES_MAX: u32 = 2;
/// So many requests at once may be chance, and never count as the start of a flood.
const HARMLESS_BURST: usize = 8;
/// A quarter of a batch is reserved for requests, or a flood of releases would starve them.
const RESERVE_DIVISOR: usize = 4;
/// At the limit, requests and their releases get half each. Otherwise full batches of each kind would
/// alternate, and some requests would wait twice as long.
const RESERVE_DIVISOR_AT_LIMIT: usize = 2;

impl<T> Gate<T> {
    /// Marks new floods. The periodic review would find one only after its first long batches.
    pub(super) fn notice_onset(&mut self, now: Instant) {
        let model = self.cost.trusted();
        let beside_non_flooding =
            Pace::new(model, &self.settings, Some(NeighbourClass::NonFlooding)).allowed;
        let harmless = (beside_non_flooding.min(model.largest) as usize).max(HARMLESS_BURST);
        self.domains.notice_onset(harmless, self.pace(false).rate(), model, now);
    }

    /// A *probe* is a small batch that tells the fixed cost from that of a command, as in BBR's
    /// ProbeRTT. It costs throughput, so it is sent only when refusals are near.
    pub(super) fn is_probe_due(&self) -> bool {
        // A request waits for two batches: the one in flight and its own.
        let is_slow = 2.0 * self.last.took > self.settings.delay_max.as_secs_f64();
        (is_slow || self.last.left_behind) && self.probes < PROBES_MAX && self.cost.needs_probe()
    }

    pub(super) fn batch_limits(&mut self, is_probe: bool, now: Instant) -> Limits {
        let pace = Pace::new(self.cost.latest(), &self.settings, None);
        let stretch = if self.domains.has_neighbours() { STRETCH } else { 1 };
        let has_just_refused = self.limited_at.is_some_and(|at| at >= self.last.cut);
        let is_at_limit = has_just_refused && self.is_limiting(now);

        // Beside non-flooding domains, a probe leaves out only the floods.
        let is_single = is_probe && self.domains.throttled_for().is_none();
        let commands = if is_single { 1 } else { self.settings.batch_max };

        let divisor = if is_at_limit { RESERVE_DIVISOR_AT_LIMIT } else { RESERVE_DIVISOR };
        let reserved = self.domains.queued().min(commands / divisor);
        let releases_in_budget = (COMMANDS_PER_REQUEST * pace.allowed) as usize;
        let releases = releases_in_budget.saturating_mul(stretch).clamp(1, commands - reserved);

        let requests_in_budget = if is_at_limit { pace.requests } else { pace.allowed };
        let requests = (requests_in_budget as usize).max(1);
        let flood_requests = self.earn_flood_credit(now).min(requests);
        Limits { commands, releases, requests: requests.saturating_mul(stretch), flood_requests }
    }

    /// Fills the floods' token bucket at their rate, and returns the whole requests in it.
    fn earn_flood_credit(&mut self, now: Instant) -> usize {
        let elapsed = now.saturating_duration_since(self.flood_credited_at);
        self.flood_credited_at = now;
        if self.domains.throttled_for().is_none() {
            return usize::MAX;
        }
        let pace = self.pace(true);
        let earned = elapsed.as_secs_f64() * pace.rate();
        // Small batches say little about the cost of large ones, so the size grows in steps.
        let proven = self.cost.trusted().largest.max(HARMLESS_BURST as f64);
        self.flood_credit += earned.min(pace.requests.clamp(1.0, proven));
        self.flood_credit as usize
    }

    /// At most one request is carried over, so that a flood cannot save up for a long batch.
    pub(super) fn spend_flood_credit(&mut self, requests: usize) {
        self.flood_credit = (self.flood_credit - requests as f64).clamp(0.0, 1.0);
    }
}
