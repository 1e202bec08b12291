//! Asks the policies about one acquire, and writes their terms into its command.

use super::{Evaluator, Verdict};
use leasehold_convert::ApiError;
use leasehold_core::command::{Acquire, PolicyVerdict};
use leasehold_core::{Covers, Token};
use leasehold_node::{Call, Failure};
use leasehold_policy_host::{Chain, Occasion, Question, Ruling, Terms};
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::time::Instant;

/// Room for the full notes of six policies. A member that catches up gets 32 grants in one frame,
/// which those of a whole chain would overflow.
const ANNOTATED_BYTES_MAX: usize = 3_200;

impl Evaluator {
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
            // Otherwise a renewal could raise the TTL to one that a policy would have denied.
            terms.ttl_cap_ms.get_or_insert(evaluated_ttl_ms);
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
        // A kept place would undo a shortened wait.
        acquire.keep_place &= terms.wait_ms.is_none();
        Ok(terms)
    }

    /// What the verdict will be good for. Call it before the previous grant is read.
    fn covers(&self, chain: &Chain, acquire: &Acquire, occasion: Occasion) -> Covers {
        if !chain.varies() {
            return Covers::AnyGrant;
        }
        let reads_previous = chain.enforces_previous();
        if !reads_previous && !acquire.wait {
            return Covers::GrantNow;
        }
        let room = self.node.room_for(acquire);
        let is_blocked = !room.is_free && occasion != Occasion::Turn;
        if is_blocked {
            Covers::PlaceOnly
        } else if reads_previous {
            Covers::GrantAfter(room.last_token)
        } else {
            Covers::GrantNow
        }
    }

    /// Runs a chain, and times it if it has a policy.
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
            // No failure blocks a renewal, and a rule could deny it for the missing fact.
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

    /// No policy gets a lease below the shortest TTL.
    fn ttl_cap_ms(&self, terms: &Terms) -> Option<u64> {
        terms.ttl_cap_ms.map(|cap_ms| cap_ms.max(self.node.limits().ttl_min_ms))
    }

    /// For [`name_cause`]: who set the cap of a grant.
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

/// Leaves the notes out if they do not fit into the `room` that the grant has left.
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

/// Names the policy whose terms led to a refusal by the node.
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
