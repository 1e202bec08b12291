//! The commands that a new leader proposes by itself, once it has begun to serve.
//!
//! They bootstrap a new cluster, raise the command version (the format of log entries) and the
//! minimum TTL, and complete the audit record of a change that the previous leader began.

use crate::cluster::replica::Replica;
use crate::cluster_id::Lineage;
use crate::leader::batcher::Batcher;
use crate::leader::command_version::Raising;
use crate::leader::propose::Class;
use crate::runtime;
use crate::storage::history::History;
use crate::token_jump::TokenJump;
use crate::types::CommittedLeader;
use leasehold_core::command::{Action, Administer, ClusterChange, Stage};
use leasehold_core::{Command, Limits, LockTable};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const OFFER_AGAIN: Duration = Duration::from_millis(50);
/// How many of the newest audit records are searched for an unfinished membership change or
/// leadership transfer.
const AUDIT_READ: usize = 16;

/// The initial settings of a new cluster. They apply only if this node is its first leader.
#[derive(Clone)]
pub(crate) struct Seed {
    pub(crate) limits: Limits,
    pub(crate) token_jump: TokenJump,
}

pub(crate) struct Takeover {
    pub(crate) replica: Arc<Replica>,
    pub(crate) leader: CommittedLeader,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) history: History,
    /// The revision of the state when this node began to lead. Earlier leaders made every change up
    /// to it.
    pub(crate) revision: u64,
    pub(crate) seed: Seed,
}

impl Takeover {
    /// Proposes the commands that a new leader needs to. Returns when all are done, or this node no
    /// longer leads.
    pub(crate) async fn run(self) {
        let raising = Raising { replica: self.replica.clone(), batcher: self.batcher.clone() };
        // Whichever node leads first commits the `Bootstrap` command, because the member that
        // initialised Raft may be gone before it can do so.
        //
        // No node serves until that command is applied. So the command version is raised before
        // it, and is in force for the very first request.
        let is_new = self.replica.shared.table.read().cluster().is_none();
        if is_new {
            raising.try_once().await;
        }
        runtime::spawn(raising.run(self.leader));
        if is_new {
            let bootstrap = Command::Bootstrap {
                cluster: self.seed.token_jump.new_cluster_id(Lineage::new()),
                limits: Box::new(self.seed.limits.clone()),
            };
            self.offer_while(|table| table.cluster().is_none().then(|| bootstrap.clone())).await;
        }
        if self.replica.raft.voter_ids().count() > 1 {
            // `SetLimits` replaces all limits, so keep other changes out until it is committed.
            let _turn = self.replica.limits_turn.lock().await;
            // With several voters, the minimum TTL must be long enough for an election. The
            // election timeouts may have been raised since that minimum was set.
            self.offer_while(|table| {
                Some(Command::SetLimits(Box::new(self.replica.timing.raised(table.limits())?)))
            })
            .await;
        }
        if let Some(done) = self.unrecorded_change().await {
            self.offer(Command::Administer(Box::new(done))).await;
        }
    }

    /// The missing `Done` audit record of the last membership change or leadership transfer, if
    /// that change has taken effect but is recorded only as `Begun`.
    ///
    /// A leader that hands over, removes itself or dies cannot write that record, so its successor
    /// does.
    async fn unrecorded_change(&self) -> Option<Administer> {
        let (history, before) = (self.history.clone(), Some(self.revision + 1));
        let audit = runtime::blocking(move || history.audit(before, AUDIT_READ)).await?.ok()?;
        let mut orders = audit.iter().map(|audited| &audited.record.order);
        let order = orders.find(|order| matches!(order.action, Action::ChangeCluster { .. }))?;
        let Action::ChangeCluster { change, stage: Stage::Begun } = order.action else {
            return None;
        };
        let members = self.replica.members();
        let is_member = |node| members.nodes().any(|(id, _)| *id == node);
        let made = match change {
            ClusterChange::Add { node } => is_member(node),
            ClusterChange::Promote { node } => members.voter_ids().any(|id| id == node),
            ClusterChange::Remove { node } => !is_member(node),
            ClusterChange::Transfer { node } => node.is_none_or(|node| node == self.replica.id),
        };
        let action = Action::ChangeCluster { change, stage: Stage::Done };
        let settings = match change {
            ClusterChange::Transfer { .. } => {
                Some(json!({ "leader": self.replica.id }).to_string().into())
            }
            _ => order.settings.clone(),
        };
        made.then(|| Administer { action, settings, ..order.clone() })
    }

    /// Proposes the command that `needed` returns, again and again, until `needed` returns `None`
    /// or this node's term is over.
    async fn offer_while(&self, needed: impl Fn(&LockTable) -> Option<Command>) {
        while *self.replica.leading.borrow() == Some(self.leader) {
            let Some(command) = needed(&self.replica.shared.table.read()) else { return };
            self.offer(command).await;
        }
    }

    /// Proposes `command` and waits for its outcome. If it could not be queued, sleeps for
    /// `OFFER_AGAIN` instead, so that a caller that retries does not spin.
    async fn offer(&self, command: Command) {
        match self.batcher.propose(Class::Release, command) {
            Some(resolution) => drop(resolution.await),
            None => runtime::sleep(OFFER_AGAIN).await,
        }
    }
}
