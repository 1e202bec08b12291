//! What a verb checks before it proposes or reads: leadership, disk space, quota.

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

    pub(crate) fn check_storage(&self) -> Result<(), Failure> {
        if self.inner.leader.reserve.refuses() {
            self.inner.metrics.count_refusal("storage");
            return Err(Failure::StorageFull);
        }
        Ok(())
    }

    /// Repeats a quota `check` until it counts or refuses the request.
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
            self.batcher().gather();
            if runtime::timeout_at(call.give_up_at(), settled.changed()).await.is_none() {
                return Err(Failure::DeadlinePassed);
            }
            self.inner.replica.check_open()?;
        }
    }
}
