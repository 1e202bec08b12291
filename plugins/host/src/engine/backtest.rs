//! Runs a back-test: evaluates the requests that this node has recorded with a candidate policy,
//! and reports which verdicts would change.
//!
//! The candidate is a [`Trial`]: a policy version with settings and a pattern. A [`Record`] holds a
//! request's input and one *step* for each binding that matched it, with that binding's verdict at
//! the time. The back-test compares the candidate's verdict with one of those steps.
//!
//! A report without changes must not look like proof if requests were missed. So the report lists
//! its *gaps*: requests that were evicted or that another leader recorded, inputs that were not
//! recorded, and requests that were skipped for lack of time.

use super::question::{settle, terms};
use super::recording::{Record, Redaction, Step, StepOutcome, hide_words};
use super::refused::RefusalList;
use super::snapshot::Snapshot;
use super::survey::Survey;
use super::trial::Trial;
use crate::refusal::{Refusal, conflict};
use crate::sandbox::{Failure, FailureKind, Needs};
use leasehold_wire::api::{
    BacktestChange, Backtested, Coverage, CoverageGap, PolicyInput, PolicyOperation, PolicyOutcome,
    Time, Verdict,
};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// After this time, a back-test skips requests that are similar to one that it has tested.
const TIME_FOR_ALL: Duration = Duration::from_secs(2);
/// After this time, a back-test skips all requests. The extra time goes to unusual requests, which
/// a busy client's many similar requests would otherwise crowd out.
const TIME_FOR_RARE: Duration = Duration::from_secs(3);
/// The most requests with a changed verdict that a report lists.
const CHANGES_MAX: usize = 50;

impl Trial {
    /// Evaluates the recorded requests, newest first. Blocks the thread.
    ///
    /// Each verdict is compared with that of the binding that the trial names. If it names none, a
    /// binding of the same policy is used, preferably an enforced one. A request that no such
    /// binding evaluated counts as having been allowed.
    ///
    /// `survey` has the other members' reports on what they have recorded. `may_see` tells whether
    /// a lock is within the scope of the back-test's caller.
    pub fn backtest(
        &self,
        survey: &Survey,
        may_see: impl Fn(&str) -> bool,
    ) -> Result<Backtested, Refusal> {
        let Self { name, policy, settings, bound, snapshot, .. } = self;
        let binding = bound.as_ref().map(|bound| bound.binding.name.as_str());
        let rule = bound.as_ref().map(|bound| &bound.binding.current);
        if !snapshot.recording.is_on() {
            return Err(conflict(
                "request recording is disabled on this node: raise --policy-recording-max".into(),
            ));
        }
        let is_tested = |resource: &str| self.matches(resource) && may_see(resource);

        // Copy the records before looking for gaps. In the other order, a record that is evicted in
        // between would be missing without being reported.
        let records = snapshot.recording.records(is_tested);
        let oldest = snapshot.recording.oldest();
        let not_recorded = gaps_of_recording(snapshot, oldest, survey);

        let mut found = Findings::default();
        let mut seen = HashSet::new();
        let started = Instant::now();
        for mut record in records {
            hide_foreign_locks(&mut record, &may_see);
            let step = rewind(&mut record, binding, name);
            let counted_by = step.as_ref().map(|step| step.binding.count_by).unwrap_or_default();
            let is_acquire = record.input.request.operation == PolicyOperation::Acquire;
            if !is_acquire && self.on_renew == Some(false) {
                continue;
            }
            let before = match step.map(|step| step.said) {
                Some(StepOutcome::Allow) => Some(PolicyOutcome::default()),
                Some(StepOutcome::Answer(outcome)) => Some(*outcome),
                Some(StepOutcome::Failed) => None,
                None if is_acquire || self.on_renew == Some(true) => Some(PolicyOutcome::default()),
                Some(StepOutcome::NotAsked) | None => continue,
            };
            found.report.recorded += 1;
            found.report.counted_otherwise +=
                u64::from(rule.is_some_and(|it| it.count_by != counted_by));
            found.without_previous += u64::from(!record.knows_previous);
            found.without_holding += u64::from(!record.knows_holding);
            found.has_renewal |= !is_acquire;

            if !record.gathered.covers(self.reads) {
                // The missing figures of the load are zero, and a verdict on them would be
                // misleading.
                found.without_load += 1;
                continue;
            }
            let time = if seen.insert(record.likeness()) { TIME_FOR_RARE } else { TIME_FOR_ALL };
            if started.elapsed() >= time {
                continue;
            }
            let after = match policy.evaluate(&record.input, &record.facts, settings) {
                Ok(said) => Ok(settle(said.outcome, &record.input.request, record.needs_ttl_ms)),
                Err(failure) if failure.kind == FailureKind::Busy => continue,
                Err(failure) => Err(failure),
            };
            name_refused(&mut found.refused, &record.input, &after);
            compare(&mut found.report, record, before, after);
        }

        let since = oldest.filter(|_| found.report.recorded > 0);
        // The leader records a renewal only if some binding evaluates it.
        let starts_renewals = self.evaluates_renewals() && !rule.is_some_and(|it| it.on_renew);
        let gaps = [found.gaps(self.needs, starts_renewals), not_recorded].concat();
        let mut report = found.report;
        report.coverage = Some(Coverage::new(since, gaps, found.refused.more));
        report.refused = found.refused.rows();
        Ok(report)
    }
}

