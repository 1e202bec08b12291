//! The rim of Leasehold: everything between a socket and the node.
//!
//! One request, in the order of reading:
//!
//! | file | does |
//! | --- | --- |
//! | [`server`], `listen`, `rim`, `link`, `request_line` | listeners, socket options, connections, stop |
//! | `starting` | answers probes while the node reads its data |
//! | `overload`, `outgoing`, `pipeline`, `deadline` | bounds on connections, unread answers, pipelining and time |
//! | `watchdog` | notices stuck threads, for `/livez` |
//! | `routes` | the one table: route, permission, class, handler |
//! | `dispatch` | what every request goes through: who, how, may they; panic guard; counting |
//! | `forward`, `forwarded` | what only the leader answers: the way to it, and the other end |
//! | `acquire`, `renew`, `release`, `cancel_wait`, `batch`, `leases`, `locks`, `clients`, `why`, `fence`, `health` | one verb, one story |
//! | `watch`, `grants`, `audit` | what happens, and how it was |
//! | `force_release`, `domains`, `cluster`, `backup` | what operators do |
//! | `about`, `attention` | the service about itself |
//! | `ask`, `head`, `body`, `query`, `caller`, `browser`, `accept`, `trace` | the parts of a request |
//! | `from_wire` | shapes to meaning, every value checked once |
//! | `ignored` | input that has no effect: an error or a warning |
//! | `to_wire`, `answer` | meaning to shapes |
//! | `failure`, `fault` | every failure to its status and code, in one `match` |
//! | [`metrics`] | the catalogue of names |
//! | `openapi` | the same API, described for programs |
//!
//! What must stay true:
//!
//! - The clock of a request is read after its first byte came, and never from what it says: a
//!   client that counts from its sending stops before the service does.
//! - A request takes one hop at most. Unless it only looks or has a request id, it is sent once:
//!   repeating it is for its client.
//! - A request whose client is gone is dropped, and with it whatever it waits for.
//! - Every error has the one shape. The only exceptions are written at `rim`.
//! - Health and metrics wait for nothing but a worker thread.

mod admission;
mod answer;
mod app;
mod connection;
mod dispatch;
mod failure;
mod forward;
mod from_wire;
mod handlers;
mod metrics;
mod openapi;
mod overload;
mod request;
mod routes;
mod server;
mod settings;
#[cfg(test)]
mod testing;
mod to_wire;

pub use admission::{Admission, Candidate, Verdict};
pub use app::{ListSettings, Parts};
pub use connection::starting::Starting;
pub use overload::SURPLUS_CONNECTIONS;
pub use server::{Server, Sockets, StartError, start};
pub use settings::Settings;
