//! Applies the timeouts that the leader has detected on its clock.
//!
//! There are three: a lease was not renewed in time; a grant that an operator is *draining*, by
//! refusing its renewals, has reached its deadline; or a new grant has not reached its client, or
//! was not claimed, in time. A client that sets `claim_ms` must *claim* its grant within that time,
//! by renewing or releasing it.

use crate::command::EndedHow;
use crate::ids::{LeaseId, Token};
use crate::machine::Step;
use crate::outcome::{Outcome, Refusal};

impl Step<'_> {
    /// Ends the leases whose deadlines have passed.
    ///
    /// One step removes only a limited number of grants and tickets (places in queues). The leases
    /// that it cannot finish are marked as ending, so none of them can be renewed any more, and
    /// `Continue` commands remove the rest.
    pub(crate) fn expire(&mut self, leases: &[LeaseId]) -> Outcome {
        // Skip the leases that are gone or already ending, so that a lease keeps its original
        // reason for ending.
        let living: Vec<LeaseId> =
            leases.iter().copied().filter(|id| self.state.live_lease(*id).is_ok()).collect();
        self.end_all(&living, EndedHow::Expired)
    }

    /// Ends a grant that an operator has drained, once the leader has seen its deadline pass.
    pub(crate) fn end_drained(&mut self, token: Token) -> Outcome {
        match self.state.grants.get(&token).cloned() {
            Some(grant) if grant.draining => {
                self.end_grant(&grant, EndedHow::Forced);
                self.grant_waiters(&grant.resource);
                Outcome::Done { more: false }
            }
            _ => Outcome::Refused(Refusal::Void),
        }
    }

    /// Ends a grant that its client has not received or not claimed in time, and gives the lock to
    /// the next waiter.
    ///
    /// A grant's `attachment` counts how often the client has sent its request. The argument is the
    /// count that the leader saw when it decided to end the grant.
    pub(crate) fn pass_on(&mut self, token: Token, attachment: u32) -> Outcome {
        match self.state.grants.get(&token).cloned() {
            // A repeat of the request has received the grant since the leader decided to pass it
            // on. That client may now be using the lock, so the grant must stay.
            Some(grant) if grant.attachment != attachment => Outcome::Refused(Refusal::Void),
            Some(grant) => {
                self.end_grant(&grant, EndedHow::PassedOn);
                self.grant_waiters(&grant.resource);
                Outcome::Done { more: false }
            }
            None => Outcome::Refused(Refusal::NotLive),
        }
    }
}
