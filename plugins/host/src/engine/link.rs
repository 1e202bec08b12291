//! Runs one binding's policy on a request, and turns the result into a response.
//!
//! A *binding* applies a policy to some locks. It is either *enforced*, or in *shadow mode*, in
//! which its verdicts are only counted. Each change of it makes a new *revision*. A [`Link`] is one
//! revision of a binding as it runs on this node: one element of a *chain*, the bindings that match
//! a request. It works in two steps:
//!
//! - [`Link::ask`] calls the policy, and updates the metrics, the log and the lists of refused
//!   requests. This step is the same in shadow mode, so shadow mode shows what enforcing would do.
//! - Only for an enforced binding, [`Link::answered`] then converts a verdict into a [`Ruling`]
//!   that lets the request pass, or into an error for the client. If the policy gave no verdict,
//!   [`Link::unanswered`] applies the binding's `on_failure` instead.
//!
//! A request can list the locks that its caller holds (`holding`), and a policy can quote those
//! names in its reason, its notes or a panic. Whoever reads the binding or the grant may not be
//! allowed to see those locks, so such texts are hidden before they are stored.

use super::denials::StoredDenial;
use super::load_parts::LoadParts;
use super::metrics::{Cause, Metrics, Series};
use super::module::Module;
use super::nature::Nature;
use super::quarantine::{Quarantine, Stop};
use super::question::{Occasion, Question, TTL_ABOVE_CAP, settle};
use super::recording::{HOLDING_MAX, REDACTED, RecordedBinding, Recording, Redaction, hide_words};
use super::reports::Reports;
use super::tally::Tally;
use crate::catalog::ParsedBinding;
use crate::refusal::{RETRY_MS, Refusal, unavailable};
use crate::sandbox::{Evaluation, Failure, FailureKind};
use leasehold_wire::api::{
    BindingMode, BindingRevision, Code, DeniedRequest, OnFailure, PolicyOperation, PolicyOutcome,
    Problem, RefusedRequest, Tier, Verdict,
};
use std::sync::Arc;
use std::time::Instant;

const BUSY: Cause = Cause::Call(FailureKind::Busy);

/// The record that an enforced binding has let a request pass. The grant keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// The name of the policy.
    pub policy: Arc<str>,
    /// The policy's version number, as text.
    pub version: Arc<str>,
    /// `allow`, `adjust`, or `failed_open` if the policy gave no verdict and the request passed
    /// anyway.
    pub verdict: Arc<str>,
    /// What the policy noted for operators.
    pub notes: Vec<String>,
}

/// Why a policy gave no verdict.
#[derive(Debug)]
pub(super) struct NoAnswer {
    cause: Cause,
    /// The explanation that the client gets.
    message: String,
    /// The policy's own panic or exception message. It may quote the request, so only operators see
    /// it.
    own_cause: Option<String>,
    /// The delay after which the client should retry. `None` if the same request would fail again.
    retry_ms: Option<u64>,
    /// Whether the policy is still compiling. That is not a failure, so `on_failure` does not
    /// apply.
    compiling: bool,
}

impl NoAnswer {
    fn new(cause: Cause, message: String) -> Self {
        Self { cause, message, own_cause: None, retry_ms: Some(RETRY_MS), compiling: false }
    }
}

/// One revision of a binding, with its code and its statistics on this node.
#[derive(Debug)]
pub(super) struct Link {
    pub name: Arc<str>,
    pub policy: Arc<str>,
    pub bound: Arc<ParsedBinding>,
    /// What the recording of requests stores about this binding.
    pub recorded: Arc<RecordedBinding>,
    pub module: Arc<Module>,
    /// Which figures of the load (how busy the client, the lock and the node are) the policy may
    /// read.
    pub reads: LoadParts,
    /// What the policy's verdict can depend on.
    pub nature: Nature,
    /// Stops calls of the policy for a while if they keep using up their CPU time.
    pub quarantine: Quarantine,
    /// The verdicts so far, and the refused requests.
    pub tally: Arc<Tally>,
    /// The version of the catalog in which this node first saw this revision.
    pub since: u64,
    series: Series,
    reports: Arc<Reports>,
    /// This and the next two rulings are built once, so that a request only has to clone one.
    allow: Ruling,
    adjust: Ruling,
    failed_open: Ruling,
}

