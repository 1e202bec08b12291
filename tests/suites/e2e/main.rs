//! End-to-end tests of one node: the real binary over real HTTP.

mod api_examples;
mod backup;
mod backup_files;
mod batch;
mod bounds;
mod browsers;
mod claims;
mod cli;
mod clients;
mod clock_jumps;
mod deadlock;
mod demo;
mod edges;
mod exec;
mod exec_jobs;
mod exec_nested;
mod exec_recipes;
mod exec_stop;
mod exec_terminal;
mod exits;
mod fairness;
mod feed;
mod freeze;
mod gate;
mod golden;
mod grants;
mod habits;
mod hold_target;
mod holders;
mod idempotency;
mod ignored;
mod independent;
mod job_operators;
mod jobs;
mod leases;
mod log;
mod memory;
mod neighbours;
mod notices;
mod operators;
mod outages;
mod overload;
mod paging;
mod policies;
mod policy_cli;
mod policy_judging;
mod process_metrics;
mod process_one;
mod proxies;
mod queue;
mod reads;
mod release;
mod renew;
mod requests;
mod retention;
mod rust_calls;
mod rust_client;
mod rust_recipes;
mod semaphores;
mod settings;
mod stale_holders;
mod status;
mod stock_clients;
mod stopping;
mod storage;
mod streams;
mod supervision;
mod token_floor;
mod waiting;
mod wall_clock;
mod watch;
mod whole_lists;
mod why;

use leasehold_harness::{Builder, Server, leasehold_bin};

/// A TTL or window that no test outlasts. What wrongly waits for it fails the test on any machine,
/// so no test needs an upper bound on wall time.
const HOUR_MS: u64 = 3_600_000;

/// Starts a server with default settings.
fn server() -> Server {
    configured().start()
}

/// A server to configure before it starts. Its gate takes a busy machine for no brownout.
fn configured() -> Builder {
    Server::builder(leasehold_bin()).flag("--propose-delay-max-ms", HOUR_MS)
}
