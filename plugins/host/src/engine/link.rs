//! One binding in a chain: it asks its policy, and says what the answer means for the request.

use super::metrics::{Cause, Metrics, Series};
use super::module::Module;
use super::quarantine::{Pass, Quarantine};
use super::tally::Tally;
use crate::catalog::Bound;
use crate::refusal::{RETRY_MS, Refusal, unavailable};
use crate::sandbox::{Evaluation, FailureKind};
use leasehold_wire::{
    BindingMode, BindingRevision, Code, OnFailure, PolicyInput, PolicyOutcome, PolicyRequest,
    Problem, Tier, Verdict,
};
use std::sync::Arc;
use std::time::Instant;

const BUSY: Cause = Cause::Call(FailureKind::Busy);

/// How a request passed an enforced binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// The name of the policy.
    pub policy: Arc<str>,
    /// Its version.
    pub version: Arc<str>,
    /// `allow`, `adjust` or `failed_open`.
    pub verdict: Arc<str>,
}

#[derive(Debug)]
pub(super) struct NoAnswer {
    cause: Cause,
    message: String,
    retry_ms: u64,
    /// The policy has not failed, so its failure mode does not apply.
    compiling: bool,
}

impl NoAnswer {
    fn new(cause: Cause, message: String) -> Self {
        Self { cause, message, retry_ms: RETRY_MS, compiling: false }
    }
}

#[derive(Debug)]
pub(super) struct Link {
    pub name: Arc<str>,
    pub policy: Arc<str>,
    pub bound: Arc<Bound>,
    pub module: Arc<Module>,
    pub quarantine: Quarantine,
    pub tally: Tally,
    series: Series,
    allow: Ruling,
    adjust: Ruling,
    failed_open: Ruling,
}

impl Link {
    pub(super) fn new(bound: Arc<Bound>, module: Arc<Module>, metrics: &Metrics) -> Self {
        let rule = &bound.binding.current;
        let policy: Arc<str> = rule.policy.as_str().into();
        let ruling = |verdict: &str| Ruling {
            policy: Arc::clone(&policy),
            version: rule.version.to_string().into(),
            verdict: verdict.into(),
        };
        Self {
            name: bound.binding.name.as_str().into(),
            quarantine: Quarantine::default(),
            tally: Tally::new(),
            series: metrics.series(rule),
            allow: ruling("allow"),
            adjust: ruling("adjust"),
            failed_open: ruling("failed_open"),
            policy,
            bound,
            module,
        }
    }

    pub(super) fn rule(&self) -> &BindingRevision {
        &self.bound.binding.current
    }

    pub(super) fn enforced(&self) -> bool {
        self.rule().mode == BindingMode::Enforce
    }

    /// Asks the policy and counts the result. One above the tier `up_to` counts as busy.
    pub(super) fn ask(
        &self,
        input: &PolicyInput,
        up_to: Tier,
        now: Instant,
    ) -> Result<PolicyOutcome, NoAnswer> {
        let answer = self.call(input, up_to, now).inspect_err(|no| {
            self.series.failed(no.cause);
            self.tally.count(None);
        })?;
        let outcome = settle(answer.outcome, &input.request);
        self.series.answered(outcome.verdict, answer.fuel);
        self.tally.count(Some(outcome.verdict));
        Ok(outcome)
    }

    fn call(&self, input: &PolicyInput, up_to: Tier, now: Instant) -> Result<Evaluation, NoAnswer> {
        let Some(policy) = self.module.policy() else {
            // Also true if the code has just become ready, unlike `is_compiling`.
            let compiling = self.module.failure().is_none();
            let no = NoAnswer::new(Cause::NotReady, self.module.why_not_ready());
            return Err(NoAnswer { compiling, ..no });
        };
        if self.module.tier > up_to {
            return Err(NoAnswer::new(BUSY, "all threads for large policies are busy".into()));
        }
        let pass = self.quarantine.enter(now).map_err(|stopped| NoAnswer {
            cause: Cause::Quarantined,
            message: format!(
                "it is quarantined, because it kept failing: {}",
                stopped.last_failure
            ),
            retry_ms: stopped.probe_at.duration_since(now).as_micros().div_ceil(1000) as u64,
            compiling: false,
        })?;
        let started = Instant::now();
        let result = policy.evaluate(input, &self.bound.settings);
        let took = started.elapsed();
        self.series.seconds.observe(took.as_secs_f64());
        self.tally.observe(took);
        let result =
            result.map_err(|failure| NoAnswer::new(Cause::Call(failure.kind), failure.to_string()));
        let (binding, policy) = (&*self.name, &*self.policy);
        match (&result, pass) {
            // Overload is not the fault of the policy.
            (Ok(_) | Err(NoAnswer { cause: BUSY, .. }), Pass::Healthy) => {}
            (Err(NoAnswer { cause: BUSY, .. }), Pass::Probe) => self.quarantine.probe_again(now),
            (Ok(_), Pass::Probe) => {
                self.quarantine.lift();
                tracing::info!(binding, policy, "a quarantined policy answers again");
            }
            (Err(NoAnswer { cause, message, .. }), _) => {
                if self.quarantine.failed(message, *cause == Cause::Call(FailureKind::Cpu), now) {
                    tracing::warn!(binding, policy, reason = message, "a policy is quarantined");
                }
            }
        }
        result
    }

