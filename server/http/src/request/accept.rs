//! Checks the `Accept` header against the media type of the route's response, and refuses with 406
//! if the client accepts none that fits.

use crate::router::Gives;
use actix_web::http::header::{self, HeaderMap};
use leasehold_convert::ApiError;
use leasehold_wire::api::{Code, Problem};

const JSON: &str = "application/json";
const PROBLEM: &str = "application/problem+json";

impl Gives {
    /// The media ranges of which `Accept` must allow at least one.
    fn ranges(self) -> &'static [&'static str] {
        match self {
            Self::Json => &["*/*", "application/*", JSON, PROBLEM],
            // JSON is allowed too, because a generated client may list only the media type of the
            // route's error responses.
            Self::Events => &["*/*", "text/*", "text/event-stream", "application/*", JSON, PROBLEM],
            Self::Html | Self::Dashboard => &["text/html"],
            Self::Text => &["*/*", "text/*", "text/plain", JSON, PROBLEM],
            Self::File => &["*/*", "application/*", "application/octet-stream", JSON, PROBLEM],
        }
    }

    /// The `detail` and the `expected` of the 406.
    fn refusal(self) -> (&'static str, &'static str) {
        match self {
            Self::Json => (
                "the Accept header must allow application/json: the response is JSON",
                "application/json, application/problem+json",
            ),
            Self::Events => (
                "the Accept header must allow text/event-stream: the response is a stream of \
                 events",
                "text/event-stream",
            ),
            Self::Html | Self::Dashboard => {
                ("the Accept header must name text/html: the response is a web page", "text/html")
            }
            Self::Text => (
                "the Accept header must allow text/plain: the response is plain text",
                "text/plain",
            ),
            Self::File => (
                "the Accept header must allow application/octet-stream: the response is a file",
                "application/octet-stream",
            ),
        }
    }
}

/// Refuses a caller that accepts none of the types that the route answers with.
pub(crate) fn check(headers: &HeaderMap, gives: Gives) -> Result<(), ApiError> {
    let mut values = headers.get_all(header::ACCEPT).peekable();
    if values.peek().is_none()
        || gives == Gives::Dashboard
        || values.any(|value| value.to_str().is_ok_and(|accept| takes(accept, gives)))
    {
        return Ok(());
    }
    let (detail, expected) = gives.refusal();
    let mut problem = Problem::new(406, Code::NotAcceptable, detail);
    problem.expected = Some(expected.into());
    Err(problem.into())
}

/// Whether the caller asks for HTML by name, as a browser does. A wildcard does not count.
pub(crate) fn names_html(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT).filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|range| fits(range, Gives::Html))
}

/// Whether one `Accept` header allows the response.
fn takes(accept: &str, gives: Gives) -> bool {
    let fits = |range: &str| fits(range, gives);
    accept == "*/*" || accept.trim().is_empty() || accept.split(',').any(fits)
}

/// Whether one entry of an `Accept` header, with its parameters, allows the response.
fn fits(range: &str, gives: Gives) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default();
    let fits = gives.ranges().iter().any(|range| essence.eq_ignore_ascii_case(range));
    fits && !parts.any(is_never)
}

/// Whether the parameter is `q=0`, which means that the media type is not acceptable.
fn is_never(parameter: &str) -> bool {
    let Some((name, weight)) = parameter.split_once('=') else { return false };
    name.trim().eq_ignore_ascii_case("q") && weight.trim().bytes().all(|b| matches!(b, b'0' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn status(value: &'static str) -> u16 {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static(value));
        check(&headers, Gives::Json).map_or_else(|error| error.problem.status, |()| 200)
    }

    #[test]
    fn json_in_any_form_is_accepted() {
        assert!(check(&HeaderMap::new(), Gives::Json).is_ok());
        for value in [
            "*/*",
            "",
            "application/json",
            "text/html, application/*;q=0.8",
            "Application/JSON;q=0.1",
            "text/html,*/*;q=0.001",
        ] {
            assert_eq!(status(value), 200, "{value}");
        }
    }

    #[test]
    fn a_stream_is_for_those_who_take_one() {
        for (value, good) in
            [("text/event-stream", true), ("text/html", false), ("*/*", true), (PROBLEM, true)]
        {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT, HeaderValue::from_static(value));
            assert_eq!(check(&headers, Gives::Events).is_ok(), good, "{value}");
        }
    }

    #[test]
    fn anything_else_alone_is_not() {
        for value in ["text/html", "application/xml, text/*", "application/json;q=0", "*/*;q=0.000"]
        {
            assert_eq!(status(value), 406, "{value}");
        }
    }
}
