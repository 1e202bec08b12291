//! The verdicts of bindings in the journal.

use super::Period;
use super::row::encode;
use super::testing::{Member, timings};
use super::tier::MINUTE_MS;
use crate::report::{Question, Selection};
use crate::verdicts::{REVISIONS_MAX, Revision};
use leasehold_node::REPORT_BYTES_MAX;
use leasehold_wire::api::{self, Stage, Verdict};
use std::time::Duration;

const BUDGET: u64 = 8 << 20;
const HOUR_MS: u64 = 60 * MINUTE_MS;

fn judge(member: &Member, binding: &str, verdict: Verdict) {
    let revision = Revision { binding: binding.into(), number: 1, is_shadow: false };
    member.recorder.stage(Stage::Policy, Duration::from_micros(5));
    member.recorder.judged(revision, Some(verdict));
}

fn selection() -> Selection {
    Selection { timings: false, verdicts: true, ..timings() }
}

fn read(member: &Member, now_ms: u64) -> api::Verdicts {
    member.figures(Period::Last(now_ms), now_ms, &selection()).into_verdicts().of(|_, _| true)
}

#[test]
fn every_tier_has_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut new = Member::start(2, dir.path(), BUDGET, MINUTE_MS);
    judge(&new, "rule", Verdict::Deny);
    new.recorder.tick(2 * MINUTE_MS, None);
    new.writer.save().expect("it is saved");

    for (now_ms, step_minutes) in [(HOUR_MS, 1), (24 * HOUR_MS, 15), (100 * HOUR_MS, 120)] {
        let seen = read(&new, now_ms);
        assert_eq!(seen.window.step_ms, step_minutes * MINUTE_MS);
        assert_eq!((seen.bindings[0].enforced.deny, seen.uncounted_steps), (1, vec![]));
    }
}

#[test]
fn too_many_bindings_keep_their_sum_and_the_one_that_denies() {
    let member = Member::start(1, "/nonexistent".as_ref(), BUDGET, 0);
    let (steps, bindings) = (60, 2 * REVISIONS_MAX as u64);
    for step in 0..steps {
        member.recorder.tick(step * 15_000, None);
        (0..bindings)
            .for_each(|number| judge(&member, &format!("{:064}", step + number), Verdict::Allow));
    }
    judge(&member, "rare", Verdict::Deny);
    let seen = read(&member, steps * 15_000);
    assert_eq!(seen.enforced.iter().map(|step| step.allow).sum::<u64>(), steps * bindings);
    assert!(seen.capped && seen.bindings.iter().any(|row| row.name == "rare"));

    let question = Question::new(900_000, selection()).expect("a ring");
    let report = member.recorder.report(&question, steps * 15_000).expect("a ring");
    // A busy binding takes three bytes for each count, where these take one.
    assert!(3 * encode(&report).len() < REPORT_BYTES_MAX);
}
