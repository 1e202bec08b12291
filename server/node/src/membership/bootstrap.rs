//! A starting node bootstraps a cluster, waits to be added to one, or recovers its state.
//!
//! The *initial members* are those that `--peers` lists. A node is *empty* until it belongs to a
//! cluster. The initial member with the lowest id bootstraps the cluster, once all initial members
//! report that they are empty and have the same list of members.
//!
//! Nodes with automatic ids bootstrap only on an operator's command. If they have lost their data
//! they look just like new nodes, and would otherwise form a second cluster by themselves.
//!
//! The membership stores each node's *incarnation*, a random id of its data directory. So a node
//! that has lost its data is never mistaken for the one that voted.

use crate::cluster::peers::{Introduction, PeerClient, PeerError, member_of};
use crate::cluster::replica::Replica;
use crate::cluster::start_error::StartError;
use crate::cluster::status::Survey;
use crate::codec::{MembershipView, NodeInfo, Unwelcome};
use crate::config::{NodeConfig, PeerConfig};
use crate::membership::relocation::{self, Relocation};
use crate::membership::{MembershipError, OwnMembership, greet, stranger};
use crate::runtime;
use crate::types::Member;
use futures_util::future::join_all;
use leasehold_core::ClusterId;
use openraft::async_runtime::WatchReceiver as _;
use std::collections::BTreeMap;
use std::time::Duration;

/// The retry interval while the node waits for initial members.
const ASK_AGAIN: Duration = Duration::from_millis(300);
/// The polling interval for the entry that bootstraps the cluster.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// The timeout of a handshake with an initial member.
const GREETED_WITHIN: Duration = Duration::from_secs(3);
/// How long an empty node listens for calls from an existing cluster before it bootstraps alone.
/// This is longer than any pause between a member's attempts to reach a missing peer.
const CALLED_WITHIN: Duration = Duration::from_secs(3);
/// How often a node that is still recovering updates its description of what it waits for.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How often a starting node logs again what it waits for, if that has not changed.
const REMIND: Duration = Duration::from_secs(30);
/// What a starting member says that it waits for, if it knows of no specific obstacle.
const LEADER_AND_LOG: &str = "a leader and its log";

pub(crate) struct Bootstrapper<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) survey: &'a Survey,
}

