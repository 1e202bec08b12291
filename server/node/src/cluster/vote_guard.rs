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

use crate::codec::{Marks, Report};
use crate::log_end::{GrantPause, LogEnd, PossibleLoss};
use crate::runtime;
use crate::status::RaftState;
use crate::storage::fatal::Fatal;
use crate::storage::history::History;
use crate::storage::open::Opened;
use crate::storage::watermark::{self, Watermark};
use crate::types::{CommittedLeader, LeaderId, LogId, Vote, VoteRequest, VoteResponse};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::watch;

/// No node has this id.
pub(crate) const NOBODY: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stance {
    /// The other voters were not asked yet.
    Starting,
    Abstains,
    /// It supports logs that end here or later.
    From(Option<LogId>),
    /// Raft decides alone.
    Confirmed,
}

impl Stance {
    fn supports(self, last: Option<LogId>) -> bool {
        match self {
            Self::Starting | Self::Abstains => false,
            Self::From(least) => last >= least,
            Self::Confirmed => true,
        }
    }
}

pub(crate) struct VoteGuard {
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
    /// This node stands for no election, although its log would allow it.
    sits_out: Mutex<bool>,
    /// The voters whose term is adopted.
    heard: Mutex<BTreeSet<u64>>,
    /// An entry that the leader has committed in its own term. It covers all earlier commits.
    confirming: Mutex<Option<LogId>>,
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

    /// Before that, this node could follow a leader that it has voted out (V1).
    pub(crate) async fn has_asked(&self) {
        if *self.stance.borrow() == Stance::Starting {
            let _ = self.stance.subscribe().wait_for(|it| *it != Stance::Starting).await;
        }
    }

    pub(crate) async fn may_stand(&self) {
        let _ = self.stance.subscribe().wait_for(|it| it.supports(self.log_end().last)).await;
    }

    pub(crate) fn lets_stand(&self) -> bool {
        let sits_out = *self.sits_out.lock();
        !sits_out && self.stance.borrow().supports(self.log_end().last)
    }

    pub(crate) fn sit_out(&self, is_wanted: bool) {
        let mut sits_out = self.sits_out.lock();
        *sits_out = is_wanted;
        let stance = *self.stance.borrow();
        self.raft.runtime_config().elect(!is_wanted && stance.supports(self.log_end().last));
    }

