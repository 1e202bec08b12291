//! Lists the errors with which a route can respond, for the OpenAPI document. Most follow from the
//! kind of the route, and the route's declaration adds the rest.

use crate::router::Route;
use leasehold_wire::api::Code;

/// An HTTP status with an error code.
pub(super) type Pair = (u16, Code);

/// The errors of every route.
const HEAD: &[Pair] =
    &[(400, Code::InvalidRequest), (431, Code::HeadersTooLarge), (500, Code::Internal)];

/// The errors from the checks of the headers, which the probes and `/metrics` skip.
const API: &[Pair] = &[(403, Code::Forbidden), (406, Code::NotAcceptable)];

/// The errors of a route that reads a request body.
const BODY: &[Pair] =
    &[(408, Code::RequestTimeout), (413, Code::TooLarge), (415, Code::UnsupportedMediaType)];

/// The errors of a route that calls the node, which may be unavailable or too slow.
const NODE: &[Pair] = &[
    (408, Code::RequestTimeout),
    (503, Code::NoLeader),
    (503, Code::NotReady),
    (503, Code::Overloaded),
    (503, Code::ShuttingDown),
];

/// The errors of a route that changes something.
const CHANGE: &[Pair] = &[(503, Code::StorageFull), (503, Code::OutcomeUnknown)];

/// All problems of a route, in the order of status and code, each once.
pub(super) fn of(route: &Route) -> Vec<Pair> {
    let mut all = HEAD.to_vec();
    if !route.is_ops() {
        all.extend(API.iter().chain(NODE));
    }
    if route.permission != leasehold_access::Permission::None {
        all.extend([(401, Code::Unauthenticated), (403, Code::Forbidden)]);
    }
    if !route.is_read() {
        all.extend(CHANGE);
    }
    if route.has_body() {
        all.extend(BODY);
    }
    all.extend(&route.about.problems);
    all.sort_unstable();
    all.dedup();
    all
}
