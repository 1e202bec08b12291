//! Reads the state of one lock or lease, and checks a fencing token.
//!
//! Each read first has a quorum confirm that this node still leads, so that it sees every
//! acknowledged write. Only the read of a lock can skip that, if the caller sets `stale` and so
//! accepts an outdated result. If a lock has no holder, its last token comes from the history.

use crate::answer::{AtRevision, Failure, FenceStatus, LeaseStatus, LockStatus, WaiterStatus};
use crate::node::Node;
use crate::runtime::dates::date_of;
use leasehold_core::ahead::Place;
use leasehold_core::command::Mode;
use leasehold_core::outcome::Refusal;
use leasehold_core::row::Ticket;
use leasehold_core::{LeaseId, ResourceName, Token};
use std::sync::Arc;

/// The most grants, and the most waiting requests, that the status of a lease lists.
const LEASE_SHOWN: usize = 1_000;

impl Node {
    /// A lock with at most `queue_shown` of its waiters.
    pub async fn lock(
        &self,
        resource: ResourceName,
        queue_shown: usize,
        stale: bool,
    ) -> Result<AtRevision<LockStatus>, Failure> {
        self.confirm_read(stale).await?;
        let (view, prediction, highest, revision) = {
            let table = self.table();
            let view = table.lock_view(&resource, queue_shown);
            // Predict the wait of an exclusive request that would join the end of the queue now.
            let prediction = self.predict(&table, &resource, Place::last(Mode::Exclusive, None));
            (view, prediction, table.highest_live_token(&resource), table.revision())
        };
        let last_token = match highest {
            Some(token) => Some(token),
            None => {
                let resource = resource.clone();
                self.read_history(move |history| history.last_token_of(&resource, false)).await?
            }
        };
        let holders =
            view.iter().flat_map(|view| &view.holders).map(|grant| self.holder(grant)).collect();
        let now_ms = self.wall_clock_ms();
        let queue = view.iter().flat_map(|view| view.queue.iter().enumerate());
        let value = LockStatus {
            holders,
            holders_total: view.as_ref().map_or(0, |view| view.holders_total),
            permits: view.as_ref().and_then(|view| view.permits),
            queue: queue.map(|(at, ticket)| waiter(at + 1, ticket, now_ms)).collect(),
            queue_length: view.as_ref().map_or(0, |view| view.queue_length),
            last_token,
            prediction,
            resource,
        };
        Ok(AtRevision { value, revision })
    }

    /// A lease with its grants and its waiting requests.
    pub async fn lease(&self, lease: LeaseId) -> Result<AtRevision<LeaseStatus>, Failure> {
        self.confirm_read(false).await?;
        let table = self.table();
        table.lease(lease).map_err(Failure::Refused)?;
        let view =
            table.lease_view(lease, LEASE_SHOWN).ok_or(Failure::Refused(Refusal::LeaseUnknown))?;
        let revision = table.revision();
        drop(table);
        Ok(AtRevision { value: self.lease_status(view), revision })
    }

    /// Tells whether `token` is that of the resource's live exclusive grant, and returns the
    /// highest exclusive token that is known for the resource.
    pub async fn fence_check(
        &self,
        resource: ResourceName,
        token: Token,
    ) -> Result<AtRevision<FenceStatus>, Failure> {
        self.confirm_read(false).await?;
        let (live, revision) = {
            let table = self.table();
            // A token that this cluster has not issued suggests that the storage has seen an
            // earlier cluster. Remember it, so that operators are warned.
            if token > table.last_token() {
                self.inner.leader.token_floor.note_unissued(token);
            }
            (table.exclusive_token(&resource), table.revision())
        };
        if live != Some(token) {
            self.note_failed_check(&resource, token).await;
        }
        let highest_token = match live {
            Some(token) => Some(token),
            None => self.read_history(move |history| history.highest_token_of(&resource)).await?,
        };
        Ok(AtRevision {
            value: FenceStatus { current: live == Some(token), highest_token },
            revision,
        })
    }
}

pub(crate) fn waiter(position: usize, ticket: &Arc<Ticket>, now_ms: u64) -> WaiterStatus {
    WaiterStatus {
        position,
        client_id: ticket.owner.client.to_string(),
        principal: ticket.owner.principal.clone(),
        mode: ticket.mode,
        permits: ticket.permits,
        priority: ticket.priority,
        waiting_ms: now_ms.saturating_sub(date_of(ticket.asked_at_ms)),
        attached: ticket.attached,
        called: ticket.called,
        address: ticket.address,
        metadata: ticket.metadata.clone(),
    }
}
