//! Detects parts of a request that the server would ignore, such as an unsupported header, so that
//! a client's mistake does not go unnoticed.
//!
//! If ignoring the input would give a wrong result, the request is refused. Otherwise the request
//! is served, and its response has a `Leasehold-Warning` header that names the input.

use crate::request::{browser, head, query};
use crate::router::{Body, Mark, Route};
use crate::settings::Settings;
use actix_http::RequestHead;
use actix_web::http::Method;
use actix_web::http::header::{HeaderMap, HeaderName};
use leasehold_core::ResourceName;
use leasehold_core::command::{Acquire, Basis};
use leasehold_wire::api::Invalid;
use std::sync::Once;

const NO_CREDENTIALS: &str = "this node checks no credentials: the Authorization header is \
    ignored, and every client that reaches the node may do everything";

/// Refuses a POST that has a field of its body in the query, where the field would be lost.
pub(crate) fn check_query(route: &Route, text: &str) -> Result<(), Invalid> {
    let (Body::Single(fields) | Body::Bulk(fields)) = route.body else { return Ok(()) };
    if text.is_empty() || route.method != Method::POST {
        return Ok(());
    }
    let is_field = |name: &String| fields.iter().any(|field| field.name == name);
    query::pairs(text).map(|(name, _)| name).find(is_field).map_or(Ok(()), |name| {
        let problem = "is not a query parameter of this request: put it into the JSON body";
        Err(Invalid::field(name, problem, "a field of the body"))
    })
}

/// Warnings about the headers and the query of a request.
pub(crate) fn in_head(
    route: &Route,
    head: &RequestHead,
    settings: &Settings,
    mode: leasehold_wire::api::AuthMode,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in head.headers.keys() {
        let repeated = || head.headers.get_all(name).count() > 1;
        match name.as_str() {
            "authorization" if mode == leasehold_wire::api::AuthMode::Off => {
                static LOGGED: Once = Once::new();
                let client = head.peer_addr.map(tracing::field::display);
                LOGGED.call_once(|| tracing::warn!(client, "{NO_CREDENTIALS} (logged once)"));
                // This warning goes first, so that the limit on the number of warnings never drops
                // it.
                warnings.insert(0, NO_CREDENTIALS.to_owned());
            }
            "leasehold-timeout-ms" | "last-event-id" if repeated() => {
                warnings.push(format!("the header {name} is repeated: only the first counts"));
            }
            "leasehold-correlation-id" => {
                if super::head::correlation_id(head).is_none() {
                    let max = super::head::CORRELATION_ID_BYTES_MAX;
                    warnings.push(format!(
                        "the header {name} is ignored: its value exceeds the limit of {max} bytes"
                    ));
                }
            }
            _ => {
                if let Some(warning) = in_header(route, name, &head.headers) {
                    warnings.push(warning);
                }
            }
        }
    }
    warnings.dedup();
    warnings.extend(in_query(route, head::query(head)));
    // The only warning of a health probe is about an unknown host name. It does not apply to a node
    // that requires credentials, because such a node accepts every name.
    if !(route.is_ops() && mode == leasehold_wire::api::AuthMode::Required) {
        warnings.extend(route.warning.and_then(|warning| warning(head, settings)));
    }
    warnings
}

/// The warning for a header that the route does not use, if the client probably expects an effect.
fn in_header(route: &Route, header: &HeaderName, headers: &HeaderMap) -> Option<String> {
    let name = header.as_str();
    let why = match name {
        "content-length" | "transfer-encoding" if !route.has_body() => {
            let warning = "the request body is ignored: this request takes its input from the URL";
            return headers.get_all(header).any(|value| value != "0").then(|| warning.to_owned());
        }
        "leasehold-timeout-ms" => return None,
        "idempotency-key" if route.is(Mark::Grants) => "give each acquire a `request_id`",
        "idempotency-key" => "only an acquire and the creation of a credential use this header",
        // A route that reads `If-Match` always reads `If-None-Match` too, and refuses it if it does
        // not apply. So that header is not ignored.
        "if-none-match" if route.reads("if-match") => return None,
        "if-match" | "if-none-match" => {
            "only requests that change a domain or a binding use this header"
        }
        "if-unmodified-since" => "date preconditions are not supported",
        "work-outcome" | "work-exit-code" => "only a single release uses this header",
        "last-event-id" => "only /v1/watch uses this header",
        "range" => "range requests are not supported",
        "fencing-token" | "fencing-resource" => {
            "fencing headers are for the protected storage or its fence proxy, not for the lock \
             service"
        }
        _ if name.starts_with("leasehold-") => {
            "a node reads only Leasehold-Timeout-Ms and Leasehold-Correlation-Id"
        }
        _ => return None,
    };
    (!route.reads(name)).then(|| format!("the header {name:.64} is ignored: {why}"))
}

/// The warning for a query string on a POST, a probe or `/metrics`, if the route has no parameters.
fn in_query(route: &Route, text: &str) -> Option<String> {
    // A route that has parameters refuses unknown ones itself.
    if text.is_empty()
        || !route.query.is_empty()
        || !(route.method == Method::POST || route.is_ops())
    {
        return None;
    }
    check_query(route, text).ok()?;
    let (name, _) = query::pairs(text).next()?;
    Some(format!("the query string is ignored: this request has no parameter `{name:.64}`"))
}

fn parameter(head: &RequestHead, name: &str) -> Option<String> {
    query::pairs(head::query(head)).find(|pair| pair.0 == name).map(|pair| pair.1)
}

/// The warning for a list whose `prefix` cannot match any lock in its `domain`.
pub(crate) fn prefix_outside_domain(head: &RequestHead, _: &Settings) -> Option<String> {
    let (prefix, domain) = (parameter(head, "prefix")?, parameter(head, "domain")?);
    let start = ResourceName::parse(&prefix).ok()?;
    (start.domain() != domain && !domain.starts_with(&prefix)).then(|| {
        format!(
            "`prefix={prefix:.64}` matches nothing in `domain={domain:.64}`: a prefix is the start \
             of the whole name, including its domain"
        )
    })
}

/// The warning that the API would refuse a browser's request with this `Host`.
pub(crate) fn unknown_host(head: &RequestHead, settings: &Settings) -> Option<String> {
    browser::unknown_host(&head.headers, &settings.hosts)
}

/// Warnings about fields of an acquire that have no effect in this combination.
pub(crate) fn in_acquire(command: &Acquire) -> Vec<String> {
    let mut warnings = Vec::new();
    if command.keep_place && !(command.wait && command.request_id.is_some()) {
        warnings.push("`keep_place` is ignored: it needs `wait_ms` and `request_id`".to_owned());
    }
    if let (Some(claim_ms), Basis::Single { ttl_ms, .. }) = (command.claim_ms, &command.basis)
        && claim_ms >= *ttl_ms
    {
        warnings.push(format!("`claim_ms` is ignored: {claim_ms} is not below `ttl_ms` {ttl_ms}"));
    }
    warnings
}
