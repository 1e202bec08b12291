//! Test support: an evaluator with a real single node.

use crate::{Evaluator, PolicyStore};
use leasehold_node::{Metrics, Node, NodeConfig, Operator};
use leasehold_policy_host::sandbox::{self, Sandbox};
use leasehold_policy_host::{Options, Rank, Redaction};
use leasehold_statistics::Statistics;
use prometheus::Registry;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Alone {
    pub(crate) node: Node,
    pub(crate) store: Arc<PolicyStore>,
    pub(crate) evaluator: Evaluator,
    files: TempDir,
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
    let raised = async {
        while alone.node.check_command_version(leasehold_core::Command::NEWEST).is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, raised).await.expect("the command version rises");
    alone
}

pub(crate) fn admin() -> (Operator, Rank) {
    let by = leasehold_core::Principal::anonymous();
    (Operator { by, source: "unknown".into(), reason: "a test".into() }, Rank::Admin)
}
