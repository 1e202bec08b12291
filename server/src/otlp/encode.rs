//! Encodes the spans of HTTP requests as the JSON form of an `ExportTraceServiceRequest`, the
//! message of the OpenTelemetry protocol (OTLP). In that form, ids are hexadecimal strings and
//! 64-bit integers are decimal strings.

use leasehold_http::SpanRecord;
use serde::Serialize;
use serde_json::json;

const KIND_SERVER: u8 = 2;
const STATUS_UNSET: u8 = 0;
const STATUS_ERROR: u8 = 2;
/// The methods that OpenTelemetry's HTTP conventions know. Any other method is reported as
/// `_OTHER`, because tracing backends group by the method, and clients could invent any number of
/// them.
const METHODS: [&str; 9] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Span {
    trace_id: String,
    span_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent_span_id: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    trace_state: String,
    name: String,
    kind: u8,
    start_time_unix_nano: String,
    end_time_unix_nano: String,
    attributes: Vec<Attribute>,
    status: Status,
}

#[derive(Serialize)]
struct Status {
    code: u8,
}

#[derive(Serialize)]
struct Attribute {
    key: &'static str,
    value: Value,
}

#[derive(Serialize)]
enum Value {
    #[serde(rename = "stringValue")]
    Text(String),
    #[serde(rename = "intValue")]
    Integer(String),
    #[serde(rename = "boolValue")]
    Bool(bool),
}

/// Encodes one batch of spans from the node with this id.
pub(super) fn request(node: u64, records: impl Iterator<Item = SpanRecord>) -> String {
    let service = attributes([
        ("service.name", Some(text("leasehold"))),
        ("service.version", Some(text(env!("CARGO_PKG_VERSION")))),
        ("service.instance.id", Some(text(node))),
    ]);
    let resource = json!({"attributes": service});
    // The spans are serialised directly, because `json!` would build a tree of maps for every span.
    let spans = serde_json::to_string(&records.map(span).collect::<Vec<_>>()).expect("plain data");
    let scope = format!(r#"{{"scope":{{"name":"leasehold"}},"spans":{spans}}}"#);
    format!(r#"{{"resourceSpans":[{{"resource":{resource},"scopeSpans":[{scope}]}}]}}"#)
}

fn span(record: SpanRecord) -> Span {
    // A 4xx refusal, such as that of a lock that is held, is not an error of the server.
    let failed = record.status.is_some_and(|status| status >= 500);
    let known = METHODS.into_iter().find(|method| *method == record.method);
    Span {
        trace_id: format!("{:032x}", record.trace_id),
        span_id: format!("{:016x}", record.span_id),
        parent_span_id: record.parent_id.map(|id| format!("{id:016x}")),
        trace_state: record.trace_state,
        // Backends index the names of spans. So the name has the route's pattern instead of the
        // request's path, which a client can choose freely.
        name: record
            .route
            .map_or("HTTP".to_owned(), |route| format!("{} {route}", known.unwrap_or("HTTP"))),
        kind: KIND_SERVER,
        start_time_unix_nano: record.start.as_nanos().to_string(),
        end_time_unix_nano: (record.start + record.duration).as_nanos().to_string(),
        attributes: attributes([
            ("http.request.method", Some(text(known.unwrap_or("_OTHER")))),
            ("http.request.method_original", known.is_none().then_some(Value::Text(record.method))),
            ("http.route", record.route.map(text)),
            ("http.response.status_code", record.status.map(integer)),
            ("url.scheme", Some(text(if record.is_tls { "https" } else { "http" }))),
            ("url.path", Some(Value::Text(record.path))),
            ("client.address", record.source.map(text)),
            ("error.type", failed.then(|| text(record.outcome))),
            ("leasehold.outcome", Some(text(record.outcome))),
            ("leasehold.resource", record.resource.map(|name| text(name.as_str()))),
            ("leasehold.client_id", record.client.map(|name| text(name.as_str()))),
            ("leasehold.token", record.token.map(integer)),
            ("leasehold.forwarded", Some(Value::Bool(record.forwarded))),
        ]),
        status: Status { code: if failed { STATUS_ERROR } else { STATUS_UNSET } },
    }
}

fn attributes(all: impl IntoIterator<Item = (&'static str, Option<Value>)>) -> Vec<Attribute> {
    all.into_iter().filter_map(|(key, value)| Some(Attribute { key, value: value? })).collect()
}

fn text(value: impl ToString) -> Value {
    Value::Text(value.to_string())
}

fn integer(value: impl Into<u64>) -> Value {
    Value::Integer(value.into().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_width_and_only_a_failure_of_the_server_is_an_error() {
        for (status, code) in [(None, 0), (Some(409), 0), (Some(503), 2)] {
            let span = span(SpanRecord { trace_id: 1, span_id: 1, status, ..Default::default() });
            assert_eq!((span.trace_id.len(), span.span_id.len(), span.status.code), (32, 16, code));
        }
    }
}
