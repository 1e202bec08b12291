//! The gate in virtual time.

mod calm;
mod distance;
mod experiments;
mod floods;
mod holds;
mod log;
mod measured;
mod model;
mod order;
mod seats;

use std::time::Instant;

/// An arbitrary instant: the gate only takes differences.
#[expect(clippy::disallowed_methods, reason = "an instant can be made in no other way")]
fn start() -> Instant {
    Instant::now()
}