impl Link {
    pub(super) fn new(
        bound: Arc<ParsedBinding>,
        module: Arc<Module>,
        since: u64,
        metrics: &Metrics,
        reports: &Arc<Reports>,
    ) -> Self {
        let rule = &bound.binding.current;
        let policy: Arc<str> = rule.policy.as_str().into();
        let ruling = |verdict: &str| Ruling {
            policy: Arc::clone(&policy),
            version: rule.version.to_string().into(),
            verdict: verdict.into(),
            notes: Vec::new(),
        };
        Self {
            name: bound.binding.name.as_str().into(),
            recorded: Arc::new(RecordedBinding {
                name: bound.binding.name.clone(),
                policy: Arc::clone(&policy),
                enforced: rule.mode == BindingMode::Enforce,
                count_by: rule.count_by,
            }),
            reads: LoadParts::read_by(&module.sha256, &rule.settings),
            nature: Nature::of(&module.sha256, &rule.settings),
            quarantine: Quarantine::default(),
            tally: Arc::new(Tally::new()),
            since,
            series: metrics.series(&bound.binding.name, rule),
            reports: Arc::clone(reports),
            allow: ruling("allow"),
            adjust: ruling("adjust"),
            failed_open: ruling("failed_open"),
            policy,
            bound,
            module,
        }
    }

    /// The binding's revision that this link runs.
    pub(super) fn rule(&self) -> &BindingRevision {
        &self.bound.binding.current
    }

    pub(super) fn enforced(&self) -> bool {
        self.rule().mode == BindingMode::Enforce
    }

    /// Whether a waiter must be evaluated again when the lock becomes available to it: the verdict
    /// can change over time, and the binding has not opted out with `on_turn = false`.
    pub(super) fn varies(&self) -> bool {
        self.nature.varies && self.rule().on_turn
    }

    /// Counts a request's final verdict in the metrics, the tally and the journal (the statistics
    /// for the dashboard). `None` stands for a failure.
    pub(super) fn count(&self, verdict: Option<Verdict>) {
        self.series.count(verdict);
        self.tally.count(verdict);
        if let Some(journal) = self.reports.journal.get() {
            journal(&self.name, self.rule().revision, !self.enforced(), verdict);
        }
    }

