//! Turns answers and faults into HTTP responses.

use crate::failure::Fault;
use crate::request::trace::TraceId;
use actix_web::HttpResponse;
use actix_web::body::{BodySize, BodyStream, BoxBody, MessageBody as _};
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::http::{ConnectionType, StatusCode};
use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt as _};
use leasehold_node::ForwardedAnswer;
use serde::Serialize;
use std::io;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const EVENTS: HeaderValue = HeaderValue::from_static("text/event-stream; charset=utf-8");
const PROBLEM: HeaderValue = HeaderValue::from_static("application/problem+json");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");

const FENCING_TOKEN: HeaderName = HeaderName::from_static("fencing-token");
const REVISION: HeaderName = HeaderName::from_static("leasehold-revision");
const AGE: HeaderName = HeaderName::from_static("leasehold-age-ms");
const LEADER: HeaderName = HeaderName::from_static("leasehold-leader");
const TRACE: HeaderName = HeaderName::from_static("leasehold-trace-id");
const WARNING: HeaderName = HeaderName::from_static("leasehold-warning");
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Warnings in one answer, and bytes of each. nginx refuses an answer whose head exceeds 4 KiB.
const WARNINGS_MAX: usize = 6;
const WARNING_BYTES_MAX: usize = 400;

/// The result of a handler.
pub(crate) type Answered = Result<Answer, Fault>;

/// A successful answer.
pub(crate) struct Answer {
    body: Content,
    content_type: HeaderValue,
    fencing_token: Option<u64>,
    revision: Option<u64>,
    age_ms: Option<u64>,
    tag: Option<u64>,
    stored: bool,
    warnings: Vec<String>,
}

enum Content {
    Whole(Vec<u8>),
    Stream(BoxStream<'static, io::Result<Bytes>>),
}

impl Answer {
    pub(crate) fn json(shape: &impl Serialize) -> Self {
        Self::bytes(write(shape), JSON)
    }

    pub(crate) fn bytes(mut body: Vec<u8>, content_type: HeaderValue) -> Self {
        if body.len() > crate::connection::outgoing::PIECE {
            // Only its length counts against `answers_max`.
            body.shrink_to_fit();
        }
        Self::new(Content::Whole(body), content_type)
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
        Self::new(Content::Stream(chunks.boxed()), content_type).no_store()
    }

    fn new(body: Content, content_type: HeaderValue) -> Self {
        Self {
            body,
            content_type,
            fencing_token: None,
            revision: None,
            age_ms: None,
            tag: None,
            stored: true,
            warnings: Vec::new(),
        }
    }

    /// Sets the `ETag`.
    pub(crate) fn tagged(self, version: u64) -> Self {
        Self { tag: Some(version), ..self }
    }

    /// Sets `Fencing-Token`, which the holder passes to its storage.
    pub(crate) fn with_token(self, token: Option<u64>) -> Self {
        Self { fencing_token: token, ..self }
    }

    /// The revision that the answer reflects.
    pub(crate) fn at(self, revision: u64) -> Self {
        Self { revision: Some(revision), ..self }
    }

    /// Sets the upper bound on staleness.
    pub(crate) fn aged(self, age_ms: Option<u64>) -> Self {
        Self { age_ms, ..self }
    }

    /// Forbids caching.
    pub(crate) fn no_store(self) -> Self {
        Self { stored: false, ..self }
    }

    /// The bytes that the answer keeps in memory. A stream is made as it is read.
    pub(crate) fn size(&self) -> usize {
        match &self.body {
            Content::Whole(body) => body.len(),
            Content::Stream(_) => 0,
        }
    }

