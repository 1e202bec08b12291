//! Chooses the next leader, whenever the current one gives up its role.
//!
//! | file | holds |
//! | --- | --- |
//! | this one | what the leader knows of the voters; transfers on request and before a shutdown |
//! | `rank` | which voters are eligible on each occasion, and their order |
//! | `watch` | the problems for which a leader hands over by itself |
//! | `pace` | the pause between those hand-overs |
//! | `transfer` | the ways to pass the role on |
//!
//! A leader that dies or loses its quorum chooses nobody. Then the voters elect one
//! (`cluster::failover`).

mod error;
mod pace;
mod rank;
mod transfer;
mod watch;

pub use error::TransferError;
pub use rank::Lacks;

use crate::cluster::replica::Replica;
use crate::cluster::status::{Round, Survey};
use crate::codec::{Reached, Report};
use crate::leader::batcher::Batcher;
use crate::leader::hub::Hub;
use crate::metrics::Metrics;
use crate::storage::reserve::Reserve;
use crate::types::CommittedLeader;
use futures_util::future::{BoxFuture, OptionFuture, join};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use rank::{Candidates, Fitness, Occasion, Voter};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// Tells which enforced policies each member cannot run, so that the leadership goes to a member
/// that can. A higher layer implements this, because the node crate knows nothing of policies.
pub trait PolicyLacks: Send + Sync {
    /// The enforced bindings (policies applied to patterns of locks) that this node cannot run;
    /// `None` if no policy is in use.
    fn own(&self) -> Option<Lacks>;

    /// Asks the members which enforced bindings they cannot run. Members that do not answer are
    /// left out of the result.
    fn of_members(&self) -> BoxFuture<'_, BTreeMap<u64, Lacks>>;
}

pub(crate) struct Succession {
    pub(crate) replica: Arc<Replica>,
    pub(crate) survey: Arc<Survey>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) reserve: Reserve,
    pub(crate) metrics: Metrics,
    pub(crate) policies: OnceLock<Weak<dyn PolicyLacks>>,
}

impl Succession {
    /// Transfers the leadership to the voter that an operator has `named`, or else to the best one.
    /// Returns the new leader.
    pub(crate) async fn transfer(&self, named: Option<u64>) -> Result<u64, TransferError> {
        self.term()?;
        if named == Some(self.replica.id) {
            return Ok(self.replica.id);
        }
        let leader = self.transfer_to(self.choose(named).await?).await?;
        match named {
            Some(id) if id != leader => Err(TransferError::Another { id, leader }),
            _ => Ok(leader),
        }
    }

    pub(crate) async fn choose(&self, named: Option<u64>) -> Result<u64, TransferError> {
        if let Some(id) = named.filter(|id| self.replica.members().get_node(id).is_none()) {
            return Err(TransferError::Unknown { id });
        }
        self.candidates().await.on_request(named)
    }

    /// Transfers the leadership before a shutdown, if this node leads and there are other voters.
    pub(crate) async fn depart(&self) {
        if self.term().is_err() || self.replica.is_sole_voter() {
            return;
        }
        let ranked = self.candidates().await.rank(Occasion::Departure);
        self.hub.leave();
        let transferred = match ranked.first() {
            Some(successor) => self.transfer_to(*successor).await,
            None => Err(TransferError::NoCandidate),
        };
        match transferred {
            Ok(to) => tracing::info!(to, "leadership was handed over"),
            Err(why) => tracing::warn!(%why, "leadership was not handed over"),
        }
    }

    /// The term in which this node serves as the leader.
    fn term(&self) -> Result<CommittedLeader, TransferError> {
        let leading = *self.replica.leading.borrow();
        leading.ok_or_else(|| TransferError::NotLeader { leader: self.replica.leader() })
    }