    /// Calls the policy, and notes a refusal or a failure for operators. `up_to` is the largest
    /// size class of policy that may run on this thread. A larger policy is not called, and fails
    /// as busy.
    ///
    /// `clock` must be the current time. It is advanced to the end of the call, so that the next
    /// link of the chain need not read the clock again.
    pub(super) fn ask(
        &self,
        question: &Question,
        up_to: Tier,
        recording: &Recording,
        clock: &mut Instant,
    ) -> Result<PolicyOutcome, NoAnswer> {
        let redaction = &recording.redaction;
        let now = *clock;
        let mut answer = self.call(question, up_to, redaction, clock);
        let sheds = answer.as_ref().is_ok_and(|it| it.outcome.verdict == Verdict::Shed);
        if sheds && matches!(question.occasion, Occasion::Turn | Occasion::Raise) {
            // A waiter at its turn or a holder that raises its TTL has been admitted already. The
            // policy may have shed it before reaching a denial or a TTL cap, so ask again as if the
            // node were idle.
            answer = self.call(&question.when_idle(), up_to, redaction, clock);
        }
        let answer = answer.inspect_err(|no| {
            self.series.failed(no.cause);
            let is_passed = self.rule().on_failure == OnFailure::Open
                && !no.compiling
                && no.cause != Cause::Blocked;
            if !no.compiling {
                let is_renewal = question.input.request.operation == PolicyOperation::Renew;
                self.tally.note_failure(is_passed || is_renewal, now);
            }
            let may_tell_cause = !self.saw_foreign_lock(question);
            let own_cause = if may_tell_cause { no.own_cause.as_deref() } else { None };
            let why = (&*no.message, own_cause);
            let mut said = redaction.refused(&question.input, Err(why));
            if is_passed && let Some(failure) = &mut said.failure {
                *failure += " (let through)";
            }
            // Report only failures of the policy's own code. A quarantine, a blocked caller and a
            // failed compile are logged where they begin, and overload is not the policy's fault.
            if matches!(no.cause, Cause::Call(_)) && no.cause != BUSY {
                self.report(question, &said, recording, now);
            }
            self.tally.add_refused(said);
        })?;
        let mut outcome = settle(answer.outcome, &question.input.request, question.needs_ttl_ms);
        let is_waiter = question.occasion.is_waiter();
        // A request that is already in the queue, or that stays within the TTL cap of its grant, is
        // not shed. It passes with the cap that it has.
        if outcome.verdict == Verdict::Shed && (is_waiter || question.is_within_earlier_cap()) {
            outcome = PolicyOutcome { ttl_ms: question.earlier_cap_ms, ..PolicyOutcome::default() };
        }
        self.series.fuel.inc_by(answer.fuel);
        // A pause (a denial with a retry time) is meant to deny everybody, so it must not raise the
        // concern that the binding denies nearly all requests.
        let is_pause = outcome.retry_after_ms.is_some();
        self.tally.note_denial(outcome.verdict == Verdict::Deny && !is_pause, now);
        if matches!(outcome.verdict, Verdict::Deny | Verdict::Shed) {
            let mut row = redaction.refused(&question.input, Ok(&outcome));
            if self.saw_foreign_lock(question) {
                row.outcome.iter_mut().for_each(hide_words);
            }
            if outcome.verdict == Verdict::Deny {
                self.report(question, &row, recording, now);
            }
            self.tally.add_refused(row);
        }
        // The notes are stored with the grant and may quote the held locks, which a reader of the
        // grant may not be allowed to see.
        if !outcome.notes.is_empty() && !self.holding_seen(question).is_empty() {
            outcome.notes = vec![REDACTED.to_owned()];
        }
        Ok(outcome)
    }

    /// Logs a denial or a failure. Also keeps the request's input for `policy case`, unless the
    /// recording of requests is switched off.
    fn report(
        &self,
        question: &Question,
        row: &RefusedRequest,
        recording: &Recording,
        now: Instant,
    ) {
        self.reports.log.write(&self.name, self.rule(), row, now);
        if !recording.is_on() {
            return;
        }
        let mut input = question.input.clone();
        let redacted = recording.redaction.apply(&mut input);
        let mut facts = question.facts.clone();
        let holding = self.holding_seen(question);
        facts.holding = holding.iter().take(HOLDING_MAX).cloned().collect();
        facts.previous = facts.previous.filter(|_| self.needs_previous());
        let mut denial = DeniedRequest::new(row.clone(), input, facts);
        denial.at.0 += question.backdated_ms;
        denial.revision = self.rule().revision;
        denial.occasion = question.occasion_word().to_owned();
        denial.redacted = redacted || holding.len() > HOLDING_MAX;
        let kept = StoredDenial::new(denial);
        self.tally.inputs.lock().add(kept);
    }

