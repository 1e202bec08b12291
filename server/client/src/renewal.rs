//! Renews one grant or lease. Guards, leases and `leasehold exec` share this code. It is not part
//! of the stable API.
//!
//! A [`Renewer`] makes an *attempt* when two thirds of the TTL are left, and retries a failed
//! attempt until the holder gives up. It stops when the service reports that the grant has ended,
//! or is *draining*: an operator is freeing the lock, so it cannot be renewed.
//!
//! A frozen node must not cost the lock. So while an attempt has no response, it is *hedged*: a
//! copy of the request goes to the next server. After [`Renewer::timeout`] the attempt counts as
//! failed. Its first request is then *overdue*, but stays open, because on a slow network a late
//! response still renews the lock.
//!
//! Concurrent renewals of grants share one request, a *batch*. Otherwise a busy machine would fall
//! behind with thousands of locks, and the hedges would add to its load until the locks are lost.
//! If a grant's renewal *goes alone*, as a request of its own, it needs a permit from the module
//! `turns`, which bounds the number of connections.

use crate::answer::Answer;
use crate::belief::Belief;
use crate::call::{Call, Done, LockCall};
use crate::client::Client;
use crate::clock::BootInstant;
use crate::combiner::Travel;
use crate::error::Error;
use crate::failure::Failure;
use crate::servers::{Choice, Fault};
use crate::validity::Lost;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use leasehold_wire::api::batch::Verb;
use leasehold_wire::api::{Code, Grant, HexId, LeaseOpened, Problem};
use std::pin::pin;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

pub use crate::answer::Extension;

/// A renewal is due when this share of the TTL is left. That leaves time for three attempts that
/// time out.
const RENEW_AT_SHARE: f64 = 2.0 / 3.0;
/// The default timeout of an attempt, as a share of the TTL.
const TIMEOUT_SHARE: f64 = 0.2;
/// After a long wait, the application gets its lock with at least this share of the TTL left;
/// otherwise the client first repeats the acquire, which returns the same grant with its whole
/// validity.
///
/// The share is more than the half that `leasehold exec` may reserve for stopping its job. It is
/// also low enough that the default TTL never needs the repeat, which an overloaded service could
/// refuse.
const BEGIN_WITH_SHARE: f64 = 0.6;
/// The longest pause after a failed attempt, as a share of the TTL, and `BACKOFF_MAX` at most. The
/// pause is short, so that the client finds a new leader soon after its election.
const BACKOFF_SHARE: f64 = 0.05;
const BACKOFF_MAX: Duration = Duration::from_millis(300);

/// The interval between hedges, as a share of the TTL. It is short enough to ask each of three
/// servers in the time that the lock has left after a slow failover.
const HEDGE_SHARE: f64 = 0.05;
/// The longest time for which a request stays open. Without this limit, a lock with a long TTL
/// would pile up overdue requests.
const LATE_ANSWER_MAX: Duration = Duration::from_secs(30);
/// The shortest interval between hedges. A healthy service answers sooner, even through a distant
/// follower, and so gets no needless copies.
const HEDGE_MIN: Duration = Duration::from_millis(400);

type Outcome = Result<Answer<Extension>, Failure>;

/// The result of one attempt to renew.
#[derive(Debug)]
pub enum Renewal {
    /// The service extended the validity.
    Confirmed(Answer<Extension>),
    /// The attempt has failed, but a later attempt may succeed.
    Failed(Error),
    /// An operator is freeing the lock. The grant lasts until its current deadline, and cannot be
    /// renewed.
    Draining,
    /// The grant or lease has ended. The text is the service's explanation.
    Ended(Lost, String),
}

impl Renewal {
    /// Whether further attempts are pointless.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Draining | Self::Ended(..))
    }

    pub(crate) fn apply_to(&self, belief: &Belief) {
        belief.change(|validity, now| match self {
            Self::Confirmed(reply) => {
                validity.confirm(now, reply.sent, Duration::from_millis(reply.valid_for_ms));
            }
            Self::Failed(_) => validity.doubt(now),
            Self::Draining => validity.drain(now),
            Self::Ended(why, _) => validity.end(now, why.clone()),
        });
    }
}

/// What a renewer renews. The request is built only when it is needed, because most grants end
/// before their first renewal.
#[derive(Debug)]
enum Renewed {
    Grant { resource: String, token: u64 },
    Lease(HexId),
}

impl Renewed {
    fn call(&self, client: &Client) -> Call {
        let call = match self {
            Self::Grant { resource, token } => client.renew_call(resource, *token, None),
            Self::Lease(id) => client.keep_alive_call(*id),
        };
        call.expect("texts and numbers are valid JSON")
    }

