//! Polls the other members: tracks their addresses and disk space, and detects this node's removal.
//!
//! A removed node receives no more entries, often not even the one that removes it. So each status
//! report includes the sender's membership, and a former member that is missing from a newer
//! membership knows that it was removed.
//!
//! A node that is missing but never was in a committed membership is a *stranger*: the entry that
//! added it was lost. It was not removed, so it keeps waiting.

use super::Reconfigurer;
use super::moved::moved;
use crate::cluster::membership_state::Removed;
use crate::cluster::replica::Replica;
use crate::cluster::status::Surveyed;
use crate::codec::{MoveAuthor, Report};
use crate::config::Timing;
use crate::leader::propose::Class;
use crate::metrics::Metrics;
use crate::runtime;
use crate::status::{Members, RaftState};
use crate::storage::reserve::Reserve;
use crate::types::Member;
use leasehold_core::command::{Action, Administer};
use leasehold_core::{Command, Principal};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The interval between status requests.
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// The shorter interval between status requests, for when the leader needs news quickly.
///
/// It applies while a voter's disk is nearly full, so that the leader learns of a full disk before
/// it grants more. It also applies while a voter is unhealthy, or the *vote guard* waits for
/// answers. That guard restricts whom this node votes for after its start, until its log has caught
/// up.
const ASK_SOON: Duration = Duration::from_millis(200);
/// How long the leader waits for the commit of new member addresses, or of the audit record of a
/// move.
const CHANGED_WITHIN: Duration = Duration::from_secs(5);
/// How often this node checks its own copy of the membership, for example for its removal.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

pub(crate) struct Upkeep {
    replica: Arc<Replica>,
    reconfigurer: Arc<Reconfigurer>,
    reserve: Reserve,
    metrics: Metrics,
    was_member: bool,
    /// Whether each other member answered when it was last asked.
    answered: BTreeMap<u64, bool>,
    /// Whether the last poll found a leader that does not list this node as a member. This is kept
    /// so that the warning is logged only once.
    is_stranger: bool,
    /// The other voters whose disk is full. An unreachable voter counts as it last reported.
    short: BTreeSet<u64>,
    /// The other voters whose disk may soon be full. An unreachable voter counts as it last
    /// reported.
    near: BTreeSet<u64>,
    /// The members whose Raft timing differs from this node's, each with the timing that was
    /// logged, so that a mismatch is logged only once.
    other_timing: BTreeMap<u64, Timing>,
    /// An admin confirms a move of the whole cluster to new addresses at one member, which reports
    /// that until the new addresses are stored. These are the members whose report this leader has
    /// already written to the audit log, so that it is not written again.
    audited_moves: BTreeSet<u64>,
}

