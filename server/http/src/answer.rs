//! The type of an HTTP response, which the code calls an [`Answer`], and the methods that set its
//! headers.
//!
//! Handlers, the dashboard's pages and the forwarding to the leader all produce this type. It does
//! not depend on a connection, so it can be written to a socket, returned to the node that
//! forwarded the request, or given to a page. An error's body is a [`Problem`], a JSON document
//! with a status and a code.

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

/// The maximum number of warnings in one answer. With [`WARNING_BYTES_MAX`], it keeps the headers
/// below 4 KiB, above which nginx refuses a response.
const WARNINGS_MAX: usize = 6;
const WARNING_BYTES_MAX: usize = 400;

/// The result of a handler.
pub(crate) type Answered = Result<Answer, ApiError>;

pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Content,
    /// The problem in the body, kept for metrics and logs. For a page of the dashboard, it is the
    /// 401 or 403 because of which the page refused its visitor.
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
            // The limit on unread answers (`answers_max`) counts only a body's length, so spare
            // capacity would be memory that nothing limits.
            body.shrink_to_fit();
        }
        Self::new(Content::Whole(body.into()), content_type)
    }

    /// An answer that is a stream of server-sent events.
    pub(crate) fn events(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self::stream(chunks, EVENTS)
    }

    /// An answer whose body is sent while it is being produced.
    pub(crate) fn stream(
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        content_type: HeaderValue,
    ) -> Self {
        // Without this header, nginx delays events until its buffer is full, and copies a backup to
        // its own disk.
        let unbuffered = Some(HeaderValue::from_static("no"));
        Self::new(Content::Stream(chunks.boxed()), content_type)
            .no_store()
            .with(BUFFERING, unbuffered)
    }

    fn new(body: Content, content_type: HeaderValue) -> Self {
        // Enough for the headers of a grant, so that the list is allocated only once.
        let headers = Vec::with_capacity(4);
        let answer = Self { status: StatusCode::OK, headers, body, problem: None };
        answer.with(header::CONTENT_TYPE, Some(content_type))
    }

    /// Converts the leader's response to a forwarded request. If the leader runs a later release,
    /// this node may be unable to parse its problem. The client still gets the leader's body, and
    /// this node counts the request as `internal`.
    pub(crate) fn of_leader(ForwardedAnswer { status, headers, body }: ForwardedAnswer) -> Self {
        let unknown = |_error| {
            Problem::new(status, Code::Internal, "this node cannot read the leader's answer")
        };
        let read = || Box::new(serde_json::from_slice(&body).unwrap_or_else(unknown));
        let problem = (status >= 400).then(read);
        Self { problem, ..Self::of_parts(status, &headers, body) }
    }

    /// Builds an answer from a status, headers and a body that the leader or a page has produced.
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

    /// Ends a streamed body when `end` completes. A body that is not streamed stays as it is.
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

    /// Echoes the request's `Leasehold-Correlation-Id`, if it had one.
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

    /// Sets `Leasehold-Revision`: the revision of the cluster's state that the answer reflects.
    pub(crate) fn at(self, revision: u64) -> Self {
        self.with(REVISION, Some(revision))
    }

    /// Sets `Leasehold-Age-Ms`: how far a stale read can be behind the leader at most.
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

    /// Sets `Leasehold-Leader-Age-Ms`: how long ago the leader changed.
    pub(crate) fn with_leader_age(self, age_ms: Option<u64>) -> Self {
        self.with(LEADER_AGE, age_ms)
    }

    /// Adds one `Leasehold-Warning` header for each warning, escaped to printable ASCII. The new
    /// warnings go before any that the answer already has, and those beyond [`WARNINGS_MAX`] are
    /// dropped.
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

    /// The body, if it is in memory. For a streamed body, the result is empty.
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
    /// Renders an error as a problem document, with the headers that belong to it.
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

/// Attaches warnings to a handler's result, whether that is an answer or an error.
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
    // Large enough for a grant or a problem, so that the most frequent answers allocate only once.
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