    fn grant(&self) -> Option<(&str, u64)> {
        match self {
            Self::Grant { resource, token } => Some((resource, *token)),
            Self::Lease(_) => None,
        }
    }
}

/// Schedules and sends the renewals of one grant or lease.
#[derive(Debug)]
pub struct Renewer {
    client: Client,
    renewed: Renewed,
    ttl: Duration,
    /// How many attempts in a row have failed.
    failures: u32,
    /// The first requests of attempts that have timed out, which may still get a late response.
    overdue: JoinSet<Outcome>,
    /// The timeout of one attempt. By default, several attempts fit into the validity that is left.
    pub timeout: Duration,
    /// When to call [`Renewer::renew`] next.
    pub due: BootInstant,
}

impl Renewer {
    /// A renewer for one grant.
    pub fn for_grant(client: &Client, grant: &Answer<Grant<'_>>) -> Result<Self, Error> {
        let renewed = Renewed::Grant { resource: grant.resource.to_string(), token: grant.token };
        Ok(Self::new(client, renewed, grant.ttl_ms, grant.valid_until()))
    }

    pub(crate) fn for_lease(client: &Client, lease: &Answer<LeaseOpened<'_>>) -> Self {
        Self::new(client, Renewed::Lease(lease.lease_id), lease.ttl_ms, lease.valid_until())
    }

    fn new(client: &Client, renewed: Renewed, ttl_ms: u64, until: BootInstant) -> Self {
        let ttl = Duration::from_millis(ttl_ms);
        let timeout = ttl.mul_f64(TIMEOUT_SHARE).max(Duration::from_millis(100));
        let due = next_due(until, ttl);
        Self {
            client: client.clone(),
            renewed,
            ttl,
            failures: 0,
            overdue: JoinSet::new(),
            timeout,
            due,
        }
    }

    /// Makes one attempt and schedules the next.
    pub async fn renew(&mut self) -> Renewal {
        let token = self.renewed.grant().map(|(_, token)| token);
        match self.attempt().await {
            Ok(reply) if reply.draining_grants.iter().any(|it| Some(it.token) == token) => {
                Renewal::Draining
            }
            Ok(reply) => {
                self.failures = 0;
                self.overdue = JoinSet::new();
                // Without this minimum interval, a response that confirms only a short validity
                // would make the next renewal due at once.
                let earliest = reply.sent.saturating_add(self.ttl / 10);
                self.due = next_due(reply.valid_until(), self.ttl).max(earliest);
                Renewal::Confirmed(reply)
            }
            Err(failure) => {
                self.failures += 1;
                let pause = self.client.pause(&failure, self.failures);
                let pause = pause.min(longest_pause(&failure, self.ttl));
                self.due = BootInstant::now().saturating_add(pause);
                classify(failure)
            }
        }
    }

    /// Makes a new attempt, but succeeds as soon as an overdue request of an earlier attempt does.
    async fn attempt(&mut self) -> Outcome {
        let mut overdue = std::mem::take(&mut self.overdue);
        let mut unanswered = None;
        let outcome = tokio::select! {
            biased;
            Some(answer) = first_success(&mut overdue) => Ok(answer),
            outcome = self.hedged(&mut unanswered) => outcome,
        };
        if let Some(request) = unanswered {
            overdue.spawn(request);
        }
        self.overdue = overdue;
        outcome
    }

