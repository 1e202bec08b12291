//! The proxy's error responses.
//!
//! They are problem documents (RFC 9457, `application/problem+json`) with the same fields as the
//! lock service's errors, but with the proxy's own codes.

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use serde::Serialize;
use std::time::Duration;

// Defines `Code` from one row per error: the variant, its code, its HTTP status and its title.
macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $status:literal, $title:literal;)+) => {
        /// The machine-readable error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Code {
            $($(#[doc = $doc])+ $name),+
        }

        impl Code {
            /// All codes.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The code as it appears in a response.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text),+
                }
            }

            /// The HTTP status.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status),+
                }
            }

            const fn title(self) -> &'static str {
                match self {
                    $(Self::$name => $title),+
                }
            }
        }
    };
}

codes! {
    /// The resource has seen a higher token.
    StaleToken = "stale_token", 412, "The fencing token is stale";
    /// Strict mode: the token has passed before.
    TokenUsed = "token_used", 412, "The token was used already";
    /// The service cannot confirm the token as the resource's newest exclusive grant.
    UnknownToken = "unknown_token", 412, "No exclusive grant with this token is known";
    /// A write on a protected path without resource and token.
    TokenRequired = "token_required", 428, "A fencing token is required";
    /// A malformed or ambiguous request.
    InvalidRequest = "invalid_request", 400, "The request is not valid";
    /// A path that the upstream may read as another one.
    AmbiguousPath = "ambiguous_path", 400, "The path is ambiguous";
    /// The token of a shared grant, which fences nothing.
    SharedToken = "shared_token", 403, "A shared grant does not fence";
    /// The path belongs to another resource.
    WrongResource = "wrong_resource", 403, "The path belongs to another resource";
    /// The client was silent in the middle of its request.
    RequestTimeout = "request_timeout", 408, "The request did not arrive in time";
    /// An unsupported `Expect` header.
    ExpectationFailed = "expectation_failed", 417, "The expectation cannot be met";
    /// CONNECT, which cannot be fenced, or a `Transfer-Encoding` other than chunked.
    NotSupported = "not_supported", 501, "The proxy does not support this request";
    /// An older write was still in flight when the wait was over.
    OlderInFlight = "older_in_flight", 503, "An older write is in flight";
    /// Too many requests are waiting or in flight.
    Overloaded = "overloaded", 503, "Too many requests at once";
    /// The proxy does not hold its own lock at the moment.
    NotReady = "not_ready", 503, "The proxy may not write at the moment";
    /// The service could not be asked about the token.
    CheckUnavailable = "check_unavailable", 503, "The token could not be checked";
    /// The highest token could not be made durable.
    StorageFailed = "storage_failed", 503, "The token could not be recorded";
    /// The upstream sent no usable response.
    UpstreamFailed = "upstream_failed", 502, "The upstream failed";
    /// The upstream did not answer in time.
    UpstreamTimeout = "upstream_timeout", 504, "The upstream did not answer in time";
}

/// What went wrong with one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The machine-readable error code.
    pub code: Code,
    /// The human-readable explanation.
    pub detail: String,
    /// The request's resource.
    pub resource: Option<String>,
    /// The request's token.
    pub token: Option<u64>,
    /// The highest token that is known for the resource.
    pub highest_token: Option<u64>,
    /// The header that is wrong.
    pub field: Option<&'static str>,
    /// When to try again.
    pub retry_after: Option<Duration>,
}

