//! Requires a ticket, sheds on a long queue and caps the TTL.
//!
//! This is a Leasehold policy: the server calls `evaluate` for each request for a lock. To *shed* a
//! request is to tell its client to retry later.

use leasehold_policy::{Changes, Key, Load, Outcome, Policy, Request, Settings};

const MAX_TTL: Key = Key::int("max_ttl_ms", "The longest TTL.").at_least(1).default_int(30_000);
const MAX_DEPTH: Key = Key::int("max_queue_depth", "Shed once this many wait.").default_int(100);

struct MyPolicy;
leasehold_policy::export_policy!(MyPolicy);

impl Policy for MyPolicy {
    const KEYS: &[Key] = &[MAX_TTL, MAX_DEPTH];

    fn evaluate(request: &Request, load: &Load, settings: &Settings) -> Outcome {
        if request.is_renewal() {
            return Outcome::allow();
        }
        if request.metadata("ticket").is_none_or(str::is_empty) {
            return Outcome::deny("missing_ticket", "add a ticket to the metadata");
        }
        if u64::from(load.queue_depth) >= settings.int(&MAX_DEPTH) {
            return Outcome::shed(1_000, "the queue is full");
        }
        // This is an upper limit: a shorter TTL stays as it is, and renewals cannot exceed it.
        Outcome::adjust(Changes { ttl_ms: Some(settings.int(&MAX_TTL)), ..Changes::NONE })
    }
}

#[cfg(test)]
mod tests {
    use leasehold_policy::testing::Case;

    use super::*;

    #[test]
    fn a_full_queue_sheds() {
        let mut case = Case::default().set("max_queue_depth", 2).metadata("ticket", "OPS-1");
        case.load.queue_depth = 2;
        assert_eq!(case.evaluate::<MyPolicy>(), Outcome::shed(1_000, "the queue is full"));
    }
}
