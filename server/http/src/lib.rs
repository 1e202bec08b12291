//! The HTTP layer of Leasehold: it reads requests from sockets, checks them, and calls the other
//! crates to serve them.
//!
//! A request has one of three *origins*: a client's socket, another node that forwards it to the
//! leader, or a page of the dashboard that calls the API. Every request then passes the *door*,
//! which is the one set of checks in front of all handlers. A *team* is the callers whose
//! credentials are limited to the same resources, and a request's *head* is its request line and
//! headers. A response is called an *answer*, and the body of an error is a *problem*, a JSON
//! document with a status and a code.
//!
//! | module, from the top down | job |
//! | --- | --- |
//! | `server` | starts and stops the listeners and the worker threads |
//! | `origins` | receives requests from sockets, other nodes and the dashboard |
//! | `door` | checks each request's head, caller and body, and the node's limits |
//! | `route_table` | declares each route, with its permission and its handler |
//! | `handlers`, `openapi` | serves each route, and describes it in the OpenAPI document |
//! | `app` | holds the state that handlers share |
//! | `forward` | sends a request to the leader |
//! | `room` | keeps waiters from using up the connections and memory that lock holders need |
//! | `bounds`, `teams` | limits connections, lists and uploads, for the node and for each team |
//! | `connection` | sets socket options, and enforces timeouts and a limit on pipelining |
//! | `router`, `request`, `answer` | finds the route, reads the request and builds the response |
//! | `trace_context`, `request_log` | reads a request's trace id, and logs and traces the request |
//! | `metrics`, `watchdog` | counts requests by route, and notices stuck threads |
//! | `platform` | sets the socket options that only Linux has |
//!
//! The crate uses actix's HTTP/1 layer, but not its `App`, router, extractors or middleware. Those
//! serve only requests from an HTTP connection, whereas forwarded requests arrive in the frames of
//! the peer protocol, and the dashboard's requests are function calls. With its own route table,
//! the service gives all three the same routing, permissions and limits. `route_table/tests.rs`
//! checks that our router agrees with actix's. `connection` recognises actix's own error responses
//! by their bytes, so check that module when you upgrade actix.
//!
//! Invariants:
//!
//! - The time of a request is counted from a moment after its first byte arrived, never from a time
//!   that the client names. So a client that counts a lock's validity from when it sent the request
//!   stops using the lock before the service lets it expire.
//! - A caller whose credential is limited to a *scope* of resources may use only the routes that
//!   are marked `Scoped`. Their handlers enforce the scope.
//! - A node never forwards a request that another node has forwarded to it. After a lost response,
//!   it sends a request to the leader again only if a repeat is safe.
//! - When a client hangs up, its handler is dropped, which also ends its wait for a lock.
//! - Every error of the API is a problem document. `connection` describes the one exception.
//! - The health probes and the metrics wait for nothing but a worker thread.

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
pub use request_log::{SpanRecord, SpanSink};
pub use server::{Server, Sockets, StartError, Starting, start};
pub use settings::Settings;
