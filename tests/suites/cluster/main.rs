//! Clusters of real processes: what clients see when nodes die, freeze and return.

mod auto_ids;
mod bootstrap;
mod client;
mod copies;
mod fairness;
mod faults;
mod feed;
mod forwarding;
mod health;
mod hold_target;
mod job;
mod journal;
mod leadership;
mod lifetime;
mod membership;
mod metrics;
mod naming;
mod network;
mod policies;
mod proof;
mod reserve;
mod restore;
mod retention;
mod rivals;
mod rollback;
mod silence;
mod stale_holders;
mod starts;
mod steady;
mod storm;
mod tails;
mod telemetry;
mod traces;
mod upgrade;
mod watch_moves;

use std::time::Duration;

use leasehold_harness::{Nodes, leasehold_bin};

/// Their gate takes a busy machine for no brownout.
fn nodes() -> Nodes {
    Nodes::of(leasehold_bin()).flag("--propose-delay-max-ms", 3_600_000)
}

/// Far above any election on a busy machine, so only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(90);
