//! Starts and ends this node's work as the leader, following its role in Raft.
//!
//! A node leads a term at most once: when it stops serving, it leaves the term in Raft too. So the
//! term alone tells whether a decision made from the leader's memory is still valid. If a node
//! could serve twice in one term, an expiry from its first period could be committed in the second,
//! and end a lease that had been renewed in between.
//!
//! A leader without a quorum steps down. If only one direction of its network is cut, its
//! heartbeats would otherwise keep arriving and prevent an election, although it can commit
//! nothing. Source: Ongaro's dissertation (2014), section 6.2.

use crate::cluster::confirm::Confirmer;
use crate::cluster::replica::Replica;
use crate::cluster::vote_guard::{force_vote, stand_again};
use crate::config::Timing;
use crate::leader::batcher::Batcher;
use crate::leader::hub::Hub;
use crate::leader::prerequisites;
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
/// How long [`step_down`] waits for Raft. Stepping down takes one write to the log file, so only a
/// stalled disk makes it last this long.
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
    /// When this node noticed the win, which is after the last vote arrived. The leases that it
    /// takes over count their TTL from this time.
    at: Instant,
    /// When the first acknowledgement from a quorum is expected. If none has come, the silence of
    /// the voters is measured from this time.
    ///
    /// The voters save the result of the election before they acknowledge, which takes about as
    /// long as saving their votes did. Without this allowance, a leader whose voters have slow
    /// disks would step down right after each election.
    first_ack_due: Instant,
    /// Whether this node has begun to serve requests in the term that it won.
    began: bool,
    silence: Silence,
}

