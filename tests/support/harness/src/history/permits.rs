//! Checks the semaphore of one resource: a request with N permits is granted only beside fewer than
//! N holders, and gets a slot below N that none of them has.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;

use super::{About, Breach, Window};

/// The part of a grant that only a semaphore has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Permit {
    slot: Option<u64>,
    permits: u64,
}

/// A token, and its permit unless the grant is a plain one.
pub(super) type Holder = (u64, Option<Permit>);

impl Permit {
    /// Reads a grant or its record.
    pub(super) fn of(grant: &Value) -> Option<Self> {
        let permits = grant["permits"].as_u64()?;
        Some(Self { slot: grant["slot"].as_u64(), permits })
    }

    /// Describes what is wrong with granting this permit beside `holders`.
    pub(super) fn breach(self, holders: &[Holder]) -> Option<String> {
        let permits = self.permits;
        if holders.len() as u64 >= permits {
            let tokens: Vec<u64> = holders.iter().map(|(token, _)| *token).collect();
            return Some(format!("got one of {permits} permits while {tokens:?} held"));
        }
        let Some(slot) = self.slot.filter(|slot| *slot < permits) else {
            return Some(format!("has no slot below {permits}"));
        };
        let (other, _) =
            holders.iter().find(|(_, permit)| permit.is_some_and(|it| it.slot == self.slot))?;
        Some(format!("got slot {slot} while {other} had it"))
    }
}

/// A lower token that is still valid when a grant is read was held when that grant was made.
pub(super) fn judge(resource: &str, tokens: &BTreeMap<u64, Window>) -> Vec<Breach> {
    let mut found = Vec::new();
    let mut by_end: BTreeMap<(Instant, u64), Holder> = BTreeMap::new();
    for (&token, window) in tokens {
        if let Some(permit) = window.permit {
            let valid = by_end.range((window.from, u64::MAX)..);
            let holders: Vec<Holder> = valid.map(|(_, holder)| *holder).collect();
            let verdict = permit.breach(&holders).map(|what| format!("{resource}: {token} {what}"));
            found.extend(verdict.map(|it| Breach::new(About::grant(token), it)));
        }
        if window.until > window.from {
            by_end.insert((window.until, token), (token, window.permit));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::super::History;
    use super::super::tests::response;
    use super::*;
    use crate::with;

    fn permit(slot: u64, permits: u64) -> Value {
        json!({"slot": slot, "permits": permits})
    }

    /// A shared grant for ten seconds, with the fields of both an answer and a record.
    fn shared(token: u64, from_s: u64, permit: &Value) -> Value {
        let time = |second: u64| format!("2026-01-01T00:00:{second:02}.000Z");
        let grant = json!({
            "resource": "r", "token": token, "client_id": "a", "mode": "shared", "how": "expired",
            "valid_for_ms": 10_000, "granted_at": time(from_s), "ended_at": time(from_s + 10),
        });
        with(grant, permit.clone())
    }

    /// Judges grants, each with its first second, once as clients saw them and once as records.
    #[track_caller]
    fn assert_breaches(grants: &[(u64, Value)], expected: &[&str]) {
        let start = Instant::now();
        let seen = History::default();
        let mut records = Vec::new();
        for (token, (from_s, permit)) in (1..).zip(grants) {
            let grant = shared(token, *from_s, permit);
            seen.granted("a", &response(200, start + Duration::from_secs(*from_s), &grant));
            records.push(grant);
        }
        let recorded = History::default();
        recorded.judge_record(&records);
        for (history, prefix) in [(seen, "r:"), (recorded, "r: on record,")] {
            let found: Vec<String> = history.breaches().into_iter().map(|it| it.verdict).collect();
            let texts: Vec<String> = expected.iter().map(|it| format!("{prefix} {it}")).collect();
            assert_eq!(found, texts);
        }
    }

    #[test]
    fn a_slot_is_free_once_its_holder_has_ended() {
        assert_breaches(&[(0, permit(0, 2)), (5, permit(1, 2)), (10, permit(0, 2))], &[]);
    }

    #[test]
    fn more_holders_than_permits_are_a_breach_and_plain_ones_count() {
        for first in [permit(1, 2), json!({})] {
            let grants = [(0, first), (5, permit(0, 2)), (9, permit(1, 2))];
            assert_breaches(&grants, &["3 got one of 2 permits while [1, 2] held"]);
        }
    }

    #[test]
    fn each_request_is_judged_by_its_own_permits() {
        assert_breaches(&[(0, permit(0, 1)), (1, permit(1, 2)), (2, json!({}))], &[]);
        let grants = [(0, permit(1, 5)), (1, permit(0, 1))];
        assert_breaches(&grants, &["2 got one of 1 permits while [1] held"]);
    }

    #[test]
    fn a_slot_held_twice_is_a_breach() {
        let grants = [(0, permit(0, 5)), (1, permit(1, 5)), (9, permit(0, 5))];
        assert_breaches(&grants, &["3 got slot 0 while 1 had it"]);
    }

    #[test]
    fn a_slot_that_is_too_high_or_missing_is_a_breach() {
        for wrong in [permit(2, 2), json!({"permits": 2})] {
            assert_breaches(&[(0, wrong)], &["1 has no slot below 2"]);
        }
    }

    #[test]
    fn a_record_with_another_slot_than_its_client_got_is_a_breach() {
        let history = History::default();
        history.granted("a", &response(200, Instant::now(), &shared(1, 0, &permit(0, 2))));
        for (recorded, breaches) in [(permit(0, 2), 0), (permit(1, 2), 1), (json!({}), 1)] {
            history.judge_record(&[shared(1, 0, &recorded)]);
            assert_eq!(history.breaches().len(), breaches, "{recorded}");
        }
    }
}
