//! Runs the policies for one acquire, and writes their *terms* into its command: a cap on the TTL,
//! a priority in the queue, and the verdicts that are stored with the grant.
//!
//! The command also gets an *approval*, which says for which grants the verdict holds, so that the
//! state machine can refuse to grant on an outdated verdict. A *chain* is the *bindings* (policies
//! with their settings) that match the lock, and a *question* is the input for their policies.

use super::{Evaluator, Verdict};
use leasehold_convert::ApiError;
use leasehold_core::command::{Acquire, PolicyVerdict};
use leasehold_core::{Covers, Token};
use leasehold_node::{Call, Failure};
use leasehold_policy_host::{Chain, Occasion, Question, Ruling, Terms};
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::time::Instant;

/// The most bytes of verdicts with notes that one grant stores, which is room for the full notes of
/// six policies. A member that catches up gets 32 grants in one message, and the notes of a whole
/// chain would exceed the size limit of that message.
const ANNOTATED_BYTES_MAX: usize = 3_200;

impl Evaluator {
    /// Runs the chain and, if it allows the acquire, writes the terms and the approval into
    /// `acquire`. The caller must apply a shortened wait from the returned terms.
    pub(crate) async fn terms(
        &self,
        call: Call,
        chain: Chain,
        question: Question,
        acquire: &mut Acquire,
    ) -> Verdict<Terms> {
        acquire.approval.covers = self.covers(&chain, acquire, question.occasion);
        let evaluated_ttl_ms = question.input.request.ttl_ms;
        let mut terms = self.run(call, chain, question).await?;
        if !terms.verdicts.is_empty() {
            // If no policy has set a cap, the evaluated TTL becomes the cap. Otherwise a renewal
            // could raise the TTL to one that a policy would have denied.
            terms.ttl_cap_ms.get_or_insert(evaluated_ttl_ms);
            // With a single verdict, there is no need to mark which policy has set the cap.
            let cap_by = terms.ttl_by.as_ref().filter(|_| terms.verdicts.len() > 1);
            let mut room = ANNOTATED_BYTES_MAX;
            let record = |ruling: Ruling| {
                let set_cap = Some(&ruling) == cap_by;
                let Ruling { policy: name, version, verdict, notes } = ruling;
                let plain = PolicyVerdict { name, version, verdict };
                let has_more = set_cap || !notes.is_empty();
                if has_more { annotate(plain, &notes, set_cap, &mut room) } else { plain }
            };
            acquire.policies = Some(terms.verdicts.drain(..).map(record).collect());
        }
        acquire.ttl_cap_ms = self.ttl_cap_ms(&terms);
        acquire.priority = terms.priority.unwrap_or(acquire.priority);
        // If a policy has shortened the wait, the request must leave the queue when that is over.
        // Otherwise the client could repeat the request and go on waiting in its place.
        acquire.keep_place &= terms.wait_ms.is_none();
        Ok(terms)
    }

    /// Which grants the chain's verdict will permit. That depends on whether the verdict can vary
    /// with the time, the load or the lock's previous grant.
    ///
    /// Call this before the previous grant is read. Otherwise a grant that is made between the two
    /// would be seen by neither the policy nor the state machine's check.
    fn covers(&self, chain: &Chain, acquire: &Acquire, occasion: Occasion) -> Covers {
        if !chain.varies() {
            return Covers::AnyGrant;
        }
        let reads_previous = chain.enforces_previous();
        if !reads_previous && !acquire.wait {
            return Covers::GrantNow;
        }
        let room = self.node.room_for(acquire);
        // At a waiter's turn, the lock looks taken only because it is being kept for that waiter.
        let is_blocked = !room.is_free && occasion != Occasion::Turn;
        if is_blocked {
            Covers::PlaceOnly
        } else if reads_previous {
            Covers::GrantAfter(room.last_token)
        } else {
            Covers::GrantNow
        }
    }

