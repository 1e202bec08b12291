//! Opens and ends the leases that a client manages itself, and to which it can attach many locks.
//!
//! Opening a lease adds to the state, so it passes the same checks as an acquire: disk space,
//! memory, quotas and admission control. Ending a lease frees resources, and skips those checks.

use crate::answer::{AtRevision, Call, Failure, Opened, Validity};
use crate::leader::batcher::await_commit;
use crate::leader::hub::cell::ReplyTo;
use crate::leader::propose::{Class, Proposal};
use crate::leader::quota::Demand;
use crate::node::Node;
use crate::stale::StaleUse;
use leasehold_core::command::{Caller, OpenLease};
use leasehold_core::outcome::Outcome;
use leasehold_core::{Command, LeaseId};
use leasehold_gate::Request;
use std::time::Duration;
use tokio::sync::oneshot;

impl Node {
    /// Opens a lease, whose TTL counts from when its log entry was handed to Raft.
    pub async fn open_lease(
        &self,
        call: Call,
        request: OpenLease,
    ) -> Result<AtRevision<Opened>, Failure> {
        self.inner.replica.check_open()?;
        self.check_storage()?;
        self.check_memory()?;
        let demand = Demand::Lease(&request);
        let check =
            || Ok(self.inner.leader.quota.try_count(&self.table(), demand, None, call.team));
        let _counted = self.count_in(call, check).await?;
        let (lease, (reply, resolution)) = (request.lease, oneshot::channel());
        let asked = Request { deadline: call.deadline, ..Request::of(Request::NO_DOMAIN) };
        let proposal = Proposal::new(Command::OpenLease(request), ReplyTo::Once(reply));
        let mut admission = self.batcher().offer(&asked, proposal)?;
        self.batcher().gather();
        let entry = await_commit(resolution, call.deadline).await;
        // On a failure, try to take the command out of the queue. If that works, Raft never got it,
        // so the outcome is not in doubt.
        let entry =
            entry.map_err(|it| if admission.withdraw() { Failure::DeadlinePassed } else { it })?;
        match entry.outcome {
            Outcome::LeaseOpened { ttl_ms } => {
                // `full` is the end of a whole TTL. The hub (the leader's memory) has the deadline
                // that is in force, unless the lease or the leadership has ended since.
                let full = entry.handed + Duration::from_millis(ttl_ms);
                let deadline = self.hub().deadline(lease).unwrap_or(full);
                let value = Opened { validity: Validity::new(call, full, deadline), ttl_ms };
                Ok(AtRevision { value, revision: entry.revision })
            }
            other => Err(self.explain_outcome("a new lease", other)),
        }
    }

    /// Ends a lease at once. If it has very many grants and waiters, later log entries remove them
    /// in steps.
    pub async fn end_lease(
        &self,
        call: Call,
        caller: Caller,
        lease: LeaseId,
    ) -> Result<AtRevision<()>, Failure> {
        self.inner.replica.check_leading()?;
        let command = Command::EndLease { lease, caller: caller.clone() };
        let entry = self.batcher().commit(Class::Release, command, call.deadline).await?;
        let ended = self.expect_done("the end of a lease", entry);
        ended.inspect_err(|it| self.note_lost_lease(StaleUse::Release, lease, &caller, it))
    }
}