impl Upkeep {
    pub(crate) fn new(reconfigurer: Arc<Reconfigurer>, reserve: Reserve, metrics: Metrics) -> Self {
        Self {
            replica: reconfigurer.replica.clone(),
            reconfigurer,
            reserve,
            metrics,
            was_member: false,
            answered: BTreeMap::new(),
            is_stranger: false,
            short: BTreeSet::new(),
            near: BTreeSet::new(),
            other_timing: BTreeMap::new(),
            audited_moves: BTreeSet::new(),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut role = self.replica.role_changes();
        let mut ask_at = runtime::now();
        while !self.replica.stopped.is_set() {
            self.check_log();
            self.replica.guard.confirm().await;
            if runtime::now() >= ask_at {
                ask_at = runtime::now() + self.survey().await;
            }
            tokio::select! {
                changed = role.changed() => if changed.is_err() { return },
                () = runtime::sleep(LOOK_AGAIN) => {}
            }
        }
    }

    fn check_log(&mut self) {
        let server = self.replica.raft.server_metrics().borrow_watched().clone();
        let voters = server.membership_config.voter_ids().count();
        let members = server.membership_config.nodes().count();
        self.metrics.set_members(voters, members - voters, server.state.into());
        // Note the leader here too, so that a change of leader is logged even if nobody probes this
        // node's readiness.
        self.replica.note_leader();
        let is_member = self.replica.note_membership();
        // A leader that was removed must first hand over, so it marks itself as removed only once
        // it no longer leads.
        if self.was_member && !is_member && !self.replica.raft.is_leader() {
            self.mark_removed(None);
        }
        self.was_member |= is_member;
    }

    /// Polls the other members. Returns the delay until the next poll.
    async fn survey(&mut self) -> Duration {
        let round = self.reconfigurer.survey.round().await;
        let voters = round.iter().filter(|(_, one)| one.voter).map(|(id, one)| (*id, one.report()));
        self.replica.guard.consider(&voters.collect(), &self.replica.quorum()).await;
        let own = OwnMembership::of(&self.replica);
        for (id, answered) in round.iter() {
            if let Ok((report, _)) = &answered.reply {
                if own.is_removed_by(report) {
                    self.mark_removed(Some(*id));
                }
                self.compare_timing(*id, report);
            }
        }
        let again = self.compare_space(&round);
        self.log_stranger(&round);
        self.note_answers(&round);
        if self.replica.is_leading() {
            self.audit_moves(&round).await;
            self.update_addresses().await;
        }
        let is_settled =
            self.replica.guard.is_confirmed() && self.reconfigurer.survey.unhealthy().is_empty();
        if is_settled { again } else { ASK_SOON }
    }

    /// Tells the disk reserve which voters have space left. Returns the delay until the next poll,
    /// which is short while any disk is nearly full.
    ///
    /// The leader must refuse new grants if no quorum has space for them, even if its own disk has.
    /// Otherwise the writes would use up the reserves of the other voters.
    fn compare_space(&mut self, round: &BTreeMap<u64, Surveyed>) -> Duration {
        let voters: BTreeMap<u64, &Surveyed> =
            round.iter().filter(|(_, one)| one.voter).map(|(id, one)| (*id, one)).collect();
        for known in [&mut self.short, &mut self.near] {
            known.retain(|id| voters.contains_key(id));
        }
        let mut with_space = BTreeSet::new();
        for (id, one) in &voters {
            let Ok((report, _)) = &one.reply else { continue };
            let status = &report.status;
            note(&mut self.short, *id, status.storage_full);
            note(
                &mut self.near,
                *id,
                Reserve::is_near(status.disk_free_bytes, status.reserve_bytes),
            );
            note(&mut with_space, *id, !status.storage_full);
        }
        let is_voter = self.replica.is_voter(self.replica.id);
        let is_short = self.reserve.is_needed();
        note(&mut with_space, self.replica.id, is_voter && !is_short);
        let short = self.short.len() + usize::from(is_voter && is_short);
        self.reserve.compare(&with_space, short, &self.replica.quorum());
        if self.near.is_empty() && !is_short { ASK_AGAIN } else { ASK_SOON }
    }

    /// Sets the metric that tells which members are reachable, and logs each change.
    fn note_answers(&mut self, round: &BTreeMap<u64, Surveyed>) {
        let answered = round.iter().map(|(id, one)| (*id, one.reply.is_ok())).collect();
        self.metrics.set_reachable(&answered);
        for (node, has_answered) in std::mem::replace(&mut self.answered, answered) {
            match round.get(&node).map(|one| &one.reply) {
                None => self.metrics.forget_member(node),
                Some(Err(why)) if has_answered => {
                    tracing::warn!(node, %why, "a member is unreachable")
                }
                Some(Ok(_)) if !has_answered => tracing::info!(node, "a member is reachable"),
                Some(_) => {}
            }
        }
    }

    /// Logs once that the leader does not list this node.
    fn log_stranger(&mut self, round: &BTreeMap<u64, Surveyed>) {
        let to = OwnMembership::of(&self.replica).stranger_to(round);
        if let Some(id) = to.filter(|_| !self.is_stranger) {
            tracing::warn!("waiting for {}", stranger(id));
        }
        self.is_stranger = to.is_some();
    }

    /// Warns once if member `id` has other Raft timing than this node. Elections fail if one node's
    /// timeout is shorter than another's heartbeat interval.
    fn compare_timing(&mut self, id: u64, report: &Report) {
        let own = self.replica.timing;
        let theirs = report.status.timing;
        if theirs == own {
            self.other_timing.remove(&id);
            return;
        }
        if self.other_timing.insert(id, theirs) != Some(theirs) {
            tracing::warn!(
                node = id,
                ?theirs,
                ?own,
                "raft_profile mismatch with a peer: the setting must be the same on each node of \
                 a cluster"
            );
        }
    }

    fn mark_removed(&self, by: Option<u64>) {
        let removed = Removed { id: self.replica.id, by };
        if !self.replica.membership.is_removed() {
            tracing::warn!("{removed}");
        }
        self.replica.membership.remove(removed);
    }

    /// Writes an audit record for each confirmation of a cluster move that a member reports.
    ///
    /// An admin confirms a move while the cluster has no leader, so the record cannot be written
    /// then. The member remembers who confirmed it, and the next leader writes the record.
    async fn audit_moves(&mut self, round: &BTreeMap<u64, Surveyed>) {
        let author_at = |one: &Surveyed| one.report()?.notes.move_confirmed_by.clone();
        let mut authors: BTreeMap<u64, MoveAuthor> =
            round.iter().filter_map(|(id, one)| Some((*id, author_at(one)?))).collect();
        authors.extend(self.replica.identity.unrecorded_move().map(|it| (self.replica.id, it)));
        self.audited_moves.retain(|id| authors.contains_key(id));
        for (id, author) in authors {
            if self.audited_moves.contains(&id) {
                continue;
            }
            let Ok(by) = Principal::parse(&author.principal) else { continue };
            let target = format!("the cluster, at node {id}").into();
            let settings = json!({ "peer_addrs": self.peer_addresses() });
            let order = Administer {
                by,
                source: author.source.into(),
                reason: "all nodes have moved to new addresses".into(),
                action: Action::ChangeCatalog { action: "confirm_move".into(), target },
                settings: Some(settings.to_string().into()),
            };
            let command = Command::Administer(Box::new(order));
            let give_up_at = runtime::now() + CHANGED_WITHIN;
            let committing =
                self.reconfigurer.batcher.commit(Class::Release, command, Some(give_up_at));
            if committing.await.is_ok() {
                self.audited_moves.insert(id);
            }
        }
    }

    /// The members that have moved, with their new addresses.
    fn moved_members(&self, stored: &BTreeMap<u64, Member>) -> BTreeMap<u64, Member> {
        let mut advertised = self.replica.identity.announced();
        advertised.insert(self.replica.id, self.replica.identity.member());
        moved(stored, advertised)
    }

    /// The peer address that each member has once the moves are committed.
    fn peer_addresses(&self) -> BTreeMap<u64, String> {
        let stored = self.replica.members().nodes().map(|(id, it)| (*id, it.clone())).collect();
        let moved = self.moved_members(&stored);
        stored.into_iter().chain(moved).map(|(id, member)| (id, member.peer)).collect()
    }

    /// Commits the new addresses of members that moved.
    async fn update_addresses(&self) {
        let Ok(base) = self.reconfigurer.base() else { return };
        let moved = self.moved_members(&base.nodes);
        if moved.is_empty() {
            return;
        }
        let what = format!("updating the addresses of {:?}", moved.keys().collect::<Vec<_>>());
        let Ok(_guard) = self.reconfigurer.begin(what.clone()) else { return };
        let last_membership_log_id = *base.stored.log_id();
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        debug_assert!(base.keeps_incarnations(&moved), "a member that moves keeps its incarnation");
        let change = ChangeMembers::SetNodes(moved);
        let raft = &self.replica.raft;
        let changing = raft.change_membership_if(change, true, [unchanged]);
        match runtime::timeout_at(runtime::now() + CHANGED_WITHIN, changing).await {
            Some(Ok(_)) => tracing::info!(change = what, "members changed"),
            // A failure is logged only at debug level, because the next poll tries again.
            Some(Err(cause)) => {
                tracing::debug!(%cause, change = what, "the membership change failed")
            }
            None => tracing::debug!(change = what, "the membership change is not possible yet"),
        }
    }
}

fn note(set: &mut BTreeSet<u64>, id: u64, holds: bool) {
    if holds {
        set.insert(id);
    } else {
        set.remove(&id);
    }
}

/// The status text of a node that `leader` does not list as a member, with advice for the operator.
pub(crate) fn stranger(leader: u64) -> String {
    format!(
        "its cluster: the leader, node {leader}, does not list this node as a member. If this \
         node was being added, that change was never committed, and the leader has all data: empty \
         this node's data directory and add it again"
    )
}

/// What a node knows of its own membership.
pub(crate) struct OwnMembership {
    id: u64,
    incarnation: u128,
    /// Whether a committed membership has ever included this node.
    was_member: bool,
    /// The newest term that this node knows.
    term: u64,
    /// The newest membership in this node's log, committed or not.
    known: Members,
}

impl OwnMembership {
    pub(crate) fn of(replica: &Replica) -> Self {
        let server = replica.raft.server_metrics().borrow_watched().clone();
        OwnMembership {
            id: replica.id,
            incarnation: replica.identity.member().incarnation,
            was_member: replica.identity.was_member(),
            term: server.vote.leader_id.term,
            known: Members::of(&server.membership_config),
        }
    }

