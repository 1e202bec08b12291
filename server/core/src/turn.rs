//! The turn of a waiter whose approval does not cover a hand-over.
//!
//! Instead of the lock it gets a *call*: it stays a ticket, but takes up the room of a holder. The
//! leader then evaluates it, and approves it, removes it or detaches it. Each of these ends the call.

use crate::approval::{Approval, Covers, Rebinding};
use crate::command::{Approve, Command, LeftHow};
use crate::ids::Token;
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{Outcome, Refusal};
use crate::row::Ticket;
use std::sync::Arc;

impl Step<'_> {
    /// Grants or calls the first waiter, which the holders admit.
    pub(crate) fn take_turn(&mut self, ticket: &Ticket) {
        self.overtake(&ticket.resource, ticket.priority, ticket.id);
        if self.needs_call(ticket) {
            let covers = Covers::GrantAfter(Token(self.state.head.last_token));
            self.change_ticket(ticket, |ticket| {
                ticket.called = true;
                ticket.approval.covers = covers;
            });
            self.called.push(ticket.id);
        } else {
            self.leave_queue(ticket);
            self.grant_ticket(ticket);
        }
    }

    pub(crate) fn needs_call(&self, ticket: &Ticket) -> bool {
        !self.state.outdating.allows_hand_over(ticket.approval, &ticket.resource)
    }

    /// Grants to a called ticket. The verdict is on the request, so any of its attempts may bring it.
    pub(crate) fn approve(&mut self, order: &Approve) -> Outcome {
        let Some(ticket) = self.state.tickets.get(&order.ticket).cloned() else {
            return Outcome::Refused(Refusal::NotWaiting);
        };
        if !ticket.called {
            return Outcome::Refused(Refusal::Void);
        }
        if self.state.live_lease(ticket.lease).is_err() {
            self.end_ticket(&ticket, LeftHow::LeaseEnded);
            self.grant_waiters(&ticket.resource);
            return Outcome::Refused(Refusal::NotWaiting);
        }
        let mut approval = order.approval;
        if let Covers::GrantAfter(seen) = approval.covers
            && let Covers::GrantAfter(at_call) = ticket.approval.covers
            && at_call <= seen
        {
            // The lock has been reserved since before the verdict, however many others were granted.
            approval.covers = Covers::GrantNow;
        }
        if !self.state.outdating.allows_grant(approval, &ticket.resource, ticket.mode) {
            return Outcome::Refused(Refusal::Outdated(None));
        }

        if let Some(ttl_ms) = order.ttl_ms
            && let Some(lease) = self.state.leases.get_mut(&ticket.lease)
            && lease.single()
        {
            // Nothing has been promised under the TTL that it had as a waiter.
            lease.ttl_ms = ttl_ms;
            lease.longest_ttl_ms = ttl_ms;
        }
        self.leave_queue(&ticket);
        let ticket = Ticket {
            ttl_cap_ms: order.ttl_cap_ms,
            policies: order.policies.clone(),
            ..Arc::unwrap_or_clone(ticket)
        };
        self.grant_ticket(&ticket);
        self.note_newest_grant(&ticket.resource, order.approval);
        self.grant_waiters(&ticket.resource);
        Outcome::Done { more: false }
    }

    /// All grants of a lock have the same bindings until those change. So it is enough to note the
    /// grants whose own policies read the previous one.
    pub(crate) fn note_newest_grant(&mut self, resource: &ResourceName, approval: Approval) {
        if matches!(approval.covers, Covers::GrantAfter(_)) {
            let token = Token(self.state.head.last_token);
            Arc::make_mut(&mut self.state.outdating).note_grant(resource, token);
        }
    }

    /// Outdates the approvals for all locks with this prefix.
    pub(crate) fn note_rebinding(&mut self, prefix: &str) {
        let catalog_version = self.state.catalog.version;
        if self.state.head.command_version < Command::SEVENTH || catalog_version == 0 {
            return;
        }
        let last_token = Token(self.state.head.last_token);
        let change = Rebinding { prefix: prefix.into(), catalog_version, last_token };
        Arc::make_mut(&mut self.state.outdating).note_rebinding(change);
    }
}