    /// Runs a chain's policies, after reading the lock's previous grant if one of them needs it.
    /// The time that they take is recorded in the statistics.
    pub(crate) async fn run(
        &self,
        call: Call,
        chain: Chain,
        mut question: Question,
    ) -> Verdict<Terms> {
        if chain.needs_previous()
            && let Err(failure) = Box::pin(self.add_previous(&mut question)).await
            && chain.enforces_previous()
        {
            if question.input.request.operation == PolicyOperation::Acquire {
                return Err(leasehold_convert::problem::of(failure).into());
            }
            // The previous grant could not be read, and a rule might deny the renewal for lack of
            // it. No failure may block a renewal, so allow it unevaluated.
            self.renewals_unevaluated.inc();
            return Ok(Terms::default());
        }
        let has_policies = !chain.is_empty();
        let began = Instant::now();
        let verdict = match chain.is_large() {
            true => Box::pin(self.policies.evaluate_large(call.team, chain, question)).await,
            false => chain.evaluate(question, began),
        };
        if has_policies {
            self.statistics.evaluated(began.elapsed());
        }
        verdict
    }

    /// The policies' TTL cap, raised to the service's shortest TTL if it is below that.
    fn ttl_cap_ms(&self, terms: &Terms) -> Option<u64> {
        terms.ttl_cap_ms.map(|cap_ms| cap_ms.max(self.node.limits().ttl_min_ms))
    }

    /// Terms that say only which policy set the TTL cap of this grant, for [`name_cause`].
    pub(crate) fn terms_of(&self, token: Token) -> Terms {
        let grant = self.node.live_grant(token);
        let by = grant.as_ref().and_then(|grant| PolicyVerdict::of_cap(grant.policies.as_deref()?));
        let ttl_by = by.cloned().map(|PolicyVerdict { name, version, verdict }| Ruling {
            policy: name,
            version,
            verdict,
            notes: Vec::new(),
        });
        Terms { ttl_by, ..Terms::default() }
    }
}

/// An acquire without the terms of an earlier evaluation.
pub(crate) fn as_asked(acquire: Acquire) -> Acquire {
    Acquire {
        priority: 0,
        ttl_cap_ms: None,
        policies: None,
        approval: Default::default(),
        ..acquire
    }
}

/// Adds to a verdict its policy's notes, and whether that policy set the TTL cap. The notes are
/// left out if they do not fit into the `room` that the grant has left.
fn annotate(
    plain: PolicyVerdict,
    notes: &[String],
    set_cap: bool,
    room: &mut usize,
) -> PolicyVerdict {
    let noted = plain.clone().annotated(notes, set_cap);
    if noted.verdict.len() > *room {
        return plain.annotated(&[], set_cap);
    }
    *room -= noted.verdict.len();
    noted
}

pub(crate) fn error(failure: Failure, terms: &Terms) -> ApiError {
    let mut error = ApiError::from(failure);
    name_cause(&mut error.problem, terms);
    error
}

/// Adds to a refusal by the node which policy caused it, by capping the TTL or shortening the wait.
pub(crate) fn name_cause(problem: &mut Problem<'static>, terms: &Terms) {
    let cause = match problem.code {
        Code::PolicyDenied => terms.ttl_by.as_ref(),
        Code::Held | Code::WaitTimeout => terms.wait_by.as_ref(),
        _ => None,
    };
    let Some(Ruling { policy, version, .. }) = cause else { return };
    let term = match terms.wait_ms.filter(|_| problem.code != Code::PolicyDenied) {
        Some(wait_ms) if terms.waited_ms > 0 => {
            format!("ended the wait after {} ms in all", terms.waited_ms + wait_ms)
        }
        Some(wait_ms) => format!("shortened the wait to {wait_ms} ms"),
        None => "set that limit".to_owned(),
    };
    problem.detail = format!("{}; policy {policy} version {version} {term}", problem.detail).into();
    problem.policy = Some(policy.to_string().into());
    problem.version = Some(version.to_string().into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_chain_keeps_its_first_notes_and_who_set_the_cap() {
        let notes = vec!["n".repeat(64); 8];
        let mut room = ANNOTATED_BYTES_MAX;
        let record = |number: u32| {
            let name = number.to_string().into();
            let plain = PolicyVerdict { name, version: "1".into(), verdict: "adjust".into() };
            annotate(plain, &notes, number == 24, &mut room)
        };
        let verdicts: Vec<_> = (1..=24).map(record).collect();
        assert_eq!(verdicts.iter().flat_map(PolicyVerdict::notes).count(), 6 * notes.len());
        assert_eq!(PolicyVerdict::of_cap(&verdicts).map(|it| &*it.name), Some("24"));
    }
}
