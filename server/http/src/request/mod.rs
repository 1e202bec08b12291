//! A request as handlers see it. The submodules read and check its parts.

pub(crate) mod accept;
pub(crate) mod body;
pub(crate) mod browser;
pub(crate) mod caller;
pub(crate) mod deadline;
pub(crate) mod head;
pub(crate) mod ignored;
pub(crate) mod precondition;
pub(crate) mod query;
pub(crate) mod source;
pub(crate) mod trace;
pub(crate) mod upload;

use crate::app::App;
use crate::from_wire::Rules;
use crate::request::caller::Caller;
use crate::request::head::Head;
use crate::request::query::Query;
use crate::routes::Route;
use actix_web::http::header::HeaderMap;
use bytes::Bytes;
use leasehold_node::{Call, Node};
use leasehold_wire::Invalid;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) app: Arc<App>,
    pub(crate) route: &'static Route,
    pub(crate) head: Head,
    /// The whole body; empty where the route reads none.
    pub(crate) body: Bytes,
    pub(crate) caller: Caller,
    pub(crate) call: Call,
}

impl Request {
    pub(crate) fn node(&self) -> &Node {
        &self.app.node
    }

    /// The context for validating this request.
    pub(crate) fn rules(&self) -> Rules<'_> {
        Rules { caller: &self.caller, limits: self.node().limits(), ids: self.node() }
    }

    /// Parses the query against the route's parameters.
    pub(crate) fn query(&self) -> Result<Query, Invalid> {
        Query::parse(self.head.query_string(), self.route.query)
    }

    /// The `{id}` or `{name}` segment of the path.
    pub(crate) fn id(&self) -> &str {
        self.head.segments.first().map_or("", String::as_str)
    }
}

pub(crate) const TIMEOUT: &str = "Leasehold-Timeout-Ms";
/// Far above the longest wait, which is a minute.
pub(crate) const TIMEOUT_MS_MAX: u64 = 86_400_000;

/// Reads the client's deadline, counted from `received`.
pub(crate) fn call(headers: &HeaderMap, received: Instant) -> Result<Call, Invalid> {
    let Some(value) = headers.get(head::TIMEOUT_MS) else {
        return Ok(Call { received, deadline: None });
    };
    match value.to_str().ok().filter(|text| text.len() <= 20).and_then(query::digits) {
        Some(ms @ 1..=TIMEOUT_MS_MAX) => {
            Ok(Call { received, deadline: Some(received + Duration::from_millis(ms)) })
        }
        _ => Err(Invalid::field(TIMEOUT, "is not a number of milliseconds", "1 to 86400000")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::{HeaderName, HeaderValue};

    fn headers(value: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let name = HeaderName::from_static("leasehold-timeout-ms");
        headers.insert(name, HeaderValue::from_str(value).expect("a legal header"));
        headers
    }

    #[test]
    fn the_deadline_counts_from_the_receipt() {
        let received = Instant::now();
        let read = call(&headers("1500"), received).expect("a number");
        assert_eq!(read.deadline, Some(received + Duration::from_millis(1_500)));
        assert_eq!(call(&HeaderMap::new(), received).expect("absent").deadline, None);
    }

    #[test]
    fn anything_but_a_number_of_milliseconds_is_named() {
        for value in ["", "0", "-1", "+1", "1.5", "1e3", "86400001", "18446744073709551616", "1s"] {
            let invalid = call(&headers(value), Instant::now()).expect_err(value);
            assert_eq!(invalid.field.as_deref(), Some(TIMEOUT));
        }
    }
}
