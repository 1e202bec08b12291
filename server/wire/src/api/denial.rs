//! A request that a policy has denied or failed on, with the whole input that the policy saw. An
//! operator can pass that input to a policy test, to reproduce the denial or to try a fix.
//!
//! A *binding* applies a policy to a set of resources. In *shadow mode* its denials are recorded,
//! but not enforced. Each change of a binding makes a new *revision*.
//!
//! The input has three parts: the request, the *load* (such as the length of the lock's queue), and
//! further *facts* (such as how the lock's previous grant ended). A request can be evaluated on
//! several *occasions*: at its `arrival`, again while it is queued (`wait`), when the lock becomes
//! available to it (`turn`), at a `renewal`, and at a renewal that asks for a longer TTL (`raise`).

use crate::api::facts::PolicyFacts;
use crate::api::policy::{PolicyInput, PolicyLoad, PolicyOutcome, PolicyRequest};
use crate::api::rehearsal::RefusedRequest;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A recent request that a binding denied or failed on, or in shadow mode would have. `request`,
/// `load` and `facts` are the input of a policy test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeniedRequest {
    /// The id of the denial within its binding. A repeat of the request replaces it under the same id.
    pub id: String,
    /// The revision of the binding.
    pub revision: u64,
    /// The time of the evaluation.
    pub at: Time,
    /// The occasion of the evaluation: `arrival`, `wait`, `turn`, `renewal` or `raise` (of the TTL).
    pub occasion: String,
    /// The request as the policy saw it.
    pub request: PolicyRequest,
    /// The load as the policy saw it. A part that a built-in policy does not read may be 0.
    pub load: PolicyLoad,
    /// The facts as the policy saw them. A held lock outside the caller's scope is `[redacted]`.
    pub facts: PolicyFacts,
    /// Whether a part of the input is `[redacted]`, or `holding` is cut to 16 locks, so that a test
    /// may give another verdict.
    pub redacted: bool,
    /// The policy's verdict and its details. Absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// The human-readable reason why the policy failed. Absent if it returned a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl DeniedRequest {
    /// A denial with this input. The caller must still set `id`, `revision` and `occasion`.
    #[must_use]
    pub fn new(refused: RefusedRequest, input: PolicyInput, facts: PolicyFacts) -> Self {
        Self {
            id: String::new(),
            revision: 0,
            at: refused.at,
            occasion: String::new(),
            request: input.request,
            load: input.load,
            facts,
            redacted: false,
            outcome: refused.outcome,
            failure: refused.failure,
        }
    }

    /// Replaces each name in `facts.holding` that the reader may not see with `[redacted]`.
    pub fn hide_held(&mut self, may_see: impl Fn(&str) -> bool) {
        for name in self.facts.holding.iter_mut().filter(|name| !may_see(name)) {
            "[redacted]".clone_into(name);
            self.redacted = true;
        }
    }
}
