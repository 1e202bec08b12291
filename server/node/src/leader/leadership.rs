//! Gains and loses leadership.
//!
//! A node leads a term at most once: when it stops serving, it leaves the term in Raft too. So the
//! term alone says whether a decision made from memory is still valid.
//!
//! A leader without a quorum steps down. If only one direction of its network is cut, its
//! heartbeats would otherwise prevent an election. Source: Ongaro's dissertation (2014), section
//! 6.2.

use crate::cluster::confirm::Confirmer;
use crate::cluster::replica::Replica;
use crate::cluster::vote_guard::{force_vote, stand_again};
use crate::config::Timing;
use crate::leader::batcher::Batcher;
use crate::leader::debts;
use crate::leader::hub::Hub;
use crate::leader::takeover::{Seed, Takeover};
use crate::metrics::Metrics;
use crate::runtime;
use crate::runtime::dates::stamp_of;
use crate::storage::history::History;
use crate::token_floor::TokenFloor;
use crate::types::CommittedLeader;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// To step down takes one write to the log file.
const STEP_DOWN_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct Leadership {
    pub(crate) replica: Arc<Replica>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) confirmer: Confirmer,
    pub(crate) metrics: Metrics,
    /// Publishes the term in which this node serves.
    pub(crate) leading: watch::Sender<Option<CommittedLeader>>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) history: History,
    pub(crate) seed: Seed,
    pub(crate) token_floor: TokenFloor,
}

/// An election that this node won.
struct Won {
    leader: CommittedLeader,
    /// When the win was observed, which is after the last vote arrived.
    at: Instant,
    /// From then on, the lack of any acknowledgement counts as silence. The voters save the result of the
    /// election before they acknowledge, which takes about as long as their votes did.
    first_ack_due: Instant,
    /// Whether it serves as the leader.
    began: bool,
    silence: Silence,
}

impl Leadership {
    /// Follows Raft until it stops.
    pub(crate) async fn run(self) {
        let mut role = self.replica.role_changes();
        let (mut won, mut over) = (None, None);
        loop {
            self.poll(&mut won, &mut over).await;
            // Raft signals a change on one channel and names the leader on another, which may lag.
            // So poll as well.
            let changed = tokio::select! {
                changed = role.changed() => changed.is_ok(),
                () = runtime::sleep(LOOK_AGAIN) => true,
            };
            if !changed {
                self.lose();
                return;
            }
        }
    }

    /// `over`: the newest term that was lost here.
    async fn poll(&self, won: &mut Option<Won>, over: &mut Option<CommittedLeader>) {
        let now = self.leader();
        if let Some(before) = won.take_if(|won| Some(won.leader) != now) {
            *over = Some(before.leader);
            if before.began {
                self.lose();
            }
        }
        let Some(leader) = now else { return };
        if *over == Some(leader) {
            return step_down(&self.replica, leader, None).await;
        }
        let won_now = won.get_or_insert_with(|| {
            let campaign = self.replica.witnesses.campaigned_for(leader.term);
            Won::now(leader, self.replica.timing, campaign)
        });
        // A transfer stops the heartbeats, and steps down by itself if it fails.
        if self.is_cut_off(won_now) && !self.batcher.is_held() {
            tracing::warn!(term = leader.term, "no quorum is reachable: stepping down");
            self.metrics.step_downs.inc();
            if won_now.began {
                self.lose();
            }
            (*won, *over) = (None, Some(leader));
            return step_down(&self.replica, leader, None).await;
        }
        if self.lacks_admitted_quorum() {
            tracing::info!(
                term = leader.term,
                "this leader stands again, because its quorum needs a voter that has restarted"
            );
            self.lose();
            *won = None;
            *over = Some(leader);
            return stand_again(&self.replica.raft, leader.term + 1).await;
        }
        if !won_now.began {
            won_now.began = self.gain(won_now).await;
        }
    }

    /// Whether the voters that answer are a quorum only with a process that this leader may not admit
    /// ([W4](crate::cluster::witness)). No waiting can end that, but an election does.
    fn lacks_admitted_quorum(&self) -> bool {
        let Replica { id, identity, witnesses, timing, .. } = &*self.replica;
        // By then the process has learnt the present term, and is free to vote in a later one.
        let settled = Duration::from_millis(timing.heartbeat_ms);
        let is_kept_out = |voter| {
            identity.process_of(voter).is_some_and(|(process, since)| {
                runtime::since(since) >= settled && !witnesses.admits(voter, process, since)
            })
        };
        let answers = |voter| voter == *id || identity.pools.is_connected(voter);
        let quorum = self.replica.quorum();
        !quorum.is_met_by(|voter| answers(voter) && !is_kept_out(voter))
            && quorum.is_met_by(answers)
            && identity.screens_processes()
    }

    /// Returns when this node cannot go on in the term that it has won.
    async fn term_ends(&self, won: &mut Won) {
        while self.leader() == Some(won.leader)
            && !self.is_cut_off(won)
            && !self.lacks_admitted_quorum()
        {
            runtime::sleep(LOOK_AGAIN).await;
        }
    }

    /// Checks both vote and role: a restarted node still has the vote that once elected it.
    fn leader(&self) -> Option<CommittedLeader> {
        let leader = self.replica.raft.as_leader().ok().filter(|_| self.replica.raft.is_leader());
        leader.map(|leader| leader.to_committed_leader_id())
    }

