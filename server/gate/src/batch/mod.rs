//! *Cuts* batches: takes commands out of the queues to form the next entry of the Raft log.
//!
//! A batch takes releases and cancellations first, because they free locks. Background commands
//! such as expiries follow. Last come the *requests* (acquires and new leases), by weighted round
//! robin over their domains.
//!
//! Releases never fill a batch while requests are queued. They leave up to a quarter of the batch
//! to the requests. They leave up to half while new requests are being refused because too many are
//! *in flight* (admitted and not yet applied).
//!
//! Every request waits for the batch before its own, whichever domain has filled that batch. So a
//! *flood*, a domain that asks for more than its share of an overloaded log, is throttled while
//! other domains are active: it earns credit for requests at a fixed rate, and a batch takes only
//! as many as it has credit for. `cost::pace` computes the rate.
//!
//! A *probe* is a batch that is kept small in order to measure the log's *fixed cost*, the time
//! that a batch takes whatever its size (see `sizing`).

mod draft;
mod settle;
mod sizing;

use crate::cost::{STALE_AFTER, size};
use crate::domains::{InFlightByDomain, Pick, Queued, Standing};
use crate::types::{Budget, Cut, Refusal, Work};
use crate::{Gate, InFlightBatch};
use draft::Draft;
use std::time::{Duration, Instant};

/// The maximum number of background commands in a batch while no client's command is queued.
/// Otherwise a batch takes only one, because each can end many leases, which would delay the
/// clients.
const BACKGROUND_MAX: usize = 8;
/// A domain's queue is trimmed only when it exceeds this multiple of the domain's limit. The limit
/// fluctuates, and that alone must not refuse requests that were already admitted.
const TRIM_FACTOR: usize = 2;
/// The shortest pause until the next cut while only throttled requests are queued. Without it, a
/// rounding error could make the caller spin.
const REST_SECONDS_MIN: f64 = 1e-5;
/// The longest pause until the next cut while only throttled requests are queued, so that a wrong
/// estimate cannot stop a flooding domain altogether.
const REST_SECONDS_MAX: f64 = 1.0;

impl<T: Work> Gate<T> {
    /// Takes the next batch out of the queues. The caller must answer the refused requests, and
    /// must pass a batch that is not empty to [`Gate::settle`] when it has ended.
    pub fn cut(&mut self, now: Instant) -> Cut<T> {
        // Update which domains flood: by their measured demand, and by a sudden growth of a queue.
        self.review(now);
        self.notice_onset(now);
        let mut refused = self.trim_queues(now);

        let is_probe = self.is_probe_due();
        let mut draft = Draft::new(self.batch_limits(is_probe, now));
        let mut commands = self.take_releases_and_background(&mut draft);
        if is_probe {
            // A probe takes a flood's request only if it could otherwise be empty.
            let needed = usize::from(commands.is_empty());
            draft.limits.flood_requests = draft.limits.flood_requests.min(needed);
        }
        let mut late = Vec::new();
        let in_flight = self.take_requests(&mut draft, &mut commands, &mut late, now);
        self.spend_flood_credit(draft.flood_requests);
        refused.extend(self.refuse_late(late, now));

        self.ready_at = self.next_cut_at(&draft, now);
        if !commands.is_empty() {
            self.record_in_flight(&draft, in_flight, is_probe, now);
        }
        Cut { number: self.batches, commands, refused }
    }

    /// Refuses the newest queued requests of each domain whose limit has fallen far below the
    /// length of its queue. Otherwise, when the disk becomes ten times slower, the requests of the
    /// first second would occupy it for the next ten.
    fn trim_queues(&mut self, now: Instant) -> Vec<(T, Refusal)> {
        let mut refused = Vec::new();
        if !self.is_limiting(now)
            || self.domains.queued() <= TRIM_FACTOR * self.limit(self.pace(true), now)
        {
            return refused;
        }
        for name in self.domains.waiting() {
            let standing = self.domains.standing(&name, None);
            let room = self.room(standing, now);
            if standing.queued > TRIM_FACTOR * room {
                let trimmed = self.domains.trim(&name, room);
                let standing = self.domains.standing(&name, None);
                let refusal = self.refuse(self.budget_of(&name), standing, now);
                refused.extend(refuse_all(trimmed, refusal));
            }
        }
        refused
    }

