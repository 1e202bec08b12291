//! The HTTP layer of Leasehold: everything between a socket and the node.
//!
//! | module, in the order of a request | does |
//! | --- | --- |
//! | `server` | starts and stops listeners and workers; notices stuck and dead threads |
//! | `connection`, `overload` | socket options, time-outs, pipelining; bounds on connections and answers |
//! | `routes` | the table of routes and their properties |
//! | `dispatch`, `request` | the steps that all requests share; head, body, query, caller, deadline |
//! | `span` | the request log, and the records for traces |
//! | `dashboard` | serves the pages, whose calls of the API take the same steps |
//! | `forward` | sends a request to the leader, and serves it there |
//! | `handlers`, `openapi` | one file for each verb; the API's description |
//! | `from_wire` | validates wire shapes and converts them to core types |
//! | `admission` | judges acquires and renewals; the only way to a grant |
//! | `policies` | follows and changes the replicated catalog of policies; hands over if another node runs more of them |
//! | `telemetry` | latency and refusals of the last hour, merged over the nodes |
//! | `to_wire`, `failure`, `answer` | results to shapes, failures to problems, both to responses |
//!
//! Invariants:
//!
//! - A request's clock starts after its first byte, never at a time that the client names. So a
//!   client that counts from its sending stops before the service does.
//! - A request takes at most one hop. It is sent again only if its route is repeatable.
//! - When a client hangs up, its handler is dropped, and its wait with it.
//! - Every error of the API is a problem document. `connection` names the one exception.
//! - Health and metrics wait for nothing but a worker thread.

mod admission;
mod answer;
mod app;
mod connection;
mod dashboard;
mod dispatch;
mod failure;
mod forward;
mod from_wire;
mod handlers;
mod metrics;
mod openapi;
mod overload;
mod policies;
mod request;
mod routes;
mod server;
mod settings;
mod span;
mod telemetry;
#[cfg(test)]
mod testing;
mod to_wire;

pub use admission::{Admission, Candidate, Verdict};
pub use app::{ListSettings, Parts};
pub use connection::starting::Starting;
pub use overload::SURPLUS_CONNECTIONS;
pub use server::{Server, Sockets, StartError, start};
pub use settings::Settings;
pub use span::{SpanRecord, SpanSink};
