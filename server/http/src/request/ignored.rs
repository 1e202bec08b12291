//! Input that has no effect. It is refused where the result would be wrong without it; otherwise
//! the request is served and its answer carries a `Leasehold-Warning`.

use crate::app::App;
use crate::request::query;
use crate::routes::{Body, Class, Route};
use actix_web::HttpRequest;
use actix_web::http::Method;
use actix_web::http::header::HeaderValue;
use leasehold_core::ResourceName;
use leasehold_core::command::{Acquire, Basis};
use leasehold_wire::parse::Field;
use leasehold_wire::{self as wire, Invalid, Shape as _};
use std::sync::atomic::Ordering;

const NO_CREDENTIALS: &str = "this node checks no credentials: the Authorization header is \
    ignored, and every client that reaches the node may do everything";

/// Refuses a POST that has a field of its body in the query, where the field would be lost.
pub(crate) fn check_query(route: &Route, text: &str) -> Result<(), Invalid> {
    let is_field = |name: &String| post_fields(route).iter().any(|field| field.name == name);
    query::pairs(text).map(|(name, _)| name).find(is_field).map_or(Ok(()), |name| {
        let problem = "is not a query parameter of this request: put it into the JSON body";
        Err(Invalid::field(name, problem, "a field of the body"))
    })
}

fn post_fields(route: &Route) -> &'static [Field] {
    match route.name {
        "acquire-lock" => wire::Acquire::FIELDS,
        "release-lock" => wire::Release::FIELDS,
        "renew-lock" => wire::Renew::FIELDS,
        "cancel-wait" => wire::CancelWait::FIELDS,
        "batch" => wire::Batch::FIELDS,
        "fence-check" => wire::FenceCheck::FIELDS,
        "force-release" => wire::ForceRelease::FIELDS,
        "open-lease" => wire::OpenLease::FIELDS,
        "keep-alive" => wire::KeepAlive::FIELDS,
        "keep-alive-many" => wire::KeepAliveMany::FIELDS,
        "add-node" => wire::AddNode::FIELDS,
        "promote-node" | "remove-node" => wire::ChangeNode::FIELDS,
        "transfer-leadership" => wire::TransferLeadership::FIELDS,
        _ => &[],
    }
}

/// Warnings about the headers and the query of a request.
pub(crate) fn in_head(app: &App, route: &Route, http: &HttpRequest) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, value) in http.headers() {
        let repeated = || http.headers().get_all(name).count() > 1;
        match name.as_str() {
            "authorization" => {
                if !app.logged_credential.swap(true, Ordering::Relaxed) {
                    let client = http.peer_addr().map(tracing::field::display);
                    tracing::warn!(client, "{NO_CREDENTIALS} (logged once)");
                }
                // First, so that the bound on warnings never drops it.
                warnings.insert(0, NO_CREDENTIALS.to_owned());
            }
            "leasehold-timeout-ms" | "last-event-id" if repeated() => {
                warnings.push(format!("the header {name} is repeated: only the first counts"));
            }
            name => warnings.extend(in_header(route, name, value)),
        }
    }
    warnings.dedup();
    warnings.extend(in_query(route, http.query_string()));
    warnings
}

fn in_header(route: &Route, name: &str, value: &HeaderValue) -> Option<String> {
    let why = match (name, route.name) {
        ("content-length" | "transfer-encoding", _) if route.body == Body::None && value != "0" => {
            return Some("the body is ignored: this request takes its input from the URL".into());
        }
        ("idempotency-key", "acquire-lock")
        | ("if-match" | "if-none-match", "set-domain" | "reset-domain")
        | ("last-event-id", "watch")
        | ("leasehold-timeout-ms", _) => return None,
        ("idempotency-key", "batch") => "give each acquire a `request_id`",
        ("idempotency-key", _) => "only acquire-lock reads it",
        ("if-match" | "if-none-match", _) => "only PUT and DELETE /v1/domains read it",
        ("if-unmodified-since", _) => "no request is conditional on a date",
        ("last-event-id", _) => "only /v1/watch reads it",
        ("range", _) => "the answer is always sent whole",
        ("fencing-token" | "fencing-resource", _) => "send it to the storage or its fence proxy",
        _ if name.starts_with("leasehold-") => "a node reads only Leasehold-Timeout-Ms",
        _ => return None,
    };
    Some(format!("the header {name:.64} is ignored: {why}"))
}

fn in_query(route: &Route, text: &str) -> Option<String> {
    check_query(route, text).ok()?;
    query::pairs(text).find_map(|(name, value)| match (route.name, name.as_str()) {
        _ if route.method == Method::POST || route.class == Class::Ops => {
            Some(format!("the query is ignored: this request has no parameter `{name:.64}`"))
        }
        ("locks", "prefix") => {
            let (_, domain) = query::pairs(text).find(|(name, _)| name == "domain")?;
            let start = ResourceName::parse(&value).ok()?;
            (start.domain() != domain && !domain.starts_with(&value)).then(|| {
                format!(
                    "`prefix={value:.64}` matches nothing in `domain={domain:.64}`: a prefix is \
                     the start of the whole name, including its domain"
                )
            })
        }
        ("end-lease", "client_id") if query::pairs(text).any(|(name, _)| name == "reason") => {
            Some("`client_id` is ignored: with `reason` the lease of any client is ended".into())
        }
        _ => None,
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_every_post_are_known() {
        for route in crate::routes::TABLE {
            let known = !post_fields(route).is_empty();
            assert_eq!(known, route.method == Method::POST, "{}", route.path);
        }
    }
}
