//! Compares the machines' notes on one job with the ends of its grants.

use std::collections::BTreeMap;

use leasehold_harness::Value;

use super::{Job, Note};

/// A request that comes later than this many runs may repeat one.
const REMEMBERED: usize = 20;

/// The event that has ended each grant, by token. It includes the grants that no machine has received.
pub(super) struct Ends<'a>(BTreeMap<u64, &'a Value>);

impl<'a> Ends<'a> {
    pub(super) fn of(events: impl Iterator<Item = &'a Value>) -> Self {
        // Of all events, only an end names the time of its grant.
        let ends = events.filter(|event| !event["granted_at"].is_null());
        Self(ends.map(|end| (end["token"].as_u64().expect("a token"), end)).collect())
    }

    /// The tokens of the runs, oldest first.
    fn runs(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.0.keys().copied().filter(|token| self.is_run(*token))
    }

    fn is_run(&self, token: u64) -> bool {
        self.0.get(&token).is_some_and(|end| end["event"] != "passed_on")
    }

    /// Whether this grant keeps its tick from running again.
    fn counts(&self, job: Job, token: u64) -> bool {
        let has_succeeded = || self.0[&token]["outcome"] == "succeeded";
        self.is_run(token) && (job != Job::UntilSuccess || has_succeeded())
    }

    /// Newest first.
    pub(super) fn remembered_runs(&self) -> Vec<u64> {
        self.runs().rev().take(REMEMBERED).collect()
    }

    /// Each breach, with the token that it is about.
    pub(super) fn breaches(&self, job: Job, notes: &[Note]) -> Vec<(u64, String)> {
        let mut found = Vec::new();
        let mut tokens_by_tick: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for note in notes {
            match *note {
                Note::Refused { token } if !self.counts(job, token) => {
                    found.push((token, format!("{token} does not count, but has refused a run")));
                }
                Note::Refused { .. } => {}
                Note::Worked { tick, token, outcome } => {
                    tokens_by_tick.entry(tick).or_default().push(token);
                    found.extend(self.wrong_end(token, outcome).map(|verdict| (token, verdict)));
                }
            }
        }
        for (tick, mut tokens) in tokens_by_tick {
            tokens.sort_unstable();
            for &[first, second] in tokens.array_windows() {
                let between = self.runs().filter(|token| (first + 1..second).contains(token));
                let may_repeat = job == Job::UntilSuccess && !self.counts(job, first);
                if !may_repeat && between.count() < REMEMBERED {
                    found.push((second, format!("tick {tick} ran twice: {first} and {second}")));
                }
            }
        }
        found
    }

    /// Says what is wrong with the end of a grant whose machine has begun the work.
    fn wrong_end(&self, token: u64, reported: Option<&str>) -> Option<String> {
        if !self.is_run(token) {
            return Some(format!("the work of {token} has begun, but it is no run"));
        }
        let end = self.0[&token];
        let expected = reported.filter(|_| end["event"] == "released");
        (end["outcome"].as_str() != expected).then(|| format!("{reported:?} was sent for {end}"))
    }
}

#[cfg(test)]
mod tests {
    use leasehold_harness::json;

    use super::*;

    const SUCCEEDED: (&str, Option<&str>) = ("released", Some("succeeded"));
    const FAILED: (&str, Option<&str>) = ("released", Some("failed"));
    const EXPIRED: (&str, Option<&str>) = ("expired", None);
    const PASSED_ON: (&str, Option<&str>) = ("passed_on", None);

    /// The grants have the tokens from 0 on, and these ends.
    fn verdicts(job: Job, ends: &[(&str, Option<&str>)], notes: &[Note]) -> Vec<String> {
        let events = Vec::from_iter(ends.iter().enumerate().map(|(token, (event, outcome))| {
            json!({"event": event, "token": token, "granted_at": "", "outcome": outcome})
        }));
        Ends::of(events.iter()).breaches(job, notes).into_iter().map(|it| it.1).collect()
    }

    /// Whether it is a breach that the first and the last of these grants have worked for one tick.
    fn is_double_run(job: Job, ends: &[(&str, Option<&'static str>)]) -> bool {
        let notes = [0, ends.len() - 1].map(|nth| Note::Worked {
            tick: 7,
            token: nth as u64,
            outcome: ends[nth].1,
        });
        verdicts(job, ends, &notes).iter().any(|it| it.starts_with("tick 7 ran twice"))
    }

    #[test]
    fn a_tick_runs_again_only_until_a_success_and_only_on_request() {
        for (first, expected) in [
            (SUCCEEDED, [true, true, true]),
            (FAILED, [true, true, false]),
            (EXPIRED, [true, true, false]),
            (PASSED_ON, [true, true, false]),
        ] {
            assert_eq!(Job::ALL.map(|job| is_double_run(job, &[first, SUCCEEDED])), expected);
        }
    }

    #[test]
    fn only_twenty_runs_in_between_excuse_a_double_run() {
        let with_between = |end, count| {
            is_double_run(Job::Period, &[vec![SUCCEEDED], vec![end; count], vec![FAILED]].concat())
        };
        assert!(with_between(EXPIRED, REMEMBERED - 1));
        assert!(!with_between(EXPIRED, REMEMBERED));
        assert!(with_between(PASSED_ON, REMEMBERED));
    }

    #[test]
    fn a_wrong_end_or_a_refusal_for_no_run_is_a_breach() {
        let worked = Note::Worked { tick: 7, token: 0, outcome: Some("failed") };
        let refused = Note::Refused { token: 0 };
        let counts = |job, note| {
            [SUCCEEDED, FAILED, EXPIRED, PASSED_ON].map(|end| verdicts(job, &[end], &[note]).len())
        };
        assert_eq!(counts(Job::Period, worked), [1, 0, 0, 1]);
        assert_eq!(counts(Job::Period, refused), [0, 0, 0, 1]);
        assert_eq!(counts(Job::UntilSuccess, refused), [0, 1, 1, 1]);
    }
}