    /// The id of a leader in `round` whose membership lacks this node; `None` if there is no such
    /// leader, or this node has ever been a member.
    pub(crate) fn stranger_to(&self, round: &BTreeMap<u64, Surveyed>) -> Option<u64> {
        let reports = round.iter().filter_map(|(id, one)| Some((id, &one.reply.as_ref().ok()?.0)));
        let mut leaders = reports.filter(|(_, report)| self.is_stranger_to(report));
        leaders.next().map(|(id, _)| *id)
    }

    /// Whether another member's report proves that this node was removed.
    ///
    /// It is not enough that the report's membership lacks this node, because the sender may lag
    /// behind the entry that added it. The sender must lead this node's term or a later one, or its
    /// membership must be newer than one in this node's log that includes this node.
    ///
    /// This node must also have been in a committed membership. Otherwise the entry that added it
    /// may simply have been lost.
    pub(super) fn is_removed_by(&self, report: &Report) -> bool {
        let newer = self.known.has(self.id, self.incarnation) && report.members.at > self.known.at;
        self.was_member && self.is_missing_in(report) && (newer || self.is_led_by(report))
    }

    /// Whether the report comes from a current leader that does not list this node, while this node
    /// has never seen itself in a committed membership.
    fn is_stranger_to(&self, report: &Report) -> bool {
        !self.was_member && self.is_missing_in(report) && self.is_led_by(report)
    }

