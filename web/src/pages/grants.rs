//! What the pages of locks, clients and the history share.

use super::prelude::*;
use api::{EndedHow, GrantRecord, Time};

/// What templates ask of a record.
pub(super) trait Grant {
    /// How it ended, and the tone of that word.
    fn outcome(&self) -> (&'static str, &'static str);

    fn held_ms(&self, now: &Time) -> u64;
}

impl Grant for GrantRecord<'_> {
    fn outcome(&self) -> (&'static str, &'static str) {
        outcome_of(self.how)
    }

    fn held_ms(&self, now: &Time) -> u64 {
        self.ended_at.unwrap_or(*now).0.saturating_sub(self.granted_at.0)
    }
}

/// The word for an ending, and its tone.
pub(super) fn outcome_of(how: Option<EndedHow>) -> (&'static str, &'static str) {
    match how {
        None => ("Held", "ok"),
        Some(EndedHow::Released) => ("Released", ""),
        Some(EndedHow::Cancelled) => ("Cancelled", ""),
        Some(EndedHow::PassedOn) => ("Never claimed", ""),
        Some(EndedHow::Expired) => ("Expired", "warn"),
        Some(EndedHow::Restored) => ("Ended by restore", "warn"),
        Some(EndedHow::Forced) => ("Force-released", "bad"),
        Some(EndedHow::Revoked) => ("Revoked", "bad"),
    }
}

/// A field of an export, as the API writes it; empty if it is absent.
pub(super) fn cell(value: impl serde::Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }
}
