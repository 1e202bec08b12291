//! Writes the request log, and produces the spans for distributed tracing.
//!
//! A [`Span`] follows one request on one node, and reports it when it is dropped. So a request
//! whose client hangs up is reported too. Every request has a trace id, but only a request that is
//! logged or sampled for tracing allocates a [`SpanRecord`].

use crate::answer::{Answer, FENCING_TOKEN};
use crate::request::head::{self, TRACE_STATE};
use crate::request::{Request, Via};
use crate::router::{Body, Route};
use crate::settings::Settings;
use crate::trace_context::{self, TraceContext, TraceId};
use actix_http::RequestHead;
use actix_web::http::header::HeaderValue;
use actix_web::web::Query;
use leasehold_core::{ClientId, ResourceName};
use leasehold_wire::api::Code;
use leasehold_wire::api::parse::without_bom;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// The recorded method and path are cut to this length. A client can make them as long as a whole
/// request head.
const TEXT_BYTES_MAX: usize = 256;

/// Receives the record of each sampled request. It runs on the thread that served the request, so
/// it must not block.
pub type SpanSink = Arc<dyn Fn(Box<SpanRecord>) + Send + Sync>;

/// A request that has ended on this node.
#[derive(Debug, Default)]
pub struct SpanRecord {
    /// The id of the trace, which is the same on every node that handles the request.
    pub trace_id: u128,
    /// The id of this node's span. It is never 0.
    pub span_id: u64,
    /// The span of the client, or of the node that forwarded the request.
    pub parent_id: Option<u64>,
    /// The `tracestate` that came with the parent, or empty.
    pub trace_state: String,
    /// When the request began, as the time since the Unix epoch.
    pub start: Duration,
    /// The time until the response was ready to be sent. It does not include the sending of the
    /// body.
    pub duration: Duration,
    /// Whether the client used TLS. For a forwarded request, whether this node serves TLS.
    pub is_tls: bool,
    /// The HTTP method.
    pub method: String,
    /// The path of the URL, without the query, and with lease ids and secrets shortened.
    pub path: String,
    /// The pattern that the path matched.
    pub route: Option<&'static str>,
    /// Whether another node sent the request.
    pub forwarded: bool,
    /// The client's address.
    pub source: Option<IpAddr>,
    /// The resource, if the request names a valid one.
    pub resource: Option<ResourceName>,
    /// The client id, if the request names a valid one.
    pub client: Option<ClientId>,
    /// The fencing token in the response.
    pub token: Option<u64>,
    /// The HTTP status. `None` if the client hung up before the response.
    pub status: Option<u16>,
    /// `ok`, `hung_up`, or the code of the problem.
    pub outcome: &'static str,
}

/// The settings for logging and tracing, from which each request's [`Span`] is created.
pub(crate) struct Spans {
    sink: Option<SpanSink>,
    ratio: f64,
    log: bool,
}

/// One request on this node. It is logged and exported when it is dropped.
pub(crate) struct Span<'a> {
    spans: &'a Spans,
    received: Instant,
    /// The trace context that is passed on if the request is forwarded to the leader.
    pub(crate) context: TraceContext,
    record: Option<Box<SpanRecord>>,
}

#[derive(Default, Deserialize)]
struct Names {
    resource: Option<String>,
    client_id: Option<String>,
}

impl Spans {
    pub(crate) fn new(sink: Option<SpanSink>, settings: &Settings) -> Self {
        let ratio = if sink.is_some() { settings.trace_ratio } else { 0.0 };
        Self { sink, ratio, log: settings.log_requests }
    }

