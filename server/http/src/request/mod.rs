//! The type of a request as handlers see it. The submodules read and check the parts of a request,
//! such as its headers, query and body.
//!
//! A [`Request`] is created only by the *door*, the checks in front of all handlers. So a handler
//! can rely on a caller whose role permits the route, and on a complete body of limited size. The
//! body has not been parsed yet.

pub(crate) mod accept;
pub(crate) mod asked;
pub(crate) mod body;
pub(crate) mod browser;
pub(crate) mod credentials;
pub(crate) mod deadline;
pub(crate) mod head;
pub(crate) mod ignored;
pub(crate) mod precondition;
pub(crate) mod query;
pub(crate) mod source;
pub(crate) mod upload;

use crate::request::asked::Asked;
use crate::request::query::Query;
use crate::router::{AnsweredBy, Class, Mark, Route};
use crate::trace_context::TraceContext;
use actix_http::RequestHead;
use actix_web::http::header::HeaderMap;
use bytes::Bytes;
use leasehold_access::Caller;
use leasehold_convert::from_wire::Rules;
use leasehold_core::RequestId;
use leasehold_node::{Call, Node};
use leasehold_wire::api::batch::Verb;
use leasehold_wire::api::parse::without_bom;
use leasehold_wire::api::{Batch, Invalid, Shape};
use serde::Deserialize;
use std::borrow::Cow;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// A request that has passed the door. A Clippy rule forbids other code to call [`Request::new`].
pub(crate) struct Request<'a> {
    pub(crate) route: &'static Route,
    pub(crate) head: &'a RequestHead,
    segments: &'a [String],
    /// The whole body; empty where the route reads none.
    pub(crate) body: Bytes,
    pub(crate) caller: Caller,
    /// When the request was received, and the client's deadline.
    pub(crate) call: Call,
    pub(crate) trace: TraceContext,
    pub(crate) via: Via,
    /// Where [`Request::note`] stores the names in the request.
    asked: &'a OnceLock<Asked>,
}

/// How a request has reached this node, for the request log and for traces.
#[derive(Clone, Copy)]
pub(crate) struct Via {
    /// Whether another node has forwarded the request.
    pub(crate) forwarded: bool,
    pub(crate) is_tls: bool,
}

impl<'a> Request<'a> {
    #[expect(clippy::too_many_arguments, reason = "one for each field")]
    pub(crate) fn new(
        route: &'static Route,
        head: &'a RequestHead,
        segments: &'a [String],
        body: Bytes,
        caller: Caller,
        call: Call,
        trace: TraceContext,
        via: Via,
        asked: &'a OnceLock<Asked>,
    ) -> Self {
        Self { route, head, segments, body, caller, call, trace, via, asked }
    }

    /// Turns one operation of this batch into a request to the operation's own route. This is for
    /// an *independent* batch, whose operations are each served as if they had come alone.
    pub(crate) fn part(
        &self,
        route: &'static Route,
        body: Bytes,
        trace: TraceContext,
        asked: &'a OnceLock<Asked>,
    ) -> Self {
        let call = Call { shares_answer: true, ..self.call };
        Self { route, body, caller: self.caller.clone(), call, trace, asked, ..*self }
    }

    /// Stores the resources and client ids that the request names, so that a refusal can be
    /// recorded with them without parsing the body again. Only the first call has an effect.
    pub(crate) fn note(&self, asked: Asked) -> &Asked {
        self.asked.get_or_init(|| asked.on(self.route))
    }

    /// The context for validating this request.
    pub(crate) fn rules(&'a self, node: &'a Node) -> Rules<'a> {
        Rules::new(self.caller.sender(), node)
    }

    /// Parses the query against the route's parameters.
    pub(crate) fn query(&self) -> Result<Query, Invalid> {
        Query::parse(head::query(self.head), &self.route.query)
    }

    /// Parses a body that may be left out. `null` counts as no body, because Go clients send that
    /// for a nil value.
    pub(crate) fn body_or_default<T: Shape<'a> + Default>(&'a self) -> Result<T, Invalid> {
        let is_absent = matches!(self.body.trim_ascii(), b"" | b"null");
        if is_absent { Ok(T::default()) } else { leasehold_wire::api::parse(&self.body) }
    }

    /// A variable segment of the path, such as `{id}`.
    pub(crate) fn segment(&self, index: usize) -> &str {
        self.segments.get(index).map_or("", String::as_str)
    }

    /// The request's class, which decides how it is treated under load. It is the class of the
    /// route, except that a batch without an acquire counts as a release, and so goes first. This
    /// may parse the body, so call it only where the result matters.
    pub(crate) fn class(&self) -> Class {
        let is_of_holder =
            |batch: Batch<'_>| batch.operations.iter().all(|it| it.op != Verb::Acquire);
        if self.route.is(Mark::ClassByContent)
            && leasehold_wire::api::parse(&self.body).is_ok_and(is_of_holder)
        {
            return Class::Release;
        }
        self.route.class
    }

    /// The request id from the body or the header. The rest of the body may be invalid.
    pub(crate) fn request_id(&self) -> Option<RequestId> {
        #[derive(Deserialize)]
        struct Named<'a> {
            #[serde(borrow)]
            request_id: Cow<'a, str>,
        }
        let named = serde_json::from_slice::<Named<'_>>(without_bom(&self.body)).ok();
        let key = head::idempotency_key(self.head, None).ok().flatten();
        RequestId::parse(&named.map(|named| named.request_id).or(key)?).ok()
    }
}

/// Whether only the leader can answer the request, so that a follower must forward it.
pub(crate) fn needs_leader(route: &Route, head: &RequestHead) -> bool {
    match route.answers {
        AnsweredBy::Here => false,
        AnsweredBy::Leader => true,
        AnsweredBy::Either => !query::says_stale(head::query(head)),
    }
}

pub(crate) const TIMEOUT: &str = "Leasehold-Timeout-Ms";
/// The largest timeout that a client may send: one day. That is far above the longest wait of a
/// single request, which is a minute.
pub(crate) const TIMEOUT_MS_MAX: u64 = 86_400_000;

/// Reads the client's deadline from `Leasehold-Timeout-Ms`, which counts from `received`.
pub(crate) fn call(headers: &HeaderMap, received: Instant) -> Result<Call, Invalid> {
    let Some(value) = headers.get(head::TIMEOUT_MS) else { return Ok(Call::new(received, None)) };
    let ms = value.to_str().ok().filter(|text| text.len() <= 20).and_then(query::digits);
    // A value that is not a number becomes 0, which `timeout` refuses.
    Ok(Call::new(received, Some(received + timeout(TIMEOUT, ms.unwrap_or(0))?)))
}

/// Checks the range of a timeout. `field` is the name of its header or field, for the error.
pub(crate) fn timeout(field: &'static str, ms: u64) -> Result<Duration, Invalid> {
    if (1..=TIMEOUT_MS_MAX).contains(&ms) {
        return Ok(Duration::from_millis(ms));
    }
    let problem = "must be a number of milliseconds from 1 to 86400000";
    Err(Invalid::field(field, problem, "1 to 86400000"))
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