impl Problem {
    /// A problem without any of the optional fields.
    #[must_use]
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            resource: None,
            token: None,
            highest_token: None,
            field: None,
            retry_after: None,
        }
    }

    /// An invalid header.
    #[must_use]
    pub fn invalid(field: &'static str, detail: impl Into<String>) -> Self {
        Self { field: Some(field), ..Self::new(Code::InvalidRequest, detail) }
    }

    /// The error for a token that is lower than `highest`, the highest known for its resource.
    #[must_use]
    pub fn stale(resource: &str, token: u64, highest: u64) -> Self {
        let detail = format!(
            "token {token} is stale for {resource}: the fence has already seen token {highest}"
        );
        let highest_token = Some(highest);
        Self { highest_token, ..Self::about(Code::StaleToken, resource, token, detail) }
    }

    /// The error for a token below the fence's *floor*. To bound its size, the fence drops the
    /// resources with the lowest tokens, and applies the highest dropped token, the floor, to every
    /// resource that it does not track.
    #[must_use]
    pub fn below_floor(resource: &str, token: u64, floor: u64) -> Self {
        let detail = format!(
            "token {token} is older than {floor}, the token floor that this fence applies to \
             resources whose highest token it does not track individually: a newer holder of \
             {resource} may already have written"
        );
        let highest_token = Some(floor);
        Self { highest_token, ..Self::about(Code::StaleToken, resource, token, detail) }
    }

    /// Adds a hint about the other cause of a stale token: a new lock service that issues lower
    /// tokens than the fence has seen. Use it only if the fence refused the token. If the service
    /// itself reported the higher token, that cannot be the cause.
    pub(crate) fn or_new_service(mut self) -> Self {
        self.detail.push_str(
            "; if the token of a fresh grant is refused too, the Leasehold service may have been \
             reinstalled and be issuing tokens below those that this storage has seen: restart \
             its nodes with `leasehold serve --token-floor N`, where N is at least the highest \
             token of the old service",
        );
        self
    }

    /// The error for a newer token that must wait for another `left`, because an earlier proxy may
    /// still have writes in flight.
    #[must_use]
    pub fn on_hold(resource: &str, token: u64, left: Duration) -> Self {
        let detail = format!(
            "requests with a newer token must wait for another {} s: no clean shutdown of the \
             previous proxy is on record, so writes to {resource} with an older token may still \
             be in flight",
            whole_seconds(left)
        );
        Self::about(Code::OlderInFlight, resource, token, detail)
    }

    /// A problem with a resource and token.
    #[must_use]
    pub fn about(code: Code, resource: &str, token: u64, detail: impl Into<String>) -> Self {
        Self { resource: Some(resource.to_owned()), token: Some(token), ..Self::new(code, detail) }
    }

    /// Adds `Retry-After`.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.retry_after = Some(after);
        self
    }

    /// Renders the response. `trace_id` identifies the request in logs.
    #[must_use]
    pub fn answer(&self, trace_id: &str) -> Response<Bytes> {
        let mut body = serde_json::to_vec(&Shape::of(self, trace_id)).unwrap_or_default();
        // Without a newline, the shell's prompt would follow on the same line as the output of
        // `curl`.
        body.push(b'\n');
        let mut answer = Response::new(Bytes::from(body));
        *answer.status_mut() =
            StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::BAD_GATEWAY);
        let headers = answer.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(after) = self.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(whole_seconds(after)));
        }
        answer
    }
}

/// Converts a delay to seconds. It rounds up, because a retry that comes too early would fail
/// again.
fn whole_seconds(after: Duration) -> u64 {
    after.as_secs() + u64::from(after.subsec_nanos() > 0)
}

/// The JSON body of an error response.
#[derive(Serialize)]
struct Shape<'a> {
    r#type: String,
    title: &'static str,
    status: u16,
    code: &'static str,
    detail: &'a str,
    trace_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    highest_token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
}

impl<'a> Shape<'a> {
    fn of(problem: &'a Problem, trace_id: &'a str) -> Self {
        let code = problem.code;
        let ms = |after: Duration| u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
        Self {
            r#type: format!("urn:leasehold:problem:{}", code.as_str()),
            title: code.title(),
            status: code.status(),
            code: code.as_str(),
            detail: &problem.detail,
            trace_id,
            resource: problem.resource.as_deref(),
            token: problem.token,
            highest_token: problem.highest_token,
            field: problem.field,
            retry_after_ms: problem.retry_after.map(ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_stale_token_names_both() {
        let answer = Problem::stale("invoice/42", 33, 34).answer("abc");
        assert_eq!(answer.status(), 412);
        let body: Value = serde_json::from_slice(answer.body()).expect("it is JSON");
        assert_eq!(
            (&body["code"], &body["resource"], &body["token"], &body["highest_token"]),
            (&json!("stale_token"), &json!("invoice/42"), &json!(33), &json!(34)),
        );
        assert_eq!(body["type"], "urn:leasehold:problem:stale_token");
        assert_eq!(body["trace_id"], "abc");
        assert!(answer.body().ends_with(b"}\n"), "a line of its own in a terminal");
    }

    #[test]
    fn the_header_rounds_up_what_the_body_says_exactly() {
        let problem = Problem::new(Code::NotReady, "wait").retry_after(Duration::from_millis(1200));
        let answer = problem.answer("abc");
        assert_eq!(answer.headers()[RETRY_AFTER], "2");
        let body: Value = serde_json::from_slice(answer.body()).expect("it is JSON");
        assert_eq!(body["retry_after_ms"], 1200);
        assert!(body.get("token").is_none(), "{body}");
    }

    #[test]
    fn every_code_has_a_status_of_an_error_and_its_own_name() {
        let mut seen = std::collections::HashSet::new();
        for code in Code::ALL {
            assert!((400..600).contains(&code.status()), "{code:?}");
            assert!(seen.insert(code.as_str()), "{code:?}");
        }
    }
}
