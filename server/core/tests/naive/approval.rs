//! Approvals and calls. Random histories are too short for the table to forget a change.

use super::*;
use leasehold_core::command::{Approve, LeftHow};
use leasehold_core::{Approval, Covers};

impl Naive {
    pub(super) fn rebind(&mut self, prefix: &str) {
        if self.command_version >= 7 && !self.catalog.is_empty() {
            self.rebindings.push((prefix.to_owned(), self.catalog.len() as u64, self.last_token));
        }
    }

    /// The version of the catalog and the last token at the last change of this lock's bindings.
    pub(super) fn last_rebinding(&self, resource: &ResourceName) -> (u64, u64) {
        let last =
            self.rebindings.iter().rfind(|(prefix, ..)| resource.as_str().starts_with(prefix));
        last.map_or((0, 0), |(_, version, token)| (*version, *token))
    }

    pub(super) fn holds(&self, approval: Approval, resource: &ResourceName, mode: Mode) -> bool {
        let has_missed_a_grant = matches!(approval.covers, Covers::GrantAfter(seen)
            if self.spaced.iter().any(|it| it.resource == *resource && it.token > seen));
        approval.catalog_version >= self.last_rebinding(resource).0
            && approval.covers != Covers::PlaceOnly
            && !(has_missed_a_grant && mode == Mode::Exclusive)
    }

    pub(super) fn needs_call(&self, ticket: &Ticket) -> bool {
        ticket.approval.covers != Covers::AnyGrant
            || !self.holds(ticket.approval, &ticket.resource, ticket.mode)
    }

    pub(super) fn call(&mut self, id: TicketId) {
        let ticket = self.tickets.iter_mut().find(|one| one.id == id).expect("it waits");
        ticket.called = true;
        ticket.approval.covers = Covers::GrantAfter(Token(self.last_token));
        self.called.push(id);
    }

    pub(super) fn approve(&mut self, order: &Approve) -> Result<Outcome, Refusal> {
        let mut ticket = self.ticket(order.ticket).ok_or(Refusal::NotWaiting)?;
        if !ticket.called {
            return Err(Refusal::Void);
        }
        if self.living(ticket.lease).is_err() {
            self.ticket_left(&ticket, LeftHow::LeaseEnded);
            self.pump(&ticket.resource);
            return Err(Refusal::NotWaiting);
        }
        if !self.holds(order.approval, &ticket.resource, ticket.mode) {
            return Err(Refusal::Outdated(None));
        }
        if let Some(lease) = self.leases.get_mut(&ticket.lease).filter(|lease| lease.single) {
            lease.ttl_ms = order.ttl_ms.unwrap_or(lease.ttl_ms);
        }
        ticket.approval = order.approval;
        ticket.ttl_cap_ms = order.ttl_cap_ms;
        self.grant(&ticket, Some(ticket.id));
        self.pump(&ticket.resource);
        DONE
    }
}
