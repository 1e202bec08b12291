//! An expiry storm in a cluster must not cost a renewed lease.

use std::time::Duration;

use leasehold_harness::by_tier;
use leasehold_harness::storm::Storm;

use crate::nodes;

#[test]
#[allow(clippy::print_stderr)]
fn thousands_of_leases_end_at_once_while_others_are_kept_and_taken_through_every_node() {
    let cluster = nodes().start(3);
    let storm = Storm {
        left: by_tier(10_000, 100_000),
        // They are renewed one by one, and an unoptimised build must do that well within their TTL.
        kept: 100,
        kept_ttl: Duration::from_secs(10),
        ends_in: Duration::from_secs(by_tier(9, 30)),
        pause: Duration::from_millis(20),
    };
    let timings = storm.run(&cluster.addresses());
    // Timings depend on the machine, so they are only printed.
    eprintln!("{timings}");
}
