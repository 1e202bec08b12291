//! Keeps the TTL and the wait within limits.

use leasehold_policy::{Changes, Key, Load, Outcome, Policy, Problem, Request, Settings};

const MAX_TTL: Key = Key::int("max_ttl_ms", "The longest TTL.").at_least(1).default_int(60_000);
const MIN_TTL: Key = Key::int("min_ttl_ms", "A shorter TTL is denied.");
const MAX_WAIT: Key = Key::int("max_wait_ms", "The longest wait. 0 forbids waiting.");
const DENY_ABOVE: Key = Key::flag("deny_above", "Deny what is too long instead of shortening it.");

struct TtlLimits;
leasehold_policy::export_policy!(TtlLimits);

impl Policy for TtlLimits {
    const KEYS: &[Key] = &[MAX_TTL, MIN_TTL, MAX_WAIT, DENY_ABOVE];

    fn check(settings: &Settings) -> Vec<Problem> {
        let max = settings.int(&MAX_TTL);
        match settings.optional_int(&MIN_TTL) {
            Some(min) if min > max => {
                vec![
                    MIN_TTL.problem(format!("got {min}; write at most max_ttl_ms, which is {max}")),
                ]
            }
            _ => Vec::new(),
        }
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        let (ttl, wait) = (request.ttl_ms, request.wait_ms);
        if let Some(min) = settings.optional_int(&MIN_TTL).filter(|&min| ttl < min) {
            let reason = format!("the TTL is {ttl} ms; ask for at least {min} ms");
            return Outcome::deny("ttl_too_short", reason);
        }
        let max_ttl = settings.int(&MAX_TTL);
        let wait_ms = settings.optional_int(&MAX_WAIT).filter(|&max| wait > max);
        if settings.flag(&DENY_ABOVE) {
            if ttl > max_ttl {
                let reason = format!("the TTL is {ttl} ms; ask for at most {max_ttl} ms");
                return Outcome::deny("ttl_too_long", reason);
            }
            if let Some(max) = wait_ms {
                let reason = format!("the wait is {wait} ms; ask for at most {max} ms");
                return Outcome::deny("wait_too_long", reason);
            }
        }
        // Also for a short TTL: after a plain allow, no renewal could exceed the TTL asked for.
        Outcome::adjust(Changes { ttl_ms: Some(max_ttl), wait_ms, priority: None })
    }
}

#[test]
fn a_minimum_above_the_maximum_is_refused() {
    let case = leasehold_policy::testing::Case::default().set("min_ttl_ms", 60_001);
    assert_eq!(
        case.check::<TtlLimits>(),
        ["min_ttl_ms: got 60001; write at most max_ttl_ms, which is 60000"]
    );
}