    pub(crate) fn respond(self) -> HttpResponse {
        let streams = matches!(self.body, Content::Stream(_));
        let body = match self.body {
            Content::Whole(body) => BoxBody::new(Bytes::from(body)),
            Content::Stream(chunks) => BoxBody::new(BodyStream::new(chunks)),
        };
        let mut response = HttpResponse::with_body(StatusCode::OK, body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, self.content_type);
        let tag = self.tag.and_then(|tag| HeaderValue::from_str(&format!("\"{tag}\"")).ok());
        if let Some(tag) = tag {
            headers.insert(header::ETAG, tag);
        }
        for (name, number) in
            [(FENCING_TOKEN, self.fencing_token), (REVISION, self.revision), (AGE, self.age_ms)]
        {
            if let Some(number) = number {
                headers.insert(name, HeaderValue::from(number));
            }
        }
        if !self.stored {
            headers.insert(header::CACHE_CONTROL, NO_STORE);
        }
        if streams {
            // Otherwise nginx holds events back until its buffer is full, and spools backups.
            headers.insert(BUFFERING, HeaderValue::from_static("no"));
        }
        warn(&mut response, &self.warnings);
        response
    }
}

impl Fault {
    pub(crate) fn respond(mut self, trace: TraceId) -> HttpResponse {
        crate::failure::spread(&mut self.problem);
        let trace = trace.to_string();
        let status =
            StatusCode::from_u16(self.problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let traced = HeaderValue::from_str(&trace).expect("hexadecimal digits are a legal header");
        self.problem.trace_id = Some(trace.into());
        let mut response =
            HttpResponse::with_body(status, BoxBody::new(Bytes::from(write(&*self.problem))));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, PROBLEM);
        headers.insert(header::CACHE_CONTROL, NO_STORE);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, NOSNIFF);
        headers.insert(TRACE, traced);
        if let Some(ms) = self.problem.retry_after_ms {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000)));
        }
        if let Some(allow) = self.allow.and_then(|allow| HeaderValue::from_str(&allow).ok()) {
            headers.insert(header::ALLOW, allow);
        }
        warn(&mut response, &self.warnings);
        response
    }
}

/// Attaches warnings to a handler's result, good or bad.
pub(crate) fn with_warnings(answered: Answered, warnings: Vec<String>) -> Answered {
    match answered {
        Ok(answer) => Ok(Answer { warnings, ..answer }),
        Err(fault) => Err(Fault { warnings, ..fault }),
    }
}

/// Adds one `Leasehold-Warning` for each warning, in printable ASCII, before those that it has.
pub(crate) fn warn(response: &mut HttpResponse, warnings: &[String]) {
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
        HeaderValue::try_from(text).expect("printable ASCII is a legal header")
    };
    let headers = response.headers_mut();
    for value in warnings.iter().map(printable).chain(headers.remove(WARNING)).take(WARNINGS_MAX) {
        headers.append(WARNING, value);
    }
}

/// Makes a stream end with its connection, as HTTP/1.0 has no chunks. False if it is no stream.
pub(crate) fn end_by_close(response: &mut HttpResponse) -> bool {
    let streams = response.body().size() == BodySize::Stream;
    if streams {
        response.head_mut().no_chunking(true);
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    streams
}

/// Sets `Leasehold-Leader`, unless the forwarded answer has it already.
pub(crate) fn name_leader(response: &mut HttpResponse, leader: u64) {
    let headers = response.headers_mut();
    if !headers.contains_key(LEADER) {
        headers.insert(LEADER, HeaderValue::from(leader));
    }
}

/// The leader's answer, unchanged.
pub(crate) fn from_leader(answer: ForwardedAnswer) -> HttpResponse {
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::with_body(status, BoxBody::new(answer.body));
    for (name, value) in &answer.headers {
        let name = HeaderName::from_bytes(name.as_bytes());
        if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(value)) {
            response.headers_mut().append(name, value);
        }
    }
    response
}

/// Packs a response for the node that forwarded the request. A stream's body would be lost.
pub(crate) fn whole(response: HttpResponse) -> ForwardedAnswer {
    let (head, body) = response.into_parts();
    let headers = head.headers().iter();
    ForwardedAnswer {
        status: head.status().as_u16(),
        headers: headers
            .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
            .collect(),
        body: body.try_into_bytes().unwrap_or_default(),
    }
}

fn write(shape: &impl Serialize) -> Vec<u8> {
    // Large enough for a grant or a problem, so that the hot answers allocate once.
    let mut body = Vec::with_capacity(512);
    serde_json::to_writer(&mut body, shape)
        .expect("shapes have string keys, and memory takes every byte");
    body
}
