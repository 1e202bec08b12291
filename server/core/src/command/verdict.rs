//! The verdicts of the policies on a request, in the form in which its grant stores them.
//!
//! A *policy* is an operator's rule, which the leader evaluates on a request. Its *verdict* may set
//! a *cap*, the longest TTL that the grant may have.

use super::client::{Acquire, Basis};
use crate::approval::Approval;
use crate::ids::TicketId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Grants the lock to a ticket (a place in the lock's queue) whose turn has come, and which the
/// policies have now evaluated again. The TTL, the cap and the verdicts of that evaluation replace
/// those from the request's arrival.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Approve {
    /// The ticket.
    pub ticket: TicketId,
    /// The Raft term in which the leader decided this. In any other term, the command has no
    /// effect.
    pub term: u64,
    /// What the policies saw in the new evaluation, such as which of them applied to the lock. If
    /// that has changed again, nothing is granted.
    pub approval: Approval,
    /// The new TTL of the ticket's lease, if that is a *single* lease, which the acquire has opened
    /// for this one grant.
    pub ttl_ms: Option<u64>,
    /// The longest TTL that the policies allow.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the new evaluation.
    pub policies: Option<Arc<[PolicyVerdict]>>,
}

impl Approve {
    /// Builds the command from the ticket's request, after the policies have evaluated it again.
    /// The TTL of a single lease is shortened to the new cap.
    #[must_use]
    pub fn new(ticket: TicketId, term: u64, request: &Acquire) -> Self {
        let Acquire { basis, approval, ttl_cap_ms, .. } = *request;
        let ttl_ms = match basis {
            Basis::Single { ttl_ms, .. } => Some(ttl_ms.min(ttl_cap_ms.unwrap_or(ttl_ms))),
            Basis::Explicit { .. } => None,
        };
        Self { ticket, term, approval, ttl_ms, ttl_cap_ms, policies: request.policies.clone() }
    }
}

/// One policy's verdict on a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PolicyVerdict {
    /// The policy's name.
    pub name: Arc<str>,
    /// The policy's version.
    pub version: Arc<str>,
    /// The verdict's word, such as `allow` or `adjust`. From command version 4 on, further lines
    /// may follow with the policy's notes: see [`Self::annotated`].
    pub verdict: Arc<str>,
}

impl PolicyVerdict {
    /// The line in `verdict` that marks the policy which set the TTL cap. It cannot be taken for a
    /// note, because notes contain no control characters.
    const SET_CAP: &str = "\t";
    const NOTES_BYTES_MAX: usize = 512;

    /// Adds the policy's notes, as many as fit, and a mark if this policy set the TTL cap.
    ///
    /// Both are appended to `verdict` as further lines. A new field would have changed the stored
    /// format of grants and of their history.
    #[must_use]
    pub fn annotated(self, notes: &[String], set_cap: bool) -> Self {
        if notes.is_empty() && !set_cap {
            return self;
        }
        let mut bytes = 0;
        let notes = notes.iter().map(String::as_str).take_while(|note| {
            bytes += note.len();
            bytes <= Self::NOTES_BYTES_MAX
        });
        let lines = [self.word()].into_iter().chain(set_cap.then_some(Self::SET_CAP)).chain(notes);
        Self { verdict: lines.collect::<Vec<_>>().join("\n").into(), ..self }
    }

    /// The verdict's word, such as `allow` or `adjust`, without the notes.
    #[must_use]
    pub fn word(&self) -> &str {
        self.verdict.lines().next().unwrap_or_default()
    }

    /// The notes that the policy has left for operators.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.verdict.lines().skip(1).filter(|line| *line != Self::SET_CAP)
    }

    /// The verdict of the policy that is responsible for a grant's TTL cap.
    ///
    /// That is the verdict that is marked as having set the cap, or else the first `adjust`. If no
    /// policy has set a cap, the cap is the requested TTL. All policies have evaluated that TTL, so
    /// the first verdict is returned.
    #[must_use]
    pub fn of_cap(verdicts: &[Self]) -> Option<&Self> {
        let marked = verdicts.iter().find(|one| one.verdict.lines().any(|it| it == Self::SET_CAP));
        marked.or_else(|| verdicts.iter().find(|one| one.word() == "adjust")).or(verdicts.first())
    }
}
