//! Admits a command to its queue, or refuses it.

use crate::cost::size;
use crate::domains::Standing;
use crate::types::{Budget, Class, Place, Refusal, Request};
use crate::{Gate, STRETCH};
use std::time::{Duration, Instant};

/// How long a request that can only queue waits for a batch to join.
const BATCH_WAIT: Duration = Duration::from_millis(1);
/// A client that comes back sooner only adds to the overload.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

impl<T> Gate<T> {
    /// Queues a command that is not a request. Only its own kind can crowd it out.
    pub fn push(&mut self, class: Class, work: T, now: Instant) -> Result<(), Refusal> {
        let (queue, max) = match class {
            Class::Release => (&mut self.releases, 2 * self.settings.queue_max),
            Class::Background => (&mut self.background, self.settings.queue_max),
        };
        let queue_length = queue.len();
        if queue_length >= max {
            self.refused_at = Some(now);
            let (budget, retry_after) = (Budget::Limit, Duration::from_secs(1));
            return Err(Refusal { budget, max, queue_length, retry_after, was_queued: false });
        }
        queue.push_back(work);
        self.wake_by(now);
        Ok(())
    }

    /// Queues a request, unless it is over the limit.
    pub fn offer(
        &mut self,
        request: &Request<'_>,
        work: T,
        now: Instant,
    ) -> Result<Place, Refusal> {
        self.check(request, now)?;
        self.wake_by(if request.can_only_queue { now + BATCH_WAIT } else { now });
        let releases_before =
            if request.after_releases { self.releases_cut + self.releases.len() as u64 } else { 0 };
        Ok(self.domains.push(request, work, releases_before, now))
    }

    /// Refuses what [`Gate::offer`] would refuse now, so that no work is spent on it.
    pub fn check(&mut self, request: &Request<'_>, now: Instant) -> Result<(), Refusal> {
        self.review(now);
        let standing = self.domains.standing(request.domain, Some(request.share));
        let beyond = if request.exempt { self.settings.batch_max } else { 0 };
        let is_full = self.domains.queued() >= 2 * self.settings.queue_max
            || standing.in_flight >= self.room(standing, now) + beyond;
        let budget = if is_full {
            self.limited_at = Some(now);
            self.budget_of(request.domain)
        } else if request.deadline.is_some_and(|at| at <= self.applied_by(standing, now)) {
            Budget::Deadline
        } else {
            return Ok(());
        };
        self.domains.count(request, now);
        Err(self.refuse(budget, standing, now))
    }

    /// As [`Gate::check`], with the settings that the domain last had. An unknown domain passes.
    pub fn check_known(
        &mut self,
        domain: &str,
        deadline: Option<Instant>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let Some((share, strict)) = self.domains.settings(domain) else { return Ok(()) };
        self.check(&Request { share, strict, deadline, ..Request::of(domain) }, now)
    }

    /// Whether the requests of a domain are paced, because it floods beside other domains.
    #[must_use]
    pub fn throttles(&self, domain: &str) -> bool {
        self.domains.throttled_for().is_some() && self.domains.standing(domain, None).floods
    }

    /// Takes a request out of its queue; `None` if it has left it already.
    pub fn withdraw(&mut self, place: &Place) -> Option<T> {
        self.domains.withdraw(place)
    }

    /// The requests that a domain may have in flight: its share, or all that the others leave free.
    /// Room that was lent is not taken back, so its owner exceeds the limit until that room is free.
    pub(crate) fn room(&self, standing: Standing, now: Instant) -> usize {
        let limit = self.limit(self.pace(standing.floods), now);
        let share = limit as f64 * standing.part;
        if standing.is_non_flooding && self.domains.has_neighbours() && self.is_limiting(now) {
            // The requests of floods do not count against a non-flooding domain.
            let others = self.domains.non_flooding_in_flight() - standing.in_flight;
            return (STRETCH * limit).saturating_sub(others).max(share.ceil() as usize);
        }
        // A flood may have a new domain in each request, so only a known one has its share rounded up.
        let share = if standing.is_non_flooding { share.ceil() } else { share } as usize;
        share.max(limit.saturating_sub(self.domains.in_flight() - standing.in_flight))
    }

    pub(crate) fn budget_of(&self, domain: &str) -> Budget {
        self.domains.flooding_name(domain).map_or(Budget::Limit, Budget::Share)
    }

    pub(crate) fn refuse(&mut self, budget: Budget, standing: Standing, now: Instant) -> Refusal {
        self.refused_at = Some(now);
        Refusal {
            budget,
            max: self.room(standing, now),
            queue_length: self.releases.len() + self.ahead(standing),
            retry_after: (self.applied_by(standing, now) - now)
                .clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX),
            was_queued: false,
        }
    }

    /// The requests that would have their turn before a new one of this domain.
    fn ahead(&self, standing: Standing) -> usize {
        self.domains.queued().min((standing.queued as f64 / standing.part) as usize)
    }

    /// When a new request would be applied. In doubt it errs on the early side.
    fn applied_by(&self, standing: Standing, now: Instant) -> Instant {
        if !self.is_measured(now) {
            return now;
        }
        let model = self.cost.trusted();
        let running = self.in_flight_batches.back().map_or(0.0, |batch| {
            model.estimate_capped(batch.size)
                - now.saturating_duration_since(batch.cut).as_secs_f64()
        });
        let (running, pace) = (running.max(0.0), self.pace(standing.floods));
        let next = model.estimate_capped(size(
            self.domains.queued() + 1,
            self.queued() - self.domains.queued(),
        ));
        let seconds = if self.is_limiting(now) {
            running + self.ahead(standing) as f64 / pace.rate() + self.last.took.min(pace.seconds)
        } else if self.domains.demand() > pace.rate() {
            // Later requests will fill the next batch as far as their deadlines allow. All of them
            // are in time if neither batch takes over half of it.
            2.0 * running.max(next)
        } else {
            running + next
        };
        now + self.round_trip + Duration::from_secs_f64(seconds.min(86_400.0))
    }

    fn wake_by(&mut self, at: Instant) {
        self.ready_at = Some(self.ready_at.map_or(at, |before| before.min(at)));
    }
}
