//! Reads the headers with which a caller proves its identity: a bearer token, or the cookies of a
//! browser. The crate `leasehold_access` checks them.

use actix_web::http::header::{AUTHORIZATION, COOKIE, HOST, HeaderMap, HeaderValue, USER_AGENT};
use leasehold_access::Browser;

/// The token in `Authorization: Bearer`. Any other scheme is ignored, because it may be meant for a
/// proxy in front of the node.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, rest) =
        headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| str::from_utf8(rest).unwrap_or_default().trim())
}

/// Collects what the dashboard's sessions need: the cookies, the host name, and whether a proxy
/// says that the browser uses HTTPS.
pub(crate) fn browser(headers: &HeaderMap) -> Browser {
    let cookies: Vec<_> = headers.get_all(COOKIE).map(HeaderValue::as_bytes).collect();
    let is_https =
        |schemes: &HeaderValue| schemes.as_bytes().to_ascii_lowercase().starts_with(b"https");
    let mut browser = Browser::default();
    browser.cookies = cookies.join(&b';');
    browser.host = text(headers.get(HOST)).to_owned();
    browser.is_https_by_proxy = headers.get("x-forwarded-proto").map(is_https);
    browser
}

pub(crate) fn user_agent(headers: &HeaderMap) -> &str {
    text(headers.get(USER_AGENT))
}

fn text(value: Option<&HeaderValue>) -> &str {
    value.and_then(|value| value.to_str().ok()).unwrap_or_default()
}