    /// Builds the first request of an attempt, which normally goes in a batch. A lease's renewal
    /// always goes alone. So does a retry if a permit is free, because a gateway may fail every
    /// batch in a way that looks like an outage.
    fn request(&self, limit: Duration) -> BoxFuture<'static, Outcome> {
        let client = self.client.clone();
        let is_repeat = self.failures > 0;
        let is_of_lease = self.renewed.grant().is_none();
        let mut call = self.renewed.call(&client);
        // The combiner keeps calls for the same lock in order, and out of batches. Renewals need no
        // order, so each gets a random lock id.
        let lock = fastrand::u64(..);
        call.lock_call = Some(LockCall { verb: Verb::Renew, lock, may_share: true });
        Box::pin(async move {
            let turns = &client.inner.turns;
            // Choose the server only when the request is sent. The client may leave a frozen node
            // while this renewal waits for a permit.
            let alone = async {
                let choice = client.inner.servers.choice();
                client.once(&call, choice, limit, limit, &Done::read_renewal).await
            };
            if is_of_lease {
                return alone.await;
            }
            if is_repeat && let Ok(permit) = turns.repeated_renewals.try_acquire() {
                return count_for_a_while(permit, alone).await;
            }
            match client.combine(&call, limit).await {
                Travel::Shared(outcome) => outcome.and_then(Done::read_renewal),
                Travel::Alone(_under_way) => {
                    count_for_a_while(turns.first_renewals.acquire().await, alone).await
                }
            }
        })
    }

    /// Sends the attempt's first request, and waits for the response until `end`. If none comes, it
    /// fails over, and leaves the open request in `unanswered`.
    async fn first_request(
        &self,
        choice: Choice,
        end: Instant,
        unanswered: &mut Option<BoxFuture<'static, Outcome>>,
    ) -> Outcome {
        let limit = self.ttl.min(LATE_ANSWER_MAX);
        let mut request = self.request(limit);
        if let Ok(outcome) = timeout_at(end, &mut request).await {
            return outcome;
        }
        *unanswered = Some(request);
        let attempt_limit = self.client.inner.times.attempt;
        let failure = Failure::timed_out(self.timeout.min(attempt_limit), attempt_limit);
        let failure = self.client.blame_dns(choice, failure);
        self.client.fail_over(choice, &failure);
        Err(failure)
    }

    /// Sends the first request, and a hedge after each interval without a response. A hedge goes to
    /// the next server, or over a new connection to the only server.
    ///
    /// The earlier requests stay open, since the whole service may just be slow. The attempt ends
    /// with the first success or refusal about the lock, or when all its requests have failed.
    async fn hedged(&self, unanswered: &mut Option<BoxFuture<'static, Outcome>>) -> Outcome {
        let (client, servers) = (&self.client, &self.client.inner.servers);
        let attempt_limit = client.inner.times.attempt;
        let every = self.ttl.mul_f64(HEDGE_SHARE).max(HEDGE_MIN).min(client.repeatable_limit(0));
        let begun = Instant::now();
        let end = begun + self.timeout.min(attempt_limit);
        let first = servers.choice();
        let mut choice = first;
        let mut is_hedged = false;
        let mut running = FuturesUnordered::new();
        let request = self.first_request(first, end, unanswered);
        running.push(request.map(move |outcome| (first, outcome)).left_future());
        loop {
            let hedge_at = Instant::now() + every;
            while let Ok(Some((asked, outcome))) = timeout_at(hedge_at, running.next()).await {
                // Stay with the server that has answered. The first request may have waited and
                // then gone to another server than `first`, so check that `asked` was really heard.
                if is_hedged && outcome.is_ok() && servers.last_heard(asked) > Some(begun) {
                    servers.switch_to(first, asked);
                }
                if running.is_empty() || outcome.as_ref().err().is_none_or(is_about_the_lock) {
                    return outcome;
                }
            }
            // If no permit is free, skip this hedge. The hedges of other locks will find a server
            // that answers, and our next attempt goes there.
            let Ok(repeat) = client.inner.turns.repeated_renewals.try_acquire() else { continue };
            is_hedged = true;
            client.leave(choice, Fault::Unable);
            choice = servers.choice();
            let left = end.saturating_duration_since(Instant::now());
            let hedge = async move {
                let _repeat = repeat;
                let call = &self.renewed.call(client);
                (choice, client.once(call, choice, attempt_limit, left, &Done::read_renewal).await)
            };
            if !left.is_zero() {
                running.push(hedge.right_future());
            }
        }
    }

    /// Renews until `belief` is lost or a result is final. Passes each result to `apply`.
    pub(crate) async fn run(&mut self, belief: &Belief, apply: impl Fn(&Renewal)) {
        loop {
            let next = async {
                self.due.reached().await;
                self.renew().await
            };
            let renewal = tokio::select! {
                // After a suspend both branches are ready. The loss must win, because a lost lock
                // must not be renewed.
                biased;
                _ = belief.lost() => return,
                renewal = next => renewal,
            };
            if let (Renewal::Failed(error), 1) = (&renewal, self.failures) {
                let resource = self.renewed.grant().map(|(resource, _)| resource);
                tracing::warn!(
                    resource,
                    %error,
                    "a renewal failed, so a lock is uncertain: the lock is lost unless a retry \
                     succeeds in time"
                );
            }
            apply(&renewal);
            if renewal.is_final() {
                return;
            }
        }
    }

    /// Renews a grant on a lease once, so that it does not pass to the next waiter (see
    /// `Acquire::claim`). A failure is only logged, because the lease's own renewals report any
    /// loss.
    pub(crate) async fn claim(self) {
        if let Err(error) = self.client.run::<Extension>(self.renewed.call(&self.client)).await {
            tracing::debug!(%error, "a grant could not be claimed");
        }
    }
}

/// Runs the request, but holds the permit for `HEDGE_MIN` at most. Otherwise requests that hang at
/// a frozen node would keep all permits, and no renewal could go to a healthy node.
async fn count_for_a_while(permit: impl Sized, request: impl Future<Output = Outcome>) -> Outcome {
    let mut request = pin!(request);
    if let Ok(outcome) = timeout(HEDGE_MIN, &mut request).await {
        return outcome;
    }
    drop(permit);
    request.await
}