    fn is_missing_in(&self, report: &Report) -> bool {
        report.members.at.is_some() && !report.members.has(self.id, self.incarnation)
    }

    fn is_led_by(&self, report: &Report) -> bool {
        report.status.state == RaftState::Leader && report.status.term >= self.term
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples;

    const INCARNATION: u128 = 4 << 100;

    fn members(index: u64, ids: &[u64]) -> Members {
        let incarnations = ids.iter().map(|id| (*id, u128::from(*id) << 100)).collect();
        Members { at: Some(samples::log_id(9, index)), incarnations }
    }

    /// Node 4, with these members in its log.
    fn own(known: Members) -> OwnMembership {
        OwnMembership { id: 4, incarnation: INCARNATION, was_member: true, term: 9, known }
    }

    fn report(state: RaftState, term: u64, members: Members) -> Report {
        let mut report = samples::report();
        (report.status.state, report.status.term, report.members) = (state, term, members);
        report
    }

    #[test]
    fn a_newer_entry_without_the_node_removes_it_and_an_older_one_does_not() {
        let own = own(members(20, &[1, 2, 3, 4]));
        let follower = |members| report(RaftState::Follower, 9, members);
        assert!(own.is_removed_by(&follower(members(30, &[1, 2, 3]))));
        assert!(!own.is_removed_by(&follower(members(10, &[1, 2, 3]))), "it lags behind");
        assert!(!own.is_removed_by(&follower(members(30, &[1, 2, 4]))));
        assert!(!own.is_removed_by(&follower(Members::default())), "a change is on its way");
    }

    #[test]
    fn a_member_that_is_behind_believes_no_follower_and_no_leader_of_the_past() {
        let own = own(members(1, &[1, 2, 3]));
        let without = || members(10, &[1, 2, 3]);
        assert!(!own.is_removed_by(&report(RaftState::Follower, 9, without())));
        assert!(!own.is_removed_by(&report(RaftState::Leader, 8, without())));
        assert!(own.is_removed_by(&report(RaftState::Leader, 9, without())));
    }

    #[test]
    fn a_node_whose_adding_was_never_decided_is_a_stranger_and_was_not_removed() {
        let added = OwnMembership { was_member: false, ..own(members(20, &[1, 2, 3, 4])) };
        let waits = OwnMembership { was_member: false, ..own(members(1, &[1, 2, 3])) };
        for never in [added, waits] {
            let leads = report(RaftState::Leader, 10, members(30, &[1, 2, 3]));
            assert!(never.is_stranger_to(&leads) && !never.is_removed_by(&leads));
            let follows = report(RaftState::Follower, 10, members(30, &[1, 2, 3]));
            assert!(!never.is_stranger_to(&follows) && !never.is_removed_by(&follows));
            let knows = report(RaftState::Leader, 10, members(30, &[1, 2, 3, 4]));
            assert!(!never.is_stranger_to(&knows));
        }
    }

    #[test]
    fn another_life_of_the_node_is_not_the_node() {
        let mut replaced = members(30, &[1, 2, 3, 4]);
        replaced.incarnations.insert(4, INCARNATION + 1);
        let own = own(members(20, &[1, 2, 3, 4]));
        assert!(own.is_removed_by(&report(RaftState::Follower, 9, replaced)));
    }
}
