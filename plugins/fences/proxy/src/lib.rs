//! A reverse proxy that refuses a write with a stale token before its upstream sees a byte of it.
//!
//! | file | holds |
//! | --- | --- |
//! | `proxy`, `settings`, `home`, `start_error` | start and stop, settings, the data directory |
//! | `accept`, `client_stream`, `ops` | client connections; health and metrics |
//! | `handler` | one request: rules, gate, token check, fence, upstream |
//! | `origin`, `rules`, `pattern`, `paths`, `fencing` | parsing and classifying a request head |
//! | `headers` | header rewriting in both directions |
//! | `checks` | verifying tokens with the service |
//! | `upstream`, `connection`, `target` | upstream connections |
//! | `exchange`, `request_body`, `response_body`, `stall` | a request in flight |
//! | `upstream_lock`, `takeover`, `gate` | the proxy's own lock, and when it may write |
//! | `problem`, `metrics` | error responses and counters |
//!
//! Invariants:
//!
//! - The upstream gets no byte of a refused write.
//! - A newer token is durable before it passes. It passes only when every older write of its
//!   resource is over: its response was read, or its connection ended a settle time ago.
//! - A write starts only while the upstream's lock is held, and is cut before that can expire.
//! - An earlier proxy's writes count as in flight unless `takeover` proves otherwise.
//! - Bodies are streamed, in bounded memory.
//!
//! The proxy locks its upstream, because two fences would each know half of the tokens. It asks the
//! service about each new token, so that an invented token cannot shut the holder out.

mod accept;
mod checks;
mod client_stream;
mod connection;
mod exchange;
mod fencing;
mod gate;
mod handler;
mod headers;
mod home;
mod keeper;
mod metrics;
mod ops;
mod origin;
mod paths;
mod pattern;
mod problem;
mod proxy;
mod request_body;
mod response_body;
mod rules;
mod settings;
mod stall;
mod start_error;
mod takeover;
mod target;
mod upstream;
mod upstream_lock;

pub use home::Home;
pub use pattern::Pattern;
pub use problem::{Code, Problem};
pub use proxy::{Proxy, Stopped};
pub use rules::{MakesOnly, Rules};
pub use settings::{Limits, Settings};
pub use start_error::StartError;
pub use target::Target;
