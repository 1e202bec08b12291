//! Admits a command to its queue, or refuses it.
//!
//! A *request* (an acquire or a new lease) is refused if its domain already has as many requests in
//! flight as it may, or if the log would apply the request after its deadline. A request is *in
//! flight* from its admission until its batch has ended. The *limit* on requests in flight is
//! divided between the domains by their weights, and a domain may also use what the others leave
//! free. A *domain* is the part of a lock's name before the first slash, and a *batch* is the
//! commands of one log entry. A *flood* is a domain that asks for more than its share of an
//! overloaded log.
//!
//! Other commands, such as releases, have queues of their own and do not count against the limit.
//! So an overload of acquires never keeps a holder from releasing its lock.

use crate::cost::size;
use crate::domains::Standing;
use crate::types::{Budget, Class, Place, Refusal, Request};
use crate::{Gate, STRETCH};
use std::time::{Duration, Instant};

/// How long a request with [`Request::can_only_queue`] waits for another command to start a batch,
/// before it starts one itself.
const BATCH_WAIT: Duration = Duration::from_millis(1);
/// The shortest retry delay in a refusal. A client that retries sooner only adds to the overload.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

impl<T> Gate<T> {
    /// Queues a command that is not a request. It is refused only if the queue of its own class is
    /// full.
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

    /// Queues a request, unless [`Gate::check`] refuses it. The result is for [`Gate::withdraw`].
    pub fn offer(
        &mut self,
        request: &Request<'_>,
        work: T,
        now: Instant,
    ) -> Result<Place, Refusal> {
        self.check(request, now)?;
        self.wake_by(if request.can_only_queue { now + BATCH_WAIT } else { now });
        // To stay behind the queued releases, the request waits until `releases_cut`, the number of
        // releases that have ever left their queue, reaches this value.
        let releases_before =
            if request.after_releases { self.releases_cut + self.releases.len() as u64 } else { 0 };
        Ok(self.domains.push(request, work, releases_before, now))
    }

    /// Refuses a request that [`Gate::offer`] would refuse now, but queues nothing. Call it before
    /// expensive work on a request, such as the evaluation of policies.
    pub fn check(&mut self, request: &Request<'_>, now: Instant) -> Result<(), Refusal> {
        self.review(now);
        let standing = self.domains.standing(request.domain, Some(request.share));
        // A request is `exempt` if a refusal could cost its client a grant or a place in a queue.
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

    /// Like [`Gate::check`], for a caller that has not looked up the domain's settings. It uses the
    /// settings of the domain's last request. If the gate does not remember the domain, the check
    /// succeeds.
    pub fn check_known(
        &mut self,
        domain: &str,
        deadline: Option<Instant>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let Some((share, strict)) = self.domains.settings(domain) else { return Ok(()) };
        self.check(&Request { share, strict, deadline, ..Request::of(domain) }, now)
    }

    /// Whether a domain gets only a few requests into each batch, because it floods while other
    /// domains are active.
    #[must_use]
    pub fn throttles(&self, domain: &str) -> bool {
        self.domains.throttled_for().is_some() && self.domains.standing(domain, None).floods
    }

    /// Takes a request out of its queue. Returns `None` if it is already in a batch, or was
    /// refused.
    pub fn withdraw(&mut self, place: &Place) -> Option<T> {
        self.domains.withdraw(place)
    }

    /// How many requests a domain may have in flight: its share of the limit, or all that the other
    /// domains leave free, whichever is more.
    ///
    /// Requests that another domain has beyond its own share are not evicted. So a domain that
    /// claims its share can take the total above the limit until those requests have ended.
    pub(crate) fn room(&self, standing: Standing, now: Instant) -> usize {
        let limit = self.limit(self.pace(standing.floods), now);
        // `part` is the domain's fraction of the total weight.
        let share = limit as f64 * standing.part;
        if standing.is_non_flooding && self.domains.has_neighbours() && self.is_limiting(now) {
            // The requests of floods do not count against a non-flooding domain, or a flood would
            // get that domain's requests refused. The limit is multiplied by `STRETCH`, because a
            // flood makes batches longer, so more requests arrive during each.
            let others = self.domains.non_flooding_in_flight() - standing.in_flight;
            return (STRETCH * limit).saturating_sub(others).max(share.ceil() as usize);
        }
        // Only a known, non-flooding domain has its share rounded up. A client could name a new
        // domain in each request, and a share of at least one would then admit them all.
        let share = if standing.is_non_flooding { share.ceil() } else { share } as usize;
        share.max(limit.saturating_sub(self.domains.in_flight() - standing.in_flight))
    }

    /// What a refusal at the limit blames: the domain's share if the domain floods while others do
    /// not, and otherwise the node's limit.
    pub(crate) fn budget_of(&self, domain: &str) -> Budget {
        self.domains.flooding_name(domain).map_or(Budget::Limit, Budget::Share)
    }

    /// Builds a refusal, and notes its time for the status.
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

    /// Estimates how many queued requests the round robin would take before a new request of this
    /// domain.
    fn ahead(&self, standing: Standing) -> usize {
        self.domains.queued().min((standing.queued as f64 / standing.part) as usize)
    }

    /// Estimates when a new request would be applied. It errs on the early side, because an
    /// estimate that is too late refuses a request that could have been served.
    fn applied_by(&self, standing: Standing, now: Instant) -> Instant {
        if !self.is_measured(now) {
            return now;
        }
        let model = self.cost.trusted();
        // The seconds that the newest batch in flight still needs.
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
            // Demand exceeds the capacity, so later requests will make the next batch as long as
            // their deadlines allow. This request waits for two batches, and is still in time if
            // neither takes more than half of the time to its deadline.
            2.0 * running.max(next)
        } else {
            running + next
        };
        now + self.round_trip + Duration::from_secs_f64(seconds.min(86_400.0))
    }

    /// Makes sure that the next cut is due no later than `at`.
    fn wake_by(&mut self, at: Instant) {
        self.ready_at = Some(self.ready_at.map_or(at, |before| before.min(at)));
    }
}
