//! One call: attempts within a budget, on one server after the other.
//!
//! The first attempt of an acquire or a release may travel in a batch (`combiner`). Every later attempt
//! goes alone, and an acquire then takes a turn (`turns`). After a failure, `retry` decides whether and
//! when the call goes on, and `servers` chooses where.
//!
//! A repeat is safe because the request stays the same: an acquire has a request id, and a renewal or a
//! release has a token. `docs/client-design.md` has the rules, which all clients share.

use crate::answer::Answer;
use crate::client::Client;
use crate::clock::BootInstant;
use crate::combiner::{Sent, Travel};
use crate::encode::{ms, with_query};
use crate::error::Error;
use crate::failure::Failure;
pub(crate) use crate::retry::Repeat;
use crate::retry::{Attempt, Retries};
use crate::servers::{Choice, Fault, OUTAGE_MIN};
use crate::transport::{self, FullResponse};
use crate::turns::LockCall;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, Request};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use leasehold_wire::api::{Acquire, Grant};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The largest `Leasehold-Timeout-Ms`: a day.
const TIMEOUT_MS_MAX: u64 = 86_400_000;
/// Lets the service end a wait with a proper response before our timeout cuts it.
const WAIT_SLACK: Duration = Duration::from_millis(250);

/// A connection that was closed already fails within a round trip.
const RESET_WITHIN: Duration = Duration::from_secs(1);

/// The timeout of a first attempt, as a share of the attempt timeout.
const FIRST_SHARE: f64 = 0.25;

/// Turns a successful response into the call's result, if it is the answer to that call.
pub(crate) type Reader<'a, T> = &'a (dyn Fn(Done) -> Result<T, Failure> + Sync);

/// A request that is the same, byte for byte, at every attempt.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    /// Path and query, encoded.
    target: String,
    pub(crate) body: Bytes,
    media_type: Option<&'static str>,
    /// The header that makes it conditional.
    condition: Option<(&'static str, HeaderValue)>,
    repeat: Repeat,
    /// When the wait in the queue ends.
    wait_ends: Option<Instant>,
    request_id: Option<String>,
    /// The time that a live server gets on top of every limit.
    work: Duration,
    pub(crate) sent: Arc<Sent>,
    /// Set for a call that the combiner or the turns deal with.
    pub(crate) lock_call: Option<LockCall>,
    /// Its caller outlasts every outage, so a refused certificate must not look like one.
    pub(crate) is_standby: bool,
    /// Receives the status of each answer, which no error has if a gateway sent it.
    pub(crate) last_status: Option<Arc<AtomicU16>>,
}

/// Counts an attempt when it ends or is dropped, if it has had a connection.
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

/// A successful response.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) sent: BootInstant,
    pub(crate) body: Bytes,
    pub(crate) revision: Option<String>,
    pub(crate) age_ms: Option<u64>,
}

/// A time-out as the service takes it.
pub(crate) fn timeout_ms(timeout: Duration) -> u64 {
    ms(timeout).clamp(1, TIMEOUT_MS_MAX)
}

impl Call {
    pub(crate) fn new(method: Method, target: String, repeat: Repeat) -> Self {
        Self {
            method,
            target,
            body: Bytes::new(),
            media_type: None,
            condition: None,
            repeat,
            wait_ends: None,
            request_id: None,
            work: Duration::ZERO,
            sent: Arc::default(),
            lock_call: None,
            is_standby: false,
            last_status: None,
        }
    }

    /// A read. `path` is encoded already, the values of the query are not.
    pub(crate) fn get(path: &str, query: &[(&str, &str)]) -> Self {
        Self::new(Method::GET, with_query(path, query.iter().copied()), Repeat::Reading)
    }

    /// An idempotent POST.
    pub(crate) fn post<B: Serialize + ?Sized>(path: &str, body: &B) -> Result<Self, Error> {
        Self::new(Method::POST, path.to_owned(), Repeat::Freely).json(body)
    }

    /// A change that is not repeated once it may have taken effect.
    pub(crate) fn change<'a>(
        method: Method,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        Self::new(method, with_query(path, query), Repeat::IfNothingWasDone)
    }

    pub(crate) fn json<B: Serialize + ?Sized>(self, body: &B) -> Result<Self, Error> {
        // Large enough for an acquire.
        let mut text = Vec::with_capacity(256);
        serde_json::to_writer(&mut text, body).map_err(Error::transport)?;
        Ok(self.body("application/json", text))
    }

    pub(crate) fn body(mut self, media_type: &'static str, body: Vec<u8>) -> Self {
        self.body = body.into();
        self.media_type = Some(media_type);
        self
    }

    pub(crate) fn slow(self, work: Duration) -> Self {
        Self { work, ..self }
    }

    /// Makes it conditional on the version of its subject. `None`: the subject must not exist.
    pub(crate) fn only_at(mut self, version: Option<impl Display>) -> Result<Self, Error> {
        let (name, value) = match version {
            Some(version) => ("if-match", format!("\"{version}\"")),
            None => ("if-none-match", "*".to_owned()),
        };
        let value = HeaderValue::from_str(&value).map_err(|_| {
            Error::invalid(
                name,
                format!("the version contains characters that the `{name}` header cannot carry"),
            )
        })?;
        self.condition = Some((name, value));
        Ok(self)
    }

    pub(crate) fn waiting(mut self, wait_ends: Option<Instant>, request_id: &str) -> Self {
        self.wait_ends = wait_ends;
        self.request_id = Some(request_id.to_owned());
        self
    }

    pub(crate) fn has_wait(&self) -> bool {
        self.wait_ends.is_some()
    }

    /// The same acquire as a try. `None` if the call has no wait.
    pub(crate) fn without_wait(&self) -> Option<Self> {
        self.wait_ends?;
        let mut acquire: Acquire<'_> = serde_json::from_slice(&self.body).ok()?;
        acquire.wait_ms = 0;
        acquire.keep_place = false;
        acquire.shed_early = false;
        Self { wait_ends: None, ..self.clone() }.json(&acquire).ok()
    }

    /// Returns the local timeout of one attempt, and the timeout to send to the service.
    pub(crate) fn times(&self, attempt: Duration, left: Duration) -> (Duration, Duration) {
        match self.wait_ends {
            Some(wait_ends) => {
                let wait = wait_ends.saturating_duration_since(Instant::now());
                (left.min(wait + attempt), left.min(wait + WAIT_SLACK))
            }
            None => (left.min(attempt) + self.work, left.min(attempt) + self.work),
        }
    }

    fn request(&self, base: &str, announced: Duration) -> Result<Request<Full<Bytes>>, Failure> {
        let mut request = transport::request(base, &self.target)?;
        *request.body_mut() = Full::new(self.body.clone());
        *request.method_mut() = self.method.clone();
        let headers = request.headers_mut();
        headers.extend(self.media_type.map(|it| (CONTENT_TYPE, HeaderValue::from_static(it))));
        if let Some((name, value)) = &self.condition {
            headers.insert(*name, value.clone());
        }
        headers.insert("leasehold-timeout-ms", HeaderValue::from(timeout_ms(announced)));
        Ok(request)
    }
}

