//! The checks that a node's operations share before they propose a command or read the state:
//! leadership, disk space and quotas.
//!
//! A read is *linearizable* if it sees every write that was acknowledged before it began. A leader
//! may have been deposed without knowing it, so it first has a quorum confirm that it still leads.
//! A follower first applies the log as far as the leader has committed it.

use super::Node;
use crate::answer::{Call, Failure};
use crate::leader::quota::{Counted, QuotaCheck};
use crate::runtime;

impl Node {
    /// Makes the next read linearizable on the leader, unless the caller accepts a `stale` one.
    pub(crate) async fn confirm_read(&self, stale: bool) -> Result<(), Failure> {
        if stale {
            return Ok(());
        }
        self.inner.replica.check_open()?;
        self.inner.leader.confirmer.confirm().await.map(drop)
    }

    /// Makes the next read linearizable on any node.
    pub(crate) async fn caught_up(&self) -> Result<(), Failure> {
        let replica = &self.inner.replica;
        match replica.check_open() {
            Ok(()) => self.inner.leader.confirmer.confirm().await.map(drop),
            Err(Failure::NoLeader) => self.inner.cluster.follower_reads.catch_up(replica).await,
            Err(failure) => Err(failure),
        }
    }

    /// Fails if this node, or so many voters that the rest are no quorum, has only the disk space
    /// left that is reserved for releases and expiries.
    pub(crate) fn check_storage(&self) -> Result<(), Failure> {
        if self.inner.leader.reserve.refuses() {
            self.inner.metrics.count_refusal("storage");
            return Err(Failure::StorageFull);
        }
        Ok(())
    }

    /// Repeats a quota `check` until it either counts the request as in flight or refuses it.
    ///
    /// The check cannot decide while its result depends on other requests that are still on their
    /// way through the log. This then waits for the outcome of one of them. A call that shares one
    /// HTTP response with others (`shares_answer`) must not hold them up. So it does not wait, and
    /// its client is told to send it again alone.
    pub(crate) async fn count_in(
        &self,
        call: Call,
        mut check: impl FnMut() -> Result<QuotaCheck, Failure>,
    ) -> Result<Counted, Failure> {
        loop {
            let mut settled = match check()? {
                QuotaCheck::Room(counted) => return Ok(counted),
                QuotaCheck::Full { max } => {
                    self.inner.metrics.count_refusal("client_grants");
                    return Err(Failure::ClientFull { max });
                }
                QuotaCheck::TeamFull(over) => return Err(self.refuse_team(over)),
                QuotaCheck::Crowded(refusal) => return Err(self.explain(refusal)),
                QuotaCheck::Wait(_) if call.shares_answer => {
                    return Err(Failure::ContinueAlone { is_held: false });
                }
                QuotaCheck::Wait(settled) => settled,
            };
            // The awaited request may still be in the queue, so make sure that it goes to Raft.
            self.batcher().gather();
            if runtime::timeout_at(call.give_up_at(), settled.changed()).await.is_none() {
                return Err(Failure::DeadlinePassed);
            }
            self.inner.replica.check_open()?;
        }
    }
}
