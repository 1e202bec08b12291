//! Evaluates a *raise*: a renewal that asks for a longer TTL than its lease has.
//!
//! Policies can put a *cap* on a grant's TTL. A raise is evaluated as if it were an acquire with
//! the longer TTL, by the *bindings* (policies with their settings) that are enforced on the lock
//! now. Otherwise a client could acquire with a short TTL and then renew with one that the policies
//! would deny. A raise may exceed the cap that its grant was given only if the lock was *rebound*,
//! which means that its bindings have changed since the grant.
//!
//! The current TTL is never shortened, because the client times its renewals by it.

use super::{Evaluator, Verdict, input, is_outdated, terms};
use leasehold_convert::{ApiError, problem};
use leasehold_core::command::GrantRef;
use leasehold_core::outcome::Grant;
use leasehold_node::{Call, Failure, NewTtl, Renewed, date_of};
use leasehold_policy_host::{Chain, LastVerdicts, Occasion};
use leasehold_wire::api::PolicyOperation;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the raises of one request wait for their verdicts. It is short because their leases are
/// running out meanwhile.
const VERDICT_WITHIN: Duration = Duration::from_millis(500);

impl Evaluator {
    /// Renews a grant with the TTL `ttl_ms`, if the policies allow it. If the bindings change
    /// before the command reaches the log, the renewal is evaluated again.
    pub(crate) async fn change_ttl(
        &self,
        call: Call,
        grant: GrantRef,
        ttl_ms: u64,
        last: &LastVerdicts,
    ) -> Result<Renewed, ApiError> {
        loop {
            let mut ttl = NewTtl::from(ttl_ms);
            self.approve_raise(call, &grant, &mut ttl, Instant::now(), last).await?;
            match self.node.renew(call, grant.clone(), Some(ttl)).await {
                Ok(renewed) => return Ok(renewed),
                Err(failure) if is_outdated(&failure) && Instant::now() < call.give_up_at() => {}
                Err(failure) => return Err(terms::error(failure, &self.terms_of(grant.token))),
            }
        }
    }

    /// Evaluates a raise, and allows any other change of the TTL.
    ///
    /// If the lock was rebound, `ttl` is marked with the version of the catalog (the stored
    /// bindings) that has allowed it. Without that mark, the state machine also checks the TTL
    /// against the grant's own cap.
    pub(crate) async fn approve_raise(
        &self,
        call: Call,
        named: &GrantRef,
        ttl: &mut NewTtl,
        began: Instant,
        last: &LastVerdicts,
    ) -> Verdict {
        let Some((grant, old_ttl_ms)) = self.raised_grant(named, ttl.ms) else { return Ok(()) };
        let is_rebound = self.node.is_rebound_since(&grant);
        ttl.approved_in = is_rebound.then(|| self.node.catalog_version());
        self.policies.sync().await.map_err(problem::of)?;
        let chain = self.policies.engine.chain(grant.resource.as_str(), PolicyOperation::Acquire);
        let Some(chain) = chain.map(Chain::enforced) else { return Ok(()) };
        let chain = match grant.ttl_cap_ms {
            // The state machine will refuse this, so no policy needs to run.
            Some(cap_ms) if ttl.ms > cap_ms && !is_rebound => return Ok(()),
            // The holder may exceed its old cap only if all enforced bindings would let it acquire
            // the lock with that TTL.
            Some(cap_ms) if ttl.ms > cap_ms => chain,
            // The TTL exceeds no earlier cap, so only the bindings that can limit a TTL run.
            _ => chain.limiting_ttl(),
        };

        let mut question =
            self.of_renewal(&chain, &grant, old_ttl_ms, Some(ttl.ms)).in_attempt(last);
        input::as_if_not_held(&mut question);
        question.occasion = Occasion::Raise;
        if !is_rebound {
            question.earlier_cap_ms = grant.ttl_cap_ms;
        }
        let until = began + VERDICT_WITHIN;
        match tokio::time::timeout_at(until.into(), self.run(call, chain, question)).await {
            Ok(verdict) => verdict.map(drop),
            // No verdict came in time. The raise passes only if the bindings are unchanged, because
            // the grant's own cap then still limits it.
            Err(_) if is_rebound => Err(problem::of(Failure::NotEvaluated).into()),
            Err(_) => Ok(()),
        }
    }

    /// Lets the bindings in *shadow mode*, whose verdicts are only counted, count a raise that they
    /// would refuse if they were enforced.
    ///
    /// A shadow binding has set no cap on the grant. So it is asked about the original acquire
    /// again, at its original time, to find the cap that it would have set. Nothing is done if one
    /// of the lock's policies is large: those run on other threads, for which the renewal would
    /// have to wait. The result exists only so that `?` can be used.
    pub(crate) fn count_longer_ttl_in_shadow(
        &self,
        named: &GrantRef,
        new_ttl_ms: u64,
        last: &LastVerdicts,
    ) -> Option<()> {
        let chain = self.policies.engine.chain(named.resource.as_str(), PolicyOperation::Acquire);
        let chain = chain.filter(|chain| chain.has_shadow_binding() && !chain.is_large())?;
        let (grant, ttl_ms) = self.raised_grant(named, new_ttl_ms)?;
        let mut question =
            self.of_renewal(&chain, &grant, ttl_ms, Some(new_ttl_ms)).in_attempt(last);
        question.input.request.ttl_ms = ttl_ms;
        question.input.request.received_ms = date_of(grant.granted_at_ms);
        question.backdated_ms = question.facts.held_ms;
        question.occasion = Occasion::LongerTtl;
        input::as_if_not_held(&mut question);
        chain.evaluate(question, Instant::now()).ok().map(drop)
    }

    /// The named grant and its current TTL, if `new_ttl_ms` would raise that TTL. That requires
    /// that the grant is the caller's, and has a lease of its own.
    fn raised_grant(&self, named: &GrantRef, new_ttl_ms: u64) -> Option<(Arc<Grant>, u64)> {
        let grant = self.node.live_grant(named.token)?;
        let (_, ttl_ms) = self.node.live_lease(grant.lease)?;
        let is_own = grant.resource == named.resource && named.caller.is(&grant.owner);
        (is_own && grant.single && new_ttl_ms > ttl_ms).then_some((grant, ttl_ms))
    }
}
