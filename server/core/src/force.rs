//! Applies an operator's forced release of a grant.
//!
//! The grant either ends at once, or is *drained*: its renewals are refused, so that it ends at its
//! deadline and the holder has time to stop.

use crate::command::{EndedHow, ForceWhen};
use crate::ids::Token;
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{EventKind, Outcome};
use std::sync::Arc;

impl Step<'_> {
    /// Ends the grant with this token at once, or marks it as draining so that it cannot be
    /// renewed.
    ///
    /// The operator names a token, and not just the lock. So if the lock has changed hands since
    /// the operator looked, the command is refused and the new holder is unaffected.
    pub(crate) fn force_release(
        &mut self,
        resource: &ResourceName,
        token: Token,
        when: ForceWhen,
    ) -> Outcome {
        let grant = match self.grant_of(resource, token) {
            Ok(grant) => grant,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        match when {
            ForceWhen::Now => {
                self.end_grant(&grant, EndedHow::Forced);
                self.grant_waiters(resource);
            }
            ForceWhen::Drain if grant.draining => {}
            ForceWhen::Drain => {
                let mut draining = (*grant).clone();
                draining.draining = true;
                let grant = Arc::new(draining);
                self.state.grants.insert(token, grant.clone());
                self.emit(EventKind::Draining { grant });
            }
        }
        Outcome::Done { more: false }
    }
}