    /// What an answer means if the binding is enforced.
    pub(super) fn answered(&self, outcome: &PolicyOutcome) -> Result<&Ruling, Refusal> {
        let detail = |what: &str| match outcome.reason.as_deref() {
            None | Some("") => format!("{} {what}", self.title()),
            Some(reason) => format!("{} {what}: {reason}", self.title()),
        };
        Err(self.signed(match outcome.verdict {
            Verdict::Allow => return Ok(&self.allow),
            Verdict::Adjust => return Ok(&self.adjust),
            Verdict::Deny => Problem {
                reason_code: outcome.code.clone().map(Into::into),
                reason: outcome.reason.clone().map(Into::into),
                ..Problem::new(403, Code::PolicyDenied, detail("denied the request"))
            },
            Verdict::Shed => {
                shed(detail("shed the request"), outcome.retry_after_ms.map_or(RETRY_MS, u64::from))
            }
        }))
    }

    /// What the lack of an answer means if the binding is enforced.
    pub(super) fn unanswered(&self, no: &NoAnswer, renewal: bool) -> Result<&Ruling, Refusal> {
        let on_failure = match self.rule().on_failure {
            _ if renewal => OnFailure::Open,
            _ if no.compiling => OnFailure::Closed,
            chosen => chosen,
        };
        let detail = || format!("{} gave no answer: {}", self.title(), no.message);
        Err(self.signed(match on_failure {
            OnFailure::Open => return Ok(&self.failed_open),
            OnFailure::Closed if no.cause != BUSY => Problem {
                reason: Some(no.cause.name().into()),
                retry_after_ms: Some(no.retry_ms),
                ..*unavailable(detail())
            },
            OnFailure::Closed | OnFailure::Shed => shed(detail(), no.retry_ms),
        }))
    }

    pub(super) fn title(&self) -> String {
        format!(
            "the policy `{}` (version {}, binding `{}`)",
            self.policy,
            self.rule().version,
            self.name
        )
    }

    fn signed(&self, problem: Problem<'static>) -> Refusal {
        let policy = Some(self.rule().policy.clone().into());
        Box::new(Problem {
            policy,
            version: Some(self.rule().version.to_string().into()),
            ..problem
        })
    }
}

/// The TTL, wait and priority that an outcome leaves a request with.
pub(super) fn terms(outcome: &PolicyOutcome, request: &PolicyRequest) -> (u64, u64, u8) {
    (
        request.ttl_ms.min(outcome.ttl_ms.unwrap_or(u64::MAX)),
        request.wait_ms.min(outcome.wait_ms.unwrap_or(u64::MAX)),
        outcome.priority.unwrap_or(request.priority),
    )
}

/// An adjustment that changes nothing counts as `allow`. Its TTL still caps later renewals.
pub(super) fn settle(mut outcome: PolicyOutcome, request: &PolicyRequest) -> PolicyOutcome {
    let asked = (request.ttl_ms, request.wait_ms, request.priority);
    if outcome.verdict == Verdict::Adjust && terms(&outcome, request) == asked {
        outcome.verdict = Verdict::Allow;
    }
    outcome
}

fn shed(detail: String, retry_after_ms: u64) -> Problem<'static> {
    Problem {
        reason: Some("policy".into()),
        retry_after_ms: Some(retry_after_ms.max(1)),
        ..Problem::new(429, Code::Shed, detail)
    }
}
