//! Test support: an evaluator with a real single node.

use crate::{Evaluator, PolicyStore};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use leasehold_convert::ApiError;
use leasehold_convert::from_wire::{self, Rules, Sender};
use leasehold_core::Principal;
use leasehold_core::command::{Acquire, Caller, GrantRef};
use leasehold_node::{Call, Granted, Metrics, Node, NodeConfig, Operator, Wait};
use leasehold_policy_host::sandbox::{self, Sandbox};
use leasehold_policy_host::{Options, Rank, Redaction};
use leasehold_statistics::Statistics;
use leasehold_wire::api;
use prometheus::Registry;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Alone {
    pub(crate) node: Node,
    pub(crate) store: Arc<PolicyStore>,
    pub(crate) evaluator: Evaluator,
    files: TempDir,
}

impl Alone {
    /// Each policy has one binding, which moves to the lock of the present trial.
    pub(crate) async fn enforce(&self, policy: &'static str, pattern: &str, settings: Value) {
        let rule =
            json!({"policy": policy, "pattern": pattern, "settings": settings, "mode": "enforce"});
        let rule: api::SetBinding = serde_json::from_value(rule).expect("a binding");
        let bound = self.store.bind(admin(), ("bind", policy.into()), move |catalog, author| {
            Ok((catalog.bind(policy, rule, author)?, String::new()))
        });
        bound.await.expect("it is bound");
    }

    pub(crate) fn request(&self, resource: &str, client: &str) -> Acquire {
        let body = json!({"resource": resource, "client_id": client, "request_id": resource, "ttl_ms": 600_000, "wait_ms": 1});
        let body = body.to_string();
        let anonymous = Principal::anonymous();
        let rules = Rules::new(Sender::new(&anonymous, None), &self.node);
        from_wire::acquire(api::parse(body.as_bytes()).expect("an acquire"), None, &rules)
            .expect("it is valid")
            .0
    }

    pub(crate) fn attempt(
        &self,
        request: &Acquire,
    ) -> LocalBoxFuture<'_, Result<Granted, ApiError>> {
        let wait = Wait::of(60_000);
        self.evaluator.acquire(Call::now(), request.clone().into(), wait).boxed_local()
    }

    /// A repeat of a granted acquire passes through the log, and changes nothing that matters here.
    pub(crate) async fn commit_something(&self) {
        self.attempt(&self.request("marker", "marker")).await.expect("it is ours");
    }

    pub(crate) async fn release(&self, Granted { grant, .. }: &Granted) {
        let caller = Caller { principal: Principal::anonymous(), client: None };
        let grant = GrantRef { resource: grant.resource.clone(), token: grant.token, caller };
        self.node.release(Call::now(), grant, Default::default()).await.expect("it is held");
    }
}

#[test]
#[ignore = "the process that compiles a policy for the tests, not a test"]
fn compile_child() {
    let _ = sandbox::compile_main();
}

/// A node that has no cluster yet.
pub(crate) async fn starting() -> Alone {
    sandbox::start_compiler_with(&["--ignored", "--exact", "testing::compile_child"]);
    let files = tempfile::tempdir().expect("a directory");
    let registry = Registry::new();
    let metrics = Metrics::new(&registry).expect("new names");
    let config = NodeConfig::new(1, files.path().to_owned());
    let node = Node::open(&config, metrics).await.expect("an empty directory");
    let options = Options { record: 100, redact: Redaction::default() };
    let store = PolicyStore::new(node.clone(), Sandbox::new(false), options, &registry);
    let store = Arc::new(store.expect("new names"));
    let statistics = Arc::new(Statistics::new(node.clone(), &registry).expect("new names"));
    let evaluator =
        Evaluator::new(node.clone(), &store, &statistics, &registry).expect("new names");
    Alone { node, store, evaluator, files }
}

/// A leader whose catalog can be written.
pub(crate) async fn ready_for_policies() -> Alone {
    let alone = starting().await;
    let config = NodeConfig::new(1, alone.files.path().to_owned());
    alone.node.take_part(&config).await.expect("an empty directory is bootstrapped");
    alone
}

pub(crate) fn admin() -> (Operator, Rank) {
    let by = Principal::anonymous();
    (
        Operator { by, source: "unknown".into(), reason: "a test".into(), settings: None },
        Rank::Admin,
    )
}
