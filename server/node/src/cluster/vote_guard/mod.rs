//! Decides whom a node may vote for, from its start until its log is *confirmed*: until the log has
//! caught up with an entry that a leader has committed in its own term.
//!
//! Raft is safe only if every voter remembers its votes and the entries that it has acknowledged. A
//! node that starts may have forgotten some: the end of its log may be damaged, or its whole
//! directory may be an older copy. Suppose that A and B have committed a grant, B loses it, and A
//! is down. Plain Raft would let B elect C, which never had the grant, and C would grant the same
//! lock again. These rules guard against that:
//!
//! - **V1** Before the node votes or follows a leader, it asks the other voters for their terms. It
//!   adopts the highest term, and votes for nobody in it, because it may have voted in that term
//!   before and forgotten the vote.
//! - **V2** The node supports no candidate, itself included, whose log is behind the log of a voter
//!   that answers and could become the leader.
//! - **V3** A node with a [`PossibleLoss`], which has found at its start that the end of its log
//!   may be lost, supports only a candidate whose log has every entry that the node may have
//!   acknowledged. If the node does not know how far those entries go, it supports nobody. It can
//!   learn a bound from the log of its last leader, unless that leader has restarted too.
//! - **V4** Once all voters answer, no voter can supply more than the longest of their logs, so the
//!   node may *settle* for that log: give up the entries beyond it, and support a candidate with
//!   that log. A committed entry can be missing from it only if a quorum may have lost entries
//!   beyond its end. In that case every voter stores a [`GrantPause`](crate::log_end::GrantPause)
//!   before any voter settles, so that whichever of them is elected commits the pause before it
//!   grants. The pause raises the tokens above those of the lost grants, and delays new grants
//!   until the lost leases have run out.
//!
//! Source: "Protocol-Aware Recovery" (Alagappan et al., FAST 2018).

mod rules;

use crate::codec::{Marks, Report};
use crate::log_end::{LogEnd, PossibleLoss};
use crate::quorum::Quorum;
use crate::runtime;
use crate::status::RaftState;
use crate::storage::fatal::Fatal;
use crate::storage::history::History;
use crate::storage::open::Opened;
use crate::storage::watermark::{self, Watermark};
use crate::types::{CommittedLeader, LeaderId, LogId, Vote, VoteRequest, VoteResponse};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use rules::{Logs, Settlement, Stance, stance};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::watch;

/// An id that no node has. A vote for `NOBODY` uses up this node's vote in a term without helping
/// any candidate.
pub(crate) const NOBODY: u64 = u64::MAX;

/// Applies the rules V1 to V4 to this node's votes and to its own candidacy.
pub(crate) struct VoteGuard {
    id: u64,
    raft: crate::Raft,
    watermark: Arc<Watermark>,
    /// The last term that this process has led, or 0.
    led_term: AtomicU64,
    /// This node's term when the process started. Every entry that the log may have lost came from
    /// the leader of this term or of an earlier one.
    first_term: u64,
    history: History,
    fatal: Fatal,
    stance: watch::Sender<Stance>,
    /// Until this instant, a sole voter that listens for peers does not elect itself. Its directory
    /// may be a copy from before the cluster got more voters, and the wait gives the real leader
    /// time to call.
    alone_until: Instant,
    /// How many [`SittingOut`] guards exist. The node stands for election only while there are
    /// none.
    sits_out: Mutex<usize>,
    /// The voters that have answered since the start. Only the term in a voter's first answer is
    /// adopted (V1).
    heard: Mutex<BTreeSet<u64>>,
    /// The entry that this node's log must reach to be confirmed: the first one that the node has
    /// seen a leader commit in that leader's own term. A log with this entry has all earlier
    /// commits too. The target stays fixed, because a node that lags under load might never reach
    /// the newest commit.
    confirming: Mutex<Option<LogId>>,
}

/// Keeps this node from standing for election until the value is dropped. A leader that hands over
/// uses it so as not to compete with its successor.
pub(crate) struct SittingOut<'a>(&'a VoteGuard);

impl Drop for SittingOut<'_> {
    fn drop(&mut self) {
        *self.0.sits_out.lock() -= 1;
        self.0.tell_raft_whether_to_stand();
    }
}

impl VoteGuard {
    pub(crate) fn new(
        raft: crate::Raft,
        opened: &Opened,
        fatal: Fatal,
        alone_until: Instant,
    ) -> Self {
        let first_term = raft.server_metrics().borrow_watched().vote.leader_id.term;
        let guard = Self {
            id: opened.node,
            raft,
            led_term: AtomicU64::new(0),
            first_term,
            watermark: opened.watermark.clone(),
            history: opened.history.clone(),
            fatal,
            stance: watch::Sender::new(Stance::Starting),
            alone_until,
            sits_out: Mutex::default(),
            heard: Mutex::default(),
            confirming: Mutex::default(),
        };
        let end = guard.log_end();
        if let Some(PossibleLoss { upto, .. }) = end.possible_loss {
            tracing::warn!(
                last = end.last.map(|id| id.index),
                acknowledged = upto.map(|id| id.index),
                "the end of the log may be lost: a power failure interrupted a write, or the WAL \
                 file is damaged or is an outdated copy"
            );
        } else if end.last.is_none() {
            // An empty log without a possible loss belongs to a new node, which has acknowledged
            // nothing that it could have forgotten.
            guard.take(Stance::Confirmed);
        }
        guard
    }

