//! Runs a policy in `cargo test`, without Wasm and without the server's limits.

use crate::bindings::Setting;
use crate::{
    Facts, Load, Mode, Operation, Outcome, Policy, PolicyWithFacts, Request, Settings, Value,
};

/// The input of one evaluation in a unit test. Start with `Case::default()`, and change what
/// matters.
#[derive(Clone, Debug)]
pub struct Case {
    /// By default an anonymous exclusive acquire of `jobs/nightly` for 10 s that does not wait.
    pub request: Request,
    /// By default an idle node and a free lock.
    pub load: Load,
    /// By default empty.
    pub settings: Settings,
}

impl Default for Case {
    fn default() -> Self {
        let request = Request {
            operation: Operation::Acquire,
            resource_name: "jobs/nightly".into(),
            domain: "jobs".into(),
            client_id: "worker-1".into(),
            principal: String::new(),
            mode: Mode::Exclusive,
            ttl_ms: 10_000,
            wait_ms: 0,
            priority: 0,
            metadata: Vec::new(),
            received_ms: 0,
        };
        let load = Load {
            queue_depth: 0,
            resource_holders: Vec::new(),
            client_held: 0,
            client_queued: 0,
            node_inflight: 0,
            node_limit: 1_000,
            p50_us: 0,
            p99_us: 0,
            raft_lag: 0,
        };
        Self { request, load, settings: Settings::default() }
    }
}

impl Case {
    /// Adds or replaces a setting.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.settings.0.retain(|setting| setting.key != key);
        self.settings.0.push(Setting { key: key.into(), value: value.into() });
        self
    }

    /// Adds or replaces a metadata entry.
    #[must_use]
    pub fn metadata(mut self, key: &str, value: &str) -> Self {
        self.request.metadata.retain(|(name, _)| name != key);
        self.request.metadata.push((key.into(), value.into()));
        self
    }

    /// Validates the settings as a node would, and returns each problem as `key: message`.
    pub fn check<P: Policy>(&self) -> Vec<String> {
        let problems = self.settings.problems::<P>();
        problems.iter().map(|problem| format!("{}: {}", problem.key, problem.message)).collect()
    }

    /// The policy's answer. Panics on settings that the server would refuse to bind.
    #[track_caller]
    pub fn evaluate<P: Policy>(&self) -> Outcome {
        let problems = self.check::<P>();
        assert!(problems.is_empty(), "invalid settings: {problems:?}");
        P::evaluate(&self.request, &self.load, &self.settings)
    }

    /// Like [`Self::evaluate`], for a policy that reads [`Facts`]. As on a server, the policy gets
    /// `holding` and `previous` only if its `prepare` asks for them.
    #[track_caller]
    pub fn evaluate_with_facts<P: PolicyWithFacts>(&self, facts: &Facts) -> Outcome {
        let problems = self.check::<P>();
        assert!(problems.is_empty(), "invalid settings: {problems:?}");
        let (needs, prepared) = P::prepare(self.settings.clone());
        let mut facts = facts.clone();
        facts.holding.retain(|_| needs.holding);
        facts.previous = facts.previous.filter(|_| needs.previous);
        P::evaluate_with_facts(&self.request, &self.load, &facts, &prepared)
    }
}
