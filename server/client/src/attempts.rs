//! Runs a call: makes attempts, on one server after the other, until the service has answered or
//! the call's deadline is near.
//!
//! A *call* is one thing that the client wants from the service, such as an acquire. An *attempt*
//! is one HTTP request, or one operation in a batch. The first attempt of an acquire or a release
//! may share a batch with concurrent calls (`combiner`). Every later attempt *goes alone*, which
//! means as a request of its own (`turns` bounds how many acquires do so at once). After a failure,
//! `retry` decides whether and when the call goes on, and `servers` chooses the server.
//!
//! A retry is safe because the request stays the same: an acquire has a request id, and a renewal
//! or a release has a token. `docs/client-design.md` has the rules, which all clients share.
//!
//! Two time limits occur throughout. `attempt_limit` is how long a healthy server may take to
//! answer, not counting a wait for a lock. `limit` is the time that the whole call has left.

use crate::answer::Answer;
use crate::call::{Call, Done, Reader};
use crate::client::Client;
use crate::clock::BootInstant;
use crate::combiner::Travel;
use crate::error::Error;
use crate::failure::Failure;
use crate::retry::{Attempt, Repeat, Retries};
use crate::servers::{Choice, Fault, OUTAGE_MIN};
use crate::transport;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, HeaderMap, HeaderValue};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use serde::de::DeserializeOwned;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A pooled connection that the other side had already closed fails within a round trip. A
/// connection that breaks later than this counts as a failure of the server.
const RESET_WITHIN: Duration = Duration::from_secs(1);

/// With several servers, the timeout of a first attempt is this share of the configured attempt
/// timeout.
const FIRST_SHARE: f64 = 0.25;

/// Adds an attempt to `Call::sent` when the attempt ends or is cancelled, unless it never got a
/// connection. If that count stays 0, a cancelled acquire cannot have left a grant, and the client
/// need not withdraw it.
struct Counted<'a> {
    call: &'a Call,
    connection: CaptureConnection,
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        if self.connection.connection_metadata().is_some() {
            self.call.sent.add(1);
        }
    }
}

impl Client {
    /// Runs a call within the client's budget, which is its time limit for a call with all retries.
    pub(crate) async fn run<T: DeserializeOwned>(&self, call: Call) -> Result<Answer<T>, Error> {
        self.run_until(&call, Instant::now() + self.budget, &Done::read).await
    }

    /// Makes attempts until one succeeds, the service refuses the call for good, or no time is left
    /// before `deadline`.
    pub(crate) async fn run_until<T>(
        &self,
        call: &Call,
        deadline: Instant,
        read: Reader<'_, T>,
    ) -> Result<T, Error> {
        let mut retries = Retries::new(self, call.repeat, call.request_id.as_deref(), deadline);
        loop {
            let begun = Instant::now();
            let left = deadline.saturating_duration_since(begun);
            let attempt_limit = self.attempt_limit(call, retries.failures);
            let is_first = retries.failures == 0;
            let travel =
                if is_first { self.combine(call, left).await } else { Travel::Alone(None) };
            let (choice, outcome) = match travel {
                Travel::Shared(outcome) => (self.inner.servers.choice(), outcome.and_then(read)),
                Travel::Alone(_under_way) => {
                    // Boxed, or this large future would also enlarge the future of every call that
                    // goes in a batch.
                    Box::pin(self.go_alone(call, attempt_limit, deadline, read)).await
                }
            };
            let failure = match outcome {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            self.inner.turns.learn_from(call, &failure);
            let waited = call.wait_ends.map(|_| begun.elapsed());
            let pause = match retries.after(&Attempt { choice, attempt_limit, waited }, failure) {
                // A candidate in an election retries `Unavailable` for ever. If all servers are
                // misconfigured, it needs another error to be able to give up.
                Err(Error::Unavailable { detail, .. })
                    if call.is_standby && retries.is_hopeless() =>
                {
                    return Err(Error::Transport { detail });
                }
                pause => pause?,
            };
            sleep(pause).await;
        }
    }

    /// The timeout of a call's next attempt. A call that must not be repeated gets the whole
    /// attempt timeout at once, because it has no second chance.
    pub(crate) fn attempt_limit(&self, call: &Call, failures: u32) -> Duration {
        match call.repeat {
            Repeat::IfNothingWasDone => self.inner.times.attempt,
            Repeat::Reading | Repeat::Freely => self.repeatable_limit(failures),
        }
    }

    /// The timeout of an attempt that may be repeated, after `failures` failed attempts.
    ///
    /// With several servers it starts short, so that a frozen server cannot use up the call's time.
    /// It doubles with each round over the servers, so that a slow service can still answer.
    pub(crate) fn repeatable_limit(&self, failures: u32) -> Duration {
        let (attempt, servers) = (self.inner.times.attempt, self.server_count());
        if servers == 1 {
            return attempt;
        }
        let doublings = (failures / servers).min(16);
        attempt.mul_f64(FIRST_SHARE).saturating_mul(1 << doublings).min(attempt)
    }

    /// Makes one attempt on the chosen server, reads the result, and fails over if that server
    /// cannot serve. A wait for a lock extends `attempt_limit`, but not `limit`.
    pub(crate) async fn once<T>(
        &self,
        call: &Call,
        choice: Choice,
        attempt_limit: Duration,
        limit: Duration,
        read: Reader<'_, T>,
    ) -> Result<T, Failure> {
        let begun = Instant::now();
        let outcome = self.attempt(call, choice, attempt_limit, limit).await.and_then(read);
        let outcome = outcome.map_err(|failure| self.blame_dns(choice, failure));
        // This refusal created no grant and no place in a queue, so it does not count as sent.
        if outcome.as_ref().is_err_and(Failure::leaves_nothing) {
            call.sent.add(-1);
        }
        self.judge_attempt(choice, begun, limit, outcome.as_ref().err());
        outcome
    }

    /// Records what the outcome of an attempt says about its server, and fails over if necessary.
    ///
    /// Two failures are not held against the server. One is a first quick reset after an answer,
    /// which probably hit a pooled connection that was already closed. The other is an attempt that
    /// had no time left, and so was never sent.
    pub(crate) fn judge_attempt(
        &self,
        choice: Choice,
        begun: Instant,
        limit: Duration,
        failure: Option<&Failure>,
    ) {
        if !failure.is_some_and(Failure::is_misconfiguration) {
            self.inner.servers.note_plausible_address();
        }
        let was_reset = matches!(failure, Some(Failure::Unanswered(_)))
            && begun.elapsed() < RESET_WITHIN.min(limit);
        if was_reset && self.inner.servers.excuses_reset(choice) {
            self.inner.transport.drop_idle_connections(self.inner.servers.base(choice));
        } else if !limit.is_zero() {
            self.judge_server(choice, failure);
        }
    }

    fn judge_server(&self, choice: Choice, failure: Option<&Failure>) {
        let servers = &self.inner.servers;
        match failure {
            Some(failure) if failure.server_fault().is_some() => {
                return self.fail_over(choice, failure);
            }
            Some(_) => servers.end_outage(),
            None => servers.served(choice),
        }
        servers.log(choice, None);
    }

    /// Makes one attempt to open a stream, and fails over after any failure.
    pub(crate) async fn open_stream(
        &self,
        choice: Choice,
        target: &str,
        media_type: &'static str,
        attempt_limit: Duration,
    ) -> Result<(HeaderMap, Incoming), Failure> {
        let mut request = transport::request(self.inner.servers.base(choice), target)?;
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static(media_type));
        let opened = timeout(attempt_limit, self.inner.transport.stream(request)).await;
        opened
            .unwrap_or_else(|_| Err(Failure::timed_out(attempt_limit, attempt_limit)))
            .map_err(|failure| self.blame_dns(choice, failure))
            .inspect_err(|failure| self.fail_over(choice, failure))
    }

