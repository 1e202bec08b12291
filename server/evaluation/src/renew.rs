//! Evaluates renewals where a binding asks for it, and runs them.
//!
//! A lease is renewed if no policy refuses any of its grants. A refusal ends nothing: the lease
//! runs to its deadline. A policy that fails or is slow never blocks a renewal.

use super::{Evaluator, Verdict, merge, retain_allowed};
use super::{input, terms};
use leasehold_convert::ApiError;
use leasehold_core::LeaseId;
use leasehold_core::command::{Acquire, Caller, GrantRef};
use leasehold_core::outcome::Grant;
use leasehold_node::date_of;
use leasehold_node::{Call, Failure, Renewed};
use leasehold_policy_host::Occasion;
use leasehold_wire::api::PolicyOperation;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the renewals of one request are evaluated. The rest pass: their leases are running out.
const BUDGET: Duration = Duration::from_millis(100);

impl Evaluator {
    /// Renews the lease of a grant, unless a policy refuses that.
    pub async fn renew(
        &self,
        call: Call,
        grant: GrantRef,
        ttl_ms: Option<u64>,
    ) -> Result<Renewed, ApiError> {
        if let Some(mut renewals) = self.renewals(call).await? {
            Box::pin(renewals.grant(&grant, ttl_ms)).await?;
        }
        let token = grant.token;
        if let Some(ttl_ms) = ttl_ms {
            self.count_longer_ttl_in_shadow(call, &grant, ttl_ms);
        }
        self.node
            .renew(call, grant, ttl_ms)
            .await
            .map_err(|failure| terms::error(failure, &self.terms_of(token)))
    }

    /// Lets shadow bindings count a renewal that their cap would refuse. No renewal waits for a
    /// thread for that, so large policies are left out.
    pub(crate) fn count_longer_ttl_in_shadow(
        &self,
        call: Call,
        named: &GrantRef,
        new_ttl_ms: u64,
    ) -> Option<()> {
        let chain = self.policies.engine.chain(named.resource.as_str(), PolicyOperation::Acquire);
        let chain = chain.filter(|chain| chain.has_shadow_binding() && !chain.is_large())?;
        let grant = self.node.live_grant(named.token);
        let grant = grant.filter(|it| {
            it.single && it.resource == named.resource && named.caller.is(&it.owner)
        })?;
        let (_, ttl_ms) =
            self.node.live_lease(grant.lease).filter(|(_, ttl_ms)| new_ttl_ms > *ttl_ms)?;
        let mut question = self.of_renewal((call, &chain), &grant, ttl_ms, Some(new_ttl_ms));
        let request = &mut question.input.request;
        (request.operation, request.ttl_ms) = (PolicyOperation::Acquire, ttl_ms);
        request.received_ms = date_of(grant.granted_at_ms);
        question.backdated_ms = std::mem::take(&mut question.facts.held_ms);
        question.occasion = Occasion::LongerTtl;
        input::without_itself(&mut question);
        chain.evaluate(question, Instant::now().into_std()).ok().map(drop)
    }

    /// Renews leases. Each has its own result.
    pub async fn keep_alive(
        &self,
        call: Call,
        caller: Caller,
        mut leases: Vec<LeaseId>,
    ) -> Result<Vec<Verdict<Renewed>>, ApiError> {
        let mut verdicts = vec![Ok(()); leases.len()];
        if let Some(mut renewals) = self.renewals(call).await? {
            for (lease, verdict) in leases.iter().zip(&mut verdicts) {
                *verdict = Box::pin(renewals.lease(&caller, *lease, None)).await;
            }
        }
        retain_allowed(&mut leases, &verdicts);
        Ok(merge(verdicts, self.node.keep_alive(call, caller, leases).await?, |_, ()| {}))
    }

    /// `None` if no binding asks for renewals.
    pub(crate) async fn renewals(&self, call: Call) -> Result<Option<Renewals<'_>>, Failure> {
        let asked = self.may_have_policies()?
            && self.policies.sync().await.is_ok()
            && self.policies.engine.evaluates_renewals();
        let until = || Instant::now() + BUDGET;
        Ok(asked.then(|| Renewals { evaluator: self, call, until: until(), overdue: false }))
    }
}

/// Evaluates the renewals of one request. What the node will refuse anyway passes.
pub(crate) struct Renewals<'a> {
    evaluator: &'a Evaluator,
    call: Call,
    until: Instant,
    /// Set after a step, so that the first is always taken.
    overdue: bool,
}

impl Renewals<'_> {
    pub(crate) async fn grant(&mut self, named: &GrantRef, new_ttl_ms: Option<u64>) -> Verdict {
        match self.evaluator.node.live_grant(named.token) {
            Some(grant) if grant.resource == named.resource && !grant.draining => {
                // Renewing one grant renews its whole lease.
                self.lease(&named.caller, grant.lease, new_ttl_ms.filter(|_| grant.single)).await
            }
            _ => Ok(()),
        }
    }

    /// A repeat of a granted acquire restarts the TTL, so it is a renewal too.
    pub(crate) async fn repeat(&mut self, acquire: &Acquire) -> Verdict {
        let Some(token) = self.evaluator.node.token_of(acquire) else { return Ok(()) };
        let caller = Caller { principal: acquire.owner.principal.clone(), client: None };
        self.grant(&GrantRef { resource: acquire.resource.clone(), token, caller }, None).await
    }

    async fn lease(&mut self, caller: &Caller, lease: LeaseId, new_ttl_ms: Option<u64>) -> Verdict {
        let node = &self.evaluator.node;
        let live = node.live_lease(lease).filter(|(owner, _)| caller.is(owner));
        let Some((_, ttl_ms)) = live else { return Ok(()) };
        if self.overdue {
            return self.pass_unevaluated();
        }
        for grant in node.lease_grants(lease, usize::MAX).iter().filter(|grant| !grant.draining) {
            if self.overdue {
                return self.pass_unevaluated();
            }
            let verdict = self.one(grant, ttl_ms, new_ttl_ms).await;
            self.overdue = Instant::now() >= self.until;
            verdict.map_err(|mut problem| {
                problem.detail =
                    format!("the lock {} is not renewed: {}", grant.resource, problem.detail)
                        .into();
                problem.token = Some(grant.token.0);
                problem
            })?;
        }
        Ok(())
    }

    async fn one(&self, grant: &Grant, ttl_ms: u64, new_ttl_ms: Option<u64>) -> Verdict {
        let evaluator = self.evaluator;
        let host = &self.evaluator.policies;
        let Some(chain) = host.engine.chain(grant.resource.as_str(), PolicyOperation::Renew) else {
            tokio::task::coop::consume_budget().await;
            return Ok(());
        };
        // Other requests of this thread wait for one chain at most.
        tokio::task::yield_now().await;
        let question = evaluator.of_renewal((self.call, &chain), grant, ttl_ms, new_ttl_ms);
        match timeout_at(self.until, evaluator.run(self.call, chain, question)).await {
            Ok(evaluated) => evaluated.map(drop),
            Err(_) => self.pass_unevaluated(),
        }
    }

    fn pass_unevaluated(&self) -> Verdict {
        self.evaluator.renewals_unevaluated.inc();
        Ok(())
    }
}
