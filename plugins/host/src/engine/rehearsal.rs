//! Calls of a policy that have no effect: no record, metric or quarantine. All of them block.

use super::Policies;
use super::question::{settle, terms};
use super::recording::{Record, Redaction, Said};
use super::tally::Refused;
use crate::catalog::prepare;
use crate::refusal::{Refusal, conflict, invalid_policy, quoted, unavailable, wrong};
use crate::sandbox::{Failure, FailureKind, Policy, Prepared};
use leasehold_wire::pattern::Pattern;
use leasehold_wire::{
    Backtest, BacktestChange, Backtested, Binding, BindingMatches, BindingMode, BindingRevision,
    PolicyInput, PolicyOperation, PolicyOutcome, PolicyTested, Settings, TestPolicy, Time, Verdict,
    VerdictCounts,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a call waits for a version that is still compiling.
const COMPILE_WAIT: Duration = Duration::from_secs(3);
/// How long a back-test goes on calling.
const BACKTEST_TIME: Duration = Duration::from_secs(2);
/// How many of the changed requests it shows.
const CHANGES_MAX: usize = 50;

impl Policies {
    /// Asks the policy about the settings of a new revision. A binding can always step back to
    /// `shadow` or `off`, also while its policy is broken.
    pub fn check_settings(&self, new: &BindingRevision) -> Result<(), Refusal> {
        let running = self.catalog().bindings().any(|Binding { current: old, .. }| {
            old.mode != BindingMode::Off
                && (&old.policy, old.version, &old.settings)
                    == (&new.policy, new.version, &new.settings)
        });
        match new.mode {
            BindingMode::Off => Ok(()),
            BindingMode::Shadow if running => Ok(()),
            _ => self.checked(&new.policy, new.version, &new.settings).map(drop),
        }
    }

    /// What a binding covers. `held` counts the held locks and the waiters that match.
    pub fn matches(
        &self,
        name: &str,
        held: impl FnOnce(&dyn Fn(&str) -> bool) -> [usize; 2],
    ) -> Option<BindingMatches> {
        let snapshot = self.snapshot();
        let bound = snapshot.catalog.bound().find(|bound| bound.binding.name == name)?;
        let matches = |resource: &str| bound.matches(resource);
        let [locks, waiters] = held(&matches).map(|count| count as u64);
        Some(BindingMatches { requests: snapshot.recording.count(matches) as u64, locks, waiters })
    }

    /// Puts one request to a version.
    pub fn test(
        &self,
        name: &str,
        version: u64,
        test: TestPolicy,
    ) -> Result<PolicyTested, Refusal> {
        let (policy, settings) = self.checked(name, version, &test.settings)?;
        let input = PolicyInput::new(test.request, test.load);
        let started = Instant::now();
        let result = policy.evaluate(&input, &settings);
        Ok(PolicyTested {
            at: Some(Time(input.request.received_ms)),
            took_us: started.elapsed().as_micros() as u64,
            fuel: result.as_ref().map_or(0, |answer| answer.fuel),
            failure: result.as_ref().err().map(ToString::to_string),
            outcome: result.ok().map(|answer| answer.outcome),
        })
    }

    /// Puts the recorded requests to a version, newest first. Compares its answers with those of
    /// the named binding, or else of a binding of the same policy, an enforced one first. Where
    /// there was none, the request counts as allowed.
    pub fn backtest(
        &self,
        name: &str,
        version: u64,
        asked: Backtest,
        may_see: impl Fn(&str) -> bool,
    ) -> Result<Backtested, Refusal> {
        let snapshot = self.snapshot();
        let binding = asked.binding.as_deref();
        let rule =
            binding.map(|name| snapshot.catalog.binding(name)).transpose()?.map(|b| &b.current);
        let pattern = asked.pattern.as_ref().or(rule.map(|rule| &rule.pattern));
        let pattern = Pattern::parse(pattern.map_or("**", String::as_str)).map_err(wrong)?;
        let settings = asked.settings.or_else(|| rule.map(|rule| rule.settings.clone()));
        let (policy, settings) = self.checked(name, version, &settings.unwrap_or_default())?;
        if !snapshot.recording.is_on() {
            return Err(conflict(
                "this node records no requests: raise --policy-recording-max".into(),
            ));
        }
        let bound = snapshot.catalog.bound().find(|bound| Some(&*bound.binding.name) == binding);
        let (mut report, mut refused, started) =
            (Backtested::default(), Refused::default(), Instant::now());
        for mut record in snapshot.recording.records() {
            let request = &mut record.input.request;
            let steps = record.steps.iter().filter(|step| match binding {
                Some(binding) => &*step.binding == binding,
                None => &*step.policy == name,
            });
            let step = steps.min_by_key(|step| !step.enforced);
            request.priority = step.map_or(request.priority, |step| step.priority);
            if let Some(step) = step {
                (record.input.load.client_held, record.input.load.client_queued) = step.counts;
            }
            let before = match step.map(|step| &step.said) {
                Some(Said::Answer(outcome)) => Some(outcome.clone()),
                Some(Said::Failed) => None,
                None if request.operation == PolicyOperation::Acquire => {
                    Some(PolicyOutcome::default())
                }
                Some(Said::NotAsked) | None => continue,
            };
            let excepted = bound.is_some_and(|bound| bound.excepts(&request.resource));
            if excepted || !pattern.matches(&request.resource) || !may_see(&request.resource) {
                continue;
            }
            report.recorded += 1;
            let counted_by = step.map(|step| step.count_by).unwrap_or_default();
            report.counted_otherwise += u64::from(rule.is_some_and(|it| it.count_by != counted_by));
            if started.elapsed() < BACKTEST_TIME {
                match policy.evaluate(&record.input, &settings) {
                    Err(failure) if failure.kind == FailureKind::Busy => {}
                    after => {
                        let after = after
                            .map(|a| settle(a.outcome, &record.input.request, record.needs_ttl_ms));
                        name_refused(&mut refused, &record.input, &after);
                        compare(&mut report, record, before, after);
                    }
                }
            }
        }
        Ok(Backtested { refused: refused.0, ..report })
    }

    /// A compiled version, and settings that it accepts.
    fn checked(
        &self,
        name: &str,
        version: u64,
        settings: &Settings,
    ) -> Result<(Arc<Policy>, Prepared), Refusal> {
        let settings = prepare(settings)?;
        let snapshot = self.snapshot();
        let compiled = match snapshot.catalog.offered(name, Some(version)) {
            Some((_, file)) => {
                self.load(file).map_err(|why| format!("this node could not compile it: {why}"))
            }
            None => {
                let module = snapshot.module(name, version)?;
                module.wait(COMPILE_WAIT).cloned().ok_or_else(|| module.why_not_ready())
            }
        };
        let title = format!("version {version} of `{name}`");
        let checked = compiled.as_ref().map(|policy| (policy, policy.check(&settings)));
        let mut refusal = match checked {
            Ok((policy, Ok(problems))) if problems.is_empty() => {
                return Ok((Arc::clone(policy), settings));
            }
            Ok((_, Ok(problems))) => {
                let lines: Vec<_> = problems
                    .iter()
                    .map(|(key, message)| format!("{}: {message}", quoted(key)))
                    .collect();
                invalid_policy(format!("{title} refuses the settings: {}", lines.join("; ")))
            }
            Ok((_, Err(failure))) if failure.kind == FailureKind::Busy => {
                unavailable(format!("{title} cannot be asked: {failure}"))
            }
            Ok((_, Err(failure))) => {
                invalid_policy(format!("{title} failed to check the settings: {failure}"))
            }
            Err(why) => unavailable(format!("{title} cannot be asked: {why}")),
        };
        refusal.policy = Some(name.to_owned().into());
        refusal.version = Some(version.to_string().into());
        Err(refusal)
    }
}

/// The record is redacted already.
fn name_refused(refused: &mut Refused, input: &PolicyInput, said: &Result<PolicyOutcome, Failure>) {
    if said.as_ref().is_ok_and(|said| matches!(said.verdict, Verdict::Allow | Verdict::Adjust)) {
        return;
    }
    let said = said.as_ref().map_err(|failure| (&*failure.message, failure.panic.as_deref()));
    refused.add(Redaction::default().refused(input, said));
}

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
    count(&mut report.before, before.as_ref());
    count(&mut report.after, after.as_ref());
    // Other words for people are no change.
    let effect =
        |of: &PolicyOutcome| (of.verdict, of.code.clone(), of.retry_after_ms, terms(of, &request));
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

fn count(counts: &mut VerdictCounts, outcome: Option<&PolicyOutcome>) {
    match outcome.map(|outcome| outcome.verdict) {
        Some(Verdict::Allow) => counts.allow += 1,
        Some(Verdict::Deny) => counts.deny += 1,
        Some(Verdict::Adjust) => counts.adjust += 1,
        Some(Verdict::Shed) => counts.shed += 1,
        None => counts.failed += 1,
    }
}