    /// Reports a timeout as a DNS failure if the server's name has never been resolved.
    pub(crate) fn blame_dns(&self, choice: Choice, failure: Failure) -> Failure {
        self.inner.transport.blame_dns(self.inner.servers.base(choice), failure)
    }

    /// Logs a server's failure, and moves later attempts to another server.
    pub(crate) fn fail_over(&self, choice: Choice, failure: &Failure) {
        self.inner.servers.log(choice, Some(failure.detail()));
        self.leave(choice, failure.server_fault().unwrap_or(Fault::Unable));
    }

    /// Moves later attempts to another server, without logging.
    pub(crate) fn leave(&self, choice: Choice, fault: Fault) {
        self.inner.transport.drop_idle_connections(self.inner.servers.base(choice));
        self.inner.servers.move_on(choice, fault);
        self.look_for_recovered(choice);
    }

    /// Sends one request and waits for its response. The caller must pass the outcome to
    /// `judge_attempt`.
    pub(crate) async fn attempt(
        &self,
        call: &Call,
        choice: Choice,
        attempt_limit: Duration,
        limit: Duration,
    ) -> Result<Done, Failure> {
        let (within, announced) = call.times(attempt_limit, limit);
        if within.is_zero() {
            return Err(Failure::NotSent("timed out before the request could be sent".to_owned()));
        }
        let mut request = call.request(self.inner.servers.base(choice), announced)?;
        let _counted = Counted { call, connection: capture_connection(&mut request) };
        // A lock's validity counts from this instant, so we take it before connecting. An instant
        // that is too early only shortens the validity, but a late one would be unsafe.
        let sent = BootInstant::now();
        let end_outage_once_heard = async {
            // A wait gets no response for a long time, so it cannot show that an outage is over.
            // Silence alone proves nothing, since a frozen server is silent too. So the outage ends
            // once the server has answered something else, such as a probe.
            let begun = Instant::now();
            while self.inner.servers.last_heard(choice) <= Some(begun) {
                sleep(OUTAGE_MIN).await;
            }
            self.inner.servers.end_outage();
            std::future::pending().await
        };
        let sending = std::pin::pin!(self.inner.transport.send(request));
        let may_move = call.repeat != Repeat::IfNothingWasDone;
        let answered = tokio::select! {
            never = end_outage_once_heard, if call.wait_ends.is_some() => never,
            answered = self.await_answer(sending, choice, within, may_move) => answered,
            silent = self.until_silent(choice, attempt_limit), if call.wait_ends.is_some() || !call.work.is_zero() => {
                return Err(silent);
            }
        };
        if let Ok(Ok(whole)) = &answered {
            self.inner.servers.heard(choice);
            self.take_hint(choice, whole);
            if let Some(status) = &call.last_status {
                status.store(whole.status.as_u16(), Ordering::Relaxed);
            }
        }
        match answered {
            Ok(Ok(whole)) if whole.status.is_success() => Ok(Done::new(sent, whole)),
            Ok(Ok(whole)) => Err(Failure::of_answer(whole.status, &whole.headers, &whole.body)),
            Ok(Err(failure)) => Err(failure),
            Err(_) => Err(Failure::timed_out(within, attempt_limit)),
        }
    }
}
