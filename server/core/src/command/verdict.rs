//! What the policies have said about a request, as its grant keeps it.

use super::client::{Acquire, Basis};
use crate::approval::Approval;
use crate::ids::TicketId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Grants to a called ticket, on the terms that its policies have set at its turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Approve {
    /// The ticket.
    pub ticket: TicketId,
    /// The term of the decision.
    pub term: u64,
    /// What the policies have seen.
    pub approval: Approval,
    /// The TTL of its lease, if that is a single one.
    pub ttl_ms: Option<u64>,
    /// The longest TTL that the policies allow.
    pub ttl_cap_ms: Option<u64>,
    /// Their verdicts.
    pub policies: Option<Arc<[PolicyVerdict]>>,
}

impl Approve {
    /// Takes the terms from the ticket's request, which has been evaluated again.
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
    /// `allow`, `adjust`, ... From command version 4 on, lines may follow: see [`Self::annotated`].
    pub verdict: Arc<str>,
}

impl PolicyVerdict {
    /// No note has a control character.
    const SET_CAP: &str = "\t";
    const NOTES_BYTES_MAX: usize = 512;

    /// Adds the notes that fit, and whether this policy set the TTL cap. They share the stored field
    /// of the verdict, so grants and their history keep their format.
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

    /// `allow`, `adjust`, ...
    #[must_use]
    pub fn word(&self) -> &str {
        self.verdict.lines().next().unwrap_or_default()
    }

    /// What the policy noted for operators.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.verdict.lines().skip(1).filter(|line| *line != Self::SET_CAP)
    }

    /// The policy that set a grant's TTL cap. If none named one, all have evaluated that TTL.
    #[must_use]
    pub fn of_cap(verdicts: &[Self]) -> Option<&Self> {
        let marked = verdicts.iter().find(|one| one.verdict.lines().any(|it| it == Self::SET_CAP));
        marked.or_else(|| verdicts.iter().find(|one| one.word() == "adjust")).or(verdicts.first())
    }
}
