//! Polls the other members: tracks their addresses and disk space, and detects this node's removal.
//!
//! A removed node receives no more entries, often not even the one that removes it. So each status
//! report includes the sender's membership. A former member that is missing from a newer membership
//! was removed. A node that never was a member waits: the entry that added it was lost.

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
use leasehold_core::command::{Action, Administer};
use leasehold_core::{Command, Principal};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The interval between status requests.
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// The interval while a voter's disk is nearly full: the leader must know before it grants more.
/// Also while a voter is unhealthy, or the vote guard waits for answers.
const ASK_SOON: Duration = Duration::from_millis(200);
/// The time-out of an address update.
const CHANGED_WITHIN: Duration = Duration::from_secs(5);
/// The interval between checks of the local log.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

pub(crate) struct Upkeep {
    replica: Arc<Replica>,
    reconfigurer: Arc<Reconfigurer>,
    reserve: Reserve,
    metrics: Metrics,
    was_member: bool,
    /// Whether each other member answered when it was last asked.
    answered: BTreeMap<u64, bool>,
    /// The leader does not list this node as a member.
    is_stranger: bool,
    /// Voters whose disk is full (`short`) or nearly full. An unreachable voter keeps its last
    /// report.
    short: BTreeSet<u64>,
    near: BTreeSet<u64>,
    /// Members whose differing timing was already logged.
    other_timing: BTreeMap<u64, Timing>,
    /// Members whose confirmed move this node has audited, and whose addresses are not stored yet.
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
        // Also without readiness probes.
        self.replica.note_leader();
        let is_member = self.replica.note_membership();
        // A removed leader first hands over.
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

    /// A write that a quorum has no space for would use up their reserves.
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

    /// Exports which members answer, and logs each change.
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

    /// Elections fail if one node's time-out is shorter than another's heartbeat interval.
    fn compare_timing(&mut self, id: u64, report: &Report) {
        let own = self.replica.timing;
        let Some(theirs) = report.status.timing.filter(|theirs| *theirs != own) else {
            self.other_timing.remove(&id);
            return;
        };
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

    /// A move is confirmed while there is no leader, so its record has to wait for one.
    async fn audit_moves(&mut self, round: &BTreeMap<u64, Surveyed>) {
        let author_at = |one: &Surveyed| one.report()?.notes.as_ref()?.move_confirmed_by.clone();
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
            let order = Administer {
                by,
                source: author.source.into(),
                reason: "all nodes have moved to new addresses".into(),
                action: Action::ChangeCatalog { action: "confirm_move".into(), target },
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

    /// Commits the new addresses of members that moved.
    async fn update_addresses(&self) {
        let Ok(base) = self.reconfigurer.base() else { return };
        let mut advertised = self.replica.identity.announced();
        advertised.insert(self.replica.id, self.replica.identity.member());
        let moved = moved(&base.nodes, advertised);
        if moved.is_empty() {
            return;
        }
        let what = format!("updating the addresses of {:?}", moved.keys().collect::<Vec<_>>());
        let Ok(_guard) = self.reconfigurer.begin(what.clone()) else { return };
        let last_membership_log_id = *base.stored.log_id();
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let change = ChangeMembers::SetNodes(moved);
        let raft = &self.replica.raft;
        let changing = raft.change_membership_if(change, true, [unchanged]);
        match runtime::timeout_at(runtime::now() + CHANGED_WITHIN, changing).await {
            Some(Ok(_)) => tracing::info!(change = what, "members changed"),
            // The next poll retries.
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

/// What a node waits for if the leader does not list it.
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
    /// A committed membership has included this node.
    was_member: bool,
    /// The newest term that it knows.
    term: u64,
    /// The newest membership in its log.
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

    /// The leader that does not list this node, if this node never was a member.
    pub(crate) fn stranger_to(&self, round: &BTreeMap<u64, Surveyed>) -> Option<u64> {
        let reports = round.iter().filter_map(|(id, one)| Some((id, &one.reply.as_ref().ok()?.0)));
        let mut leaders = reports.filter(|(_, report)| self.is_stranger_to(report));
        leaders.next().map(|(id, _)| *id)
    }

    /// Whether the report proves that this node was removed.
    ///
    /// A lagging log may lack this node, but the log of a leader of this term or a later one does
    /// not. A follower's membership counts only if it is newer than one that includes this node. An
    /// uncommitted entry proves nothing: the one that added this node may have been lost.
    pub(super) fn is_removed_by(&self, report: &Report) -> bool {
        let newer = self.known.has(self.id, self.incarnation) && report.members.at > self.known.at;
        self.was_member && self.is_missing_in(report) && (newer || self.is_led_by(report))
    }

    /// Whether a leader does not know this node, which never was a member as far as it knows.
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
