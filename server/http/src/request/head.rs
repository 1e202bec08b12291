//! The part of a request's head that handlers read.
//!
//! It is independent of the connection and its thread, so handlers treat direct and forwarded
//! requests alike.

use actix_web::HttpRequest;
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{Method, Uri, Version};

#[derive(Debug, Clone)]
pub(crate) struct Head {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    /// The variable segments of the path, such as `{id}`, in order.
    pub(crate) segments: Vec<String>,
    /// Those of [`KEPT`] that the client sent, and `Via` if the request came through a proxy.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) has_user_agent: bool,
}

pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
pub(crate) const TIMEOUT_MS: HeaderName = HeaderName::from_static("leasehold-timeout-ms");
pub(crate) const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const TRACE_STATE: HeaderName = HeaderName::from_static("tracestate");

/// The headers that are kept for handlers and forwarded to the leader.
const KEPT: [&str; 6] =
    ["idempotency-key", "last-event-id", "traceparent", "tracestate", "if-match", "if-none-match"];

impl Head {
    pub(crate) fn of(http: &HttpRequest, segments: Vec<String>) -> Self {
        let (all, mut headers) = (http.headers(), Vec::new());
        let (mut proxied, mut has_user_agent) = (false, false);
        for name in all.keys() {
            match name.as_str() {
                "user-agent" => has_user_agent = true,
                "via" | "forwarded" | "x-forwarded-for" | "x-real-ip" => proxied = true,
                // A bare `proxy_pass` of nginx adds none of those. It sends HTTP/1.0 with
                // `Connection: close`, which a client of that version has no reason to say.
                "connection" if http.version() == Version::HTTP_10 => {
                    proxied |= all.get_all(name).any(|value| value == "close");
                }
                kept if KEPT.contains(&kept) => {
                    headers.extend(all.get_all(name).map(|value| (name.clone(), value.clone())));
                }
                _ => {}
            }
        }
        if proxied {
            // A header, so that it reaches the leader with a forwarded request.
            headers.push((header::VIA, HeaderValue::from_static("1.1 proxy")));
        }
        Self {
            method: http.method().clone(),
            uri: http.uri().clone(),
            segments,
            headers,
            has_user_agent,
        }
    }

    /// The head of a call that the dashboard makes.
    pub(crate) fn in_process(
        method: Method,
        uri: Uri,
        segments: Vec<String>,
        all: HeaderMap,
    ) -> Self {
        let headers = all.into_iter().filter(|(name, _)| KEPT.contains(&name.as_str())).collect();
        Self { method, uri, segments, headers, has_user_agent: true }
    }

    pub(crate) fn is_proxied(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == header::VIA)
    }

    pub(crate) fn query_string(&self) -> &str {
        self.uri.query().unwrap_or_default()
    }

    /// The first value of a header, which has to be one of [`KEPT`].
    pub(crate) fn header(&self, name: HeaderName) -> Option<&HeaderValue> {
        self.all(name).next()
    }

    /// All values of a header, which has to be one of [`KEPT`].
    pub(crate) fn all(&self, name: HeaderName) -> impl Iterator<Item = &HeaderValue> {
        debug_assert!(KEPT.contains(&name.as_str()), "{name} is not kept");
        self.headers.iter().filter(move |(kept, _)| *kept == name).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    #[test]
    fn what_handlers_read_is_kept_in_the_order_of_its_coming() {
        let http = TestRequest::with_uri("/v1/locks?limit=1&cursor=n%2F")
            .append_header(("Idempotency-Key", "a"))
            .append_header(("Accept", "*/*"))
            .append_header(("idempotency-key", "b"))
            .append_header((header::IF_MATCH, "*"))
            .to_http_request();
        let head = Head::of(&http, Vec::new());
        let keys: Vec<_> = head.all(IDEMPOTENCY_KEY).collect();
        assert_eq!(keys, ["a", "b"]);
        assert_eq!(head.header(header::IF_MATCH).expect("it is there"), "*");
        assert_eq!(head.header(LAST_EVENT_ID), None);
        assert_eq!(head.headers.len(), 3);
        assert_eq!((head.query_string(), head.segments.len()), ("limit=1&cursor=n%2F", 0));
    }
}
