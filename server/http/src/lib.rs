//! The HTTP layer of Leasehold: it takes requests from sockets, and gives them to the other crates.
//!
//! | module, from the top down | does |
//! | --- | --- |
//! | `server` | starts and stops listeners and workers |
//! | `origins` | takes requests from sockets, other nodes and the dashboard |
//! | `door` | checks every request: its head, the bounds, its caller and its body |
//! | `route_table` | declares each route, with its permission and its handler |
//! | `handlers`, `openapi` | serves and describes each route |
//! | `app` | holds what handlers work with |
//! | `forward` | sends a request to the leader |
//! | `room` | keeps connections and memory for holders |
//! | `bounds`, `teams` | limits connections, pages and uploads, for the node and for each team |
//! | `connection` | socket options, time-outs and pipelining |
//! | `router`, `request`, `answer` | finds the route, reads the request and writes the answer |
//! | `trace_context`, `request_log` | reads a request's trace id, and records it for the log and the collector |
//! | `metrics`, `watchdog` | counts requests by route, and notices stuck threads |
//! | `platform` | sets the socket options that only Linux has |
//!
//! It uses actix's HTTP/1 layer without its `App`, router, extractors or middleware. Those serve
//! requests from an HTTP connection, but forwarded requests arrive in peer frames, and the dashboard's
//! are function calls. With its own route table, the service gives all three the same routing,
//! permissions and limits. `route_table/tests.rs` checks that both routers agree. `connection`
//! recognises actix's own error responses by their bytes, so check it when you upgrade actix.
//!
//! Invariants:
//!
//! - A request's clock starts after its first byte, never at a time that the client names. So a
//!   client that counts from its sending stops before the service does.
//! - A route is closed to a caller with a scope, unless it is marked as keeping to that scope.
//! - A request takes at most one hop. It is sent again only if its route is repeatable.
//! - When a client hangs up, its handler is dropped, and its wait with it.
//! - Every error of the API is a problem document. `connection` names the one exception.
//! - Health and metrics wait for nothing but a worker thread.

mod answer;
mod app;
mod bounds;
mod connection;
mod door;
mod forward;
mod handlers;
mod metrics;
mod openapi;
mod origins;
mod platform;
mod refusals;
mod request;
mod request_log;
mod room;
mod route_table;
mod router;
mod scope_counts;
mod server;
mod settings;
mod teams;
#[cfg(test)]
mod testing;
mod trace_context;
mod watchdog;

pub use app::{ListSettings, Parts};
pub use bounds::SURPLUS_CONNECTIONS;
pub use connection::starting::Starting;
pub use request_log::{SpanRecord, SpanSink};
pub use server::{Server, Sockets, StartError, start};
pub use settings::Settings;
