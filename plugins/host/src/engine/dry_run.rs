//! Runs a policy outside any real request: to check the settings of a new binding, and to test it
//! on a made-up request. A *binding* applies a policy, with settings, to some locks, and each
//! change of it makes a new *revision*.
//!
//! These calls are not recorded, do not appear in the metrics of evaluations, and cannot get a
//! binding quarantined (not run for a while because it uses too much CPU time). The methods that
//! run a policy block the thread.

use super::Policies;
use crate::catalog::prepare;
use crate::refusal::{Refusal, invalid_policy, quoted, refused_settings, unavailable};
use crate::sandbox::{Failure, FailureKind, Needs, Policy, Prepared};
use leasehold_wire::api::{
    Binding, BindingMatches, BindingMode, BindingRevision, Code, PolicyInput, PolicyTested,
    Problem, Settings, TestPolicy, Time,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Policies {
    /// How long a test or a new binding waits for a version that is still compiling.
    pub const COMPILE_WAIT: Duration = Duration::from_secs(3);

    /// Whether the policy must check the settings of a new revision.
    ///
    /// An operator must be able to stop enforcing a binding even while its policy is broken. So
    /// switching a binding off needs no check. Nor does shadow mode, in which verdicts are only
    /// counted, if some binding already runs the same version with the same settings. If the new
    /// revision skips renewals, that binding must skip them too, because some settings work only at
    /// a renewal.
    #[must_use]
    pub fn must_check(&self, new: &BindingRevision) -> bool {
        let running = self.catalog().bindings().any(|Binding { current: old, .. }| {
            old.mode != BindingMode::Off
                && (new.on_renew || !old.on_renew)
                && (&old.policy, old.version, &old.settings)
                    == (&new.policy, new.version, &new.settings)
        });
        let steps_back =
            new.mode == BindingMode::Off || (new.mode == BindingMode::Shadow && running);
        !steps_back
    }

    /// Waits until the first attempt to compile a stored version has ended, without blocking the
    /// thread.
    pub async fn version_compiled(&self, name: &str, version: u64) {
        if let Ok(module) = self.snapshot().module(name, version) {
            module.compiled().await;
        }
    }

    /// Lets the policy check the settings of a new revision. Fails at once if the stored version is
    /// still compiling, so await [`Self::version_compiled`] first.
    pub fn check_settings(&self, new: &BindingRevision) -> Result<(), Refusal> {
        if !self.must_check(new) {
            return Ok(());
        }
        let (_, _, needs) =
            self.checked(&new.policy, new.version, &new.settings, Duration::ZERO)?;
        check_renewals(&new.policy, new.version, needs, new.on_renew)
    }

    /// Counts the recorded requests, held locks and waiters that a binding matches, or returns
    /// `None` for an unknown binding. `held` gets a filter for resource names, and must return the
    /// numbers of held locks and of waiters that pass it.
    pub fn matches(
        &self,
        name: &str,
        held: impl FnOnce(&dyn Fn(&str) -> bool) -> [usize; 2],
    ) -> Option<BindingMatches> {
        let snapshot = self.snapshot();
        let bound = snapshot.catalog.bound().find(|bound| bound.binding.name == name)?;
        let matches = |resource: &str| bound.matches(resource);
        let [locks, waiters] = held(&matches).map(|count| count as u64);
        Some(BindingMatches { requests: snapshot.recording.count(matches) as u64, locks, waiters })
    }

    /// Evaluates one made-up request with a version of a policy.
    pub fn test(
        &self,
        name: &str,
        version: u64,
        test: TestPolicy,
    ) -> Result<PolicyTested, Refusal> {
        let (policy, settings, _) =
            self.checked(name, version, &test.settings, Self::COMPILE_WAIT)?;
        let facts = test.facts.unwrap_or_default();
        let input = PolicyInput::new(test.request, test.load);
        let started = Instant::now();
        let result = policy.evaluate(&input, &facts, &settings);
        Ok(PolicyTested {
            at: Some(Time(input.request.received_ms)),
            took_us: started.elapsed().as_micros() as u64,
            fuel: result.as_ref().map_or(0, |answer| answer.fuel),
            failure: result.as_ref().err().map(ToString::to_string),
            outcome: result.ok().map(|answer| answer.outcome),
        })
    }

    /// Gets the compiled code of a version, waiting up to `timeout`, and lets the policy check
    /// `settings`. Returns the code, the prepared settings, and the optional inputs that the policy
    /// needs with them.
    pub(super) fn checked(
        &self,
        name: &str,
        version: u64,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<(Arc<Policy>, Prepared, Needs), Refusal> {
        let settings = prepare(settings)?;
        let snapshot = self.snapshot();
        // `offered` finds a built-in policy that the cluster has not stored, which must be compiled
        // here.
        let compiled = match snapshot.catalog.offered(name, Some(version)) {
            Some((_, file)) => self
                .load(file)
                .map_err(|why| format!("this node could not compile the policy: {why}")),
            None => {
                let module = snapshot.module(name, version)?;
                module.wait(timeout).cloned().ok_or_else(|| module.why_not_ready())
            }
        };
        let title = format!("version {version} of the policy `{name}`");
        let accepted = match compiled {
            Ok(policy) => accept(&policy, &settings, &title).map(|needs| (policy, settings, needs)),
            Err(why) => Err(unavailable(format!("{title} cannot be evaluated: {why}"))),
        };
        accepted.map_err(|mut refusal| {
            // The cluster may have stored an older edition of a built-in policy, which refuses
            // settings that this release's edition accepts in `policy test`. Say how to update.
            if refusal.code == Code::InvalidPolicy
                && let Ok(policy) = snapshot.catalog.policy(name)
                && let Some(advice) = leasehold_builtin_policies::update_of(&policy, version)
            {
                refusal.detail = format!("{}; {advice}", refusal.detail).into();
            }
            attributed(refusal, name, version)
        })
    }
}

/// Refuses settings that read how long a lock has been held, unless the binding evaluates renewals.
/// Only a renewal has that input, so a limit on the hold time would silently do nothing.
pub(super) fn check_renewals(
    policy: &str,
    version: u64,
    needs: Needs,
    on_renew: bool,
) -> Result<(), Refusal> {
    if on_renew || !needs.held {
        return Ok(());
    }
    let mut refusal = invalid_policy(format!(
        "with these settings, the policy `{policy}` checks how long a lock has been held, which \
         is only known at a renewal: bind the policy with --on-renew (`on_renew`)"
    ));
    refusal.reason = Some(Problem::NEEDS_ON_RENEW.into());
    Err(attributed(refusal, policy, version))
}

/// Calls the policy's `check` and `prepare` functions. `title` names the policy in an error.
fn accept(policy: &Policy, settings: &Prepared, title: &str) -> Result<Needs, Refusal> {
    let failed = |verb: &str, failure: Failure| match failure.kind {
        FailureKind::Busy => unavailable(format!("{title} cannot be evaluated: {failure}")),
        _ => invalid_policy(format!("{title} failed to {verb} the settings: {failure}")),
    };
    let problems = policy.check(settings).map_err(|failure| failed("check", failure))?;
    if !problems.is_empty() {
        let lines: Vec<_> =
            problems.iter().map(|(key, message)| format!("{}: {message}", quoted(key))).collect();
        let detail = format!("{title} refuses the settings: {}", lines.join("; "));
        return Err(refused_settings(detail, &problems));
    }
    policy.needs(settings).map_err(|failure| failed("prepare", failure))
}

/// Adds the policy's name and version to an error.
fn attributed(mut refusal: Refusal, policy: &str, version: u64) -> Refusal {
    refusal.policy = Some(policy.to_owned().into());
    refusal.version = Some(version.to_string().into());
    refusal
}
