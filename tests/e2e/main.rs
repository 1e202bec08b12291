//! End-to-end tests of one node: the real binary over real HTTP.

mod about;
mod ages;
mod backup;
mod batch;
mod bounds;
mod browsers;
mod capacity;
mod claims;
mod cli;
mod clients;
mod clock_jumps;
mod deadlock;
mod edges;
mod exec;
mod exec_nested;
mod exec_terminal;
mod exits;
mod fairness;
mod forgetting;
mod freeze;
mod golden;
mod grants;
mod health;
mod holders;
mod idempotency;
mod ignored;
mod leases;
mod line;
mod log;
mod lone;
mod notices;
mod operators;
mod overload;
mod paused;
mod process_one;
mod proxies;
mod python_worker;
mod reads;
mod release;
mod renew;
mod requests;
mod rust_client;
mod shutdown;
mod stopping;
mod storage;
mod storm;
mod streams;
mod token_floor;
mod waiting;
mod wall_clock;
mod watch;
mod whole_lists;
mod why;

use leasehold_harness::{Builder, Server};

/// Starts a server with default settings.
fn server() -> Server {
    configured().start()
}

/// A server to configure before it starts.
fn configured() -> Builder {
    Server::builder(env!("CARGO_BIN_EXE_leasehold"))
}
