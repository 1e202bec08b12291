//! Test support: an evaluator with a real single node.

use crate::{Evaluator, PolicyStore};
use leasehold_node::{Metrics, Node, NodeConfig};
use leasehold_policy_host::sandbox::Sandbox;
use leasehold_policy_host::{Options, Redaction};
use leasehold_statistics::Statistics;
use prometheus::Registry;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Alone {
    pub(crate) node: Node,
    pub(crate) store: Arc<PolicyStore>,
    pub(crate) evaluator: Evaluator,
    files: TempDir,
}

/// A node that has no cluster yet.
pub(crate) async fn starting() -> Alone {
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
        while alone.node.check_catalog_supported().is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, raised).await.expect("the command version rises");
    alone
}
