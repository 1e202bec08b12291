//! Calls of a policy that have no effect: no record, metric or quarantine. All of them block.

use super::Policies;
use super::link::{settle, terms};
use super::recording::{Record, Said};
use crate::catalog::prepare;
use crate::pattern::Pattern;
use crate::refusal::{Refusal, conflict, invalid_policy, quoted, unavailable};
use crate::sandbox::{Failure, FailureKind, Policy, Prepared};
use leasehold_wire::{
    Backtest, BacktestChange, Backtested, Binding, BindingMode, BindingRevision, PolicyInput,
    PolicyOperation, PolicyOutcome, PolicyTested, Settings, TestPolicy, Time, Verdict,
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
        let pattern = Pattern::parse(pattern.map_or("**", String::as_str))?;
        let settings = asked.settings.or_else(|| rule.map(|rule| rule.settings.clone()));
        let (policy, settings) = self.checked(name, version, &settings.unwrap_or_default())?;
        if !snapshot.recording.is_on() {
            return Err(conflict(
                "this node records no requests: raise --policy-recording-max".into(),
            ));
        }
        let (mut report, started) = (Backtested::default(), Instant::now());
        for mut record in snapshot.recording.records() {
            let request = &mut record.input.request;
            let steps = record.steps.iter().filter(|step| match binding {
                Some(binding) => &*step.binding == binding,
                None => &*step.policy == name,
            });
            let step = steps.min_by_key(|step| !step.enforced);
            request.priority = step.map_or(request.priority, |step| step.priority);
            let before = match step.map(|step| &step.said) {
                Some(Said::Answer(outcome)) => Some(outcome.clone()),
                Some(Said::Failed) => None,
                None if request.operation == PolicyOperation::Acquire => {
                    Some(PolicyOutcome::default())
                }
                Some(Said::NotAsked) | None => continue,
            };
            if !pattern.matches(&request.resource) || !may_see(&request.resource) {
                continue;
            }
            report.recorded += 1;
            if started.elapsed() < BACKTEST_TIME {
                match policy.evaluate(&record.input, &settings) {
                    Err(failure) if failure.kind == FailureKind::Busy => {}
                    after => compare(&mut report, record, before, after.map(|a| a.outcome)),
                }
            }
        }
        Ok(report)
    }

    /// A compiled version, and settings that it accepts.
    fn checked(
        &self,
        name: &str,
        version: u64,
        settings: &Settings,
    ) -> Result<(Arc<Policy>, Prepared), Refusal> {
        let settings = prepare(settings)?;
        let module = Arc::clone(self.snapshot().module(name, version)?);
        let title = format!("version {version} of `{name}`");
        let checked = module.wait(COMPILE_WAIT).map(|policy| (policy, policy.check(&settings)));
        let mut refusal = match checked {
            Some((policy, Ok(problems))) if problems.is_empty() => {
                return Ok((Arc::clone(policy), settings));
            }
            Some((_, Ok(problems))) => {
                let lines: Vec<_> = problems
                    .iter()
                    .map(|(key, message)| format!("{}: {message}", quoted(key)))
                    .collect();
                invalid_policy(format!("{title} refuses the settings: {}", lines.join("; ")))
            }
            Some((_, Err(failure))) if failure.kind == FailureKind::Busy => {
                unavailable(format!("{title} cannot be asked: {failure}"))
            }
            Some((_, Err(failure))) => {
                invalid_policy(format!("{title} failed to check the settings: {failure}"))
            }
            None => unavailable(format!("{title} cannot be asked: {}", module.why_not_ready())),
        };
        refusal.policy = Some(name.to_owned().into());
        refusal.version = Some(version.to_string().into());
        Err(refusal)
    }
}

fn compare(
    report: &mut Backtested,
    record: Record,
    before: Option<PolicyOutcome>,
    after: Result<PolicyOutcome, Failure>,
) {
    let failure = after.as_ref().err().map(ToString::to_string);
    let request = record.input.request;
    let after = after.ok().map(|outcome| settle(outcome, &request));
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