/// The report so far, and the counts from which its gaps are derived.
#[derive(Default)]
struct Findings {
    report: Backtested,
    refused: RefusalList,
    /// The number of requests for which the lock's previous grant was not looked up.
    without_previous: u64,
    /// The number of requests whose list of held locks is incomplete.
    without_holding: u64,
    /// The number of requests that were skipped because they lack a part of the load that the
    /// policy may read.
    without_load: u64,
    has_renewal: bool,
}

impl Findings {
    /// The gaps among the recorded requests. `starts_renewals` says that the candidate evaluates
    /// renewals, but no binding that it replaces does.
    fn gaps(&self, needs: Needs, starts_renewals: bool) -> Vec<CoverageGap> {
        let Backtested { recorded, evaluated, .. } = self.report;
        if recorded == 0 {
            let message = "No recorded request was tested. A leader records requests once a policy is stored.";
            return vec![CoverageGap::new("nothing_recorded", message)];
        }
        let mut gaps = Vec::new();
        if evaluated + self.without_load < recorded {
            let message =
                format!("The back-test timed out after {evaluated} of {recorded} requests.");
            gaps.push(CoverageGap::new("out_of_time", message));
        }
        if needs.previous && self.without_previous > 0 {
            let message = format!(
                "The previous grant was not recorded for {} of the requests, because no binding \
                 needed it. Bind the policy in shadow mode first.",
                self.without_previous
            );
            gaps.push(CoverageGap::new("missing_facts", message));
        }
        if needs.holding && self.without_holding > 0 {
            let message = format!(
                "For {} of the requests, `holding` lacks locks that are outside your scope or were \
                 too many to record.",
                self.without_holding
            );
            gaps.push(CoverageGap::new("missing_facts", message));
        }
        if self.without_load > 0 {
            let message = format!(
                "{} of the requests were left out: the leader was busy, and did not record all of \
                 the load that this policy may read. Bind the policy in shadow mode first.",
                self.without_load
            );
            gaps.push(CoverageGap::new("missing_facts", message));
        }
        if (needs.held || starts_renewals) && !self.has_renewal {
            let message = "No renewal was tested. Bind the policy in shadow mode first, and let it \
                           evaluate renewals.";
            gaps.push(CoverageGap::new("missing_facts", message));
        }
        gaps
    }
}

/// The gaps for requests that this node's recording lacks altogether. Recording begins when the
/// first policy is stored, so earlier requests are no gap.
fn gaps_of_recording(
    snapshot: &Snapshot,
    oldest: Option<Time>,
    survey: &Survey,
) -> Vec<CoverageGap> {
    let mut gaps = Vec::new();
    let kept_from = oldest.filter(|_| snapshot.recording.has_evicted());
    if let Some(time) = kept_from {
        let message = format!(
            "The recording is full (--policy-recording-max), so it has only samples of the \
             requests before {time}."
        );
        gaps.push(CoverageGap::new("evicted", message));
    }
    let first_stored = snapshot.catalog.versions().map(|(_, version)| version.uploaded_at).min();
    if let Some(start) = kept_from.or(first_stored) {
        gaps.extend(survey.other_recordings(start));
        gaps.extend(survey.gaps(start));
    }
    gaps
}

