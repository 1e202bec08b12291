//! Decides after each failed attempt whether a call is retried, and after what pause.
//!
//! A call is retried until its deadline, unless the service has refused it for good, every server
//! is misconfigured, or the call must not be repeated and may already have taken effect. After a
//! failure of a server, the next server is tried at once. The client backs off only after a
//! *round*, which is as many attempts as there are servers.

use crate::backoff;
use crate::client::Client;
use crate::error::Error;
use crate::failure::Failure;
use crate::servers::Choice;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// If a wait for a lock is cut after at least this long, we assume that it had reached the lock's
/// queue, and that a proxy's idle timeout has ended it.
const QUEUED_AFTER: Duration = Duration::from_millis(500);
/// The time within which the client picks up a replaced client certificate. During this first part
/// of a call, a client with a certificate retries even a failure that looks like a
/// misconfiguration.
const RELOAD_WITHIN: Duration = Duration::from_secs(3);

/// When a call may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// At any time, because the call changes nothing.
    Reading,
    /// At any time, because the call is idempotent.
    Freely,
    /// Only while it is certain that no earlier attempt took effect.
    IfNothingWasDone,
}

/// An attempt that has failed.
pub(crate) struct Attempt {
    /// The server that was asked.
    pub(crate) choice: Choice,
    /// The time that the server had for its answer.
    pub(crate) attempt_limit: Duration,
    /// How long it lasted, if it was a wait for a lock.
    pub(crate) waited: Option<Duration>,
}

/// The failures of one call so far.
pub(crate) struct Retries<'a> {
    client: &'a Client,
    repeat: Repeat,
    request_id: Option<&'a str>,
    began: Instant,
    deadline: Instant,
    /// The earlier deadline of `Client::failing_fast`, which applies only while no server responds.
    fast_deadline: Option<Instant>,
    pub(crate) failures: u32,
    /// How many attempts in a row have found no sign of the service. `fast_deadline` applies once
    /// that has happened for a whole round.
    absent: u32,
    /// Whether some attempt may have taken effect.
    is_in_doubt: bool,
    /// The indexes of the servers whose last failure no retry will cure, such as a bad certificate.
    hopeless: BTreeSet<usize>,
    /// The last error that Leasehold itself has sent. If time runs out, it explains more than a
    /// later connection failure.
    last_refusal: Option<Failure>,
}

impl<'a> Retries<'a> {
    pub(crate) fn new(
        client: &'a Client,
        repeat: Repeat,
        request_id: Option<&'a str>,
        deadline: Instant,
    ) -> Self {
        Self {
            client,
            repeat,
            request_id,
            began: Instant::now(),
            deadline,
            fast_deadline: client.fail_fast.map(|limit| Instant::now() + limit),
            failures: 0,
            absent: 0,
            is_in_doubt: false,
            hopeless: BTreeSet::new(),
            last_refusal: None,
        }
    }

    /// The pause before the next attempt, or the error that ends the call.
    pub(crate) fn after(&mut self, attempt: &Attempt, failure: Failure) -> Result<Duration, Error> {
        self.count(attempt, &failure);
        if !self.may_succeed(&failure) {
            return Err(failure.into_error(self.request_id, self.is_in_doubt));
        }
        let Some(pause) = self.pause(attempt, &failure) else {
            let failure = failure.or_refusal(self.last_refusal.take());
            return Err(failure.into_error(self.request_id, self.is_in_doubt));
        };
        tracing::debug!(?failure, ?pause, "retrying a call");
        if let Failure::Refused(problem) = &failure {
            // If a policy is what delays the call, tell the application why it waits.
            if problem.policy.is_some() {
                self.client.inner.transport.warn_once(&format!("waiting, as {}", problem.detail));
            }
            self.last_refusal = Some(failure);
        }
        Ok(pause)
    }

    fn count(&mut self, attempt: &Attempt, failure: &Failure) {
        self.failures += 1;
        self.is_in_doubt |= self.repeat != Repeat::Reading && !failure.nothing_was_done();
        let may_reload = self.client.inner.has_certificate && self.began.elapsed() < RELOAD_WITHIN;
        if failure.is_misconfiguration() && !may_reload {
            self.hopeless.insert(attempt.choice.server);
        } else {
            self.hopeless.remove(&attempt.choice.server);
        }
        self.absent = match failure {
            Failure::Refused(_) => 0,
            // The lookup may still succeed: a resolver asks its second name server only after 5 s.
            Failure::Unresolved(_) => 0,
            // The server may only be slow, and gets more time in the next round.
            Failure::Silent(_) if attempt.attempt_limit < self.client.inner.times.attempt => 0,
            _ => self.absent + 1,
        };
    }

    /// Whether every server has failed in a way that no retry will cure.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.hopeless.len() >= self.client.inner.servers.count()
    }

    fn may_succeed(&self, failure: &Failure) -> bool {
        if self.is_in_doubt && self.repeat == Repeat::IfNothingWasDone {
            return false;
        }
        if failure.is_misconfiguration() {
            return !self.is_hopeless();
        }
        failure.is_transient()
    }

    /// The pause before the next attempt, or `None` if it would end after the deadline.
    fn pause(&self, attempt: &Attempt, failure: &Failure) -> Option<Duration> {
        let mut pause = match failure {
            // Resume a wait at once. The service keeps a disconnected waiter's place in the queue
            // only briefly, for 2 s by default.
            Failure::Unanswered(_) | Failure::Foreign { retry_after: None, .. }
                if attempt.waited >= Some(QUEUED_AFTER) =>
            {
                Duration::ZERO
            }
            _ => self.client.pause(failure, self.failures),
        };
        let now = Instant::now();
        if let Some(end) = self.fast_deadline.filter(|_| self.absent >= self.client.server_count())
        {
            pause = pause.min(end.checked_duration_since(now)?);
        }
        (pause < self.deadline.saturating_duration_since(now)).then_some(pause)
    }
}

impl Client {
    pub(crate) fn server_count(&self) -> u32 {
        u32::try_from(self.inner.servers.count()).unwrap_or(u32::MAX)
    }

    /// The pause after a failure. It is zero if the server was at fault and this round still has an
    /// untried server.
    pub(crate) fn pause(&self, failure: &Failure, failures: u32) -> Duration {
        let servers = self.server_count();
        if failure.server_fault().is_some() && !failures.is_multiple_of(servers) {
            return Duration::ZERO;
        }
        backoff::pause(failures / servers, failure.retry_after())
    }
}
