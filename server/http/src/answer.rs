//! An answer, whoever made it: a handler, a refusal, the leader or a page.

use crate::bounds::PIECE;
use crate::trace_context::TraceId;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{BoxStream, Stream, StreamExt as _};
use leasehold_convert::ApiError;
use leasehold_node::ForwardedAnswer;
use leasehold_wire::api::{Code, Problem};
use serde::Serialize;
use std::io;

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
const EVENTS: HeaderValue = HeaderValue::from_static("text/event-stream; charset=utf-8");
const PROBLEM: HeaderValue = HeaderValue::from_static("application/problem+json");

pub(crate) const FENCING_TOKEN: HeaderName = HeaderName::from_static("fencing-token");
const REVISION: HeaderName = HeaderName::from_static("leasehold-revision");
const AGE: HeaderName = HeaderName::from_static("leasehold-age-ms");
const LEADER: HeaderName = HeaderName::from_static("leasehold-leader");
const LEADER_AGE: HeaderName = HeaderName::from_static("leasehold-leader-age-ms");
const TRACE: HeaderName = HeaderName::from_static("leasehold-trace-id");
const WARNING: HeaderName = HeaderName::from_static("leasehold-warning");
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Warnings in one answer, and bytes of each. nginx refuses an answer whose head exceeds 4 KiB.
const WARNINGS_MAX: usize = 6;
const WARNING_BYTES_MAX: usize = 400;

/// The result of a handler.
pub(crate) type Answered = Result<Answer, ApiError>;

pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Content,
    /// The problem that its body has, or for which a page keeps its visitor out.
    pub(crate) problem: Option<Box<Problem<'static>>>,
}

pub(crate) enum Content {
    Whole(Bytes),
    Stream(BoxStream<'static, io::Result<Bytes>>),
}

impl Answer {
    pub(crate) fn json(shape: &impl Serialize) -> Self {
        Self::bytes(write(shape), JSON)
    }

    pub(crate) fn bytes(mut body: Vec<u8>, content_type: HeaderValue) -> Self {
        if body.len() > PIECE {
            // Only its length counts against `answers_max`.
            body.shrink_to_fit();
        }
        Self::new(Content::Whole(body.into()), content_type)
    }

    /// Server-sent events.
    pub(crate) fn events(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self::stream(chunks, EVENTS)
    }

    /// A body that is sent while it is produced.
    pub(crate) fn stream(
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        content_type: HeaderValue,
    ) -> Self {
        // Otherwise nginx holds events back until its buffer is full, and spools backups.
        let unbuffered = Some(HeaderValue::from_static("no"));
        Self::new(Content::Stream(chunks.boxed()), content_type)
            .no_store()
            .with(BUFFERING, unbuffered)
    }

    fn new(body: Content, content_type: HeaderValue) -> Self {
        // Room for those of a grant.
        let headers = Vec::with_capacity(4);
        let answer = Self { status: StatusCode::OK, headers, body, problem: None };
        answer.with(header::CONTENT_TYPE, Some(content_type))
    }

    /// The leader's answer. A later release may send a problem that is not known here.
    pub(crate) fn of_leader(ForwardedAnswer { status, headers, body }: ForwardedAnswer) -> Self {
        let unknown = |_error| {
            Problem::new(status, Code::Internal, "this node cannot read the leader's answer")
        };
        let read = || Box::new(serde_json::from_slice(&body).unwrap_or_else(unknown));
        let problem = (status >= 400).then(read);
        Self { problem, ..Self::of_parts(status, &headers, body) }
    }

    /// The answer of the leader or of a page, unchanged.
    pub(crate) fn of_parts(
        status: u16,
        headers: &[(impl AsRef<str>, impl AsRef<[u8]>)],
        body: Bytes,
    ) -> Self {
        let headers = headers.iter().filter_map(|(name, value)| {
            name.as_ref().parse().ok().zip(HeaderValue::from_bytes(value.as_ref()).ok())
        });
        Self {
            status: to_status(status),
            headers: headers.collect(),
            body: Content::Whole(body),
            problem: None,
        }
    }

    fn with(mut self, name: HeaderName, value: Option<impl Into<HeaderValue>>) -> Self {
        self.headers.extend(value.map(|value| (name, value.into())));
        self
    }

    /// Ends a stream at `end`. Nothing that comes after it is sent.
    pub(crate) fn until(self, end: impl Future + Send + 'static) -> Self {
        match self.body {
            Content::Stream(chunks) => {
                Self { body: Content::Stream(chunks.take_until(end.map(drop)).boxed()), ..self }
            }
            Content::Whole(_) => self,
        }
    }

    pub(crate) fn with_cookie(self, cookie: String) -> Self {
        let mut cookie = HeaderValue::try_from(cookie).expect("a cookie is visible ASCII");
        cookie.set_sensitive(true);
        self.with(header::SET_COOKIE, Some(cookie))
    }

    pub(crate) fn correlated(self, id: Option<HeaderValue>) -> Self {
        self.with(crate::request::head::CORRELATION_ID, id)
    }

    /// Sets the `ETag`.
    pub(crate) fn tagged(self, version: u64) -> Self {
        self.with(header::ETAG, HeaderValue::try_from(format!("\"{version}\"")).ok())
    }

    /// Sets `Fencing-Token`, which the holder passes to its storage.
    pub(crate) fn with_token(self, token: Option<u64>) -> Self {
        self.with(FENCING_TOKEN, token)
    }

