//! The handle that the rest of the service talks to.
//!
//! An `async fn` is compiled in every crate that awaits it. Cold entry points that reach openraft's
//! generics therefore return a boxed future and are never inlined: this crate compiles them once.

mod checks;
mod describe;
mod late;
mod memory;
pub(crate) mod predict;
mod start;
#[cfg(test)]
pub(crate) mod tests;

use crate::answer::{Failure, OverQuota};
use crate::cluster::confirm::Confirmer;
use crate::cluster::follower_reads::FollowerReads;
use crate::cluster::peers::Forwarder;
use crate::cluster::replica::Replica;
use crate::cluster::reporter::Reporter;
use crate::cluster::reports::Collector;
use crate::cluster::status::Survey;
use crate::forwarded::Answers;
use crate::leader::batcher::Batcher;
use crate::leader::hub::Hub;
use crate::leader::quota::Quota;
use crate::leader::refusals::Refusals;
use crate::leader::succession::Succession;
use crate::membership::Reconfigurer;
use crate::membership::rivals::Surroundings;
use crate::memory::MemoryWatch;
use crate::metrics::Metrics;
use crate::runtime;
use crate::runtime::held::Guard;
use crate::stale::StaleObserver;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::history::History;
use crate::storage::open::Opened;
use crate::storage::reserve::Reserve;
use crate::storage::state::Shared;
use crate::token_floor::FloorWatch;
use futures_util::future::BoxFuture;
use leasehold_core::{ClusterId, LeaseId, Limits, LockTable, Scope, Token};
use parking_lot::RwLockReadGuard;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// A node that has been ready stays so for this long without a leader: an election must not
/// empty a load balancer.
const READY_WITHOUT_LEADER: Duration = Duration::from_secs(30);

/// One node. Cheap to clone; all clones are the same node.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) shared: Arc<Shared>,
    pub(crate) history: History,
    pub(crate) metrics: Metrics,
    pub(crate) replica: Arc<Replica>,
    pub(crate) leader: LeaderParts,
    pub(crate) cluster: ClusterParts,
    /// One permit: a node streams one backup at a time.
    pub(crate) backups: Arc<Semaphore>,
    /// The searches of the history that may run at once.
    pub(crate) searches: Arc<Semaphore>,
    pub(crate) stale_observer: OnceLock<Arc<dyn StaleObserver>>,
    /// See [`Node::last_led_stamp_ms`].
    pub(crate) last_led_stamp_ms: Option<u64>,
    memory: MemoryWatch,
    fatal: Fatal,
    opened: parking_lot::Mutex<Option<Opened>>,
}

/// What bounds, proposes and times requests while this node leads.
pub(crate) struct LeaderParts {
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) confirmer: Confirmer,
    pub(crate) quota: Quota,
    /// The last refusal at a team's quota.
    pub(crate) over_quota: parking_lot::Mutex<Option<(OverQuota, Instant)>>,
    pub(crate) audit_max: u64,
    pub(crate) refusals: parking_lot::Mutex<Refusals>,
    /// The token up to which the grants of a large lease were found within a scope.
    pub(crate) checked_leases: parking_lot::Mutex<HashMap<(LeaseId, Scope), Token>>,
    pub(crate) catalog_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) catalog_waiters: tokio::sync::Semaphore,
    pub(crate) reserve: Reserve,
    pub(crate) token_floor: FloorWatch,
}

/// What talks to the other members.
pub(crate) struct ClusterParts {
    pub(crate) answers: Answers,
    pub(crate) forwarder: Forwarder,
    /// Sessions of their own, so that nothing queues behind an upload, and a renewal neither
    /// queues behind acquires nor lacks room for them.
    pub(crate) upload_forwarder: Forwarder,
    pub(crate) first_forwarder: Forwarder,
    pub(crate) reports: Collector,
    pub(crate) reporter: Reporter,
    pub(crate) survey: Arc<Survey>,
    pub(crate) reconfigurer: Arc<Reconfigurer>,
    pub(crate) succession: Arc<Succession>,
    pub(crate) surroundings: parking_lot::Mutex<Surroundings>,
    /// The id of the cluster, from when this node serves.
    pub(crate) served_id: OnceLock<ClusterId>,
    follower_reads: FollowerReads,
    stop_peers: watch::Sender<bool>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("id", &self.inner.replica.id).finish_non_exhaustive()
    }
}