    pub(crate) fn begin(
        &self,
        received: Instant,
        head: &RequestHead,
        route: Option<&Route>,
        Via { forwarded, is_tls }: Via,
    ) -> Span<'_> {
        let parent = head::trace_parent(head);
        let mut context = parent.unwrap_or_else(|| TraceContext::root(self.ratio));
        // A node that exports no span passes on the client's span id unchanged. Otherwise the
        // leader's span would have a parent that the collector never receives.
        let exported = context.sampled && self.sink.is_some();
        if exported {
            context.span = trace_context::span_id();
        }
        // Health probes and scrapes of the metrics (`is_ops`) are neither logged nor traced.
        let record = ((exported || self.log) && !route.is_some_and(Route::is_ops)).then(|| {
            let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
            let state: Vec<_> =
                head.headers.get_all(TRACE_STATE).map(HeaderValue::as_bytes).collect();
            Box::new(SpanRecord {
                trace_id: context.trace.0,
                span_id: context.span,
                parent_id: parent.map(|parent| parent.span),
                trace_state: parent.map(|_| trace_context::state(&state)).unwrap_or_default(),
                start: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
                method: cut(head.method.as_str()),
                path: cut(&without_lease_id(head.uri.path())),
                route: route.map(|route| route.path),
                forwarded,
                is_tls,
                source: head.peer_addr.map(|peer| peer.ip()),
                outcome: "hung_up",
                ..SpanRecord::default()
            })
        });
        Span { spans: self, received, context, record }
    }
}

impl Span<'_> {
    /// Records the resource, the client id and the caller's address. Metadata and other fields of
    /// the body are never recorded.
    pub(crate) fn describe(&mut self, request: &Request<'_>) {
        let Some(record) = &mut self.record else { return };
        if request.call.shares_answer {
            // This is one operation of a batch whose operations are served separately. Record it
            // under the path of its own route, not that of the batch.
            record.path = request.route.path.to_owned();
        }
        let query = Query::<Names>::from_query(head::query(request.head));
        let query = query.map(Query::into_inner).unwrap_or_default();
        let body = match request.route.body {
            Body::Single(_) | Body::Bulk(_) => {
                serde_json::from_slice(without_bom(&request.body)).unwrap_or_default()
            }
            _ => Names::default(),
        };
        let (resource, client) =
            (body.resource.or(query.resource), body.client_id.or(query.client_id));
        record.resource = resource.and_then(|name| ResourceName::parse(&name).ok());
        record.client = client.and_then(|name| ClientId::parse(&name).ok());
        record.source = request.caller.source.map(|source| source.ip());
    }

    pub(crate) fn end(self, answer: &Answer, problem: Option<Code>) {
        let token = || answer.header(&FENCING_TOKEN)?.to_str().ok()?.parse().ok();
        let token = self.record.as_ref().and_then(|_| token());
        self.end_with(answer.status.as_u16(), token, problem);
    }

    pub(crate) fn end_with(mut self, status: u16, token: Option<u64>, problem: Option<Code>) {
        let Some(record) = &mut self.record else { return };
        record.token = token;
        record.status = Some(status);
        record.outcome = problem.map_or("ok", |code| code.as_str());
    }

    /// Ends the span without logging or exporting it.
    pub(crate) fn discard(mut self) {
        self.record = None;
    }
}

impl Drop for Span<'_> {
    fn drop(&mut self) {
        let Some(mut record) = self.record.take() else { return };
        record.duration = self.received.elapsed();
        if self.spans.log {
            log(&record);
        }
        if let Some(sink) = self.spans.sink.as_ref().filter(|_| self.context.sampled) {
            sink(record);
        }
    }
}

/// Shortens every lease id and secret in a path to eight characters, for logs and traces. Whoever
/// knows the id of an anonymous lease can end that lease. And a user may put a credential's secret,
/// which begins with `lhs_`, where its id belongs.
pub(crate) fn without_lease_id(path: &str) -> String {
    let is_id = |part: &str| {
        part.starts_with("lhs_")
            || part.len() >= 32 && part.bytes().take(32).all(|byte| byte.is_ascii_hexdigit())
    };
    let parts = path
        .split('/')
        .map(|part| if is_id(part) { format!("{part:.8}..") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("/")
}

fn log(record: &SpanRecord) {
    tracing::info!(
        target: "leasehold_http::requests",
        trace = %TraceId(record.trace_id),
        method = record.method,
        path = record.path,
        status = record.status,
        outcome = record.outcome,
        duration_ms = record.duration.as_micros() as f64 / 1_000.0,
        resource = record.resource.as_ref().map(ResourceName::as_str),
        client_id = record.client.as_ref().map(ClientId::as_str),
        token = record.token,
        source = record.source.map(tracing::field::display),
        forwarded = record.forwarded,
        "request"
    );
}
