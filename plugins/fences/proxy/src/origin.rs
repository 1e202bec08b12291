//! Validates the request line, `Host` and the body's framing, and works out the target and the host
//! to send to the upstream.
//!
//! If the proxy and the upstream read a request differently, for example about where its body ends,
//! a write could reach the upstream unchecked. So ambiguous requests are refused.

use crate::problem::{Code, Problem};
use hyper::header::{EXPECT, HOST, HeaderMap, HeaderValue, TRANSFER_ENCODING};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Uri, Version};

/// The request target (path and query) and the `Host` that the upstream gets.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) target: Uri,
    pub(crate) host: HeaderValue,
}

impl Origin {
    /// Validates a request's head. `upstream` is the host to use if the request names none, which
    /// HTTP/1.0 allows.
    pub(crate) fn of(head: &Parts, upstream: &str) -> Result<Self, Problem> {
        if head.method == Method::CONNECT {
            return Err(Problem::new(
                Code::NotSupported,
                "the CONNECT method is not supported: the proxy cannot check fencing tokens \
                 inside a tunnel",
            ));
        }
        check_framing(&head.headers)?;
        let expects = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
        if !head.headers.get_all(EXPECT).iter().all(expects) {
            return Err(Problem::new(
                Code::ExpectationFailed,
                "the Expect header has an unsupported value: only 100-continue is supported",
            ));
        }
        Ok(Self { target: target(&head.uri)?, host: host(head, upstream)? })
    }
}

/// Refuses any transfer coding other than a single `chunked`, because the proxy could not reproduce
/// it towards the upstream. Also refuses `Content_Length` and `Transfer_Encoding`, which some
/// servers read as the real headers.
fn check_framing(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    let coding = codings.next();
    let chunked = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"chunked");
    if !coding.is_none_or(chunked) || codings.next().is_some() {
        let detail = "the Transfer-Encoding header must appear at most once, and only the value \
                      chunked is supported";
        return Err(Problem::new(Code::NotSupported, detail));
    }
    for (name, field) in
        [("content_length", "Content_Length"), ("transfer_encoding", "Transfer_Encoding")]
    {
        if headers.contains_key(name) {
            let detail = format!(
                "the header {field} is not allowed, because some servers read it as the body \
                 length"
            );
            return Err(Problem::invalid(field, detail));
        }
    }
    Ok(())
}

/// Reduces the request target to its path and query: `http://host/a?b` becomes `/a?b`.
fn target(uri: &Uri) -> Result<Uri, Problem> {
    if !matches!(uri.scheme_str(), None | Some("http" | "https")) {
        return Err(Problem::new(
            Code::InvalidRequest,
            "the URL in the request line has an unsupported scheme: use http or https",
        ));
    }
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let path = if path.starts_with('?') { format!("/{path}") } else { path.to_owned() };
    path.parse()
        .map_err(|_| Problem::new(Code::InvalidRequest, "the request line must contain a path"))
}

/// The host that the client asked for. A host in the request line overrides the `Host` header (RFC
/// 9112, 3.2.2).
fn host(head: &Parts, upstream: &str) -> Result<HeaderValue, Problem> {
    let wrong = |why: &str| Problem::invalid("Host", why);
    let mut hosts = head.headers.get_all(HOST).iter();
    let named = hosts.next();
    if hosts.next().is_some() {
        return Err(wrong("the Host header must appear only once"));
    }
    if named.is_none() && head.version >= Version::HTTP_11 {
        return Err(wrong("the Host header is missing"));
    }
    if let Some(authority) = head.uri.authority() {
        if authority.as_str().contains('@') {
            return Err(wrong("the URL in the request line must not contain a credential"));
        }
        return HeaderValue::from_str(authority.as_str())
            .map_err(|_| wrong("the host name in the request's URL or Host header is invalid"));
    }
    match named {
        Some(named) if named.as_bytes().iter().any(|byte| b"/\\@?# ,".contains(byte)) => {
            Err(wrong("the host name in the request's URL or Host header is invalid"))
        }
        Some(named) => Ok(named.clone()),
        None => HeaderValue::from_str(upstream)
            .map_err(|_| wrong("the upstream URL has no valid host name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn of(
        method: &str,
        uri: &str,
        version: Version,
        headers: &[(&str, &str)],
    ) -> Result<(String, String), Code> {
        let mut request = Request::builder().method(method).uri(uri).version(version);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (head, ()) = request.body(()).expect("a request").into_parts();
        let origin = Origin::of(&head, "upstream:80").map_err(|problem| problem.code)?;
        Ok((origin.target.to_string(), origin.host.to_str().expect("text").to_owned()))
    }

    fn plain(uri: &str, headers: &[(&str, &str)]) -> Result<(String, String), Code> {
        of("PUT", uri, Version::HTTP_11, headers)
    }

    fn is(target: &str, host: &str) -> Result<(String, String), Code> {
        Ok((target.to_owned(), host.to_owned()))
    }

    #[test]
    fn the_host_stays_what_the_client_named() {
        assert_eq!(plain("/a?b", &[("host", "store:81")]), is("/a?b", "store:81"));
        assert_eq!(plain("http://real/a", &[("host", "other")]), is("/a", "real"));
        assert_eq!(plain("http://real?q", &[("host", "other")]), is("/?q", "real"));
        assert_eq!(of("GET", "/a", Version::HTTP_10, &[]), is("/a", "upstream:80"));
        assert_eq!(of("OPTIONS", "*", Version::HTTP_11, &[("host", "a")]), is("*", "a"));
    }

    #[test]
    fn what_can_be_taken_for_two_requests_is_refused() {
        let host = ("host", "a");
        for headers in [&[][..], &[host, host], &[("host", "a, b")], &[("host", "a/b")]] {
            assert_eq!(plain("/a", headers), Err(Code::InvalidRequest), "{headers:?}");
        }
        assert_eq!(plain("http://me@real/a", &[host]), Err(Code::InvalidRequest));
        assert_eq!(plain("ftp://real/a", &[host]), Err(Code::InvalidRequest));
    }

    #[test]
    fn what_is_no_request_to_storage_is_refused() {
        let host = ("host", "a");
        assert_eq!(of("CONNECT", "a:80", Version::HTTP_11, &[host]), Err(Code::NotSupported));
        assert_eq!(plain("/a", &[host, ("expect", "200-ok")]), Err(Code::ExpectationFailed));
        assert!(plain("/a", &[host, ("expect", "100-Continue")]).is_ok());
    }

    #[test]
    fn a_body_is_framed_in_one_way() {
        let host = ("host", "a");
        let coded = |value| plain("/a", &[host, ("transfer-encoding", value)]).err();
        assert_eq!((coded("chunked"), coded("Chunked")), (None, None));
        for coding in ["gzip, chunked", "chunked, chunked", "identity", "chunked;a=b", ""] {
            assert_eq!(coded(coding), Some(Code::NotSupported), "{coding:?}");
        }
        let chunked = ("transfer-encoding", "chunked");
        assert_eq!(plain("/a", &[host, chunked, chunked]), Err(Code::NotSupported));
        for name in ["Content_Length", "Transfer_Encoding"] {
            assert_eq!(plain("/a", &[host, (name, "5")]), Err(Code::InvalidRequest), "{name}");
        }
    }
}
