//! Decides whom a node may vote for until a leader has confirmed its log.
//!
//! Raft is safe if every voter remembers what it has acknowledged. A node that starts may not: the
//! end of its log may be damaged, or its whole directory may be an older copy. So:
//!
//! - **V1** It first asks the other voters, and adopts their term without a vote in it.
//! - **V2** It supports no candidate, itself included, whose log is behind that of a voter that
//!   answers and could lead.
//! - **V3** With a possible loss, it supports only a candidate whose log covers all that it may have
//!   acknowledged. If that is not known, it abstains. Its last leader knows, unless that one has
//!   restarted too.
//! - **V4** Once all voters answer, the longest log is all there is. A committed entry can be
//!   missing from it only if a quorum may have lost entries beyond it. Then every voter owes a
//!   grant pause before any of them gives in, so that whoever leads puts it in force.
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

/// No node has this id.
pub(crate) const NOBODY: u64 = u64::MAX;

pub(crate) struct VoteGuard {
    id: u64,
    raft: crate::Raft,
    watermark: Arc<Watermark>,
    /// The last term that this process has led, or 0.
    led_term: AtomicU64,
    /// The term at the start. All that the log may have lost came from its leader or an earlier
    /// one.
    first_term: u64,
    history: History,
    fatal: Fatal,
    stance: watch::Sender<Stance>,
    /// A sole voter that peers can reach waits until then: it may be a copy from before its cluster
    /// grew, and the leader will call.
    alone_until: Instant,
    /// The number of [`SittingOut`] guards.
    sits_out: Mutex<usize>,
    /// The voters whose term is adopted.
    heard: Mutex<BTreeSet<u64>>,
    /// An entry that the leader has committed in its own term. It covers all earlier commits.
    confirming: Mutex<Option<LogId>>,
}

/// While this lives, the node stands for no election, although its log would allow it.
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

    /// The response to a candidate that this node does not support.
    pub(crate) fn refuse(&self, ask: &VoteRequest) -> Option<VoteResponse> {
        (!self.stance.borrow().supports(ask.last_log_id)).then(|| {
            let vote = self.raft.server_metrics().borrow_watched().vote;
            VoteResponse::new(vote, self.log_end().last, false)
        })
    }

    /// Waits until the other voters were asked. Before that, this node could follow a leader that it has voted out (V1).
    pub(crate) async fn has_asked(&self) {
        if *self.stance.borrow() == Stance::Starting {
            let _ = self.stance.subscribe().wait_for(|it| *it != Stance::Starting).await;
        }
    }

    pub(crate) async fn until_it_lets_stand(&self) {
        let _ = self.stance.subscribe().wait_for(|it| it.supports(self.log_end().last)).await;
    }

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
        // The lock is held, so that of two concurrent changes Raft is told the later one last.
        let sits_out = self.sits_out.lock();
        let is_supported = self.stance.borrow().supports(self.log_end().last);
        self.raft.runtime_config().elect(*sits_out == 0 && is_supported);
    }

    /// Takes what the other voters have just reported; `None` for one that does not answer.
    pub(crate) async fn consider(&self, voters: &BTreeMap<u64, Option<&Report>>, quorum: &Quorum) {
        let answers = || voters.iter().filter_map(|(id, report)| Some((*id, &(*report)?.status)));
        let others: Vec<_> = voters.values().map(|report| Some((*report)?.health?.log)).collect();
        if !self.raft.is_leader() && answers().all(|(_, it)| it.state != RaftState::Leader) {
            let mut healths = voters.values().filter_map(|report| (*report)?.health);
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
        // Only the first answer: a later one may be that of a candidate that asks for this vote.
        let first = answers().filter(|(id, _)| self.heard.lock().insert(*id));
        if let Some(term) = first.map(|(_, status)| status.term).max() {
            force_vote(&self.raft, term, NOBODY).await;
        }
        let waits = voters.is_empty() && runtime::now() < self.alone_until;
        self.take(if waits { Stance::Abstains } else { stance(self.log_end(), &others) });
    }

    /// Ends all caution once the log has an entry that the leader has committed in its own term.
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
        if end.possible_loss.is_some() {
            self.save(|marks| marks.end.possible_loss = None).await;
            tracing::info!("the log has every entry that the leader has committed");
        }
        self.take(Stance::Confirmed);
    }

    async fn record(&self, Settlement { owes, bounded }: Settlement) {
        if let Some((pause, longest)) = owes {
            tracing::warn!(
                floor = pause.floor,
                ttl_ms = pause.ttl_ms,
                "no voter has the end of the log, which may have held acknowledged grants: to be \
                 safe, new tokens start above a raised token floor, and grants are paused for the \
                 longest recent TTL"
            );
            let (history, upto) = (self.history.clone(), longest.map_or(0, |id| id.index));
            // A failure stops the node.
            let Some(Ok(())) = runtime::blocking(move || history.rewind(upto)).await else {
                return;
            };
        }
        if owes.is_some() || bounded.is_some() {
            // One write, so that no node gives in without owing the pause.
            let change = move |Marks { end, .. }: &mut Marks| {
                end.owed = owes.map_or(end.owed, |(pause, _)| pause);
                end.possible_loss = bounded.or(end.possible_loss);
            };
            self.save(change).await;
        }
    }

    fn take(&self, stance: Stance) {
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

/// Makes a leader give up its term, and stand for the one after `skipped`. Its followers vote for it
/// although its lease still runs.
pub(crate) async fn stand_again(raft: &crate::Raft, skipped: u64) {
    force_vote(raft, skipped, NOBODY).await;
    // If Raft has stopped, nobody is to lead.
    let _ = raft.trigger().elect(false).await;
}

/// Makes Raft vote in `term`, whatever its log and its leader's lease. Does nothing if Raft has
/// reached that term, or has stopped.
///
/// openraft has no call to change its term, so this forges a request that it cannot refuse. The request
/// never leaves this process.
pub(crate) async fn force_vote(raft: &crate::Raft, term: u64, voted_for: u64) {
    // Raft refuses if its vote has changed meanwhile.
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
