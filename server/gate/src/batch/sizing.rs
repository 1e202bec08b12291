//! Decides how many commands of each kind the next batch of the Raft log may take.
//!
//! The total is at most [`crate::Settings::batch_max`]. Within that, a batch takes as many
//! *requests* (acquires and new leases) and releases as fit into a time budget, which [`Pace`]
//! computes from the *cost model*: a batch takes a fixed time, plus a time for each command. Three
//! rules adjust this:
//!
//! - Part of the batch is reserved for requests, so that releases cannot starve them.
//! - A *flood*, a domain that asks for more than its share of an overloaded log, is throttled by a
//!   token bucket while other domains are active.
//! - A *probe* is a batch that is kept small on purpose, as in BBR's ProbeRTT. If all batches had
//!   the same size, the cost model could not tell the fixed cost of a batch from the cost of a
//!   command.

use super::draft::Limits;
use crate::cost::{COMMANDS_PER_REQUEST, NeighbourClass, Pace};
use crate::{Gate, STRETCH};
use std::time::Instant;

/// The maximum number of probes in a row. The first probe may still carry the releases that follow
/// a large batch. The second is really small, so a third would show nothing new.
const PROBES_MAX: u32 = 2;
/// Up to this many queued requests can be a coincidence, and never count as the start of a flood.
const HARMLESS_BURST: usize = 8;
/// A quarter of a batch is reserved for queued requests, or a mass of releases would starve them.
const RESERVE_DIVISOR: usize = 4;
/// While requests are being refused at the *limit* on admitted requests, requests and releases get
/// half of a batch each. Otherwise full batches of each kind would alternate, and some requests
/// would wait twice as long.
const RESERVE_DIVISOR_AT_LIMIT: usize = 2;

impl<T> Gate<T> {
    /// Marks a domain as a flood as soon as its queue jumps. The periodic review of demand would
    /// find the flood only after its first long batches had delayed the other domains.
    pub(super) fn notice_onset(&mut self, now: Instant) {
        let model = self.cost.trusted();
        let beside_non_flooding =
            Pace::new(model, &self.settings, Some(NeighbourClass::NonFlooding)).allowed;
        // A queue is harmless if it fits into one of the short batches that a flood would get, and
        // is no larger than a batch that was measured.
        let harmless = (beside_non_flooding.min(model.largest) as usize).max(HARMLESS_BURST);
        self.domains.notice_onset(harmless, self.pace(false).rate(), model, now);
    }

    /// Whether the next batch should be a probe. A probe costs throughput, so one is sent only if
    /// the cost model needs it and refusals are likely: the last batch was slow, or left requests
    /// behind.
    pub(super) fn is_probe_due(&self) -> bool {
        // A request waits for two batches: the one in flight and its own.
        let is_slow = 2.0 * self.last.took > self.settings.delay_max.as_secs_f64();
        (is_slow || self.last.left_behind) && self.probes < PROBES_MAX && self.cost.needs_probe()
    }

    pub(super) fn batch_limits(&mut self, is_probe: bool, now: Instant) -> Limits {
        let pace = Pace::new(self.cost.latest(), &self.settings, None);
        // A flood makes batches longer, so more commands of the other domains, its *neighbours*,
        // arrive during each. Leave room for them.
        let stretch = if self.domains.has_neighbours() { STRETCH } else { 1 };
        let has_just_refused = self.limited_at.is_some_and(|at| at >= self.last.cut);
        let is_at_limit = has_just_refused && self.is_limiting(now);

        // A probe has a single command. But while floods are throttled, it leaves out only the
        // floods' requests, so that the other domains do not wait for it.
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

    /// Refills the token bucket of the throttled domains, and returns how many whole requests it
    /// allows. There is no limit while no domain is throttled.
    fn earn_flood_credit(&mut self, now: Instant) -> usize {
        let elapsed = now.saturating_duration_since(self.flood_credited_at);
        self.flood_credited_at = now;
        if self.domains.throttled_for().is_none() {
            return usize::MAX;
        }
        let pace = self.pace(true);
        let earned = elapsed.as_secs_f64() * pace.rate();
        // Small batches say little about the cost of large ones. So one refill is at most the size
        // of the largest measured batch, and batches grow in steps.
        let proven = self.cost.trusted().largest.max(HARMLESS_BURST as f64);
        self.flood_credit += earned.min(pace.requests.clamp(1.0, proven));
        self.flood_credit as usize
    }

    /// Takes a batch's requests out of the token bucket. At most one request is carried over, so
    /// that a flood cannot save up for a long batch.
    pub(super) fn spend_flood_credit(&mut self, requests: usize) {
        self.flood_credit = (self.flood_credit - requests as f64).clamp(0.0, 1.0);
    }
}
