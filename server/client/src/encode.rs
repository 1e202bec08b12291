//! Encodes values for requests: percent-encoding for queries and headers, and durations and
//! dates as milliseconds.

use leasehold_wire::api::Time;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_BUT_SLASH: &AsciiSet = &RESERVED.remove(b'/');

/// Encodes a resource name for the `Fencing-Resource` header. It percent-encodes every byte of the
/// UTF-8, except `/` and the unreserved characters of RFC 3986.
#[must_use]
pub fn fencing_resource(resource: &str) -> String {
    utf8_percent_encode(resource, RESERVED_BUT_SLASH).to_string()
}

/// Appends a query to a path, and percent-encodes each value.
pub(crate) fn with_query<'a>(
    path: &str,
    query: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> String {
    let mut target = path.to_owned();
    for (index, (name, value)) in query.into_iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        // Writing to a string cannot fail.
        let _ = write!(target, "{separator}{name}={}", utf8_percent_encode(value, RESERVED));
    }
    target
}

/// Whole milliseconds, rounded up so that a very short duration does not become zero.
pub(crate) fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// The time by this machine's wall clock.
pub(crate) fn now() -> Time {
    Time(ms(UNIX_EPOCH.elapsed().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_keeps_slashes_and_a_query_does_not() {
        for (resource, header, query) in [
            ("payments/invoice/42", "payments/invoice/42", "/x?resource=payments%2Finvoice%2F42"),
            ("a b%~-._", "a%20b%25~-._", "/x?resource=a%20b%25~-._"),
            ("é+&=?#", "%C3%A9%2B%26%3D%3F%23", "/x?resource=%C3%A9%2B%26%3D%3F%23"),
            ("../..", "../..", "/x?resource=..%2F.."),
        ] {
            assert_eq!(fencing_resource(resource), header);
            assert_eq!(with_query("/x", [("resource", resource)]), query);
        }
        assert_eq!(with_query("/x", []), "/x");
        assert_eq!(with_query("/x", [("a", "1"), ("b", "2")]), "/x?a=1&b=2");
    }
}