    pub(crate) fn log_end(&self) -> LogEnd {
        self.watermark.end()
    }

    pub(crate) fn led_term(&self) -> u64 {
        self.led_term.load(Ordering::Relaxed)
    }

    pub(crate) fn note_leading(&self, term: u64) {
        self.led_term.store(term, Ordering::Relaxed);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        *self.stance.borrow() == Stance::Confirmed
    }

    /// Returns a refusal if the guard does not support this candidate. `None` leaves the decision
    /// to Raft.
    pub(crate) fn refuse(&self, ask: &VoteRequest) -> Option<VoteResponse> {
        (!self.stance.borrow().supports(ask.last_log_id)).then(|| {
            let vote = self.raft.server_metrics().borrow_watched().vote;
            VoteResponse::new(vote, self.log_end().last, false)
        })
    }

    /// Whether this node has yet to ask the other voters for their terms (V1). Once this is false,
    /// it stays false.
    pub(crate) fn is_starting(&self) -> bool {
        *self.stance.borrow() == Stance::Starting
    }

    /// Waits until this node has asked the other voters for their terms (V1).
    ///
    /// Before that, the node may have forgotten its vote for a newer leader. It would then accept
    /// entries from the deposed leader, and could help that leader to commit them.
    pub(crate) async fn has_asked(&self) {
        if self.is_starting() {
            let _ = self.stance.subscribe().wait_for(|it| *it != Stance::Starting).await;
        }
    }

    /// Waits until the guard supports this node's own log. Unlike `lets_stand`, this ignores
    /// [`SittingOut`].
    pub(crate) async fn until_it_lets_stand(&self) {
        let _ = self.stance.subscribe().wait_for(|it| it.supports(self.log_end().last)).await;
    }

    /// Whether this node may stand for election now.
    pub(crate) fn lets_stand(&self) -> bool {
        let sits_out = *self.sits_out.lock() > 0;
        !sits_out && self.stance.borrow().supports(self.log_end().last)
    }