impl Done {
    fn new(sent: BootInstant, whole: FullResponse) -> Self {
        let text = |name| transport::header(&whole.headers, name);
        let revision = text("leasehold-revision").map(str::to_owned);
        let age_ms = text("leasehold-age-ms").and_then(|age| age.parse().ok());
        Self { sent, body: whole.body, revision, age_ms }
    }

    pub(crate) fn bytes(self) -> Vec<u8> {
        self.body.into()
    }

    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        let malformed = |error: &dyn Display| {
            Failure::Malformed(format!(
                "the answer is not from Leasehold, or its JSON cannot be parsed: {error}"
            ))
        };
        // One check of the whole text is quicker than serde's of each string.
        let text = str::from_utf8(&self.body).map_err(|error| malformed(&error))?;
        serde_json::from_str(text).map_err(|error| malformed(&error))
    }

    pub(crate) fn read<T: DeserializeOwned>(self) -> Result<Answer<T>, Failure> {
        let value = self.parse()?;
        Ok(Answer { value, sent: self.sent, revision: self.revision, age_ms: self.age_ms })
    }

    /// A grant has all fields of a renewal's answer, but a faulty proxy must not pass it off as one.
    pub(crate) fn read_renewal<T: DeserializeOwned>(self) -> Result<Answer<T>, Failure> {
        if serde_json::from_slice::<Grant<'_>>(&self.body).is_ok() {
            return Err(Failure::of_other_request());
        }
        self.read()
    }
}

impl Client {
    /// Makes a call within the client's budget.
    pub(crate) async fn run<T: DeserializeOwned>(&self, call: Call) -> Result<Answer<T>, Error> {
        self.run_until(&call, Instant::now() + self.budget, &Done::read).await
    }

    /// Repeats a call until it is done, refused, or `deadline` is near.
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
                    // Boxed, because its size would be copied with every call that shares a request.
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

    /// The timeout of one attempt. With several servers it starts short, so that a frozen one
    /// cannot use up the budget. It doubles each round, so that slow calls finish.
    pub(crate) fn attempt_limit(&self, call: &Call, failures: u32) -> Duration {
        match call.repeat {
            Repeat::IfNothingWasDone => self.inner.times.attempt,
            Repeat::Reading | Repeat::Freely => self.brief(failures),
        }
    }

    /// That timeout for a repeatable call.
    pub(crate) fn brief(&self, failures: u32) -> Duration {
        let (attempt, servers) = (self.inner.times.attempt, self.servers());
        if servers == 1 {
            return attempt;
        }
        let doublings = (failures / servers).min(16);
        attempt.mul_f64(FIRST_SHARE).saturating_mul(1 << doublings).min(attempt)
    }

    /// Makes one attempt, and fails over if the server cannot serve. A wait in the queue extends
    /// `attempt_limit` but not `limit`.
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
        if outcome.as_ref().is_err_and(Failure::leaves_nothing) {
            call.sent.add(-1);
        }
        self.judge_attempt(choice, begun, limit, outcome.as_ref().err());
        outcome
    }

    /// Learns from an attempt whether its server serves.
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

    pub(crate) fn blame_dns(&self, choice: Choice, failure: Failure) -> Failure {
        self.inner.transport.blame_dns(self.inner.servers.base(choice), failure)
    }

    /// Leaves a server that has failed.
    pub(crate) fn fail_over(&self, choice: Choice, failure: &Failure) {
        self.inner.servers.log(choice, Some(failure.detail()));
        self.leave(choice, failure.server_fault().unwrap_or(Fault::Unable));
    }

    pub(crate) fn leave(&self, choice: Choice, fault: Fault) {
        self.inner.transport.drop_idle_connections(self.inner.servers.base(choice));
        self.inner.servers.move_on(choice, fault);
        self.look_for_recovered(choice);
    }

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
        // Taken before connecting: an earlier start of the validity is safe, a later one is not.
        let sent = BootInstant::now();
        let in_line = async {
            // A frozen server does not refuse the request either, but it answers no probe.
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
            never = in_line, if call.wait_ends.is_some() => never,
            answered = self.await_answer(sending, choice, within, may_move) => answered,
            silent = self.silence(choice, attempt_limit), if call.wait_ends.is_some() || !call.work.is_zero() => {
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
