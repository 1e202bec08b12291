//! The engine with real guests.

mod backtests;
mod facts;
mod lifecycle;
mod verdicts;

use super::*;
use crate::catalog::testing::{Store, author, merged, refused};
use crate::refusal::Refusal;
use crate::sandbox::testing as guest;
use leasehold_wire::api::{PolicyInput, PolicyLoad, PolicyState, Severity};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

type Test = Result<(), Refusal>;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Node {
    store: Store,
    policies: Policies,
    registry: Registry,
    now: Instant,
}

/// An acquire of `a/b` for 1000 ms that waits 500 ms, unless `fields` says otherwise.
fn input(fields: Value) -> PolicyInput {
    let request = merged(json!({"resource": "a/b", "ttl_ms": 1000, "wait_ms": 500}), fields);
    PolicyInput::new(serde_json::from_value(request).expect("a request"), PolicyLoad::default())
}

fn verdicts(admitted: &Terms) -> Vec<String> {
    admitted.verdicts.iter().map(|r| format!("{}@{} {}", r.policy, r.version, r.verdict)).collect()
}

impl Node {
    fn new() -> Self {
        Self::recording(100, "none")
    }

    fn recording(record: usize, redact: &str) -> Self {
        let (registry, redact) = (Registry::new(), redact.parse().expect("a redaction"));
        let policies = Policies::new(Sandbox::new(false), Options { record, redact }, &registry);
        Self {
            store: Store::default(),
            policies: policies.expect("metrics"),
            registry,
            now: Instant::now(),
        }
    }

    fn sync(&self) {
        self.policies.sync(self.store.0.clone());
    }

    fn push(&mut self, name: &str, bytes: &[u8]) {
        self.policies.load(bytes).expect("the guest compiles");
        self.store.upload(name, bytes).expect("there is room");
        self.sync();
    }

    /// Enforces the policy of the same name on `a/**`, unless `fields` says otherwise.
    fn bind(&mut self, name: &str, fields: Value) {
        let fields = merged(json!({"policy": name, "mode": "enforce"}), fields);
        self.store.bind(name, fields).expect("a valid binding");
        self.sync();
    }

    fn add(&mut self, name: &str, bytes: &[u8], fields: Value) {
        self.push(name, bytes);
        self.bind(name, fields);
    }

    fn chain(&self, resource: &str) -> Option<Chain> {
        self.policies.chain(resource, PolicyOperation::Acquire)
    }

    fn ask(&self, fields: Value) -> Result<Terms, Refusal> {
        let input = input(fields);
        let chain = self.policies.chain(&input.request.resource, input.request.operation);
        chain.map_or(Ok(Terms::default()), |chain| chain.evaluate(input, self.now))
    }

    fn state(&self, name: &str) -> PolicyState {
        let mut policy = self.store.0.policy(name).expect("it was uploaded");
        add_states(&mut policy, &[(1, Some(self.policies.report(self.now)))]);
        policy.versions[0].nodes[0].state
    }

    fn concerns(&self) -> Vec<(Severity, String)> {
        self.policies.concerns(self.now).into_iter().map(|c| (c.severity, c.code.into())).collect()
    }

    fn metrics(&self) -> String {
        prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).expect("text")
    }

    #[track_caller]
    fn has_metric(&self, line: &str) {
        let metrics = self.metrics();
        assert!(metrics.contains(&format!("leasehold_policy_{line}\n")), "{metrics}");
    }
}
