//! The HTTP layer of Leasehold: everything between a socket and the node.
//!
//! | module, from the top down | does |
//! | --- | --- |
//! | `server` | starts and stops listeners and workers |
//! | `origins` | takes requests from sockets, other nodes and the dashboard |
//! | `door` | the one way to a handler: head, gate, authenticate, body, gate, handler |
//! | `table`, `handlers`, `openapi` | declares, serves and describes each route |
//! | `app` | holds the parts below, which do not know it |
//! | `forward` | sends a request to the leader |
//! | `teams` | keeps each team to its quota of the bounds |
//! | `judge` | asks the policies; the only way to a grant |
//! | `policies`, `catalog` | runs, follows and changes the policies; writes to the catalog |
//! | `stale` | notes who used a grant after its end, and merges the notes of all nodes |
//! | `access` | finds the caller of a request by its credential |
//! | `connection`, `tls`, `gate` | socket options, time-outs, pipelining; certificates; all bounds on requests |
//! | `request`, `route`, `caller`, `from_wire` | reads and validates what comes in |
//! | `answer`, `failure`, `to_wire` | turns results and failures into answers |
//! | `span`, `trace`, `telemetry`, `metrics`, `watchdog` | logs, traces, figures, stuck threads |
//! | `platform` | sets the socket options that only Linux has |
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
mod connection;
mod door;
mod forward;
mod gate;
mod handlers;
mod judge;
mod metrics;
mod openapi;
mod origins;
mod platform;
mod policies;
mod request;
mod route;
mod scope_counts;
mod server;
mod settings;
mod span;
mod table;
mod teams;
#[cfg(test)]
mod testing;
mod trace;
mod watchdog;

pub use app::{ListSettings, Parts};
pub use connection::starting::Starting;
pub use gate::SURPLUS_CONNECTIONS;
pub use server::{Server, Sockets, StartError, start};
pub use settings::Settings;
pub use span::{SpanRecord, SpanSink};
