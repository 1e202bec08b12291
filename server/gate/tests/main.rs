//! The gate in virtual time.

mod bursts;
mod distance;
mod experiments;
mod floods;
mod holders;
mod holds;
mod in_flight;
mod log;
mod measured;
mod model;
mod non_flooding;
mod order;

use std::time::Instant;

/// An arbitrary instant: the gate only takes differences.
#[expect(clippy::disallowed_methods, reason = "an instant can be made in no other way")]
fn start() -> Instant {
    Instant::now()
}