    /// The held locks that the policy was told of, and so may quote.
    fn holding_seen<'a>(&self, question: &'a Question) -> &'a [String] {
        if self.bound.settings.reveals_holding() { &question.facts.holding } else { &[] }
    }

    /// Whether the policy was told of a held lock outside the binding's pattern. A reader of the
    /// binding may see all locks that match the pattern, but perhaps not that lock.
    fn saw_foreign_lock(&self, question: &Question) -> bool {
        self.holding_seen(question).iter().any(|name| !self.bound.pattern.matches(name))
    }

    /// Whether the policy may read the lock's previous grant. True for a policy that is not
    /// compiled yet, because it may become ready before it is called.
    pub(super) fn needs_previous(&self) -> bool {
        self.module.policy().is_none_or(|it| it.may_need_previous(&self.bound.settings))
    }

    /// Runs the policy once, unless it is not compiled, has no thread, is quarantined, or has
    /// blocked this caller.
    fn call(
        &self,
        question: &Question,
        up_to: Tier,
        redaction: &Redaction,
        clock: &mut Instant,
    ) -> Result<Evaluation, NoAnswer> {
        let now = *clock;
        let Some(policy) = self.module.policy() else {
            // The code may have become ready since the line above. `is_compiling` would then be
            // false, and `on_failure = open` would let the request pass although nothing has
            // failed.
            let compiling = self.module.failure().is_none();
            let no = NoAnswer::new(Cause::NotReady, self.module.why_not_ready());
            return Err(NoAnswer { compiling, ..no });
        };
        if self.module.tier > up_to {
            return Err(NoAnswer::new(BUSY, "all threads for large policies are busy".into()));
        }
        self.quarantine.enter(|| question.caller(), now).map_err(|(stop, stopped)| {
            let (cause, why) = match stop {
                Stop::Quarantine => (
                    Cause::Quarantined,
                    "the policy kept failing, so it is quarantined (not run for a while)"
                        .to_owned(),
                ),
                Stop::Blocked => {
                    let caller = redaction.shown(question).caller().name;
                    (
                        Cause::Blocked,
                        format!(
                            "{caller} is blocked for a while, because its requests kept making \
                             the policy fail"
                        ),
                    )
                }
            };
            let retry_ms =
                Some(stopped.until.duration_since(now).as_micros().div_ceil(1000) as u64);
            NoAnswer {
                retry_ms,
                ..NoAnswer::new(cause, format!("{why}: {}", stopped.last_failure))
            }
        })?;
        let result = policy.evaluate(&question.input, &question.facts, &self.bound.settings);
        let took = now.elapsed();
        *clock += took;
        self.series.seconds.observe(took.as_secs_f64());
        self.tally.observe(took);
        result
            .inspect(|_| self.quarantine.answered(now))
            .map_err(|failure| self.failed(question, failure, redaction, now))
    }

    /// Describes a failed call. If the call used up its CPU time or fuel, it also counts towards
    /// blocking the caller or quarantining the binding.
    fn failed(
        &self,
        question: &Question,
        failure: Failure,
        redaction: &Redaction,
        now: Instant,
    ) -> NoAnswer {
        // Overload is not the fault of the policy or of the request.
        if failure.kind == FailureKind::Busy {
            return NoAnswer::new(BUSY, failure.message);
        }
        if failure.kind == FailureKind::Cpu
            && let Some(stop) = self.quarantine.failed(&question.caller(), &failure.message, now)
        {
            let what = match stop {
                Stop::Blocked => {
                    "a caller is blocked for a while, because its requests made a policy fail"
                }
                Stop::Quarantine => {
                    "a policy is quarantined (not run for a while), because it kept failing"
                }
            };
            let (binding, policy, reason) = (&*self.name, &*self.policy, &failure.message);
            let shown = redaction.shown(question);
            tracing::warn!(
                binding,
                policy,
                caller = shown.caller().name,
                client = shown.input.request.client_id,
                resource = shown.input.request.resource,
                reason,
                "{what}"
            );
        }
        NoAnswer {
            own_cause: failure.cause(),
            retry_ms: None,
            ..NoAnswer::new(Cause::Call(failure.kind), failure.message)
        }
    }

    /// Converts the verdict of an enforced binding into a ruling, or into the client's error.
    ///
    /// `can_come_back` says whether the client can usefully retry later. If not, a pause becomes an
    /// ordinary denial.
    pub(super) fn answered(
        &self,
        outcome: &PolicyOutcome,
        can_come_back: bool,
    ) -> Result<Ruling, Refusal> {
        let noted = |ruling: &Ruling| Ruling { notes: outcome.notes.clone(), ..ruling.clone() };
        let detail = |what: &str| match outcome.reason.as_deref() {
            None | Some("") => format!("{} {what}", self.title()),
            Some(reason) => format!("{} {what}: {reason}", self.title()),
        };
        Err(self.attributed(match outcome.verdict {
            Verdict::Allow => return Ok(noted(&self.allow)),
            Verdict::Adjust => return Ok(noted(&self.adjust)),
            // `settle` makes such a denial when a request cannot be shortened to the TTL cap.
            Verdict::Deny if let Some(cap_ms) = outcome.ttl_ms => {
                let detail =
                    format!("{} allows a TTL of at most {cap_ms} ms for this grant", self.title());
                let mut problem = Problem::new(403, Code::PolicyDenied, detail)
                    .with_field("ttl_ms")
                    .with_max(cap_ms);
                problem.reason_code = Some(TTL_ABOVE_CAP.into());
                problem
            }
            Verdict::Deny
                if can_come_back
                    && let Some((pause_ms, retry_ms)) =
                        outcome.pause_ms.zip(outcome.retry_after_ms) =>
            {
                let what = format!("allows the request only in {} s", pause_ms.div_ceil(1_000));
                shed(detail(&what), retry_ms.into()).with_reason(Problem::NOT_YET)
            }
            Verdict::Shed => {
                shed(detail("shed the request"), outcome.retry_after_ms.map_or(RETRY_MS, u64::from))
            }
            // `Deny`, and any verdict that is added without an arm here: it must not grant.
            _ => {
                let mut problem =
                    Problem::new(403, Code::PolicyDenied, detail("denied the request"));
                problem.reason_code = outcome.code.clone().map(Into::into);
                problem.reason = outcome.reason.clone().map(Into::into);
                problem
            }
        }))
    }

    /// Applies an enforced binding's `on_failure` after its policy gave no verdict. If `renewal` is
    /// set, the request always passes, so that a broken policy does not cost holders their locks.
    pub(super) fn unanswered(&self, no: &NoAnswer, renewal: bool) -> Result<Ruling, Refusal> {
        let on_failure = match self.rule().on_failure {
            _ if renewal => OnFailure::Open,
            _ if no.compiling => OnFailure::Closed,
            // Otherwise a caller could make the policy fail until it is blocked, and then pass
            // unchecked.
            OnFailure::Open if no.cause == Cause::Blocked => OnFailure::Closed,
            chosen => chosen,
        };
        let detail = || format!("{} could not evaluate the request: {}", self.title(), no.message);
        Err(self.attributed(match on_failure {
            OnFailure::Open => return Ok(self.failed_open.clone()),
            OnFailure::Closed if no.cause != BUSY => {
                let mut problem = unavailable(detail()).with_reason(no.cause.name());
                problem.retry_after_ms = no.retry_ms;
                problem
            }
            OnFailure::Closed | OnFailure::Shed => shed(detail(), no.retry_ms.unwrap_or(RETRY_MS)),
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

    /// Adds the binding, the policy and its version to an error.
    fn attributed(&self, mut problem: Problem<'static>) -> Refusal {
        problem.binding = Some(self.name.to_string().into());
        problem.policy = Some(self.rule().policy.clone().into());
        problem.version = Some(self.rule().version.to_string().into());
        Box::new(problem)
    }
}

fn shed(detail: String, retry_after_ms: u64) -> Problem<'static> {
    Problem::new(429, Code::Shed, detail)
        .with_reason("policy")
        .with_retry_after_ms(retry_after_ms.max(1))
}
