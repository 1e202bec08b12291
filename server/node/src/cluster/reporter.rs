//! Builds this node's reports for its peers.

use crate::cluster::membership_state::MembershipState;
use crate::codec::Report;
use crate::config::NodeConfig;
use crate::metrics::Metrics;
use crate::runtime;
use crate::status::{Members, NodeStatus};
use crate::storage::reserve::Reserve;
use crate::storage::state::Shared;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

#[derive(Clone)]
pub(crate) struct Reporter {
    pub(crate) raft: crate::Raft,
    pub(crate) shared: Arc<Shared>,
    pub(crate) reserve: Reserve,
    pub(crate) metrics: Metrics,
    pub(crate) membership: MembershipState,
    pub(crate) started: Instant,
    pub(crate) config: Arc<NodeConfig>,
}

impl Reporter {
    pub(crate) fn report(&self) -> Report {
        let raft = self.raft.metrics().borrow_watched().clone();
        let status = NodeStatus {
            version: self.config.version.clone(),
            commit: self.config.commit.clone(),
            commands: self.config.commands,
            uptime_ms: runtime::ms(runtime::since(self.started)),
            state: raft.state.into(),
            term: raft.current_term,
            leader: raft.current_leader,
            log_index: raft.last_log_index,
            committed_index: raft.cluster_committed.map(|id| id.index),
            applied_index: self.shared.applied().map(|id| id.index),
            snapshot_index: raft.snapshot.map(|id| id.index),
            revision: self.shared.table.read().revision(),
            disk_free_bytes: u64::try_from(self.metrics.storage_free_bytes.get()).unwrap_or(0),
            reserve_bytes: self.reserve.bytes(),
            storage_full: self.reserve.is_needed(),
            wall_clock_ms: runtime::system_clock_ms(),
            waits_for: self.membership.waits_for(),
            timing: Some(self.config.timing),
        };
        let settled = raft.membership_config.log_id() == raft.committed_membership_config.log_id();
        // An uncommitted membership is not reported.
        let members = settled.then(|| Members::of(&raft.membership_config));
        Report { status, members: members.unwrap_or_default() }
    }
}

/// The longest report about the catalog. It fits into a frame.
const CATALOG_REPORT_BYTES_MAX: usize = 256 << 10;

type Source = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// Asks the user of the catalog for its report.
#[derive(Clone, Default)]
pub(crate) struct CatalogReporter(Arc<OnceLock<Source>>);

impl CatalogReporter {
    pub(crate) fn set(&self, source: Source) {
        let _ = self.0.set(source);
    }

    pub(crate) fn report(&self) -> Option<Vec<u8>> {
        self.0
            .get()
            .map(|source| source())
            .filter(|report| report.len() <= CATALOG_REPORT_BYTES_MAX)
    }
}
