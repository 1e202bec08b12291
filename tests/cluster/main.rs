//! Clusters of real processes: what clients see when nodes die, freeze and return.

mod answers;
mod client;
mod faults;
mod hand_over;
mod kill;
mod leaderless;
mod lifetime;
mod membership;
mod place;
mod restore;
mod silence;
mod storm;
mod watch_moves;

use leasehold_harness::Nodes;

fn nodes() -> Nodes {
    Nodes::of(env!("CARGO_BIN_EXE_leasehold"))
}
