//! TTL changes. Plain renewals bypass the log: the leader keeps deadlines in memory and replicates
//! only what its successor needs.

use crate::command::GrantRef;
use crate::ids::{LeaseId, Token};
use crate::machine::Step;
use crate::outcome::{EventKind, Outcome, Refusal};
use std::collections::BTreeSet;

impl Step<'_> {
    pub(crate) fn renew(&mut self, request: &GrantRef, ttl_ms: u64) -> Outcome {
        match self.check_renew(request, ttl_ms) {
            Ok(lease) => {
                if let Some(living) = self.state.leases.get_mut(&lease) {
                    living.ttl_ms = ttl_ms;
                    living.longest_ttl_ms = living.longest_ttl_ms.max(ttl_ms);
                }
                self.emit(EventKind::LeaseChanged { lease, ttl_ms });
                Outcome::Renewed { lease, ttl_ms }
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    fn check_renew(&self, request: &GrantRef, ttl_ms: u64) -> Result<LeaseId, Refusal> {
        let grant = self.live_grant(request)?;
        if !grant.single {
            return Err(Refusal::LeaseIsExplicit);
        }
        if grant.draining {
            return Err(Refusal::Draining);
        }
        self.check_ttl(ttl_ms)?;
        match grant.ttl_cap_ms {
            Some(cap_ms) if ttl_ms > cap_ms => Err(Refusal::TtlAboveCap { cap_ms }),
            _ => Ok(grant.lease),
        }
    }

    pub(crate) fn check_ttl(&self, ttl_ms: u64) -> Result<(), Refusal> {
        let (min_ms, max_ms) = (self.state.limits.ttl_min_ms, self.state.limits.ttl_max_ms);
        if !(min_ms..=max_ms).contains(&ttl_ms) {
            return Err(Refusal::TtlOutOfRange { min_ms, max_ms });
        }
        Ok(())
    }

    pub(crate) fn confirm_ended(&mut self, id: LeaseId, tokens: &[Token]) -> Outcome {
        if let Err(refusal) = self.state.live_lease(id) {
            return Outcome::Refused(refusal);
        }
        let confirmed: BTreeSet<Token> = tokens.iter().copied().collect();
        // Check first, so that a no-op does not copy a list that a snapshot shares.
        let lost = self.state.lost_on(id).iter().any(|lost| confirmed.contains(&lost.token));
        if let Some(lease) = self.state.leases.get_mut(&id).filter(|_| lost) {
            lease.extra_mut().lost.retain(|lost| !confirmed.contains(&lost.token));
        }
        Outcome::Done { more: false }
    }
}