async fn first_success(requests: &mut JoinSet<Outcome>) -> Option<Answer<Extension>> {
    loop {
        if let Ok(Ok(answer)) = requests.join_next().await? {
            return Some(answer);
        }
    }
}

/// Whether the failure is a refusal about the grant or lease itself, which every server would give.
fn is_about_the_lock(failure: &Failure) -> bool {
    let Failure::Refused(problem) = failure else { return false };
    matches!(problem.status, 409 | 410) || is_unknown_lease(problem)
}

/// Whether the service does not know the lease. A wrong route gets `not_found` too, but that
/// response names no field, and must not end a lock.
fn is_unknown_lease(problem: &Problem<'_>) -> bool {
    problem.code == Code::NotFound && problem.field.as_deref() == Some("lease_id")
}

fn classify(failure: Failure) -> Renewal {
    if let Failure::Refused(problem) = &failure {
        let code = problem.code;
        let has_ended = matches!(code, Code::GrantEnded | Code::LeaseEnded | Code::NotHolder);
        if has_ended || is_unknown_lease(problem) {
            let how = problem.how.as_deref().map(str::to_owned);
            return Renewal::Ended(Lost::Ended { code, how }, problem.detail.to_string());
        }
        if code == Code::Conflict && problem.reason.as_deref() == Some("draining") {
            return Renewal::Draining;
        }
    }
    let doubt = !failure.nothing_was_done();
    Renewal::Failed(failure.into_error(None, doubt))
}

/// Whether a long wait has left a new grant too little validity.
///
/// The service shortens a validity by a margin for clock drift, which grows with the wait. A repeat
/// of the acquire does not wait, so it brings the whole validity. If the request took less than a
/// TTL, the cause is a slow network, and a repeat would gain nothing.
pub(crate) fn is_short_after_wait(ttl: Duration, took: Duration, left: Duration) -> bool {
    took > ttl && left < ttl.mul_f64(BEGIN_WITH_SHARE)
}

/// When to renew a lock that is valid until `until`. The jitter spreads out the renewals of grants
/// that were made together.
fn next_due(until: BootInstant, ttl: Duration) -> BootInstant {
    until.saturating_sub(ttl.mul_f64(RENEW_AT_SHARE + fastrand::f64() / 20.0))
}

/// The longest pause after a failed attempt, which must leave time for further attempts. The
/// service's `retry_after` can lengthen it, up to the normal interval between renewals.
fn longest_pause(failure: &Failure, ttl: Duration) -> Duration {
    let backoff = BACKOFF_MAX.min(ttl.mul_f64(BACKOFF_SHARE));
    backoff.saturating_add(failure.retry_after().unwrap_or_default()).min(ttl / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: u16, code: Code, retry_after_ms: Option<u64>) -> Failure {
        let mut problem = Problem::new(status, code, "why");
        problem.retry_after_ms = retry_after_ms;
        Failure::Refused(Box::new(problem))
    }

    #[test]
    fn only_the_service_itself_ends_a_lock() {
        let ended = classify(refusal(410, Code::GrantEnded, None));
        assert!(matches!(ended, Renewal::Ended(_, why) if why == "why"));
        let unknown = Problem::new(404, Code::NotFound, "why").with_field("lease_id");
        assert!(matches!(classify(Failure::Refused(Box::new(unknown))), Renewal::Ended(..)));
        for (status, code) in [(404, Code::NotFound), (409, Code::Conflict), (503, Code::NoLeader)]
        {
            assert!(matches!(classify(refusal(status, code, None)), Renewal::Failed(_)));
        }
    }

    #[test]
    fn a_grant_at_any_point_of_a_wait_is_repeated_or_usable() {
        for ttl in [500, 1_600, 10_000].map(Duration::from_millis) {
            for wait in (0..=25_000).step_by(10).map(Duration::from_millis) {
                let left = ttl.saturating_sub((wait + ttl) / 10 + Duration::from_millis(20));
                assert_eq!(is_short_after_wait(ttl, wait, left), left < ttl / 5 * 3, "{wait:?}");
            }
            assert!(!is_short_after_wait(ttl, ttl / 2, ttl / 3), "a slow network");
        }
    }

    #[test]
    fn a_pause_leaves_room_for_more_attempts() {
        let ttl = Duration::from_secs(9);
        for (retry_after_ms, ms) in [(None, 300), (Some(700), 1_000), (Some(3_600_000), 3_000)] {
            let busy = refusal(503, Code::NoLeader, retry_after_ms);
            assert_eq!(longest_pause(&busy, ttl).as_millis(), ms);
        }
        assert_eq!(longest_pause(&Failure::NotSent(String::new()), ttl), BACKOFF_MAX);
    }
}
