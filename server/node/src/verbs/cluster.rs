//! The methods of [`Node`] that concern its cluster: status, forwarding to the leader, changes of
//! members, and leadership transfer. Most only pass the call on to the modules `cluster`,
//! `membership` and `leader::succession`.
//!
//! Methods that reach openraft's generics return a boxed future and are never inlined, so that the
//! crates which call them need not compile those generics again.

use crate::answer::Failure;
use crate::cluster::membership_state::Removed;
use crate::cluster::status::ClusterView;
use crate::codec::MoveAuthor;
use crate::forwarded::{AnswerForwarded, Forwarded, ForwardedAnswer, Priority};
use crate::leader::propose::Class;
use crate::leader::succession::{PolicyLacks, TransferError};
use crate::membership::MembershipError;
use crate::membership::relocation::{ConfirmedMove, Relocation};
use crate::membership::rivals::Surroundings;
use crate::node::Node;
use crate::runtime;
use crate::status::NetworkStatus;
use crate::types::Outdated;
use crate::verbs::administer::Operator;
use futures_util::future::BoxFuture;
use leasehold_core::{ClusterId, Command};
use openraft::async_runtime::WatchReceiver as _;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A body above this size is forwarded over a separate connection, so that other requests do not
/// queue behind it.
const UPLOAD_ABOVE_BYTES: usize = 1 << 20;