impl Bootstrapper<'_> {
    /// Returns once this node belongs to a cluster and has applied its committed log. There is no
    /// time limit, but the node keeps reporting what it waits for.
    pub(crate) async fn bootstrap_or_recover(&self, config: &NodeConfig) -> Result<(), StartError> {
        tokio::select! {
            done = self.join(config) => done,
            () = self.remind() => Ok(()),
        }
    }

    async fn remind(&self) {
        loop {
            runtime::sleep(REMIND).await;
            self.replica.membership.remind();
        }
    }

    async fn join(&self, config: &NodeConfig) -> Result<(), StartError> {
        if !self.is_initialized().await? {
            match &config.peers {
                None => self.initialize(BTreeMap::new()).await?,
                Some(peers) if peers.initial_members.is_empty() => {
                    self.wait_to_be_taken_in(config).await?
                }
                Some(peers) => self.bootstrap_together(peers).await?,
            }
        }
        self.recover(config).await
    }

    async fn identify_all(
        &self,
        config: &NodeConfig,
    ) -> Vec<Result<(u64, Member), MembershipError>> {
        join_all(config.join.iter().map(|address| self.identify(address))).await
    }

    async fn is_initialized(&self) -> Result<bool, StartError> {
        self.replica.raft.is_initialized().await.map_err(raft_failed)
    }

    /// Writes the first membership to Raft, with this node and `members` as its voters.
    async fn initialize(&self, mut members: BTreeMap<u64, Member>) -> Result<(), StartError> {
        members.insert(self.replica.id, self.replica.identity.member());
        self.replica.raft.initialize(members).await.map_err(raft_failed)
    }

    /// Bootstraps a cluster of this node and the nodes at its `--join` addresses, on an operator's
    /// command. All of them must be empty. Returns the ids of the voters.
    ///
    /// It is safe if two nodes get the command at the same time: both write the same first entry,
    /// which Raft allows.
    pub(crate) async fn bootstrap_now(
        &self,
        config: &NodeConfig,
    ) -> Result<Vec<u64>, MembershipError> {
        let us = &self.replica.identity;
        if !us.is_empty() {
            return Err(MembershipError::Bootstrapped { address: us.member().peer });
        }
        let cannot = |why: &str| Err(MembershipError::CannotBootstrap { why: why.to_owned() });
        if !config.has_auto_id() {
            return cannot("nodes without `--node-id auto` bootstrap a cluster with `--peers`");
        }
        let (mut members, answers) = (BTreeMap::new(), self.identify_all(config).await);
        // If any node already has a cluster, report that before other errors. Otherwise the
        // operator would fix an unreachable node, only to be refused again.
        let exists =
            answers.iter().find(|it| matches!(it, Err(MembershipError::Bootstrapped { .. })));
        if let Some(Err(exists)) = exists {
            return Err(exists.clone());
        }
        let mut found_at = BTreeMap::new();
        for (address, answer) in config.join.iter().zip(answers) {
            let (id, member) = answer?;
            if let Some(other) = members.insert(id, member.clone()).filter(|it| *it != member) {
                return Err(MembershipError::IdTaken { id, address: other.peer });
            }
            found_at.insert(id, address.clone());
        }
        if members.len() < 3 || members.get(&us.id()) != Some(&us.member()) {
            return cannot("`--join` must resolve to three nodes or more, including this node");
        }
        if let Some(why) = address_conflict(&members, &found_at) {
            return cannot(&why);
        }
        // This node cannot tell above which number the new cluster's tokens must start.
        if let Some(why) = &config.floor_unknown {
            return cannot(&format!("{why}. Fix that, and restart the nodes"));
        }
        let voters = members.keys().copied().collect();
        let bootstrapped = self.initialize(members).await;
        bootstrapped
            .map(|()| voters)
            .map_err(|why| MembershipError::Refused { cause: why.to_string() })
    }

    /// The id and addresses of the node at `address`. Fails unless that node is empty.
    ///
    /// A greeting must name the node's id, which is not known yet. So the first greeting uses a
    /// placeholder, and the node's refusal tells its real id.
    async fn identify(&self, address: &str) -> Result<(u64, Member), MembershipError> {
        let us = &self.replica.identity;
        let id = match greet(us, NodeConfig::AUTO_ID, address).await {
            Err(MembershipError::OtherNode { found, .. }) => found,
            Err(why) => return Err(why),
            Ok(_) => NodeConfig::AUTO_ID,
        };
        match greet(us, id, address).await? {
            (info, MembershipView { empty: true, .. }) => Ok((id, member_of(&info))),
            _ => Err(MembershipError::Bootstrapped { address: address.to_owned() }),
        }
    }

    async fn wait_to_be_taken_in(&self, config: &NodeConfig) -> Result<(), StartError> {
        self.replica.membership.wait_for(if config.has_auto_id() {
            "a cluster at the addresses of `--join` to add this empty node; this node's log \
             output says why none has. If the cluster has never been bootstrapped, run `leasehold \
             cluster init` once. If most nodes have lost their data, see `leasehold recover` and \
             `leasehold restore`"
        } else {
            "a cluster to add this empty node: run `leasehold cluster add` against that cluster, \
             or start this node with `--join`; to bootstrap a new cluster, start it with \
             `--peers`"
        });
        let mut metrics = self.replica.raft.server_metrics();
        while !self.is_initialized().await? {
            metrics.changed().await.map_err(raft_failed)?;
        }
        // This node has now been added. Replace the status text, which would still tell the
        // operator to add it.
        self.replica.membership.wait_for(LEADER_AND_LOG);
        Ok(())
    }

    /// Polls the other initial members until all are reachable and empty, or one has bootstrapped
    /// the cluster.
    async fn bootstrap_together(&self, peers: &PeerConfig) -> Result<(), StartError> {
        let first = peers.initial_members.keys().next() == Some(&self.replica.id);
        if peers.initial_members.len() == 1 {
            self.check_not_missed().await?;
        }
        while !self.is_initialized().await? {
            let (mut members, absent) = self.ask_initial_members(peers).await?;
            members.insert(self.replica.id, self.replica.identity.member());
            let conflict = address_conflict(&members, &peers.initial_members);
            if first && absent.is_empty() && conflict.is_none() {
                return self.initialize(members).await;
            }
            let what = match (conflict, peers.initial_members.first_key_value()) {
                (Some(why), _) => format!("corrected settings, because {why}"),
                (None, Some((first, _))) if absent.is_empty() => {
                    format!("node {first} to bootstrap the cluster")
                }
                _ => {
                    let ids: Vec<u64> = absent.keys().copied().collect();
                    let causes: Vec<String> = absent.into_values().collect();
                    format!(
                        "the other initial members: {ids:?} are missing ({})",
                        causes.join("; ")
                    )
                }
            };
            self.replica.membership.wait_for(&what);
            runtime::sleep(ASK_AGAIN).await;
        }
        Ok(())
    }

    /// Fails if this empty node was the first member of a cluster that has grown since, and has
    /// lost its data.
    ///
    /// Its `--peers` lists only itself, so it would bootstrap a second cluster, and it knows nobody
    /// to ask. But the other members keep calling its address. So it waits for such a call, and
    /// asks the caller whether its own id belongs to a member.
    async fn check_not_missed(&self) -> Result<(), StartError> {
        let Replica { id, identity, .. } = self.replica;
        runtime::sleep(CALLED_WITHIN).await;
        while let Some(caller) = identity.foreign_caller() {
            let answers = PeerClient::occupants(
                identity,
                &caller,
                Introduction::WithoutAddress,
                GREETED_WITHIN,
            )
            .await;
            for answer in answers {
                match answer {
                    Err(PeerError::Unwelcome {
                        why: Unwelcome::OtherIncarnation(lost), ..
                    }) if lost == *id => return Err(StartError::LostData { id: lost }),
                    Err(PeerError::Unwelcome { why: Unwelcome::Full, .. }) => {}
                    Ok(_) | Err(PeerError::Unwelcome { .. }) => return Ok(()),
                    Err(_) => {}
                }
            }
            let what = format!(
                "the node at {caller}, which has called this empty node, to say \
                 whether it is a member"
            );
            self.replica.membership.wait_for(&what);
            runtime::sleep(ASK_AGAIN).await;
        }
        Ok(())
    }

    /// Greets the other initial members. Returns those that are reachable and empty, and the reason
    /// why each of the rest is missing.
    async fn ask_initial_members(
        &self,
        peers: &PeerConfig,
    ) -> Result<(BTreeMap<u64, Member>, BTreeMap<u64, String>), StartError> {
        let others = peers.initial_members.iter().filter(|(id, _)| **id != self.replica.id);
        let asked = join_all(others.map(|(id, address)| async move {
            let mut line =
                PeerClient::by_address(self.replica.identity.clone(), *id, address.clone());
            let greeting = runtime::timeout_at(runtime::now() + GREETED_WITHIN, line.greet()).await;
            let silent = || PeerError::Silent { address: address.clone(), within: GREETED_WITHIN };
            (*id, address, greeting.unwrap_or_else(|| Err(silent())))
        }));
        let (mut members, mut absent) = (BTreeMap::new(), BTreeMap::new());
        for (id, address, greeting) in asked.await {
            let cause = match &greeting {
                Ok(_) => format!("the node at {address} is not empty"),
                Err(error) => leasehold_util::error_chain(error),
            };
            match self.initial_member(address, greeting)? {
                Some(member) => drop(members.insert(id, member)),
                None => drop(absent.insert(id, cause)),
            }
        }
        Ok((members, absent))
    }

    /// Interprets an initial member's answer to a greeting. Returns the member if it is reachable
    /// and empty, and `None` if this node should keep waiting. Fails if waiting cannot help.
    fn initial_member(
        &self,
        address: &str,
        greeting: Result<(NodeInfo, MembershipView), PeerError>,
    ) -> Result<Option<Member>, StartError> {
        match greeting {
            Ok((info, MembershipView { empty: true, .. })) => Ok(Some(member_of(&info))),
            Ok((_, MembershipView { cluster: Some(cluster), member: false, .. })) => {
                Err(StartError::OtherCluster {
                    address: address.to_owned(),
                    cluster: ClusterId(u128::from_be_bytes(cluster)).to_string(),
                })
            }
            // The cluster exists, and its leader will contact this node.
            Ok(_) => Ok(None),
            Err(PeerError::Unwelcome { why: Unwelcome::OtherIncarnation(id), .. })
                if id == self.replica.id =>
            {
                Err(StartError::LostData { id })
            }
            Err(
                cause @ PeerError::Unwelcome {
                    why:
                        Unwelcome::OtherInitialMembers
                        | Unwelcome::OtherNode(_)
                        | Unwelcome::OtherCluster { .. }
                        | Unwelcome::Protocol(..),
                    ..
                },
            ) => Err(StartError::Unwelcome { id: self.replica.id, cause: cause.to_string() }),
            Err(_) => Ok(None),
        }
    }

    /// Waits until this node has a leader and has applied the committed log. Meanwhile it reports
    /// what it waits for, and follows a confirmed move of the cluster.
    async fn recover(&self, config: &NodeConfig) -> Result<(), StartError> {
        let raft = &self.replica.raft;
        let is_alone = || raft.voter_ids().eq([self.replica.id]);
        if is_alone() {
            self.replica.guard.until_it_lets_stand().await;
        }
        if is_alone() && !raft.is_leader() {
            // The only voter need not wait for an election timeout.
            raft.trigger().elect(false).await.map_err(raft_failed)?;
        }
        let relocation = Relocation { replica: self.replica, config };
        tokio::select! {
            completed = self.until_complete() => completed?,
            () = self.report_progress(&relocation) => {}
            () = relocation.follow() => {}
        }
        Ok(())
    }

    /// Returns once the cluster is bootstrapped and this node is a
    /// [witness](crate::cluster::witness): it has applied all that the leader had committed when
    /// this node asked.
    ///
    /// Waiting until the last entry of this node's log is committed would not work. Under load, a
    /// newer entry always arrives first, and the node would never become ready.
    async fn until_complete(&self) -> Result<(), StartError> {
        // The first leader writes the entry that bootstraps the cluster.
        let is_bootstrapped = || self.replica.shared.table.read().cluster().is_some();
        while !is_bootstrapped() || !self.replica.witnesses.is_witness() || self.prepares_alone() {
            let running = self.replica.raft.metrics().borrow_watched().running_state.clone();
            running.map_err(|cause| StartError::Recovery { cause: cause.to_string() })?;
            runtime::sleep(LOOK_AGAIN).await;
        }
        Ok(())
    }

    /// Whether this node is the only member, and must still raise its command version.
    ///
    /// A single node finishes that step before it serves. A member of a larger cluster does not
    /// wait for the step, because it may depend on another member that is down.
    fn prepares_alone(&self) -> bool {
        let is_alone = self.replica.members().nodes().map(|(id, _)| *id).eq([self.replica.id]);
        let command_version = self.replica.shared.table.read().command_version();
        is_alone && command_version < self.replica.identity.command_version_max()
    }

    /// Keeps updating the text that tells what this starting node waits for. Never returns.
    async fn report_progress(&self, relocation: &Relocation<'_>) {
        loop {
            runtime::sleep(REPORT_EVERY).await;
            let missing = self.missing().await;
            let is_alone = self.survey.latest().values().all(|one| one.reply.is_err());
            let has_moved = relocation.is_pending() && is_alone && self.replica.leader().is_none();
            let advice = has_moved.then_some(relocation::ADVICE);
            self.replica.membership.wait_with_advice(&missing, advice);
        }
    }

    /// Describes for an operator what keeps this node from finishing its start.
    async fn missing(&self) -> String {
        let metrics = self.replica.raft.metrics().borrow_watched().clone();
        let committed = metrics.cluster_committed.map(|id| id.index);
        if committed.is_some() && committed >= metrics.last_log_index {
            return match metrics.last_applied.map(|id| id.index) >= committed {
                true => "the leader to confirm its log".to_owned(),
                false => "the log to be applied".to_owned(),
            };
        }
        let round = self.survey.round().await;
        if let Some(leader) = OwnMembership::of(self.replica).stranger_to(&round) {
            return stranger(leader);
        }
        let voters = || metrics.membership_config.voter_ids();
        let silent = voters().filter(|id| round.get(id).is_some_and(|one| one.reply.is_err()));
        let silent: Vec<u64> = silent.collect();
        let count = voters().count();
        if count > 1 && self.replica.identity.member().peer.is_empty() {
            return "its cluster, which cannot reach this node: the node is a member of a \
                    multi-node cluster, but was started without `--peer-listen`"
                .to_owned();
        }
        if !silent.is_empty() && self.replica.guard.log_end().possible_loss.is_some() {
            return format!(
                "a leader with every entry that this node has acknowledged, or a reply from every \
                 voter, because the end of its log may be lost. Start the nodes {silent:?} with \
                 this release. If they are lost for good, run `leasehold recover \
                 --unsafe-from-one` on the node with the longest log"
            );
        }
        let unhealthy = self.survey.unhealthy();
        let can_help =
            |id| !silent.contains(&id) && unhealthy.iter().all(|(other, _)| *other != id);
        if silent.is_empty() || self.replica.quorum().is_met_by(can_help) {
            return LEADER_AND_LOG.to_owned();
        }
        let unhealthy =
            unhealthy.iter().map(|(id, why)| format!("; node {id} is reachable, but {why}"));
        format!(
            "a quorum of the {count} voters: nodes {silent:?} are unreachable{}",
            unhealthy.collect::<String>()
        )
    }
}

/// If two members advertise the same peer address, returns an error text that names them by the
/// addresses at which they were found.
///
/// The other members could reach only one of the two, so the cluster would tolerate one failure
/// fewer from its very start.
fn address_conflict(
    members: &BTreeMap<u64, Member>,
    found_at: &BTreeMap<u64, String>,
) -> Option<String> {
    let mut advertisers = BTreeMap::new();
    for (id, address) in found_at {
        let Some(member) = members.get(id) else { continue };
        if let Some(other) = advertisers.insert(&member.peer, address) {
            return Some(format!(
                "the nodes at {other} and {address} both advertise the peer address {}. Give each \
                 node its own address in `--advertise-peer`, and restart those that you change",
                member.peer
            ));
        }
    }
    None
}

fn raft_failed(cause: impl std::fmt::Display) -> StartError {
    StartError::Raft(cause.to_string())
}
