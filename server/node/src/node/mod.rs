//! [`Node`], the handle through which the rest of the service uses one node. This file has its
//! parts, its readiness and its shutdown. Its operations are in the folder `verbs`.
//!
//! Two parts are used everywhere. The *table* is the replicated state of all locks and leases. The
//! *hub* is what only the leader knows: the deadlines of leases, and the requests that wait for an
//! outcome. Code that locks both must lock the table first, or it could deadlock.
//!
//! An `async fn` is compiled in every crate that awaits it, which is slow if it reaches openraft's
//! generics. So such methods, if they are rarely called, return a boxed future and are never
//! inlined. Then only this crate compiles them.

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
use crate::verbs::jobs::JobBounds;
use futures_util::future::BoxFuture;
use leasehold_core::{ClusterId, LeaseId, Limits, LockTable, Scope, Token};
use parking_lot::RwLockReadGuard;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// A node that has been ready stays ready for this long without a leader. Otherwise every election
/// would make a load balancer drop all nodes at once.
const READY_WITHOUT_LEADER: Duration = Duration::from_secs(30);

/// One node. Cheap to clone; all clones are the same node.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    /// The lock table, and the rest of what Raft has applied.
    pub(crate) shared: Arc<Shared>,
    pub(crate) history: History,
    pub(crate) metrics: Metrics,
    /// This node's Raft instance, and what the node knows of its cluster.
    pub(crate) replica: Arc<Replica>,
    pub(crate) leader: LeaderParts,
    pub(crate) cluster: ClusterParts,
    /// Has one permit, because a node streams one backup at a time.
    pub(crate) backups: Arc<Semaphore>,
    /// Limits how many searches of the history run at once.
    pub(crate) searches: Arc<Semaphore>,
    pub(crate) stale_observer: OnceLock<Arc<dyn StaleObserver>>,
    /// See [`Node::last_led_stamp_ms`].
    pub(crate) last_led_stamp_ms: Option<u64>,
    memory: MemoryWatch,
    fatal: Fatal,
    opened: parking_lot::Mutex<Option<Opened>>,
}

/// The parts that admit requests, propose commands and keep deadlines while this node leads.
pub(crate) struct LeaderParts {
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    /// Has a quorum confirm that this node still leads.
    pub(crate) confirmer: Confirmer,
    pub(crate) quota: Quota,
    pub(crate) job_bounds: JobBounds,
    /// The last refusal at a team's quota.
    pub(crate) over_quota: parking_lot::Mutex<Option<(OverQuota, Instant)>>,
    pub(crate) audit_max: u64,
    /// Limits how many refused changes get an audit record.
    pub(crate) refusals: parking_lot::Mutex<Refusals>,
    /// For a large lease and a credential's scope, the token up to which the lease's grants are
    /// known to lie within that scope. It saves a scan of those grants at each renewal.
    pub(crate) checked_leases: parking_lot::Mutex<HashMap<(LeaseId, Scope), Token>>,
    /// Lets only one change of policies or credentials run at a time.
    pub(crate) catalog_lock: Arc<tokio::sync::Mutex<()>>,
    /// Limits how many such changes may wait for `catalog_lock`.
    pub(crate) catalog_waiters: tokio::sync::Semaphore,
    /// The disk space that is kept for releases and expiries.
    pub(crate) reserve: Reserve,
    pub(crate) token_floor: FloorWatch,
}

/// The parts that talk to the other members.
pub(crate) struct ClusterParts {
    /// The handler of requests that other nodes forward to this one.
    pub(crate) answers: Answers,
    pub(crate) forwarder: Forwarder,
    /// Forwards large bodies over a connection of their own, so that no other request queues behind
    /// an upload.
    pub(crate) upload_forwarder: Forwarder,
    /// Forwards renewals and releases over a connection of their own, so that a flood of acquires
    /// neither delays them nor crowds them out.
    pub(crate) first_forwarder: Forwarder,
    pub(crate) reports: Collector,
    pub(crate) reporter: Reporter,
    /// Asks the other members for their status.
    pub(crate) survey: Arc<Survey>,
    pub(crate) reconfigurer: Arc<Reconfigurer>,
    pub(crate) succession: Arc<Succession>,
    /// What this node has found at the addresses of `--peers` and `--join`, such as a node of
    /// another cluster.
    pub(crate) surroundings: parking_lot::Mutex<Surroundings>,
    /// The id of the cluster, which is set when this node begins to serve.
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

    /// The ids of all learners, if this node is a learner that will not be ready until it is
    /// promoted to a voter.
    #[must_use]
    pub fn waiting_learners(&self) -> Option<Vec<u64>> {
        self.missing_vote()?;
        let members = self.inner.replica.members();
        let ids = members.nodes().map(|(id, _)| *id);
        let learners: Vec<u64> = ids.filter(|id| !self.inner.replica.is_voter(*id)).collect();
        learners.contains(&self.id()).then_some(learners)
    }

    /// If this node has an automatic id and is not a voter, the text that says so for the readiness
    /// check.
    ///
    /// Such a node must not report that it is ready. An orchestrator would count it as available,
    /// and could then stop a voter that the quorum needs.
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

    /// The wall clock in milliseconds, without its short-lived jumps. No deadline may depend on it.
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
