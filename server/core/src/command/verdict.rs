//! What the policies have said about a request, as its grant keeps it.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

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