    fn take_releases_and_background(&mut self, draft: &mut Draft) -> Vec<T> {
        let clients_wait = self.queued() > self.background.len();
        let background_max = if clients_wait { 1 } else { BACKGROUND_MAX };
        // Background commands get their room first, so that releases cannot starve them.
        let background = draft.take_from(&mut self.background, background_max);
        let mut commands = draft.take_from(&mut self.releases, draft.limits.releases);
        self.releases_cut += commands.len() as u64;
        commands.extend(background);
        commands
    }

    /// Moves queued requests to `commands`, or to `late` if the batch would be applied after their
    /// deadline. Returns how many it has moved to `commands` for each domain.
    fn take_requests(
        &mut self,
        draft: &mut Draft,
        commands: &mut Vec<T>,
        late: &mut Vec<T>,
        now: Instant,
    ) -> InFlightByDomain {
        let applied_at = now + self.expected_time(draft, now);
        let releases_cut = self.releases_cut;
        let pick = |request: &Queued<T>, is_flood: bool| {
            if request.deadline.is_some_and(|deadline| deadline <= applied_at) {
                Pick::Refuse
            } else if request.releases_before > releases_cut {
                // The request must follow a release that is still queued.
                Pick::Skip
            } else {
                draft.offer(request, is_flood, now)
            }
        };
        self.domains.cut(pick, commands, late)
    }

    /// Estimates how long the batch will take once it has its requests. Requests are refused on
    /// this estimate, so it errs on the short side, and is zero if the log has not been measured
    /// recently.
    fn expected_time(&self, draft: &Draft, now: Instant) -> Duration {
        if now.saturating_duration_since(self.last.at) >= STALE_AFTER {
            return Duration::ZERO;
        }
        // Assume the fewest requests: if all belong to floods, the batch takes only this many.
        let if_all_flood = draft.limits.flood_requests.max(1);
        let requests = self.domains.queued().min(draft.limits.requests).min(if_all_flood);
        let seconds = self.cost.trusted().estimate_capped(size(requests, draft.others));
        Duration::from_secs_f64(seconds + self.round_trip.as_secs_f64())
    }

    fn refuse_late(&mut self, late: Vec<T>, now: Instant) -> Vec<(T, Refusal)> {
        if late.is_empty() {
            return Vec::new();
        }
        // The requests may belong to several domains, so the refusal's figures are computed for a
        // domain that has nothing queued.
        let standing = Standing { part: 1.0, ..Standing::default() };
        refuse_all(late, self.refuse(Budget::Deadline, standing, now))
    }

    /// When there is work for another batch. `None` if the queues are empty.
    fn next_cut_at(&self, draft: &Draft, now: Instant) -> Option<Instant> {
        let others_wait = self.queued() > self.domains.queued();
        if draft.is_full || others_wait {
            return Some(now);
        }
        if self.domains.queued() == 0 {
            return None;
        }
        // Only requests of throttled domains are left. The next cut is due when they have earned
        // the credit for one request.
        let rest = (1.0 - self.flood_credit) / self.pace(true).rate();
        Some(now + Duration::from_secs_f64(rest.clamp(REST_SECONDS_MIN, REST_SECONDS_MAX)))
    }

    fn record_in_flight(
        &mut self,
        draft: &Draft,
        in_flight: InFlightByDomain,
        is_probe: bool,
        now: Instant,
    ) {
        self.batches += 1;
        self.probes = if is_probe { self.probes + 1 } else { 0 };
        self.in_flight_batches.push_back(InFlightBatch {
            number: self.batches,
            cut: now,
            round_trip: self.round_trip,
            size: size(draft.requests, draft.others),
            in_flight,
            waited: draft.mean_wait_seconds(),
            left_behind: self.domains.queued() > 0,
            is_probe,
        });
    }
}

/// Pairs requests that were taken out of their queue with a refusal.
fn refuse_all<T>(requests: Vec<T>, mut refusal: Refusal) -> Vec<(T, Refusal)> {
    refusal.was_queued = true;
    requests.into_iter().map(|work| (work, refusal.clone())).collect()
}
