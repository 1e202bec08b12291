//! Judges renewals where a binding asks for it, and runs them.
//!
//! A lease is renewed if no policy refuses any of its grants. A refusal ends nothing: the lease
//! runs to its deadline. A policy that fails or is slow never blocks a renewal.

use super::{Verdict, input, judge, merge, retain_admitted};
use crate::failure::{self, Fault};
use crate::request::Request;
use leasehold_core::LeaseId;
use leasehold_core::command::{Acquire, Caller, GrantRef};
use leasehold_core::outcome::{Grant, Refusal};
use leasehold_node::{Failure, Renewed};
use leasehold_wire::PolicyOperation;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the renewals of one request are judged. The rest pass: their leases are running out.
const BUDGET: Duration = Duration::from_millis(100);

#[expect(clippy::disallowed_methods, reason = "the renewal is judged first")]
pub(crate) async fn renew(
    request: &Request,
    grant: GrantRef,
    ttl_ms: Option<u64>,
) -> Result<Renewed, Fault> {
    if let Some(mut renewals) = Renewals::begin(request).await? {
        renewals.grant(&grant, ttl_ms).await?;
    }
    Ok(request.node().renew(request.call, grant, ttl_ms).await?)
}

#[expect(clippy::disallowed_methods, reason = "the renewals are judged first")]
pub(crate) async fn keep_alive(
    request: &Request,
    caller: Caller,
    mut leases: Vec<LeaseId>,
) -> Result<Vec<Verdict<Renewed>>, Fault> {
    let mut verdicts = vec![Ok(()); leases.len()];
    if let Some(mut renewals) = Renewals::begin(request).await? {
        for (lease, verdict) in leases.iter().zip(&mut verdicts) {
            *verdict = renewals.lease(&caller, *lease, None).await;
        }
    }
    retain_admitted(&mut leases, &verdicts);
    Ok(merge(verdicts, request.node().keep_alive(request.call, caller, leases).await?))
}

/// Judges the renewals of one request. What the node will refuse anyway passes.
pub(super) struct Renewals<'a> {
    request: &'a Request,
    until: Instant,
    /// Set after a step, so that the first is always taken.
    overdue: bool,
}

impl<'a> Renewals<'a> {
    /// `None` if no binding asks for renewals.
    pub(super) async fn begin(request: &'a Request) -> Result<Option<Self>, Failure> {
        if !judge::has_catalog(request.node())? {
            return Ok(None);
        }
        let host = &request.app.policies;
        let asked = host.sync(request.node()).await.is_ok() && host.engine.judges_renewals();
        Ok(asked.then(|| Self { request, until: Instant::now() + BUDGET, overdue: false }))
    }

    pub(super) async fn grant(&mut self, named: &GrantRef, new_ttl_ms: Option<u64>) -> Verdict {
        match self.request.node().live_grant(named.token) {
            Some(grant) if grant.resource == named.resource && !grant.draining => {
                // Renewing one grant renews its whole lease.
                self.lease(&named.caller, grant.lease, new_ttl_ms.filter(|_| grant.single)).await
            }
            _ => Ok(()),
        }
    }

    /// A repeat of a granted acquire restarts the TTL, so it is a renewal too.
    pub(super) async fn repeat(&mut self, acquire: &Acquire) -> Verdict {
        let Some(token) = self.request.node().token_of(acquire) else { return Ok(()) };
        let caller = Caller { principal: acquire.owner.principal.clone(), client: None };
        self.grant(&GrantRef { resource: acquire.resource.clone(), token, caller }, None).await
    }

    async fn lease(&mut self, caller: &Caller, lease: LeaseId, new_ttl_ms: Option<u64>) -> Verdict {
        let node = self.request.node();
        let live = node.live_lease(lease).filter(|(owner, _)| caller.is(owner));
        let Some((_, ttl_ms)) = live else { return Ok(()) };
        if self.overdue {
            return self.pass_unjudged();
        }
        for grant in node.lease_grants(lease, usize::MAX).iter().filter(|grant| !grant.draining) {
            if self.overdue {
                return self.pass_unjudged();
            }
            let verdict = self.one(grant, ttl_ms, new_ttl_ms).await;
            self.overdue = Instant::now() >= self.until;
            verdict.map_err(|mut problem| {
                problem.detail =
                    format!("{} is not renewed: {}", grant.resource, problem.detail).into();
                problem.token = Some(grant.token.0);
                problem
            })?;
        }
        Ok(())
    }

    async fn one(&self, grant: &Grant, ttl_ms: u64, new_ttl_ms: Option<u64>) -> Verdict {
        let (request, host) = (self.request, &self.request.app.policies);
        let Some(chain) = host.engine.chain(grant.resource.as_str(), PolicyOperation::Renew) else {
            tokio::task::coop::consume_budget().await;
            return Ok(());
        };
        // Other requests of this thread wait for one chain at most.
        tokio::task::yield_now().await;
        let input = input::of_renewal(request, grant, new_ttl_ms.unwrap_or(ttl_ms));
        let Ok(judged) = timeout_at(self.until, judge::run(request, chain, input)).await else {
            return self.pass_unjudged();
        };
        let terms = judged?;
        match judge::ttl_cap_ms(request, &terms) {
            Some(cap_ms) if new_ttl_ms.is_some_and(|new| new > cap_ms) => {
                let mut problem =
                    failure::problem(Failure::Refused(Refusal::TtlAboveCap { cap_ms }));
                judge::name_cause(&mut problem, &terms);
                Err(Box::new(problem))
            }
            _ => Ok(()),
        }
    }

    fn pass_unjudged(&self) -> Verdict {
        self.request.app.metrics.renewals_unjudged.inc();
        Ok(())
    }
}
