//! Reads the head of a request, and makes one for a call that has no connection.

use crate::trace_context::TraceContext;
use actix_http::RequestHead;
use actix_web::http::Version;
use actix_web::http::header::{HeaderName, HeaderValue};
use leasehold_convert::ApiError;
use leasehold_wire::api::Invalid;
use std::borrow::Cow;

pub(crate) const CORRELATION_ID: HeaderName = HeaderName::from_static("leasehold-correlation-id");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
pub(crate) const TIMEOUT_MS: HeaderName = HeaderName::from_static("leasehold-timeout-ms");
pub(crate) const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const TRACE_STATE: HeaderName = HeaderName::from_static("tracestate");

/// It never drops a header: a change without its `If-Match` would be unconditional.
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

/// Room for a UUID and a counter.
pub(crate) const CORRELATION_ID_BYTES_MAX: usize = 64;

/// The value that the answer repeats, so that a client can tell that it is the answer to its request.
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

pub(crate) fn is_proxied(head: &RequestHead) -> bool {
    head.headers.iter().any(|(name, value)| match name.as_str() {
        "via" | "forwarded" | "x-forwarded-for" | "x-real-ip" => true,
        // A bare `proxy_pass` of nginx adds none of those. It sends HTTP/1.0 with
        // `Connection: close`, which a client of that version has no reason to say.
        "connection" => head.version == Version::HTTP_10 && value == "close",
        _ => false,
    })
}

/// The header that is the same thing as `request_id`. Quotes around it are not part of the id,
/// unless the id in the body has them too.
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
