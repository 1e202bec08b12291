//! Reads individual headers from the *head* of a request (its request line and headers), and builds
//! a head for a request that did not arrive on an HTTP connection.

use super::query::{digits, wrong_value};
use crate::trace_context::TraceContext;
use actix_http::RequestHead;
use actix_web::http::Version;
use actix_web::http::header::{HeaderName, HeaderValue};
use leasehold_convert::ApiError;
use leasehold_wire::api::{Invalid, Release};
use std::borrow::Cow;

pub(crate) const CORRELATION_ID: HeaderName = HeaderName::from_static("leasehold-correlation-id");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
pub(crate) const TIMEOUT_MS: HeaderName = HeaderName::from_static("leasehold-timeout-ms");
const WORK_OUTCOME: HeaderName = HeaderName::from_static("work-outcome");
const WORK_EXIT_CODE: HeaderName = HeaderName::from_static("work-exit-code");
pub(crate) const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const TRACE_STATE: HeaderName = HeaderName::from_static("tracestate");

/// Builds the head of a request that another node has forwarded, or that a page of the dashboard
/// makes. An invalid header is an error and is never dropped, because a change that lost its
/// `If-Match` would be made unconditionally.
pub(crate) fn of_call(
    method: &str,
    target: &str,
    headers: &[(String, impl AsRef<[u8]>)],
) -> Result<RequestHead, ApiError> {
    let mut head = RequestHead::default();
    for (name, value) in headers {
        let pair = name.parse().ok().zip(HeaderValue::from_bytes(value.as_ref()).ok());
        let invalid =
            || Invalid::field(name.clone(), "must not contain a control character", "text");
        let (name, value) = pair.ok_or_else(invalid)?;
        head.headers.append(name, value);
    }
    head.method = method.parse().map_err(|_| ApiError::not_found())?;
    head.uri = target.parse().map_err(|_| match target.len() > TARGET_MAX {
        true => ApiError::headers_too_large(TARGET_MAX),
        false => ApiError::not_found(),
    })?;
    Ok(head)
}

/// The longest URI that the HTTP library holds.
const TARGET_MAX: usize = 65_534;

pub(crate) fn query(head: &RequestHead) -> &str {
    head.uri.query().unwrap_or_default()
}

pub(crate) fn trace_parent(head: &RequestHead) -> Option<TraceContext> {
    TraceContext::parse(head.headers.get(TRACE_PARENT)?.as_bytes())
}

/// The maximum length of a correlation id. It has room for a UUID and a counter.
pub(crate) const CORRELATION_ID_BYTES_MAX: usize = 64;

/// The request's `Leasehold-Correlation-Id`, unless it is too long. The response echoes it, so that
/// a client can check that the response belongs to its request.
pub(crate) fn correlation_id(head: &RequestHead) -> Option<&HeaderValue> {
    head.headers.get(CORRELATION_ID).filter(|id| id.len() <= CORRELATION_ID_BYTES_MAX)
}

pub(crate) fn check_size(head: &RequestHead, max: usize) -> Result<(), ApiError> {
    let fields = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    if head.uri.path().len() + query(head).len() + fields.sum::<usize>() > max {
        return Err(ApiError::headers_too_large(max));
    }
    Ok(())
}

/// Whether the request shows signs of having come through a proxy.
pub(crate) fn is_proxied(head: &RequestHead) -> bool {
    head.headers.iter().any(|(name, value)| match name.as_str() {
        "via" | "forwarded" | "x-forwarded-for" | "x-real-ip" => true,
        // A plain `proxy_pass` in nginx adds none of those headers. But it sends HTTP/1.0 with
        // `Connection: close`, which a real HTTP/1.0 client has no reason to send.
        "connection" => head.version == Version::HTTP_10 && value == "close",
        _ => false,
    })
}

/// Reads the header `Idempotency-Key`, which is an alternative to `request_id` in the body. Quotes
/// around the value are removed, unless `in_body`, the id from the body, equals the value with its
/// quotes. The quotes are then part of the id.
pub(crate) fn idempotency_key<'h>(
    head: &'h RequestHead,
    in_body: Option<&str>,
) -> Result<Option<Cow<'h, str>>, Invalid> {
    const NAME: &str = "Idempotency-Key";
    let mut values = head.headers.get_all(IDEMPOTENCY_KEY);
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Invalid::field(NAME, "appears more than once", "one value"));
    }
    let text = std::str::from_utf8(value.as_bytes());
    let text = text.map_err(|_| Invalid::field(NAME, "is not UTF-8", "UTF-8"))?;
    let unquoted = unquote(text).filter(|_| in_body != Some(text));
    Ok(Some(unquoted.map_or(Cow::Borrowed(text), Cow::Owned)))
}

/// Fills in the outcome and the exit code of a release from their headers, unless the body has them.
pub(crate) fn add_outcome(head: &RequestHead, release: &mut Release<'_>) -> Result<(), Invalid> {
    let text = |name| head.headers.get(name).map(|it| String::from_utf8_lossy(it.as_bytes()));
    let wrong = |name, text: &str, allowed: &'static str| {
        wrong_value(name, text, allowed, allowed.to_owned())
    };
    if let Some(text) = text(WORK_OUTCOME) {
        let invalid = |_| wrong(Release::OUTCOME_HEADER, &text, "succeeded or failed");
        release.outcome.get_or_insert(text.parse().map_err(invalid)?);
    }
    if let Some(text) = text(WORK_EXIT_CODE) {
        let invalid = || wrong(Release::EXIT_CODE_HEADER, &text, "a number from 0 to 255");
        release.exit_code.get_or_insert(digits(&text).ok_or_else(invalid)?);
    }
    Ok(())
}

/// The content of a quoted string. `\"` and `\\` are the only escapes.
fn unquote(text: &str) -> Option<String> {
    let mut rest = text.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut content = String::new();
    while let Some(next) = rest.next() {
        content.push(match next {
            '\\' => rest.next().filter(|escaped| matches!(escaped, '"' | '\\'))?,
            '"' => return None,
            plain => plain,
        });
    }
    Some(content)
}