    fn is_cut_off(&self, won: &mut Won) -> bool {
        if self.replica.raft.voter_ids().eq([self.replica.id]) {
            self.replica.contact.note_quorum(runtime::now());
            return false;
        }
        let acked = self.replica.contact.last_quorum_acked();
        if let Some(at) = acked {
            // Before it has begun the state may lack what an earlier leader had committed.
            if won.began {
                self.replica.contact.note_quorum(at);
            } else {
                self.replica.contact.touch(at);
            }
        }
        won.silence.lasts(runtime::now(), acked.unwrap_or(won.first_ack_due).max(won.at))
    }

    /// Starts to serve once an entry of this term, and so everything before it, is applied.
    ///
    /// Deadlines count from `won_at`. That is early enough: a lease ends within its TTL plus one
    /// election after the last leader change. It is also late enough: an earlier leader anchored
    /// each promise before a quorum acknowledged it, and one of that quorum voted for this node
    /// later.
    async fn gain(&self, won: &mut Won) -> bool {
        let Won { leader, at: won_at, .. } = *won;
        let is_confirmed = tokio::select! {
            confirmed = self.confirmer.confirm() => confirmed.is_ok(),
            () = self.term_ends(won) => false,
        };
        if !is_confirmed || !self.begin_history().await {
            return false;
        }
        let log_version = self.replica.witnesses.log_version();
        let is_paid = debts::pay(&self.replica, leader, self.term_ends(won)).await;
        if !is_paid || self.leader() != Some(leader) {
            return false;
        }
        self.replica.witnesses.become_witness(log_version);
        // The table is held, so that no entry of this term is applied before its deadlines start.
        let table = self.replica.shared.table.read();
        self.hub.begin(leader.term, won_at, &table);
        let revision = table.revision();
        drop(table);
        self.replica.guard.note_leading(leader.term);
        self.metrics.leader_changes.inc();
        self.metrics.leading.set(1);
        tracing::info!(term = leader.term, "leading");
        self.leading.send_replace(Some(leader));
        let takeover = Takeover {
            replica: self.replica.clone(),
            leader,
            batcher: self.batcher.clone(),
            history: self.history.clone(),
            revision,
            seed: self.seed.clone(),
            token_floor: self.token_floor,
        };
        runtime::spawn(takeover.run());
        true
    }

    /// Marks a restored history as complete from now on, when its grant pause starts. This must precede
    /// any request and any new member.
    async fn begin_history(&self) -> bool {
        let at_ms = self.replica.shared.table.read().at_ms();
        let now_ms = stamp_of(runtime::wall_clock_ms()).max(at_ms);
        let history = self.history.clone();
        let begun = runtime::blocking(move || history.begin(now_ms)).await;
        begun.is_some_and(|begun| begun.is_ok())
    }

    fn lose(&self) {
        let is_planned = self.replica.stopped.is_set() || self.batcher.is_held();
        let led = self.leading.send_replace(None).is_some();
        self.metrics.leading.set(0);
        self.hub.end();
        match (led, is_planned) {
            (false, _) => {}
            (true, true) => tracing::info!("stopped leading"),
            (true, false) => tracing::warn!("this node is no longer the leader"),
        }
    }
}

impl Won {
    fn now(leader: CommittedLeader, timing: Timing, campaign: Duration) -> Self {
        let at = runtime::now();
        let (limit, grace) = (timing.election(), timing.awake());
        let silence = Silence { limit, grace, looked: at, overdue: Duration::ZERO };
        Self { leader, at, first_ack_due: at + campaign, began: false, silence }
    }
}

/// Detects a lost quorum. Past the limit, only time in which this process ran counts, so that a
/// thawed process first receives its pending messages.
struct Silence {
    limit: Duration,
    grace: Duration,
    looked: Instant,
    overdue: Duration,
}

impl Silence {
    /// `acked`: when the newest message was sent that a quorum has answered.
    fn lasts(&mut self, now: Instant, acked: Instant) -> bool {
        let ran = now.saturating_duration_since(self.looked).min(2 * LOOK_AGAIN);
        self.looked = now;
        if now.saturating_duration_since(acked) < self.limit {
            self.overdue = Duration::ZERO;
        } else {
            self.overdue += ran;
        }
        self.overdue >= self.grace
    }
}

/// Leaves a term for good by voting for another member in the next one. The vote counts only if
/// that member is a candidate in that term with a long enough log.
///
/// openraft has no call for this. Its leader stays until it sees a higher vote, or wins a pre-vote
/// after a failed transfer.
pub(crate) async fn step_down(replica: &Replica, of: CommittedLeader, in_favour_of: Option<u64>) {
    let raft = &replica.raft;
    let any_other = raft.voter_ids().find(|voter| *voter != replica.id);
    let Some(other) = in_favour_of.or(any_other) else { return };
    let voting = force_vote(raft, of.term.saturating_add(1), other);
    if runtime::timeout_at(runtime::now() + STEP_DOWN_WITHIN, voting).await.is_none() {
        tracing::warn!("the leader is stepping down, but is delayed by a pending disk write");
    }
}

#[cfg(test)]
#[path = "leadership_tests.rs"]
mod tests;