    /// Asks the other voters for their status, to rank them as successors. A member that does not
    /// answer delays this by a second, during which the leader keeps serving.
    async fn candidates(&self) -> Candidates {
        let policies = self.policies().filter(|policies| policies.own().is_some());
        let asking = OptionFuture::from(policies.as_ref().map(|policies| policies.of_members()));
        let (round, mut told) = join(self.survey.round(), asking).await;
        let voters = round.iter().filter(|(_, one)| one.voter).map(|(id, one)| {
            let lacks = match &mut told {
                Some(told) => told.remove(id),
                // No policy is in use, so nobody was asked and nobody lacks one.
                None => Some(Lacks::new()),
            };
            let is_cut_off = one.report().is_none() && is_running(&round, *id);
            Voter { is_cut_off, ..self.voter(*id, one.report(), lacks) }
        });
        Candidates {
            leader_id: self.replica.id,
            leader: self.fitness(),
            voters: voters.collect(),
            quorum: self.replica.quorum(),
        }
    }

    fn policies(&self) -> Option<Arc<dyn PolicyLacks>> {
        self.policies.get()?.upgrade()
    }

    fn fitness(&self) -> Fitness {
        Fitness {
            is_full: self.reserve.is_needed(),
            lacks: Some(self.policies().and_then(|policies| policies.own()).unwrap_or_default()),
            reaches: self.count_voters(&self.replica.identity.pools.reached()),
        }
    }

    /// Describes voter `id` for the ranking, from Raft's replication metrics and from the voter's
    /// own `report`, if it has answered.
    fn voter(&self, id: u64, report: Option<&Report>, lacks: Option<Lacks>) -> Voter {
        let raft = self.replica.raft.data_metrics().borrow_watched().clone();
        let lease = Duration::from_millis(self.replica.timing.election_max_ms);
        let answered_at = raft.heartbeat.and_then(|all| *all.get(&id)?);
        let is_gone = report.is_none() && !self.replica.identity.pools.is_connected(id);
        let follows = !is_gone && answered_at.is_some_and(|at| at.elapsed() < lease);
        let matched = raft.replication.and_then(|all| *all.get(&id)?).map_or(0, |id| id.index);
        let lag = raft.last_log.map_or(0, |id| id.index).saturating_sub(matched);
        let calls_leader = self.replica.identity.pools.is_pinged_by(id);
        let Some(report) = report else {
            return Voter { id, follows, lag, calls_leader, ..Voter::default() };
        };

        let status = &report.status;
        let network = &status.network;
        let reaches_quorum = network.round_trip_us.is_some();
        // Whether the voter lacks the entry whose commit the leader waits for. For a leader that
        // serves, that is its oldest unapplied entry. A new leader commits nothing before its own
        // first entry, which is the last of its log, so any lag counts.
        let lacks_entry = if self.replica.is_leading() {
            status.log_index < self.awaited_index()
        } else {
            lag > 0
        };
        Voter {
            id,
            follows,
            lag,
            is_healthy: report.unhealthy(true).is_none(),
            fitness: Fitness {
                is_full: status.storage_full,
                lacks,
                reaches: self.count_voters(&report.notes.reached),
            },
            free_bytes: status.disk_free_bytes,
            cannot_call: reaches_quorum && network.uncallable_leader == Some(self.replica.id),
            awaits_entry: !network.is_syncing && lacks_entry,
            needs_snapshot: status.log_index < raft.purged.map(|id| id.index),
            is_cut_off: false,
            calls_leader,
        }
    }

    fn count_voters(&self, reached: &[Reached]) -> usize {
        reached.iter().filter(|member| self.replica.is_voter(member.id)).count()
    }

    /// The index of the oldest log entry that this leader has not applied; `None` if it has applied
    /// all, or does not lead.
    fn awaited_index(&self) -> Option<u64> {
        let last = self.replica.raft.data_metrics().borrow_watched().last_log?.index;
        let next = self.replica.shared.applied()?.index + 1;
        (self.replica.raft.is_leader() && next <= last).then_some(next)
    }
}

/// Whether member `id` is known to be running: it has answered in this round, or a voter that
/// answered can reach it.
fn is_running(round: &Round, id: u64) -> bool {
    let has_answered = round.get(&id).is_some_and(|one| one.reply.is_ok());
    let voters = round.values().filter(|one| one.voter);
    let reports = voters.filter_map(|one| one.report());
    has_answered || reports.flat_map(|report| &report.notes.reached).any(|member| member.id == id)
}
