//! Evaluates the policies for renewals, and passes the allowed renewals to the node. A policy sees
//! renewals only if its *binding*, which applies it to a pattern of locks, has `on_renew`.
//!
//! A lease is renewed if no policy refuses any of its grants. A refusal does not end the lease,
//! which runs on to its deadline. A policy that fails or is slow never blocks a plain renewal,
//! because the holder would lose its lock. A renewal that asks for a longer TTL is also checked in
//! `raise.rs`.

use super::{Evaluator, Verdict, merge, retain_allowed};
use leasehold_convert::{ApiError, problem};
use leasehold_core::LeaseId;
use leasehold_core::command::{Acquire, Caller, GrantRef};
use leasehold_core::outcome::Grant;
use leasehold_node::{Call, Failure, Renewed};
use leasehold_policy_host::LastVerdicts;
use leasehold_wire::api::PolicyOperation;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time limit for evaluating all renewals of one request. The renewals that remain after it are
/// allowed unevaluated, because their leases are running out.
const BUDGET: Duration = Duration::from_millis(100);

impl Evaluator {
    /// Renews the lease of a grant, unless a policy refuses that.
    pub async fn renew(
        &self,
        call: Call,
        grant: GrantRef,
        ttl_ms: Option<u64>,
    ) -> Result<Renewed, ApiError> {
        // Collects each binding's last verdict, so that a renewal that is evaluated several times
        // counts once in the statistics.
        let mut last = None;
        if let Some(mut renewals) = self.renewals(call).await? {
            Box::pin(renewals.grant(&grant, ttl_ms, last.insert(LastVerdicts::default()))).await?;
        }
        let Some(ttl_ms) = ttl_ms else { return Ok(self.node.renew(call, grant, None).await?) };
        let last = last.unwrap_or_default();
        self.count_longer_ttl_in_shadow(&grant, ttl_ms, &last);
        Box::pin(self.change_ttl(call, grant, ttl_ms, &last)).await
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
            for index in from_random_start(leases.len()) {
                let last = LastVerdicts::default();
                verdicts[index] =
                    Box::pin(renewals.lease(&caller, leases[index], None, &last)).await;
            }
        }
        retain_allowed(&mut leases, &verdicts);
        Ok(merge(verdicts, self.node.keep_alive(call, caller, leases).await?, |_, ()| {}))
    }

    /// Starts the evaluation of one request's renewals. Returns `None` if no binding applies to
    /// renewals, or if the policies cannot be read.
    pub(crate) async fn renewals(&self, call: Call) -> Result<Option<Renewals<'_>>, Failure> {
        let asked = self.may_have_policies()?
            && self.policies.sync().await.is_ok()
            && self.policies.engine.evaluates_renewals();
        let until = || Instant::now() + BUDGET;
        Ok(asked.then(|| Renewals { evaluator: self, call, until: until(), overdue: false }))
    }
}

/// Yields each index below `count`, beginning at a random one. With a fixed order, the same
/// renewals would come after the end of [`BUDGET`] every time, and never be evaluated.
pub(crate) fn from_random_start(count: usize) -> impl Iterator<Item = usize> {
    let start = RandomState::new().hash_one(count) as usize % count.max(1);
    (start..count).chain(0..start)
}

/// Evaluates the renewals of one request within [`BUDGET`]. A renewal that the node will refuse
/// anyway, such as that of an ended lease, is allowed without running a policy.
pub(crate) struct Renewals<'a> {
    evaluator: &'a Evaluator,
    call: Call,
    until: Instant,
    /// Whether `until` has passed. It is updated only after an evaluation, so the first one is
    /// always started.
    overdue: bool,
}

impl Renewals<'_> {
    /// Evaluates the renewal of the `named` grant.
    pub(crate) async fn grant(
        &mut self,
        named: &GrantRef,
        new_ttl_ms: Option<u64>,
        last: &LastVerdicts,
    ) -> Verdict {
        match self.evaluator.node.live_grant(named.token) {
            Some(grant) if grant.resource == named.resource && !grant.draining => {
                // Renewing one grant renews its whole lease, so all grants of that lease are
                // evaluated. A new TTL applies only if the grant has a lease of its own.
                let new_ttl_ms = new_ttl_ms.filter(|_| grant.single);
                self.lease(&named.caller, grant.lease, new_ttl_ms, last).await
            }
            _ => Ok(()),
        }
    }

    /// Evaluates an acquire as a renewal if it repeats one that was granted, because such a repeat
    /// restarts the TTL.
    pub(crate) async fn repeat(&mut self, acquire: &Acquire, last: &LastVerdicts) -> Verdict {
        let Some(token) = self.evaluator.node.token_of(acquire) else { return Ok(()) };
        let caller = Caller { principal: acquire.owner.principal.clone(), client: None };
        let named = GrantRef { resource: acquire.resource.clone(), token, caller };
        self.grant(&named, None, last).await
    }

    /// Evaluates the renewal of each grant of the lease, and returns the first refusal. Grants that
    /// an operator is *draining* (has ordered to end at their deadline) are skipped, because a
    /// renewal does not extend them.
    async fn lease(
        &mut self,
        caller: &Caller,
        lease: LeaseId,
        new_ttl_ms: Option<u64>,
        last: &LastVerdicts,
    ) -> Verdict {
        let node = &self.evaluator.node;
        let live = node.live_lease(lease).filter(|(owner, _)| caller.is(owner));
        let Some((_, ttl_ms)) = live else { return Ok(()) };
        if self.overdue {
            return self.pass_unevaluated();
        }
        let mut grants = node.lease_grants(lease, usize::MAX);
        grants.retain(|grant| !grant.draining);
        for grant in from_random_start(grants.len()).map(|index| &grants[index]) {
            if self.overdue {
                return self.pass_unevaluated();
            }
            let verdict = self.one(grant, ttl_ms, new_ttl_ms, last).await;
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

    /// Runs the policies for the renewal of one grant.
    async fn one(
        &self,
        grant: &Grant,
        ttl_ms: u64,
        new_ttl_ms: Option<u64>,
        last: &LastVerdicts,
    ) -> Verdict {
        let evaluator = self.evaluator;
        let host = &self.evaluator.policies;
        let Some(chain) = host.engine.chain(grant.resource.as_str(), PolicyOperation::Renew) else {
            tokio::task::coop::consume_budget().await;
            return Ok(());
        };
        if self.call.shares_answer {
            // The client has sent this renewal in a batch of unrelated calls, so tell it to send
            // the renewal alone. All renewals of the batch would resume together after the yield
            // below, and run their policies without a pause for the other requests on this thread.
            return Err(problem::of(Failure::ContinueAlone { is_held: false }).into());
        }
        // Yield, so that other requests on this thread wait for the policies of at most one grant.
        tokio::task::yield_now().await;
        let question = evaluator.of_renewal(&chain, grant, ttl_ms, new_ttl_ms).in_attempt(last);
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_renewal_comes_first_at_times_and_none_is_left_out() {
        let firsts: BTreeSet<_> = (0..5_000).filter_map(|_| from_random_start(50).next()).collect();
        assert_eq!(firsts.len(), 50);
        assert_eq!(from_random_start(50).collect::<BTreeSet<_>>(), firsts);
        assert_eq!(from_random_start(0).count(), 0);
    }
}