    /// The revision that the answer reflects.
    pub(crate) fn at(self, revision: u64) -> Self {
        self.with(REVISION, Some(revision))
    }

    /// Sets the upper bound on staleness.
    pub(crate) fn aged(self, age_ms: Option<u64>) -> Self {
        self.with(AGE, age_ms)
    }

    /// Forbids caching.
    pub(crate) fn no_store(self) -> Self {
        self.with(header::CACHE_CONTROL, Some(HeaderValue::from_static("no-store")))
    }

    /// Sets `Leasehold-Leader`, unless a forwarded answer has it already.
    pub(crate) fn led_by(self, leader: Option<u64>) -> Self {
        if self.header(&LEADER).is_some() { self } else { self.with(LEADER, leader) }
    }

    /// Tells how long ago the leader has changed.
    pub(crate) fn with_leader_age(self, age_ms: Option<u64>) -> Self {
        self.with(LEADER_AGE, age_ms)
    }

    /// Adds one `Leasehold-Warning` for each warning, in printable ASCII, before those that it has.
    pub(crate) fn warn(&mut self, warnings: &[String]) {
        if warnings.is_empty() {
            return;
        }
        let printable = |warning: &String| {
            let mut text = String::new();
            for c in warning.chars() {
                match c {
                    ' '..='~' => text.push(c),
                    _ => text.extend(c.escape_default()),
                }
            }
            text.truncate(WARNING_BYTES_MAX);
            (WARNING, HeaderValue::try_from(text).expect("printable ASCII is a legal header"))
        };
        let earlier: Vec<_> = self.headers.extract_if(.., |(name, _)| *name == WARNING).collect();
        self.headers.extend(warnings.iter().map(printable).chain(earlier).take(WARNINGS_MAX));
    }

    pub(crate) fn header(&self, wanted: &HeaderName) -> Option<&HeaderValue> {
        self.headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| value)
    }

    /// The bytes that the answer keeps in memory. A stream is made as it is read, so it has none.
    pub(crate) fn whole(&self) -> &[u8] {
        match &self.body {
            Content::Whole(body) => body,
            Content::Stream(_) => &[],
        }
    }

    pub(crate) fn into_whole(self) -> Bytes {
        match self.body {
            Content::Whole(body) => body,
            Content::Stream(_) => Bytes::new(),
        }
    }
}

impl From<Answer> for ForwardedAnswer {
    fn from(answer: Answer) -> Self {
        let headers = answer.headers.iter();
        Self {
            status: answer.status.as_u16(),
            headers: headers.map(|(name, it)| (name.to_string(), it.as_bytes().to_vec())).collect(),
            body: answer.into_whole(),
        }
    }
}

impl Answer {
    pub(crate) fn of_error(mut error: ApiError, trace: TraceId) -> Self {
        let trace = trace.to_string();
        let traced = HeaderValue::from_str(&trace).ok();
        error.finish(trace);
        let ApiError { problem, allow, warnings, .. } = error;
        let mut answer = Answer::bytes(write(&*problem), PROBLEM)
            .no_store()
            .with(header::X_CONTENT_TYPE_OPTIONS, Some(HeaderValue::from_static("nosniff")))
            .with(TRACE, traced)
            .with(header::RETRY_AFTER, problem.retry_after_ms.map(|ms| ms.div_ceil(1_000)))
            .with(
                header::WWW_AUTHENTICATE,
                (problem.status == 401).then(|| HeaderValue::from_static("Bearer")),
            )
            .with(header::ALLOW, allow.and_then(|allow| HeaderValue::try_from(allow).ok()));
        answer.status = to_status(problem.status);
        answer.problem = Some(problem);
        answer.warn(&warnings);
        answer
    }
}

/// Why a request has failed, here or on the leader.
pub(crate) fn problem_of(answered: &Answered) -> Option<&Problem<'static>> {
    match answered {
        Ok(answer) => answer.problem.as_deref(),
        Err(error) => Some(&error.problem),
    }
}

/// Attaches warnings to a handler's result, good or bad.
pub(crate) fn with_warnings(mut answered: Answered, warnings: Vec<String>) -> Answered {
    match &mut answered {
        Ok(answer) => answer.warn(&warnings),
        Err(error) => error.warnings = warnings,
    }
    answered
}

fn to_status(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn write(shape: &impl Serialize) -> Vec<u8> {
    // Large enough for a grant or a problem, so that the hot answers allocate once.
    let mut body = Vec::with_capacity(512);
    serde_json::to_writer(&mut body, shape)
        .expect("shapes have string keys, and memory takes every byte");
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_node::Failure;

    #[test]
    fn clients_that_are_refused_together_come_back_apart() {
        let full = || Failure::ClientFull { max: 3 };
        let alone = || {
            let sent = Answer::of_error(full().into(), TraceId::random());
            serde_json::from_slice::<Problem<'_>>(sent.whole()).expect("a problem").retry_after_ms
        };
        let in_batch = || leasehold_convert::problem::of(full()).retry_after_ms;
        for pause in [&alone as &dyn Fn() -> Option<u64>, &in_batch] {
            let pauses: std::collections::BTreeSet<_> = (0..100).filter_map(|_| pause()).collect();
            assert!(pauses.len() > 50, "{pauses:?}");
            assert!(pauses.iter().all(|ms| (500..=2_000).contains(ms)), "{pauses:?}");
        }
    }
}
