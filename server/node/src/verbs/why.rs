//! Explains why a client waits for a resource, or would.

use crate::answer::{AtRevision, Failure, Holder, WaiterStatus};
use crate::node::Node;
use crate::verbs::read::waiter;
use leasehold_core::ResourceName;
use leasehold_core::standing::{ClientPosition, Subject};

/// A client's standing with a resource, with the leader's deadlines.
#[derive(Debug, Clone)]
pub struct WhyStatus {
    /// The resource.
    pub resource: ResourceName,
    /// The client or request in question.
    pub subject: Subject,
    /// Its standing.
    pub standing: ClientPosition,
    /// Its ticket.
    pub waiter: Option<WaiterStatus>,
    /// The waiters ahead of it.
    pub ahead: Vec<WaiterStatus>,
    /// The holders that the standing names.
    pub holders: Vec<Holder>,
}

impl Node {
    /// Returns a client's standing with a resource, and what blocks it.
    pub async fn why(
        &self,
        resource: ResourceName,
        subject: Subject,
    ) -> Result<AtRevision<WhyStatus>, Failure> {
        self.confirm_read(false).await?;
        let table = self.table();
        let standing = table.standing(&resource, &subject);
        let revision = table.revision();
        drop(table);
        let now_ms = self.wall_clock_ms();
        let place = standing.ahead_total + 1;
        let ahead = standing.ahead.iter().enumerate();
        let value = WhyStatus {
            waiter: standing.ticket.as_ref().map(|ticket| waiter(place, ticket, now_ms)),
            ahead: ahead.map(|(at, ticket)| waiter(at + 1, ticket, now_ms)).collect(),
            holders: standing.holders.iter().map(|grant| self.holder(grant)).collect(),
            resource,
            subject,
            standing,
        };
        Ok(AtRevision { value, revision })
    }
}
