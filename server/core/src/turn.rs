//! What happens when it is a waiter's turn, but the verdict that the policies gave at its arrival
//! no longer permits a grant. The waiter's *approval* records what the policies saw. It is
//! *outdated* if that has changed, for example the lock's *bindings*, which say which policies
//! apply to it.
//!
//! Instead of getting the lock, the waiter is *called*: it keeps its *ticket* (its place in the
//! queue), but counts as a holder, so that nobody else takes its turn. The leader then evaluates
//! its policies again, and grants the lock, removes the ticket, or *detaches* it, which marks that
//! no request waits on it any more. Each of these ends the call.

use crate::approval::{Approval, Covers, Rebinding};
use crate::command::{Approve, Command, LeftHow};
use crate::ids::Token;
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{Outcome, Refusal};
use crate::row::Ticket;
use std::sync::Arc;

impl Step<'_> {
    /// Gives the first waiter its turn. The caller has checked that it does not conflict with the
    /// holders.
    ///
    /// The waiter gets the lock if its approval still holds. Otherwise it is called, which reserves
    /// the lock while its policies evaluate it again.
    pub(crate) fn take_turn(&mut self, ticket: &Ticket) {
        self.overtake(&ticket.resource, ticket.priority, ticket.id);
        if self.needs_call(ticket) {
            // Remember the newest token at the call. `approve` compares it with the one that the
            // policies saw, to tell whether they ran after the call.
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

    /// Whether the policies must evaluate this waiter again before it may get the lock.
    pub(crate) fn needs_call(&self, ticket: &Ticket) -> bool {
        !self.state.outdating.allows_hand_over(ticket.approval, &ticket.resource)
    }

    /// Grants the lock to a called ticket, whose policies have evaluated it again and allowed it.
    ///
    /// Unlike `Leave` and `Detach`, this does not check which attempt (the first request or a
    /// repeat of it) waits on the ticket. The verdict is on the request, so it holds for all its
    /// attempts.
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
            // The policies ran after the call, and the lock has been reserved since the call. So
            // the previous grant that they saw is still the last one. Skip the check for later
            // grants, which would fail if very many other locks were granted meanwhile.
            approval.covers = Covers::GrantNow;
        }
        if !self.state.outdating.allows_grant(approval, &ticket.resource, ticket.mode) {
            return Outcome::Refused(Refusal::Outdated(None));
        }

        if let Some(ttl_ms) = order.ttl_ms
            && let Some(lease) = self.state.leases.get_mut(&ticket.lease)
            && lease.single()
        {
            // A waiter has been promised no validity yet. So the TTL from its arrival can be
            // replaced, and need not count as the longest TTL either.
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

    /// Remembers the grant that was just made on `resource`, if its policies read the lock's
    /// previous grant. It outdates other requests whose policies saw the same previous grant.
    ///
    /// We need not remember other grants. All requests for a lock have the same bindings, so if one
    /// reads the previous grant, all do. And a change of the bindings outdates approvals anyway.
    pub(crate) fn note_newest_grant(&mut self, resource: &ResourceName, approval: Approval) {
        if matches!(approval.covers, Covers::GrantAfter(_)) {
            let token = Token(self.state.head.last_token);
            Arc::make_mut(&mut self.state.outdating).note_grant(resource, token);
        }
    }

    /// Records that the enforced bindings have changed for the locks whose names start with
    /// `prefix`, which outdates earlier approvals for them.
    ///
    /// Nothing is recorded before command version 7, which has no approvals, or while the catalog
    /// was never written, so that no policy exists.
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