    pub(crate) fn sit_out(&self) -> SittingOut<'_> {
        *self.sits_out.lock() += 1;
        self.tell_raft_whether_to_stand();
        SittingOut(self)
    }

    fn tell_raft_whether_to_stand(&self) {
        // The lock stays held during the call to Raft. Otherwise two concurrent changes could reach
        // Raft in the wrong order, and leave it with the outdated setting.
        let sits_out = self.sits_out.lock();
        let is_supported = self.stance.borrow().supports(self.log_end().last);
        self.raft.runtime_config().elect(*sits_out == 0 && is_supported);
    }

    /// Applies V1 to V4 to the latest reports of the other voters, and updates which candidates
    /// this node supports. A voter that has not answered has `None` in `voters`.
    pub(crate) async fn consider(&self, voters: &BTreeMap<u64, Option<&Report>>, quorum: &Quorum) {
        let answers = || voters.iter().filter_map(|(id, report)| Some((*id, &(*report)?.status)));
        let others: Vec<_> = voters.values().map(|report| Some((*report)?.health.log)).collect();
        // While there is a leader, it resends the lost entries, so nothing has to be settled.
        if !self.raft.is_leader() && answers().all(|(_, it)| it.state != RaftState::Leader) {
            let mut healths = voters.values().flatten().map(|report| report.health);
            let last_leader = healths.find(|it| it.led_term >= self.first_term.max(1));
            let logs = Logs {
                id: self.id,
                own: self.log_end(),
                others: voters.keys().copied().zip(others.iter().copied()).collect(),
                of_last_leader: last_leader.map(|it| it.log),
                quorum,
            };
            self.record(logs.settle()).await;
        }
        if self.is_confirmed() {
            return;
        }
        // V1 adopts the term of each voter's first answer only. A later answer may come from a
        // candidate that is asking for this node's vote. Adopting that term would use up the vote
        // on `NOBODY`, and could make one election after another fail.
        let first = answers().filter(|(id, _)| self.heard.lock().insert(*id));
        if let Some(term) = first.map(|(_, status)| status.term).max() {
            force_vote(&self.raft, term, NOBODY).await;
        }
        let waits = voters.is_empty() && runtime::now() < self.alone_until;
        let next = if waits { Stance::Abstains } else { stance(self.log_end(), &others) };
        if let Stance::From(least) = next {
            debug_assert!(
                others.iter().flatten().all(|it| it.possible_loss.is_some() || it.last <= least),
                "V2: no candidate is supported whose log is behind an answering voter's intact log"
            );
        }
        self.take(next);
    }

    /// Lifts the guard's restrictions once this node's log has an entry that a leader has committed
    /// in its own term. The log then has every earlier committed entry too, so a possible loss is
    /// repaired, and Raft's own rules are safe again.
    pub(crate) async fn confirm(&self) {
        if self.is_confirmed() {
            return;
        }
        let committed = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.cluster_committed.filter(|id| id.leader_id.term == metrics.current_term)
        };
        let Some(target) = self.confirming.lock().or(committed) else { return };
        *self.confirming.lock() = Some(target);
        let end = self.log_end();
        if end.last < Some(target) {
            return;
        }
        debug_assert!(
            target.leader_id.term >= self.first_term,
            "V3: only a leader of this node's first term or a later one confirms its log"
        );
        if end.possible_loss.is_some() {
            self.save(|marks| marks.end.possible_loss = None).await;
            tracing::info!("the log has every entry that the leader has committed");
        }
        self.take(Stance::Confirmed);
    }

    /// Stores what [`Logs::settle`] has decided in the watermark file.
    async fn record(&self, Settlement { new_pause, bounded }: Settlement) {
        debug_assert!(
            new_pause.is_none_or(|(pause, _)| pause.floor > self.log_end().required_pause.floor),
            "V4: a stored grant pause is replaced only by one with a higher floor"
        );
        debug_assert!(
            bounded.is_none() || self.log_end().possible_loss.is_some(),
            "V3: only a possible loss that is not repaired yet gets a bound"
        );
        if let Some((pause, longest)) = new_pause {
            tracing::warn!(
                floor = pause.floor,
                ttl_ms = pause.ttl_ms,
                "no voter has the end of the log, which may have held acknowledged grants: to be \
                 safe, new tokens start above a raised token floor, and grants are paused for the \
                 longest recent TTL"
            );
            let (history, upto) = (self.history.clone(), longest.map_or(0, |id| id.index));
            // New entries will reuse the indexes of the lost ones, so the history must not skip
            // them as already recorded. If the rewind fails, the storage stops the node.
            let Some(Ok(())) = runtime::blocking(move || history.rewind(upto)).await else {
                return;
            };
        }
        if new_pause.is_some() || bounded.is_some() {
            // Both changes go into one write. With two writes, a crash between them could leave a
            // node that has given up its lost entries but stored no grant pause. As the leader, it
            // would grant locks that may still be held.
            let change = move |Marks { end, .. }: &mut Marks| {
                end.required_pause = new_pause.map_or(end.required_pause, |(pause, _)| pause);
                end.possible_loss = bounded.or(end.possible_loss);
            };
            self.save(change).await;
        }
    }

    /// Puts `stance` in force, both for other candidates and for this node's own candidacy.
    fn take(&self, stance: Stance) {
        // `consider` and `confirm` run on one task, and nothing else changes the stance or the
        // possible loss, so these checks cannot race with a change.
        debug_assert!(!self.is_confirmed(), "V3: a confirmed log stays confirmed until a restart");
        if let Stance::From(least) = stance {
            debug_assert!(
                self.log_end().possible_loss.is_none_or(|loss| loss.is_covered_by(least)),
                "V3: a supported candidate has all that this node may have acknowledged"
            );
        }
        let sits_out = self.sits_out.lock();
        self.raft.runtime_config().elect(*sits_out == 0 && stance.supports(self.log_end().last));
        self.stance.send_replace(stance);
    }

    async fn save(&self, change: impl FnOnce(&mut Marks) + Send + 'static) {
        let file = self.watermark.clone();
        if let Some(Err(cause)) = runtime::blocking(move || file.save(change)).await {
            self.fatal.raise(watermark::FILE, "write and sync", cause);
        }
    }
}

/// Makes a leader give up its term, and stand for election in the term after `skipped`.
///
/// Followers normally refuse to vote while their leader's lease runs, but openraft makes an
/// exception if the candidate is that same leader.
pub(crate) async fn stand_again(raft: &crate::Raft, skipped: u64) {
    force_vote(raft, skipped, NOBODY).await;
    // This fails only if Raft has stopped, and then no election is needed.
    let _ = raft.trigger().elect(false).await;
}

/// Makes the local Raft enter `term` with a vote for `voted_for`, whatever its log and its leader's
/// lease. Does nothing if Raft has already reached that term, or has stopped.
///
/// openraft has no call to change its term, so this forges a vote request that it cannot refuse.
/// The request claims the highest possible log index, which passes the comparison of logs. It also
/// claims to be a leadership transfer, which overrides the lease. The request never leaves this
/// process.
pub(crate) async fn force_vote(raft: &crate::Raft, term: u64, voted_for: u64) {
    // The forged transfer must name Raft's current vote. If that vote changes before the request
    // arrives, Raft may refuse, so the loop tries again.
    while let Ok(own) = raft.with_raft_state(|state| *state.vote_ref()).await
        && own.leader_id.term < term
    {
        let request = VoteRequest {
            vote: Vote { leader_id: LeaderId { term, voted_for }, committed: false },
            last_log_id: Some(LogId::new(CommittedLeader::new(term), u64::MAX)),
            leadership_transfer_from: Some(own),
        };
        let _ = raft.vote(request).await;
    }
}
