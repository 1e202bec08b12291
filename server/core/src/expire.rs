//! Time-outs that the leader decides: expired leases, drained grants and unclaimed grants.

use crate::command::EndedHow;
use crate::ids::{LeaseId, Token};
use crate::machine::Step;
use crate::outcome::{Outcome, Refusal};

impl Step<'_> {
    /// All leases stop being renewable at once. `Continue` ends what exceeds one step.
    pub(crate) fn expire(&mut self, leases: &[LeaseId]) -> Outcome {
        // A lease that is already ending keeps its original reason.
        let living: Vec<LeaseId> =
            leases.iter().copied().filter(|id| self.state.live_lease(*id).is_ok()).collect();
        self.end_all(&living, EndedHow::Expired)
    }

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

    pub(crate) fn pass_on(&mut self, token: Token, attachment: u32) -> Outcome {
        match self.state.grants.get(&token).cloned() {
            // A repeat received the grant after the leader had decided to pass it on.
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
