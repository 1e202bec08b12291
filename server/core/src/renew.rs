//! Changes the TTL of a lease, and forgets its *lost* grants once renewals have reported them to
//! the client. A grant is lost if it was taken from a lease that lives on, for example by an
//! operator.
//!
//! An ordinary renewal does not come here, because it bypasses the log. The leader keeps the
//! deadlines in its memory, and replicates only what its successor needs, such as the TTL.

use crate::command::GrantRef;
use crate::ids::{LeaseId, Token};
use crate::machine::Step;
use crate::outcome::{EventKind, Grant, Outcome, Refusal};
use std::collections::BTreeSet;

impl Step<'_> {
    pub(crate) fn renew(
        &mut self,
        request: &GrantRef,
        ttl_ms: u64,
        approved_in: Option<u64>,
    ) -> Outcome {
        match self.check_renew(request, ttl_ms, approved_in) {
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

    fn check_renew(
        &self,
        request: &GrantRef,
        ttl_ms: u64,
        approved_in: Option<u64>,
    ) -> Result<LeaseId, Refusal> {
        let grant = self.live_grant(request)?;
        // The lease was not opened for this grant alone, so one grant may not change its TTL.
        if !grant.single {
            return Err(Refusal::LeaseIsExplicit);
        }
        // An operator has ordered the grant to end at its current deadline.
        if grant.draining {
            return Err(Refusal::Draining);
        }
        self.check_ttl(ttl_ms)?;
        if ttl_ms > self.state.live_lease(grant.lease)?.ttl_ms {
            self.check_raise(&grant, ttl_ms, approved_in)?;
        }
        Ok(grant.lease)
    }

    /// Checks that the policies allow a grant's TTL to be raised to `ttl_ms`.
    ///
    /// If the leader has run the policies on the new TTL, `approved_in` is the version of the
    /// catalog (the stored policies) that it used. Otherwise the limit is the *cap*, the longest
    /// TTL that the policies allowed at the acquire.
    ///
    /// Either verdict holds only while the lock's *bindings*, which say which policies apply to it,
    /// are unchanged. After a change the raise is refused as `Outdated`, and the leader evaluates
    /// it with the new bindings. So a holder cannot escape a cap that was added later.
    fn check_raise(
        &self,
        grant: &Grant,
        ttl_ms: u64,
        approved_in: Option<u64>,
    ) -> Result<(), Refusal> {
        let outdating = &self.state.outdating;
        let is_outdated = match approved_in {
            Some(version) => outdating.is_rebound_after_version(&grant.resource, version),
            None => outdating.is_rebound_after_grant(&grant.resource, grant.token),
        };
        match grant.ttl_cap_ms {
            _ if is_outdated => Err(Refusal::Outdated(None)),
            Some(cap_ms) if approved_in.is_none() && ttl_ms > cap_ms => {
                Err(Refusal::TtlAboveCap { cap_ms })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn check_ttl(&self, ttl_ms: u64) -> Result<(), Refusal> {
        let (min_ms, max_ms) = (self.state.limits.ttl_min_ms, self.state.limits.ttl_max_ms);
        if !(min_ms..=max_ms).contains(&ttl_ms) {
            return Err(Refusal::TtlOutOfRange { min_ms, max_ms });
        }
        Ok(())
    }

    /// Removes the grants with these `tokens` from the lease's list of lost grants.
    pub(crate) fn confirm_ended(&mut self, id: LeaseId, tokens: &[Token]) -> Outcome {
        if let Err(refusal) = self.state.live_lease(id) {
            return Outcome::Refused(refusal);
        }
        let confirmed: BTreeSet<Token> = tokens.iter().copied().collect();
        // Check first whether there is anything to remove. `extra_mut` copies the list if a
        // snapshot shares it, which would be wasted if nothing changes.
        let lost = self.state.lost_on(id).iter().any(|lost| confirmed.contains(&lost.token));
        if let Some(lease) = self.state.leases.get_mut(&id).filter(|_| lost) {
            lease.extra_mut().lost.retain(|lost| !confirmed.contains(&lost.token));
        }
        Outcome::Done { more: false }
    }
}
