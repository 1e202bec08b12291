//! A reverse proxy that adds fencing to HTTP storage, which is called the *upstream*.
//!
//! Each write names its lock (the *resource*) and its fencing token in headers. The proxy's *fence*
//! keeps the highest token of each resource on disk, and refuses a write with a lower token before
//! the upstream sees a byte of it. The proxy also asks the lock service about each new token, so
//! that an invented token cannot shut the real holder out.
//!
//! Two proxies for one upstream would each see only some of the tokens. So the proxy holds a lock
//! of its own on the upstream, and forwards protected writes only while it has that lock.
//!
//! | file | holds |
//! | --- | --- |
//! | `proxy`, `settings`, `home`, `start_error` | start and stop, settings, the data directory |
//! | `accept`, `client_stream`, `ops` | client connections; health and metrics |
//! | `handler` | the steps of one request |
//! | `origin`, `rules`, `pattern`, `paths`, `fencing` | parsing and classifying a request head |
//! | `headers` | header rewriting in both directions |
//! | `checks` | verifying tokens with the lock service |
//! | `upstream`, `connection`, `target` | upstream connections |
//! | `exchange`, `request_body`, `response_body`, `stall` | a request in flight |
//! | `upstream_lock`, `keeper` | acquiring and keeping the proxy's own lock |
//! | `gate` | refusing writes while that lock is not held |
//! | `takeover` | waiting for the writes of an earlier proxy |
//! | `problem`, `metrics` | error responses and counters |
//!
//! Invariants:
//!
//! - The upstream gets no byte of a refused write.
//! - A newer token is durable before its request is forwarded, and the request is forwarded only
//!   when every older write of its resource is over. A write is over when its response has been
//!   read, or when the *settle time* (`--upstream-settle`) has passed since its connection ended.
//! - A write starts only while the proxy holds its own lock, and is aborted before that lock can
//!   expire.
//! - An earlier proxy's writes count as in flight unless `takeover` proves otherwise.
//! - Bodies are streamed, in bounded memory.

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
