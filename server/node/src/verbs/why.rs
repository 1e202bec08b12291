//! Explains why a client waits for a lock, or would have to, for `GET /v1/lock/why`.
//!
//! The lock table tells the client's position: what it holds, its place in the queue, and who is
//! ahead of it. This file adds what only the leader knows: the holders' deadlines, the predicted
//! wait, and the limit on the domain's holders.

use crate::answer::{AtRevision, Failure, Holder, WaiterStatus};
use crate::node::Node;
use crate::verbs::read::waiter;
use leasehold_core::ahead::Place;
use leasehold_core::client_position::{ClientPosition, Subject};
use leasehold_core::command::Mode;
use leasehold_core::job::Job;
use leasehold_core::{ResourceName, Scope};
use std::sync::Arc;

/// A client's position on a resource, with the leader's deadlines.
#[derive(Debug, Clone)]
pub struct WhyStatus {
    /// The resource.
    pub resource: ResourceName,
    /// The client or request in question.
    pub subject: Subject,
    /// What the lock table says about the client and this resource.
    pub client_position: ClientPosition,
    /// The client's place in the queue, if it waits.
    pub waiter: Option<WaiterStatus>,
    /// The waiters ahead of it.
    pub ahead: Vec<WaiterStatus>,
    /// The holders in `client_position`, with their deadlines.
    pub holders: Vec<Holder>,
    /// The predicted rest of the client's wait. If it does not wait, the predicted wait of a new
    /// exclusive request.
    pub prediction: Option<leasehold_gate::Prediction>,
    /// The limited kinds of the resource's domain. Empty if the caller may not see the whole domain.
    pub limited: Vec<leasehold_gate::SlowHolders>,
    /// The resource's job, if it is the lock of one.
    pub job: Option<Arc<Job>>,
    /// The date with which the job's runs are to be compared.
    pub date_ms: u64,
}

impl Node {
    /// Returns a client's position on a resource, and what blocks it.
    pub async fn why(
        &self,
        resource: ResourceName,
        subject: Subject,
        scope: &Scope,
    ) -> Result<AtRevision<WhyStatus>, Failure> {
        self.confirm_read(false).await?;
        let table = self.table();
        let client_position = table.client_position_within(&resource, &subject, scope);
        let revision = table.revision();
        let place = match &client_position.ticket {
            Some(ticket) => Place::of_ticket(ticket),
            None => Place::last(Mode::Exclusive, None),
        };
        let prediction = self.predict(&table, &resource, place);
        let prediction = prediction.filter(|_| client_position.grants.is_empty());
        let job = table.job(&resource).cloned();
        drop(table);
        let now_ms = self.wall_clock_ms();
        let place = client_position.ahead_total + 1;
        let ahead = client_position.ahead.iter().enumerate();
        let domain = resource.domain();
        let mut limited = self.slow_holders();
        limited
            .retain(|it| it.kind.is_some() && it.domain == domain && scope.covers_domain(domain));
        let value = WhyStatus {
            waiter: client_position.ticket.as_ref().map(|ticket| waiter(place, ticket, now_ms)),
            ahead: ahead.map(|(at, ticket)| waiter(at + 1, ticket, now_ms)).collect(),
            holders: client_position.holders.iter().map(|grant| self.holder(grant)).collect(),
            limited,
            job,
            date_ms: now_ms,
            resource,
            subject,
            prediction,
            client_position,
        };
        Ok(AtRevision { value, revision })
    }
}
