//! The Prometheus metrics of policy evaluations.
//!
//! A *binding* applies a version of a policy to some locks. Labels come from the names of stored
//! policies and bindings and from fixed lists, never from a policy's output, so a policy cannot
//! create series. The series of a deleted version or binding are removed.

use crate::sandbox::FailureKind;
use leasehold_util::declare_metrics;
use leasehold_wire::api::{BindingMode, BindingRevision, Verdict};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};

/// The histogram buckets for the duration of one call.
const SECONDS: [f64; 13] =
    [2e-6, 5e-6, 10e-6, 15e-6, 20e-6, 30e-6, 50e-6, 100e-6, 300e-6, 1e-3, 3e-3, 10e-3, 30e-3];
/// The `verdict` label of a request on which the policy gave no verdict.
const FAILED: &str = "failed";

/// Why a policy gave no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The call failed, or the node was too busy to make it.
    Call(FailureKind),
    /// The policy is still compiling, or did not compile.
    NotReady,
    /// The binding is not run for a while, because too many calls used up their CPU time or their
    /// fuel (their budget of instructions).
    Quarantined,
    /// The binding is not run for this caller for a while, because too many of the calls for this
    /// caller used up their CPU time or fuel.
    Blocked,
}

impl Cause {
    const ALL: [Self; 9] = [
        Self::Call(FailureKind::Trap),
        Self::Call(FailureKind::Cpu),
        Self::Call(FailureKind::Memory),
        Self::Call(FailureKind::Stack),
        Self::Call(FailureKind::BadValue),
        Self::Call(FailureKind::Busy),
        Self::NotReady,
        Self::Quarantined,
        Self::Blocked,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Call(kind) => kind.name(),
            Self::NotReady => "not_ready",
            Self::Quarantined => "quarantined",
            Self::Blocked => "held_back",
        }
    }
}

declare_metrics! {
    #[derive(Debug)]
    pub(super) struct Metrics {
        evaluations: IntCounterVec = counters("leasehold_policy_evaluations_total",
            "Requests that a policy evaluated, by verdict.",
            &["policy", "version", "mode", "verdict"]),
        by_binding: IntCounterVec = counters("leasehold_binding_verdicts_total",
            "Requests that a binding evaluated, by verdict.", &["binding", "policy", "mode", "verdict"]),
        failures: IntCounterVec = counters("leasehold_policy_failures_total",
            "Requests that a policy failed to evaluate.", &["policy", "version", "kind"]),
        fuel: IntCounterVec = counters("leasehold_policy_fuel_total",
            "Fuel that evaluations used: about one unit per instruction.", &["policy", "version"]),
        seconds: HistogramVec = histograms("leasehold_policy_evaluation_seconds",
            "How long one call of a policy took.", &["policy", "version"], &SECONDS),
    }
}

/// The series that one binding updates. They are looked up once, and not for each request.
#[derive(Debug)]
pub(super) struct Series {
    pub seconds: Histogram,
    pub fuel: IntCounter,
    /// For each verdict, in the order of [`verdict_words`], the counter of the policy version and
    /// the counter of the binding.
    verdicts: Vec<[IntCounter; 2]>,
    causes: [(Cause, IntCounter); Cause::ALL.len()],
}

fn verdict_words() -> impl Iterator<Item = &'static str> {
    Verdict::WORDS.iter().copied().chain([FAILED])
}

impl Metrics {
    pub(super) fn series(&self, binding: &str, rule: &BindingRevision) -> Series {
        let (policy, version, mode) =
            (&*rule.policy, &*rule.version.to_string(), rule.mode.as_str());
        let verdict = |word: &str| {
            [
                self.evaluations.with_label_values(&[policy, version, mode, word]),
                self.by_binding.with_label_values(&[binding, policy, mode, word]),
            ]
        };
        let failures = |kind: &str| self.failures.with_label_values(&[policy, version, kind]);
        Series {
            seconds: self.seconds.with_label_values(&[policy, version]),
            fuel: self.fuel.with_label_values(&[policy, version]),
            verdicts: verdict_words().map(verdict).collect(),
            causes: Cause::ALL.map(|cause| (cause, failures(cause.name()))),
        }
    }

    /// Removes the series of a binding that no longer runs this policy in this mode.
    pub(super) fn forget_binding(&self, binding: &str, rule: &BindingRevision) {
        for verdict in verdict_words() {
            let labels = [binding, &rule.policy, rule.mode.as_str(), verdict];
            let _ = self.by_binding.remove_label_values(&labels);
        }
    }

    /// Removes the series of a deleted version. A version that was never bound has no series, so
    /// errors are ignored.
    pub(super) fn forget(&self, policy: &str, version: u64) {
        let version = &*version.to_string();
        let _ = self.seconds.remove_label_values(&[policy, version]);
        let _ = self.fuel.remove_label_values(&[policy, version]);
        for cause in Cause::ALL {
            let _ = self.failures.remove_label_values(&[policy, version, cause.name()]);
        }
        for &mode in BindingMode::WORDS {
            for verdict in verdict_words() {
                let _ = self.evaluations.remove_label_values(&[policy, version, mode, verdict]);
            }
        }
    }
}

impl Series {
    pub(super) fn count(&self, verdict: Option<Verdict>) {
        let index = verdict.map_or(Verdict::WORDS.len(), |said| said as usize);
        self.verdicts[index].iter().for_each(IntCounter::inc);
    }

    pub(super) fn failed(&self, cause: Cause) {
        if let Some((_, counter)) = self.causes.iter().find(|(known, _)| *known == cause) {
            counter.inc();
        }
    }
}
