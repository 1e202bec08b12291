//! Describes a *call*, which is one thing that the client wants from the service, such as an
//! acquire.
//!
//! A [`Call`] holds the HTTP request, and says whether it may be repeated and how long it may take.
//! `attempts` sends it, as often as necessary; each sending is an *attempt*. A [`Done`] is the
//! successful response, before its body is parsed.

use crate::answer::Answer;
use crate::clock::BootInstant;
use crate::encode::{ms, with_query};
use crate::error::Error;
use crate::failure::Failure;
pub(crate) use crate::retry::Repeat;
use crate::sent::Sent;
use crate::transport::{self, FullResponse};
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request};
use leasehold_wire::api::batch::Verb;
use leasehold_wire::api::{Acquire, Grant};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Duration;
use tokio::time::Instant;

/// The largest value that the service accepts in the header `Leasehold-Timeout-Ms`: a day.
const TIMEOUT_MS_MAX: u64 = 86_400_000;
/// Added to a wait in the timeout that we send to the service, so that the service can end the wait
/// with a proper response before that timeout ends the request.
const WAIT_SLACK: Duration = Duration::from_millis(250);

/// Turns a successful response into the call's result. Fails if the response is malformed or
/// answers another request.
pub(crate) type Reader<'a, T> = &'a (dyn Fn(Done) -> Result<T, Failure> + Sync);

/// A request whose method, target and body are the same in every attempt.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    /// The path and the query, percent-encoded.
    target: String,
    pub(crate) body: Bytes,
    media_type: Option<&'static str>,
    /// The headers that only this call has, such as `If-Match`.
    pub(crate) headers: Vec<(&'static str, HeaderValue)>,
    pub(crate) repeat: Repeat,
    /// For an acquire that waits for its lock, when that wait ends.
    pub(crate) wait_ends: Option<Instant>,
    /// An acquire's request id, which `Error::OutcomeUnknown` passes on to the caller.
    pub(crate) request_id: Option<String>,
    /// Extra time for a slow operation, such as compiling a policy. It is added to every timeout.
    /// Meanwhile the client checks that the server still answers other requests, so that it does
    /// not wait that long for a frozen server.
    pub(crate) work: Duration,
    /// Records whether any attempt may have reached the service.
    pub(crate) sent: Arc<Sent>,
    /// Set for an acquire, a release or a guard's renewal, which may share a batch with other
    /// calls.
    pub(crate) lock_call: Option<LockCall>,
    /// Set for a candidate in a leader election, which retries through every outage. If all servers
    /// are misconfigured, such a call must fail with an error that does not look like an outage, or
    /// the candidate would retry for ever.
    pub(crate) is_standby: bool,
    /// If set, receives the HTTP status of each response. The error for a gateway's response has no
    /// status, and some callers need it to tell that the gateway refuses a route.
    pub(crate) last_status: Option<Arc<AtomicU16>>,
}

/// Identifies a call for one lock to the combiner, which puts concurrent calls into batches, and to
/// `turns`, which bounds the concurrent acquires.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockCall {
    pub(crate) verb: Verb,
    /// A hash of the lock's name. If two names collide, a call at worst misses a batch, or is not
    /// counted against the bound in `turns`.
    pub(crate) lock: u64,
    /// Whether its first attempt may be part of a batch.
    pub(crate) may_share: bool,
}

impl LockCall {
    pub(crate) fn new(verb: Verb, resource: &str, may_share: bool) -> Self {
        let lock = BuildHasherDefault::<DefaultHasher>::new().hash_one(resource);
        Self { verb, lock, may_share }
    }
}

/// A successful response, whose body is not parsed yet. The fields mean the same as in [`Answer`].
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) sent: BootInstant,
    pub(crate) body: Bytes,
    pub(crate) revision: Option<String>,
    pub(crate) age_ms: Option<u64>,
}

/// Converts a timeout to milliseconds, within the range that the service accepts.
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
            headers: Vec::new(),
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

    /// A GET request. `path` must be percent-encoded already, and the values of `query` must not
    /// be.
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

    /// Allows the server `work` more time than for an ordinary call.
    pub(crate) fn slow(self, work: Duration) -> Self {
        Self { work, ..self }
    }

    /// Makes the request conditional: the object that it changes must have this version, or must
    /// not exist if `version` is `None`.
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
        self.headers.push((name, value));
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

    /// A copy of this acquire that fails at once if the lock is held. `None` if the call has no
    /// wait.
    pub(crate) fn without_wait(&self) -> Option<Self> {
        self.wait_ends?;
        let mut acquire: Acquire<'_> = serde_json::from_slice(&self.body).ok()?;
        acquire.wait_ms = 0;
        acquire.keep_place = false;
        acquire.shed_early = false;
        Self { wait_ends: None, ..self.clone() }.json(&acquire).ok()
    }

    /// Returns the local timeout of one attempt, and the timeout to send to the service. `attempt`
    /// is the time that a healthy server may take, and `left` is the time until the call's
    /// deadline.
    pub(crate) fn times(&self, attempt: Duration, left: Duration) -> (Duration, Duration) {
        match self.wait_ends {
            Some(wait_ends) => {
                let wait = wait_ends.saturating_duration_since(Instant::now());
                (left.min(wait + attempt), left.min(wait + WAIT_SLACK))
            }
            None => (left.min(attempt) + self.work, left.min(attempt) + self.work),
        }
    }

    /// Builds the HTTP request for the server at `base`. `announced` tells the service for how long
    /// the client wants an answer.
    pub(crate) fn request(
        &self,
        base: &str,
        announced: Duration,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let mut request = transport::request(base, &self.target)?;
        *request.body_mut() = Full::new(self.body.clone());
        *request.method_mut() = self.method.clone();
        let headers = request.headers_mut();
        headers.extend(self.media_type.map(|it| (CONTENT_TYPE, HeaderValue::from_static(it))));
        for (name, value) in &self.headers {
            headers.insert(*name, value.clone());
        }
        headers.insert("leasehold-timeout-ms", HeaderValue::from(timeout_ms(announced)));
        Ok(request)
    }
}

impl Done {
    pub(crate) fn new(sent: BootInstant, whole: FullResponse) -> Self {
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
        // Checking the whole body for UTF-8 once is faster than letting serde check each string.
        let text = str::from_utf8(&self.body).map_err(|error| malformed(&error))?;
        serde_json::from_str(text).map_err(|error| malformed(&error))
    }

    pub(crate) fn read<T: DeserializeOwned>(self) -> Result<Answer<T>, Failure> {
        let value = self.parse()?;
        Ok(Answer { value, sent: self.sent, revision: self.revision, age_ms: self.age_ms })
    }

    /// Reads the response to a renewal, and rejects a grant. A grant has all the fields of that
    /// response, so a faulty proxy could otherwise extend a lock with the answer to an acquire.
    pub(crate) fn read_renewal<T: DeserializeOwned>(self) -> Result<Answer<T>, Failure> {
        if serde_json::from_slice::<Grant<'_>>(&self.body).is_ok() {
            return Err(Failure::of_other_request());
        }
        self.read()
    }
}
