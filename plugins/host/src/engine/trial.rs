//! Sets up a [`Trial`]: a candidate *binding*, which is a policy version with settings and a
//! pattern of lock names. A *back-test* tries it out to show what it would do. It is not stored,
//! and affects no request.
//!
//! `backtest.rs` runs a trial on the recorded requests. [`Trial::affects`] runs it on a current
//! holder or waiter.

use super::Policies;
use super::dry_run::check_renewals;
use super::load_parts::LoadParts;
use super::question::{Question, settle};
use super::snapshot::Snapshot;
use crate::catalog::ParsedBinding;
use crate::refusal::{Refusal, wrong};
use crate::sandbox::{Failure, FailureKind, Needs, Policy, Prepared};
use leasehold_util::group::Grouping;
use leasehold_wire::api::pattern::Pattern;
use leasehold_wire::api::{Affected, Backtest, PolicyOutcome, Verdict};
use std::sync::Arc;

/// A candidate binding for a back-test.
#[derive(Debug)]
pub struct Trial {
    /// The optional inputs (facts) that the policy reads with these settings.
    pub needs: Needs,
    /// Which figures of the load (how busy the client, the lock and the node are) the policy may
    /// read.
    pub reads: LoadParts,
    /// The name of the policy.
    pub(super) name: String,
    pub(super) policy: Arc<Policy>,
    pub(super) settings: Prepared,
    /// The existing binding that the candidate would replace, if the back-test names one.
    pub(super) bound: Option<Arc<ParsedBinding>>,
    pub(super) snapshot: Arc<Snapshot>,
    /// Whether it evaluates renewals. `None` if neither the caller nor a binding says so.
    pub(super) on_renew: Option<bool>,
    pattern: Pattern,
    /// The patterns that are excluded from `pattern`. With `None`, those of `bound` apply.
    except: Option<Vec<Pattern>>,
}

impl Policies {
    /// Builds the trial of a policy version. If `asked` names a binding, that binding supplies
    /// whatever `asked` leaves out. Refuses patterns and settings that a real binding could not
    /// have. Blocks the thread.
    pub fn trial(&self, name: &str, version: u64, asked: Backtest) -> Result<Trial, Refusal> {
        let snapshot = self.snapshot();
        let binding = asked.binding.as_deref();
        let rule =
            binding.map(|name| snapshot.catalog.binding(name)).transpose()?.map(|b| &b.current);
        let pattern = asked.pattern.as_ref().or(rule.map(|rule| &rule.pattern));
        let pattern = Pattern::parse(pattern.map_or("**", String::as_str)).map_err(wrong)?;
        let except = asked.except.map(|all| pattern.exceptions(&all)).transpose().map_err(wrong)?;
        let settings = asked.settings.or_else(|| rule.map(|rule| rule.settings.clone()));
        let given = settings.unwrap_or_default();
        let (policy, settings, needs) = self.checked(name, version, &given, Self::COMPILE_WAIT)?;
        let on_renew = asked.on_renew.or(rule.map(|rule| rule.on_renew));
        if let Some(on_renew) = on_renew {
            check_renewals(name, version, needs, on_renew)?;
        }
        // `offered` finds a built-in policy that the cluster has not stored.
        let sha256 = match snapshot.catalog.offered(name, Some(version)) {
            Some((offered, _)) => offered.sha256,
            None => snapshot.module(name, version)?.sha256.clone(),
        };
        let reads = LoadParts::read_by(&sha256, &given);
        let bound = snapshot.catalog.bound().find(|it| Some(&*it.binding.name) == binding).cloned();
        Ok(Trial {
            needs,
            reads,
            name: name.to_owned(),
            policy,
            settings,
            bound,
            snapshot,
            on_renew,
            pattern,
            except,
        })
    }
}

impl Trial {
    /// Whether the candidate would apply to this lock.
    #[must_use]
    pub fn matches(&self, resource: &str) -> bool {
        let is_excepted = match &self.except {
            Some(except) => except.iter().any(|pattern| pattern.matches(resource)),
            None => self.bound.as_ref().is_some_and(|bound| bound.excepts(resource)),
        };
        !is_excepted && self.pattern.matches(resource)
    }

    /// How the replaced binding groups locks for its counts (`count_by`). `None` for the default,
    /// which counts each client's locks in the whole service.
    #[must_use]
    pub fn grouping(&self) -> Option<Arc<dyn Grouping>> {
        let bound = self.bound.clone().filter(|it| !it.binding.current.count_by.is_service())?;
        Some(bound)
    }

    /// Whether the candidate would evaluate renewals. If nobody has specified that, it does if the
    /// policy reads how long a lock has been held.
    #[must_use]
    pub fn evaluates_renewals(&self) -> bool {
        self.on_renew.unwrap_or(self.needs.held)
    }

    /// Evaluates a current holder or waiter, and describes it if the policy would deny it, cap its
    /// TTL or fail on it. The verdict `shed` (refused for now, retry later) is ignored, because it
    /// does not apply to holders and waiters.
    ///
    /// Fails only if the node was too busy to run the policy.
    pub fn affects(&self, question: &Question) -> Result<Option<Affected>, Failure> {
        let Question { input, facts, needs_ttl_ms, .. } = question;
        let said = match self.policy.evaluate(input, facts, &self.settings) {
            Err(failure) if failure.kind == FailureKind::Busy => return Err(failure),
            // `settle` turns a cap into a denial if the TTL cannot be shortened to meet it.
            said => said.map(|said| settle(said.outcome, &input.request, *needs_ttl_ms)),
        };
        let ttl_ms = input.request.ttl_ms;
        let passes = |said: &PolicyOutcome| {
            said.verdict != Verdict::Deny && said.ttl_ms.is_none_or(|cap_ms| ttl_ms <= cap_ms)
        };
        if said.as_ref().is_ok_and(passes) {
            return Ok(None);
        }
        let cause = said.as_ref().err().and_then(Failure::cause);
        let said = said.as_ref().map_err(|failure| (&*failure.message, cause.as_deref()));
        Ok(Some(Affected::new(self.snapshot.recording.redaction.refused(input, said), ttl_ms)))
    }
}