    /// Takes what the other voters have just reported; `None` for one that does not answer.
    pub(crate) async fn consider(&self, voters: &BTreeMap<u64, Option<&Report>>) {
        let answers = || voters.iter().filter_map(|(id, report)| Some((*id, &(*report)?.status)));
        let others: Vec<_> = voters.values().map(|report| Some((*report)?.health?.log)).collect();
        if !self.raft.is_leader() && answers().all(|(_, it)| it.state != RaftState::Leader) {
            let mut healths = voters.values().filter_map(|report| (*report)?.health);
            match (
                self.log_end().possible_loss,
                healths.find(|it| it.led_term >= self.first_term.max(1)),
            ) {
                (
                    Some(possible_loss @ PossibleLoss { upto: None, has_vote: true, .. }),
                    Some(leader),
                ) => {
                    self.bound(possible_loss, leader.log.last).await;
                }
                _ => self.settle(&others).await,
            }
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

    /// V4.
    async fn settle(&self, others: &[Option<LogEnd>]) {
        let Some(others) = others.iter().copied().collect::<Option<Vec<_>>>() else { return };
        let own = self.log_end();
        let (longest, pause) = loss(&[&others[..], &[own]].concat());
        // Only a voter with a possible loss begins: it may yet learn more from its last leader.
        let is_owed =
            own.possible_loss.is_some() || others.iter().any(|end| end.owed.floor >= pause.floor);
        if is_owed && own.owed.floor < pause.floor {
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
            self.save(move |marks| marks.end.owed = pause).await;
        }
        if let Some(possible_loss) =
            own.possible_loss.filter(|possible_loss| !possible_loss.is_covered_by(longest))
            && others.iter().chain([&self.log_end()]).all(|end| end.owed.floor >= pause.floor)
        {
            self.bound(possible_loss, longest).await;
        }
    }

    async fn bound(&self, possible_loss: PossibleLoss, upto: Option<LogId>) {
        self.save(move |marks| {
            marks.end.possible_loss = Some(PossibleLoss { upto, ..possible_loss })
        })
        .await;
    }

    fn take(&self, stance: Stance) {
        let sits_out = self.sits_out.lock();
        self.raft.runtime_config().elect(!*sits_out && stance.supports(self.log_end().last));
        self.stance.send_replace(stance);
    }

    async fn save(&self, change: impl FnOnce(&mut Marks) + Send + 'static) {
        let file = self.watermark.clone();
        if let Some(Err(cause)) = runtime::blocking(move || file.save(change)).await {
            self.fatal.raise(watermark::FILE, "write and sync", cause);
        }
    }
}

/// Makes Raft vote in `term`, whatever its log and its leader's lease. Does nothing if Raft has
/// reached that term, or has stopped.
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

/// The longest log of all voters, and the grant pause that covers what it may lack.
fn loss(voters: &[LogEnd]) -> (Option<LogId>, GrantPause) {
    let longest = voters.iter().filter_map(|end| end.last).max();
    let beyond =
        voters.iter().filter_map(|end| end.possible_loss).filter(|it| !it.is_covered_by(longest));
    let is_quorum = beyond.clone().count() > voters.len() / 2;
    (
        longest,
        beyond
            .filter(|_| is_quorum)
            .map(|possible_loss| possible_loss.cost)
            .fold(GrantPause::default(), GrantPause::max),
    )
}

/// V2 and V3.
fn stance(own: LogEnd, others: &[Option<LogEnd>]) -> Stance {
    let could_lead = |end: &&LogEnd| {
        end.possible_loss.is_none_or(|possible_loss| possible_loss.is_covered_by(end.last))
    };
    let longest = others.iter().flatten().filter(could_lead).filter_map(|end| end.last).max();
    match own.possible_loss {
        Some(PossibleLoss { upto: None, .. }) => Stance::Abstains,
        possible_loss => {
            Stance::From(longest.max(possible_loss.and_then(|possible_loss| possible_loss.upto)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples::log_id;

    fn whole(last: u64) -> LogEnd {
        LogEnd { last: Some(log_id(2, last)), ..LogEnd::default() }
    }

    fn with_loss(last: u64, upto: Option<u64>) -> LogEnd {
        let cost = GrantPause { floor: 1_000 + last, ttl_ms: 100 - last };
        LogEnd {
            possible_loss: Some(PossibleLoss {
                upto: upto.map(|it| log_id(2, it)),
                has_vote: true,
                cost,
            }),
            ..whole(last)
        }
    }

    /// The shortest log of the same term that it supports.
    fn least(own: LogEnd, others: &[Option<LogEnd>]) -> Option<u64> {
        (0..20).find(|last| stance(own, others).supports(Some(log_id(2, *last))))
    }

    #[test]
    fn a_voter_supports_no_log_that_lacks_what_it_or_a_witness_may_have_acknowledged() {
        assert_eq!(least(whole(5), &[None, None]), Some(0), "Raft compares with its own");
        assert_eq!(least(whole(5), &[Some(whole(5)), Some(whole(9))]), Some(9));
        assert_eq!(least(with_loss(5, Some(7)), &[Some(whole(6)), None]), Some(7));
        assert_eq!(least(with_loss(5, None), &[Some(whole(19)), None]), None);
        assert!(stance(with_loss(5, Some(7)), &[]).supports(Some(log_id(3, 6))), "a later term");
    }

    #[test]
    fn a_longer_log_that_cannot_lead_blocks_no_election() {
        assert_eq!(least(whole(5), &[Some(whole(5)), Some(with_loss(9, None)), None]), Some(5));
        assert_eq!(least(whole(5), &[Some(with_loss(9, Some(9))), None]), Some(9));
    }

    #[test]
    fn only_a_quorum_with_a_possible_loss_beyond_the_longest_log_costs_a_grant_pause() {
        let pause = |voters: &[LogEnd]| loss(voters).1;
        assert_eq!(pause(&[with_loss(5, None), whole(5), whole(4)]), GrantPause::default());
        assert_eq!(
            pause(&[with_loss(5, Some(7)), with_loss(6, Some(7)), whole(7)]),
            GrantPause::default()
        );
        assert_eq!(pause(&[with_loss(5, None), whole(5)]), GrantPause::default());
        let both = GrantPause { floor: 1_006, ttl_ms: 95 };
        assert_eq!(pause(&[with_loss(5, Some(7)), with_loss(6, None), whole(6)]), both);
        assert_eq!(pause(&[with_loss(5, None)]), GrantPause { floor: 1_005, ttl_ms: 95 });
    }
}
