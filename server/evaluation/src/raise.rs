//! A holder that asks for a longer TTL meets the caps that are enforced now.
//!
//! Its running TTL is never shortened, because its client paces the renewals by that.

use super::{Evaluator, Verdict, input, is_outdated, terms};
use leasehold_convert::{ApiError, problem};
use leasehold_core::command::GrantRef;
use leasehold_core::outcome::Grant;
use leasehold_node::{Call, Failure, NewTtl, Renewed, date_of};
use leasehold_policy_host::{Chain, LastVerdicts, Occasion};
use leasehold_wire::api::PolicyOperation;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the raises of one request wait for their verdicts. Their leases are running out meanwhile.
const VERDICT_WITHIN: Duration = Duration::from_millis(500);

impl Evaluator {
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

    /// Evaluates a raise. Unless the lock's bindings have changed, the core also checks the grant's own cap.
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
            Some(cap_ms) if ttl.ms > cap_ms && !is_rebound => return Ok(()),
            // It may leave its old cap only if it could acquire the lock with that TTL.
            Some(cap_ms) if ttl.ms > cap_ms => chain,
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
            Err(_) if is_rebound => Err(problem::of(Failure::NotEvaluated).into()),
            Err(_) => Ok(()),
        }
    }

    /// Lets shadow bindings count a renewal that their cap would refuse. No renewal waits for a
    /// thread for that, so large policies are left out.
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

    /// The caller's grant and its TTL, if a renewal would raise that.
    fn raised_grant(&self, named: &GrantRef, new_ttl_ms: u64) -> Option<(Arc<Grant>, u64)> {
        let grant = self.node.live_grant(named.token)?;
        let (_, ttl_ms) = self.node.live_lease(grant.lease)?;
        let is_own = grant.resource == named.resource && named.caller.is(&grant.owner);
        (is_own && grant.single && new_ttl_ms > ttl_ms).then_some((grant, ttl_ms))
    }
}
