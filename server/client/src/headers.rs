//! Validates the custom headers that an application adds to every request. A value may be a secret,
//! so no error shows it.

use crate::error::Error;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION};

/// The headers that HTTP or the client sets, and that an application therefore must not set. Names
/// that begin with `leasehold-` are reserved too.
const RESERVED: &str = "accept-encoding connection content-encoding content-length content-type \
    expect host if-match if-none-match keep-alive te trailer transfer-encoding upgrade user-agent";
/// The limit of all names and values together. Gateways commonly refuse larger headers.
const BYTES_MAX: usize = 16 * 1024;

/// Checks the headers. A later header replaces an earlier one of the same name, and an empty value
/// removes it.
pub(crate) fn parse(
    pairs: &[(String, String)],
    has_credential: bool,
    has_proxy: bool,
) -> Result<HeaderMap, Error> {
    let refused = |detail: String| Err(Error::invalid("header", detail));
    let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > BYTES_MAX {
        return refused(format!("the headers have {bytes} bytes: the limit is {BYTES_MAX}"));
    }
    let mut headers = HeaderMap::new();
    for (number, (name, value)) in (1_usize..).zip(pairs) {
        // The error does not show an invalid name, because the value may have been typed into it.
        let Ok(name) = name.parse::<HeaderName>() else {
            return refused(format!("header number {number} has no valid name, such as X-Key"));
        };
        let is_reserved = RESERVED.split(' ').any(|reserved| reserved == name.as_str());
        let is_credential =
            (has_credential && name == AUTHORIZATION) || (has_proxy && name == PROXY_AUTHORIZATION);
        if is_reserved || is_credential || name.as_str().starts_with("leasehold-") {
            return refused(format!("the header {name} is set by the client or by HTTP itself"));
        }
        let Some(mut value) =
            value.trim().parse::<HeaderValue>().ok().filter(|it| it.to_str().is_ok())
        else {
            return refused(format!("the header {name} is not one line of printable ASCII"));
        };
        value.set_sensitive(true);
        if value.is_empty() {
            headers.remove(name);
        } else {
            headers.insert(name, value);
        }
    }
    Ok(headers)
}
