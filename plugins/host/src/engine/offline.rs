//! Evaluates requests against a file of bindings without a node, for `leasehold policy test`.
//!
//! A *binding* applies a policy to the locks that match a pattern. This module applies each upload
//! and binding to a *catalog* (the store of both) in memory, and evaluates with the same code as a
//! node. So the test refuses the bindings that a node would refuse, and runs them in the same
//! order.

use super::{Chain, Options, Policies, Question, Terms};
use crate::catalog::{Author, Change, Rank};
use crate::refusal::{Refusal, invalid_policy};
use crate::sandbox::Sandbox;
use leasehold_wire::api::{PolicyOutcome, PolicyVersion, RefusedRequest, SetBinding, Verdict};
use prometheus::Registry;
use std::sync::Arc;
use std::time::Instant;

/// A catalog that lives only in this process.
#[derive(Debug)]
pub struct Offline {
    policies: Policies,
}

/// The result of evaluating one request with all bindings that match it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Judged {
    /// The combined verdict of the enforced bindings, or the error message if one of them failed.
    pub outcome: Result<PolicyOutcome, String>,
    /// The binding that has refused the request, or has failed.
    pub binding: Option<String>,
    /// The bindings that match the request and decide nothing, because they are in shadow mode.
    pub in_shadow: Vec<String>,
    /// The bindings of `in_shadow` that would have refused the request, or whose policy failed.
    pub refused_in_shadow: Vec<String>,
    /// Whether the verdict is `adjust` only because a policy has set a limit on the TTL that the
    /// request keeps anyway, such as a limit of 60 s for a request of 30 s. A node reports that as
    /// `allow`.
    pub is_only_capped: bool,
    /// No binding matches the request.
    pub is_unbound: bool,
}

/// The author of all offline changes.
const ADMIN: Author = Author { name: String::new(), rank: Rank::Admin, now_ms: 0 };

impl Offline {
    /// Starts with an empty catalog.
    pub fn new(sandbox: Sandbox) -> prometheus::Result<Self> {
        Ok(Self { policies: Policies::new(sandbox, Options::default(), &Registry::new())? })
    }

    /// Compiles a file, and stores it as the next version.
    pub fn upload(&self, name: &str, file: &[u8]) -> Result<PolicyVersion, Refusal> {
        let policy = self.policies.load(file).map_err(|why| invalid_policy(why.to_string()))?;
        Ok(self.apply(self.policies.catalog().upload(name, file, policy.about(), &ADMIN)?))
    }

    /// Creates or changes a binding, with the same checks as on a node.
    pub fn bind(&self, name: &str, wanted: SetBinding) -> Result<(), Refusal> {
        let change = self.policies.catalog().bind(name, wanted, &ADMIN)?;
        self.policies.check_settings(&change.value.current)?;
        self.apply(change);
        Ok(())
    }

    fn apply<T>(&self, Change { value, prepare, commit }: Change<T>) -> T {
        self.policies.swap(self.policies.catalog().after([prepare.concat(), commit].concat()));
        value
    }

    /// Evaluates one request. It starts with empty counts, and with no binding stopped for earlier
    /// failures, so the result does not depend on earlier requests.
    #[must_use]
    pub fn judge(&self, question: Question) -> Judged {
        let snapshot = Arc::new(self.policies.snapshot().afresh(&self.policies.metrics));
        let request = &question.input.request;
        let chain = Chain::find(Arc::clone(&snapshot), &request.resource, request.operation);
        let terms = chain.map_or(Ok(Terms::default()), |it| it.evaluate(question, Instant::now()));

        // The bindings' counts of verdicts (their tallies) were empty, so they show what each
        // binding did with this request.
        let asked = snapshot.links.iter().filter(|link| link.tally.verdicts().total() > 0);
        let is_unbound = asked.clone().count() == 0;
        let shadows = asked.filter(|link| !link.enforced());
        let in_shadow = shadows.clone().map(|link| link.name.to_string()).collect();
        let refusing = shadows.filter(|link| link.tally.has_refused());
        let refused_in_shadow = refusing.map(|link| link.name.to_string()).collect();
        let is_only_capped =
            terms.as_ref().is_ok_and(|it| it.ttl_cap_ms.is_some() && !is_adjusted(it));
        let refused = snapshot.enforced().find_map(|link| {
            let (rows, _) = link.tally.refused();
            Some((link.name.to_string(), rows.into_iter().next()?))
        });
        let (binding, row) = refused.unzip();
        let outcome = match row {
            Some(row) => refusal(row, terms.err()),
            None => terms.map(sum).map_err(|refusal| refusal.detail.into_owned()),
        };
        Judged { outcome, binding, in_shadow, refused_in_shadow, is_only_capped, is_unbound }
    }
}

/// The outcome of a refused request, from the binding's refusal list (`row`) and from the error
/// that a client would get (`told`).
fn refusal(row: RefusedRequest, told: Option<Refusal>) -> Result<PolicyOutcome, String> {
    let mut outcome = row.outcome.ok_or(row.failure.unwrap_or_default())?;
    // The list, which is for operators, omits a reason that may quote the name of a lock that the
    // client holds. The client itself does get that reason.
    if let Some(told) = told.filter(|_told| outcome.verdict == Verdict::Deny) {
        outcome.reason = told.reason.map(Into::into).or(outcome.reason);
    }
    Ok(outcome)
}

fn is_adjusted(terms: &Terms) -> bool {
    terms.verdicts.iter().any(|it| *it.verdict == *Verdict::Adjust.as_str())
}

/// Converts the combined terms into one outcome. Any TTL cap gives `adjust`, as it does when a
/// single policy is tested.
fn sum(terms: Terms) -> PolicyOutcome {
    let is_adjusted = is_adjusted(&terms) || terms.ttl_cap_ms.is_some();
    PolicyOutcome {
        verdict: if is_adjusted { Verdict::Adjust } else { Verdict::Allow },
        ttl_ms: terms.ttl_cap_ms,
        wait_ms: terms.wait_ms,
        priority: terms.priority,
        notes: terms.verdicts.into_iter().flat_map(|ruling| ruling.notes).collect(),
        ..PolicyOutcome::default()
    }
}