/// Removes the locks that the back-test's caller may not see from the request's `holding` list.
/// Otherwise the caller could learn their names with a policy that quotes or tests them. If the
/// list is incomplete, the recorded reasons and notes are removed too, because they may quote such
/// a name.
fn hide_foreign_locks(record: &mut Record, may_see: impl Fn(&str) -> bool) {
    let declared = record.facts.holding.len();
    record.facts.holding.retain(|name| may_see(name));
    record.knows_holding &= record.facts.holding.len() == declared;
    for step in &mut record.steps {
        if !record.knows_holding
            && let StepOutcome::Answer(outcome) = &mut step.said
        {
            hide_words(outcome);
        }
    }
}

/// Finds the step to compare with, and restores the priority and the lock counts that the step's
/// binding saw.
fn rewind(record: &mut Record, binding: Option<&str>, policy: &str) -> Option<Step> {
    let steps = record.steps.drain(..).filter(|step| match binding {
        Some(binding) => step.binding.name == binding,
        // Two bindings of `cel` usually have unrelated rules, so comparing them would mean nothing.
        None => &*step.binding.policy == policy && policy != "cel",
    });
    let step = steps.min_by_key(|step| !step.binding.enforced)?;
    record.input.request.priority = step.priority;
    (record.input.load.client_held, record.input.load.client_queued) = step.counts;
    Some(step)
}

/// Adds the request to the refusal list if the policy denied it, shed it or failed. The recording
/// has redacted `input` already.
fn name_refused(
    refused: &mut RefusalList,
    input: &PolicyInput,
    said: &Result<PolicyOutcome, Failure>,
) {
    if said.as_ref().is_ok_and(|said| matches!(said.verdict, Verdict::Allow | Verdict::Adjust)) {
        return;
    }
    let cause = said.as_ref().err().and_then(Failure::cause);
    let said = said.as_ref().map_err(|failure| (&*failure.message, cause.as_deref()));
    refused.add(Redaction::default().refused(input, said));
}

/// Counts the old and the new verdict, and lists the request if they differ. `before` is `None` if
/// the old policy failed.
fn compare(
    report: &mut Backtested,
    record: Record,
    before: Option<PolicyOutcome>,
    after: Result<PolicyOutcome, Failure>,
) {
    let failure = after.as_ref().err().map(ToString::to_string);
    let request = record.input.request;
    let after = after.ok();
    report.evaluated += 1;
    report.redacted += u64::from(record.redacted);
    report.before.count(before.as_ref().map(|outcome| outcome.verdict));
    report.after.count(after.as_ref().map(|outcome| outcome.verdict));
    // A different reason or different notes do not count as a change.
    let effect = |of: &PolicyOutcome| {
        (of.verdict, of.code.clone(), of.retry_after_ms, of.pause_ms, terms(of, &request))
    };
    if before.as_ref().map(effect) == after.as_ref().map(effect) {
        return;
    }
    report.changed += 1;
    if report.changes.len() < CHANGES_MAX {
        let (at, resource, client_id) =
            (Time(request.received_ms), request.resource, request.client_id);
        report.changes.push(BacktestChange { at, resource, client_id, before, after, failure });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::question::Question;
    use crate::engine::recording::Recording;

    #[test]
    fn held_locks_are_replayed_only_within_the_callers_scope() {
        let recording = Recording::new(1, Redaction::default());
        let mut question = Question::default();
        question.facts.holding = vec!["pay/1".into(), "hr/secret".into()];
        recording.add(question, Vec::new());
        let mut record = recording.records(|_| true).remove(0);
        assert!(record.knows_holding);
        hide_foreign_locks(&mut record, |name| name.starts_with("pay/"));
        assert_eq!(record.facts.holding, ["pay/1"]);
        assert!(!record.knows_holding);
    }

    #[test]
    fn lack_of_time_is_a_gap_and_a_missing_fact_is_one_only_if_it_is_needed() {
        let mut report = Backtested::default();
        report.recorded = 2;
        report.evaluated = 1;
        let found = Findings { report, without_previous: 1, ..Findings::default() };
        let codes =
            |needs| found.gaps(needs, false).into_iter().map(|gap| gap.code).collect::<Vec<_>>();
        assert_eq!(codes(Needs::default()), ["out_of_time"]);
        let previous = Needs { previous: true, ..Needs::default() };
        assert_eq!(codes(previous), ["out_of_time", "missing_facts"]);
    }
}