impl Leadership {
    /// Starts and stops serving as this node's role in Raft changes. Returns when Raft stops.
    pub(crate) async fn run(self) {
        let mut role = self.replica.role_changes();
        let (mut won, mut over) = (None, None);
        loop {
            self.poll(&mut won, &mut over).await;
            // Raft signals a change on one channel and names the leader on another, which may lag.
            // A check right after the signal can miss the change, so check on a timer as well.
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

    /// Compares this node's role in Raft with `won`, and starts serving, stops serving or steps
    /// down as needed.
    ///
    /// `won` is the election that this node has won and not yet lost. `over` is the newest term in
    /// which it has stopped leading. It must never serve in that term again, so it steps down if
    /// Raft still calls it the leader of that term.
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
        debug_assert!(
            over.is_none_or(|over| over.term < leader.term),
            "a node leads each term at most once, and in rising order"
        );
        let won_now = won.get_or_insert_with(|| {
            let campaign = self.replica.witnesses.campaigned_for(leader.term);
            Won::now(leader, self.replica.timing, campaign)
        });
        // A leadership transfer pauses new proposals (`is_held`) and stops the heartbeats, so
        // silence is expected then. If the transfer fails, it makes this node step down by itself.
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

    /// Whether this leader needs a restarted voter for its quorum, but may not send to that voter.
    ///
    /// A restarted voter may run on an old copy of its data, and so not know that this leader was
    /// deposed. By rule [W4](crate::cluster::witness), a leader therefore *admits* (sends to) a
    /// voter's new process only after a quorum of the other voters has acknowledged the leader. If
    /// too few others are running, that never happens, however long the leader waits. A new
    /// election ends the deadlock, because it admits every process that was running when it began.
    fn lacks_admitted_quorum(&self) -> bool {
        let Replica { id, identity, witnesses, timing, .. } = &*self.replica;
        // A new process counts only after one heartbeat interval. By then it has learnt the current
        // term, and is free to vote in a later one.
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

    /// Returns when this node must give up the term that it has won: Raft no longer calls it the
    /// leader, no quorum answers, or its quorum needs a voter that it may not admit.
    async fn term_ends(&self, won: &mut Won) {
        while self.leader() == Some(won.leader)
            && !self.is_cut_off(won)
            && !self.lacks_admitted_quorum()
        {
            runtime::sleep(LOOK_AGAIN).await;
        }
    }

    /// The term in which Raft considers this node the leader, if any.
    ///
    /// Both the vote and the role are checked, because a restarted node still has the stored vote
    /// that once elected it.
    fn leader(&self) -> Option<CommittedLeader> {
        let leader = self.replica.raft.as_leader().ok().filter(|_| self.replica.raft.is_leader());
        leader.map(|leader| leader.to_committed_leader_id())
    }

    /// Whether no quorum has answered this leader for so long that it must step down. Also records
    /// the latest contact with a quorum, from which the staleness of reads is computed.
    fn is_cut_off(&self, won: &mut Won) -> bool {
        if self.replica.raft.voter_ids().eq([self.replica.id]) {
            self.replica.contact.note_quorum(runtime::now());
            return false;
        }
        let acked = self.replica.contact.last_quorum_acked();
        if let Some(at) = acked {
            // Until this leader serves, its state may lack entries that an earlier leader
            // committed. So the contact must not yet mark the state as fresh.
            if won.began {
                self.replica.contact.note_quorum(at);
            } else {
                self.replica.contact.touch(at);
            }
        }
        won.silence.lasts(runtime::now(), acked.unwrap_or(won.first_ack_due).max(won.at))
    }

    /// Starts to serve as the leader. Returns false if that is not possible yet, or the term is
    /// over.
    ///
    /// It first waits until an entry of this term is applied, and with it all that earlier leaders
    /// committed. Then it commits the [`prerequisites`] and starts the deadlines of the leases.
    ///
    /// Every lease gets its full TTL from `won_at`, the moment of the election. That cannot cut
    /// short a promise of an earlier leader (invariant 17). The earlier leader counted each promise
    /// from a moment before a quorum confirmed its leadership. One member of that quorum voted for
    /// this node afterwards, so `won_at` is later than that moment. Nor is `won_at` needlessly
    /// late: an abandoned lease ends within its TTL plus one election after the last change of
    /// leader.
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
        let may_serve = prerequisites::fulfil(
            &self.replica,
            leader,
            self.token_floor,
            self.seed.token_jump,
            self.term_ends(won),
        )
        .await;
        if !may_serve || self.leader() != Some(leader) {
            return false;
        }
        self.replica.witnesses.become_witness(log_version);
        // The table stays locked while the hub reads it. Otherwise an entry could be applied after
        // the hub has read the leases but before it follows new entries, and a lease from that
        // entry would get no deadline.
        let table = self.replica.shared.table.read();
        debug_assert!(
            self.replica.shared.applied().is_some_and(|id| id.leader_id.term >= leader.term),
            "invariant 17: a leader takes over the leases only after all earlier terms are applied"
        );
        debug_assert!(
            self.hub.term().is_none(),
            "invariant 16: the leader's memory of one term ends before that of the next begins"
        );
        debug_assert!(
            table.command_version() >= self.replica.identity.command_version_min(),
            "a new leader raises the command version before it serves"
        );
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
        };
        runtime::spawn(takeover.run());
        true
    }

    /// After a restore, records that the history is complete from now on, which is when the grant
    /// pause starts. Returns false if the write fails.
    ///
    /// This must happen before the leader serves any request or adds any member.
    async fn begin_history(&self) -> bool {
        let at_ms = self.replica.shared.table.read().at_ms();
        let now_ms = stamp_of(runtime::wall_clock_ms()).max(at_ms);
        let history = self.history.clone();
        let begun = runtime::blocking(move || history.begin(now_ms)).await;
        begun.is_some_and(|begun| begun.is_ok())
    }

    /// Stops serving as the leader, and fails the requests that wait for an outcome.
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

/// Detects that a leader has lost its quorum.
///
/// The quorum counts as lost when it has been silent for `limit`, and this process has then run for
/// a further `grace`. Time in which the process was frozen does not count towards `grace`. So a
/// process that resumes first reads the replies that arrived meanwhile, instead of stepping down at
/// once.
struct Silence {
    limit: Duration,
    grace: Duration,
    looked: Instant,
    overdue: Duration,
}

impl Silence {
    /// Whether the silence has lasted long enough for the leader to step down. `acked` is when the
    /// leader sent the newest message that a quorum has answered.
    fn lasts(&mut self, now: Instant, acked: Instant) -> bool {
        // Calls come every `LOOK_AGAIN`. A much longer gap means that the process did not run.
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

/// Makes this leader leave the term `of` for good, by voting for another voter in the next term.
///
/// openraft has no call to step down: its leader stays until it sees a higher vote, or wins a
/// pre-vote after a failed transfer. The forced vote cannot elect an unsuitable node, because it
/// counts only if that voter stands in that term with a long enough log.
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