impl Node {
    pub(crate) fn table(&self) -> Guard<RwLockReadGuard<'_, LockTable>> {
        self.inner.shared.table.read()
    }

    pub(crate) fn hub(&self) -> &Hub {
        &self.inner.leader.hub
    }

    pub(crate) fn batcher(&self) -> &Arc<Batcher> {
        &self.inner.leader.batcher
    }

    /// The node's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.replica.id
    }

    /// What the node waits for before it is ready; `None` if it is ready.
    #[must_use]
    pub fn unready(&self) -> Option<String> {
        if self.inner.replica.refusing.is_set() {
            return Some("shutdown: this node is stopping".to_owned());
        }
        self.inner.replica.note_leader();
        if let Some(leader) = self.inner.cluster.reporter.uncallable_leader() {
            return Some(format!(
                "a connection to the leader: the heartbeats of node {leader} arrive, but this node \
                 cannot connect to its peer port, so requests that it forwards may fail"
            ));
        }
        let since = self.inner.replica.last_leader.lock().map(|(at, _)| runtime::since(at));
        self.inner.replica.membership.waits_for().or_else(|| match since {
            Some(since) if since < READY_WITHOUT_LEADER => self.missing_vote(),
            Some(since) => Some(format!(
                "a leader: this node has had none for {} s, and cannot reach {} of the other \
                 members",
                since.as_secs(),
                self.inner.metrics.silent_members().len()
            )),
            None => Some("its first leader".to_owned()),
        })
    }

    /// The ids of all learners, if this node is one that is not ready without a vote.
    #[must_use]
    pub fn waiting_learners(&self) -> Option<Vec<u64>> {
        self.missing_vote()?;
        let members = self.inner.replica.members();
        let ids = members.nodes().map(|(id, _)| *id);
        let learners: Vec<u64> = ids.filter(|id| !self.inner.replica.is_voter(*id)).collect();
        learners.contains(&self.id()).then_some(learners)
    }

    /// A ready learner would let an orchestrator stop a voter that the quorum needs.
    fn missing_vote(&self) -> Option<String> {
        let id = self.id();
        let votes = self.inner.shared.membership().voter_ids().any(|voter| voter == id);
        (self.inner.cluster.reporter.config.has_auto_id() && !votes).then(|| {
            format!(
                "promotion to voter: run `leasehold cluster replace` if this node takes the place \
                 of a lost node, else `leasehold cluster promote {id}`"
            )
        })
    }

    /// The limits in force.
    #[must_use]
    pub fn limits(&self) -> Limits {
        Limits::clone(self.table().limits())
    }

    /// 128 random bits for a new lease.
    #[must_use]
    pub fn new_lease_id(&self) -> LeaseId {
        LeaseId(runtime::random())
    }

    /// The newest revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.table().revision()
    }

    /// For display only.
    #[must_use]
    pub fn wall_clock_ms(&self) -> u64 {
        runtime::wall_clock_ms()
    }

    /// Returns the first fatal storage fault. The process must exit: all acknowledged writes are
    /// durable, and no more may be acknowledged.
    pub async fn storage_failed(&self) -> StorageFault {
        let mut fatal = self.inner.fatal.subscribe();
        loop {
            if let Some(fault) = self.inner.fatal.get() {
                return fault;
            }
            if fatal.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Starts to drain: refuses new requests and ends all waits, so that clients retry elsewhere.
    pub fn refuse(&self) {
        self.inner.replica.refusing.set();
    }

    /// The digest of the state. Healthy nodes at the same revision have the same one.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.table().freeze().digest()
    }

    #[cfg(test)]
    pub(crate) fn inner_raft(&self) -> &crate::Raft {
        &self.inner.replica.raft
    }

    /// Stops Raft and closes the files.
    #[inline(never)]
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.close())
    }

    async fn close(&self) {
        self.refuse();
        self.inner.replica.stopped.set();
        self.hub().changed.notify_one();
        if let Err(error) = self.inner.replica.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        self.inner.cluster.stop_peers.send_replace(true);
        self.batcher().fail_queued(&Failure::ShuttingDown);
        let opened = self.inner.opened.lock().take();
        if let Some(opened) = opened {
            let closed = runtime::blocking(move || opened.close()).await;
            if let Some(Err(error)) = closed {
                tracing::warn!(%error, "the data files were not closed cleanly at shutdown");
            }
        }
    }
}
