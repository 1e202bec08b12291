//! What a call sends, and what it gets back.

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

/// The largest `Leasehold-Timeout-Ms`: a day.
const TIMEOUT_MS_MAX: u64 = 86_400_000;
/// Lets the service end a wait with a proper response before our timeout cuts it.
const WAIT_SLACK: Duration = Duration::from_millis(250);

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
    pub(crate) repeat: Repeat,
    /// When the wait in the queue ends.
    pub(crate) wait_ends: Option<Instant>,
    pub(crate) request_id: Option<String>,
    /// The time that a live server gets on top of every limit.
    pub(crate) work: Duration,
    pub(crate) sent: Arc<Sent>,
    /// Set for a call that the combiner or the turns deal with.
    pub(crate) lock_call: Option<LockCall>,
    /// Its caller outlasts every outage, so a refused certificate must not look like one.
    pub(crate) is_standby: bool,
    /// Receives the status of each answer, which no error has if a gateway sent it.
    pub(crate) last_status: Option<Arc<AtomicU16>>,
}

/// What the turns and the combiner must know of a call for one lock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockCall {
    pub(crate) verb: Verb,
    /// A hash of the lock's name. A collision only makes a call go alone.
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
        if let Some((name, value)) = &self.condition {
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
