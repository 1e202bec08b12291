//! Withdraw: ends the grant or the *ticket* (place in the queue) of a request that its client has
//! given up, and refuses any copy of the request that arrives later.

use crate::command::{EndedHow, LeftHow, Withdraw};
use crate::machine::Step;
use crate::outcome::{Outcome, Refusal, RequestState};
use crate::requests::UNSEEN;
use crate::row::{EndedWhat, Got};
use crate::state::{Request, RequestKey};

impl Step<'_> {
    pub(crate) fn withdraw(&mut self, order: &Withdraw) -> Outcome {
        let owner = self.state.intern(&order.owner);
        let key = RequestKey::new(owner, order.request_id.clone());
        match self.state.requests.get(&key).copied() {
            Some(Request::Live { got, .. }) => match self.end_live(got, order) {
                Some(was) => Outcome::Withdrawn(was),
                None => Outcome::Refused(Refusal::RequestReused),
            },
            Some(Request::Ended(_)) => Outcome::Withdrawn(RequestState::Ended),
            None => {
                // The acquire may still be on its way. Remember its id as cancelled, so that it is
                // refused when it arrives, instead of getting a lock that nobody will release. We
                // do not know its content, so the fingerprint `UNSEEN` matches any.
                let RequestKey { owner, id, .. } = key;
                let what = EndedWhat::Request { owner, id, fingerprint: UNSEEN, token: None };
                self.remember_ended(EndedHow::Cancelled, what);
                Outcome::Withdrawn(RequestState::Unknown)
            }
        }
    }

    /// Ends the ticket or grant of a withdrawn request, and returns which of the two it had.
    ///
    /// Returns `None` and changes nothing if the request is for another resource than the command
    /// names. The caller's permission was checked only for the named resource.
    fn end_live(&mut self, got: Got, order: &Withdraw) -> Option<RequestState> {
        let resource = &order.resource;
        let was = match got {
            Got::Ticket(id) => {
                let ticket = self.state.tickets.get(&id).filter(|it| it.resource == *resource)?;
                self.end_ticket(&ticket.clone(), LeftHow::Cancelled);
                RequestState::Waiting
            }
            Got::Grant(token) => {
                let grant = self.grant_of(resource, token).ok()?;
                self.end_grant(&grant, EndedHow::PassedOn);
                RequestState::Holding
            }
        };
        self.grant_waiters(resource);
        Some(was)
    }
}