impl Node {
    /// The cluster id; `None` before the cluster is bootstrapped.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.table().cluster()
    }

    /// The cluster id, or `None` until this node serves. Unlike [`Node::cluster`], this never waits
    /// for the lock table.
    #[must_use]
    pub fn served_cluster(&self) -> Option<ClusterId> {
        self.inner.cluster.served_id.get().copied()
    }

    /// What this node has found at the addresses of `--peers` and `--join`, such as a node of
    /// another cluster.
    #[must_use]
    pub fn surroundings(&self) -> Surroundings {
        self.inner.cluster.surroundings.lock().clone()
    }

    /// Whether the node has no data yet, so that a cluster may add it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.inner.replica.identity.is_empty()
    }

    /// Whether this node leads, as far as it knows.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.inner.replica.is_leading()
    }

    /// The leader; `None` from the possible start of an election until a leader is confirmed.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.inner.replica.leader()
    }

    /// How many milliseconds ago this node saw the current leader replace another, if it did.
    #[must_use]
    pub fn leader_age_ms(&self) -> Option<u64> {
        self.inner.replica.leader_age().map(crate::runtime::ms)
    }

    /// Waits until a leader is elected whose id is not `before`; `None` if this node stops first.
    pub async fn successor_of(&self, before: u64) -> Option<u64> {
        self.inner.replica.successor_of(before).await
    }

    /// Waits until this node serves as the leader in a Raft term other than `before`, and returns
    /// that term; `None` if this node stops first.
    pub async fn next_term_led(&self, before: Option<u64>) -> Option<u64> {
        self.inner.replica.next_term_led(before).await
    }

    /// How far this node's state is behind the cluster's at most. `None` until it has first been up
    /// to date.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.inner.replica.age()
    }

    /// Whether a node counts for the quorum, as far as this one knows.
    #[must_use]
    pub fn is_voter(&self, id: u64) -> bool {
        self.inner.replica.is_voter(id)
    }

    /// The other members and the HTTP addresses that they advertise, as far as this node knows.
    #[must_use]
    pub fn other_members(&self) -> Vec<(u64, String)> {
        let membership =
            Arc::clone(&self.inner.replica.raft.metrics().borrow_watched().membership_config);
        let others = membership.nodes().filter(|(id, _)| **id != self.id());
        others.map(|(id, member)| (*id, member.http.clone())).collect()
    }

    /// The ids of the members that vote, as far as this node knows.
    #[must_use]
    pub fn voters(&self) -> Vec<u64> {
        self.inner.replica.raft.metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    /// The members that did not reply to the last status request.
    #[must_use]
    pub fn silent_members(&self) -> Vec<u64> {
        let mut silent = self.inner.metrics.silent_members();
        // A node may have been removed since that request.
        silent.retain(|id| self.other_members().iter().any(|(member, _)| member == id));
        silent
    }

    /// What the node waits for before it serves; `None` once it serves.
    #[must_use]
    pub fn waits_for(&self) -> Option<String> {
        self.inner.replica.membership.waits_for()
    }

    /// The advice for an admin, if this node has a new address and waits for
    /// `leasehold cluster confirm-move`.
    #[must_use]
    pub fn move_advice(&self) -> Option<&'static str> {
        self.inner.replica.membership.advice()
    }

    /// Returns when the node was removed from its cluster. The process should drain and exit.
    pub async fn removed(&self) -> Removed {
        self.inner.replica.membership.removed().await
    }

    /// Returns when this node turns out to be too old for its cluster. It must stop.
    pub async fn outdated(&self) -> Outdated {
        let mut outdated = self.inner.replica.identity.outdated();
        let found = outdated.wait_for(Option::is_some).await.ok().and_then(|found| *found);
        match found {
            Some(found) => found,
            None => std::future::pending().await,
        }
    }

    /// For upgrade tests: proposes a no-op of a command version. Fails with
    /// [`Failure::CommandVersionTooLow`] unless that version is in force.
    #[doc(hidden)]
    pub async fn propose_version(&self, version: u16) -> Result<(), Failure> {
        self.inner.replica.check_open()?;
        let command = Command::RaiseCommandVersion { to: version };
        self.batcher().commit(Class::Background, command, None).await.map(drop)
    }

    /// Forwards a request to the leader. Dropping the future reports the client as gone.
    ///
    /// # Errors
    /// [`Failure::NoLeader`] if nothing was sent, [`Failure::OutcomeUnknown`] if no response came.
    pub async fn forward(
        &self,
        mut request: Forwarded,
        priority: Priority,
    ) -> Result<ForwardedAnswer, Failure> {
        let (leader, member) = self.inner.replica.leader_elsewhere().ok_or(Failure::NoLeader)?;
        let cluster = &self.inner.cluster;
        let forwarder = match priority {
            _ if request.body.len() > UPLOAD_ABOVE_BYTES => &cluster.upload_forwarder,
            Priority::First => &cluster.first_forwarder,
            Priority::Ordinary => &cluster.forwarder,
        };
        // If the leader is replaced while this node still connects to it, give up at once. Nothing
        // has been sent, so the caller can safely try the new leader.
        tokio::select! {
            biased;
            waited = forwarder.connect(leader, &member) => request.elapsed += waited?,
            () = self.inner.replica.replaces(leader) => return Err(Failure::NoLeader),
        }
        forwarder.forward(leader, &member, request).await
    }

    /// Sets the handler of forwarded requests. Only the first call has an effect.
    pub fn answer_forwarded_with(&self, answers: Arc<dyn AnswerForwarded>) {
        let _ = self.inner.cluster.answers.set(answers);
    }

    /// Waits until a request that failed at leader `before` can be retried; false on timeout.
    #[inline(never)]
    pub fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(self.inner.replica.led_again(before, within))
    }

    /// If the leader was lost a moment ago, returns a future that completes when the election is
    /// over.
    #[inline(never)]
    pub fn election(&self) -> Option<BoxFuture<'static, ()>> {
        let replica =
            self.inner.replica.is_between_leaders().then(|| self.inner.replica.clone())?;
        Some(Box::pin(async move { replica.election_ends().await }))
    }

    /// What this node measures of the network between the members.
    #[must_use]
    pub fn network(&self) -> NetworkStatus {
        let mut network = self.inner.cluster.reporter.network();
        // Raft does not report an entry that is stuck on this node's own disk.
        let waits_since = self.inner.leader.hub.memory().waits_for_commit_since();
        if let Some(since) = waits_since
            && self.is_leading()
        {
            network.stalled_ms = network.stalled_ms.max(runtime::ms(runtime::since(since)));
        }
        network
    }

    /// Takes the record of this leader's latest *standstill*, a time of 5 s or more in which it was
    /// frozen or committed nothing. The time ends when the standstill was last seen. `None` if
    /// nothing new has been recorded since the last call.
    #[must_use]
    pub fn take_standstill(&self) -> Option<Range<Instant>> {
        self.inner.leader.hub.standstill.lock().take()
    }

    /// Asks all members for their status. One that takes over a second counts as unreachable.
    #[inline(never)]
    pub fn cluster_view(&self) -> BoxFuture<'_, ClusterView> {
        Box::pin(self.inner.cluster.survey.cluster_view(&self.inner.cluster.reporter))
    }

    /// Bootstraps a cluster of the empty nodes at the `join` addresses. Returns its voters.
    #[inline(never)]
    pub fn bootstrap(&self) -> BoxFuture<'_, Result<Vec<u64>, MembershipError>> {
        Box::pin(async move {
            self.bootstrapper().bootstrap_now(&self.inner.cluster.reporter.config).await
        })
    }

    /// Confirms that all members have moved to the `join` addresses. Fails if a node may still run
    /// at an old address. There is no leader yet, so the next one writes the audit record.
    #[inline(never)]
    pub fn confirm_move(
        &self,
        operator: &Operator,
    ) -> BoxFuture<'_, Result<ConfirmedMove, MembershipError>> {
        let config = &self.inner.cluster.reporter.config;
        let relocation = Relocation { replica: &self.inner.replica, config };
        let author = MoveAuthor {
            principal: operator.by.as_str().to_owned(),
            source: operator.source.to_string(),
        };
        Box::pin(async move { relocation.confirm(author).await })
    }

    /// Adds the node at `peer` as a learner. It must be reachable, be empty and have this id. If
    /// that node is a member already, nothing changes.
    #[inline(never)]
    pub fn add_learner(&self, id: u64, peer: &str) -> BoxFuture<'_, Result<(), MembershipError>> {
        let members = &self.inner.cluster.reconfigurer;
        Box::pin(members.change(format!("adding node {id}"), members.clone().add(id, peer.into())))
    }

    /// Promotes a learner that has caught up to a voter. If it is a voter already, nothing changes.
    #[inline(never)]
    pub fn promote(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        let members = &self.inner.cluster.reconfigurer;
        Box::pin(members.change(format!("promoting node {id}"), members.clone().promote(id)))
    }

    /// Removes a member, which need not be reachable, and which stops when it learns of that. A
    /// leader that is removed first hands over its role.
    ///
    /// A removal that would leave no reachable quorum is refused. It cannot be forced, because it
    /// could never be committed.
    #[inline(never)]
    pub fn remove(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        let members = &self.inner.cluster.reconfigurer;
        Box::pin(members.change(format!("removing node {id}"), members.clone().remove(id)))
    }

    /// Transfers leadership to a voter, by default the best one. Returns the new leader.
    /// Of the errors, only `NotDone` and `Another` mean that this node lost its leadership.
    #[inline(never)]
    pub fn transfer(&self, to: Option<u64>) -> BoxFuture<'_, Result<u64, TransferError>> {
        Box::pin(self.inner.cluster.succession.transfer(to))
    }

    /// Transfers leadership before a shutdown. Waiters get [`Failure::ShuttingDown`] and keep their
    /// tickets with the next leader.
    #[inline(never)]
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.inner.cluster.succession.depart())
    }

    /// Sets the source that tells which policies each member cannot run, so that the leadership
    /// goes to a member that can. Only the first call has an effect.
    pub fn rank_successors_with(&self, policies: Weak<dyn PolicyLacks>) {
        let _ = self.inner.cluster.succession.policies.set(policies);
    }
}
