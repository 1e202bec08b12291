//! Decides after each failed attempt whether a call goes on, and after what pause.

use crate::backoff;
use crate::client::Client;
use crate::error::Error;
use crate::failure::Failure;
use crate::servers::Choice;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A wait that was cut after this long had reached the queue: a proxy's idle timeout ended it.
const QUEUED_AFTER: Duration = Duration::from_millis(500);
/// A client certificate that was just replaced is in use after this time.
const RELOAD_WITHIN: Duration = Duration::from_secs(3);

/// When a call may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing.
    Reading,
    /// It is idempotent.
    Freely,
    /// Only while it is certain that no earlier attempt took effect.
    IfNothingWasDone,
}

/// An attempt that has failed.
pub(crate) struct Attempt {
    pub(crate) choice: Choice,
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
    /// Applies while no server responds.
    fast_deadline: Option<Instant>,
    pub(crate) failures: u32,
    /// Attempts in a row that found no service.
    absent: u32,
    /// Some attempt may have taken effect.
    is_in_doubt: bool,
    /// The servers whose last failure no retry will cure.
    hopeless: BTreeSet<usize>,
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
            // A resolver asks its second name server after 5 s.
            Failure::Unresolved(_) => 0,
            // It may only be slow, and gets more time in the next round.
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

    /// `None` if no time is left after it.
    fn pause(&self, attempt: &Attempt, failure: &Failure) -> Option<Duration> {
        let mut pause = match failure {
            // The ticket is kept for the claim window only.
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

    /// The pause after a failure: zero while this round has an untried server.
    pub(crate) fn pause(&self, failure: &Failure, failures: u32) -> Duration {
        let servers = self.server_count();
        if failure.server_fault().is_some() && !failures.is_multiple_of(servers) {
            return Duration::ZERO;
        }
        backoff::pause(failures / servers, failure.retry_after())
    }
}
