//! What the pages of locks, clients and the history share.

use super::period::Period;
use super::prelude::*;
use api::{EndedHow, GrantRecord, JournalEntry, Page, Time};

/// The most that one page of the API has.
const RESERVED_READ: usize = 1_000;
/// The metadata that marks an election.
const ELECTION: (&str, &str) = ("leasehold.election", "true");

/// What templates ask of a record.
pub(super) trait Grant {
    /// How it ended, and the tone of that word.
    fn outcome(&self) -> (&'static str, &'static str);

    fn held_ms(&self, now: &Time) -> u64;

    fn waited_ms(&self) -> u64;

    /// Whether its holder was an elected leader, and its wait that of a standby.
    fn is_elected(&self) -> bool;
}

impl Grant for GrantRecord<'_> {
    fn outcome(&self) -> (&'static str, &'static str) {
        outcome_of(self.how)
    }

    fn held_ms(&self, now: &Time) -> u64 {
        self.ended_at.unwrap_or(*now).0.saturating_sub(self.granted_at.0)
    }

    fn waited_ms(&self) -> u64 {
        self.granted_at.0.saturating_sub(self.asked_at.0)
    }

    fn is_elected(&self) -> bool {
        let mut pairs = self.metadata.iter().flat_map(|metadata| &metadata.0);
        pairs.any(|(key, value)| (key.as_ref(), value.as_ref()) == ELECTION)
    }
}

/// The newest grants of a period.
#[derive(Default)]
pub(super) struct Grants<'a> {
    pub(super) items: Vec<GrantRecord<'a>>,
    pub(super) has_more: bool,
    /// The history no longer has every grant of the period.
    pub(super) is_thinned: bool,
}

impl Grants<'_> {
    /// Those that match the page's fields `names`.
    pub(super) async fn read(
        cx: &Context<'_>,
        names: &[&str],
        period: Period,
        limit: usize,
    ) -> Block<Self> {
        let (from, to) = period.times(cx.now);
        // The leader's clock may be ahead of this node's.
        let to = Some(to).filter(|to| *to < cx.now);
        let named = cx.get("/v1/grants").copy_fields(names);
        let timed = named.clone().query("from", from).query("to", cell(to));
        let mut page: Block<Page<'_, GrantRecord<'_>>> = timed.query("limit", limit).send().await;
        let is_thinned = page.as_ref().is_err_and(Failure::is_forgotten);
        if is_thinned {
            // A search without that time finds what a domain's reserve has kept.
            let older = named.clone().query("to", cell(to));
            page = older.query("limit", limit).send().await;
        }
        if page.as_ref().is_err_and(Failure::is_forgotten) {
            page = named.query("limit", RESERVED_READ).send().await;
        }
        let Page { mut items, next_cursor, .. } = page?;
        let is_earlier = |it: &GrantRecord<'_>| it.ended_at.is_some_and(|end| end < from);
        let goes_on = next_cursor.is_some() && !items.iter().any(is_earlier);
        items.retain(|it| !is_earlier(it) && to.is_none_or(|to| it.granted_at <= to));
        let has_more = goes_on || items.len() > limit;
        items.truncate(limit);
        Ok(Self { items, has_more, is_thinned })
    }
}

/// The client that caused most of a grant's wait, if these entries have that wait.
pub(super) fn behind(grant: &GrantRecord<'_>, entries: &[JournalEntry]) -> Option<String> {
    let is_its_wait =
        |it: &&JournalEntry| it.kind == api::JournalKind::Wait && it.token == Some(grant.token);
    entries.iter().find(is_its_wait)?.behind.clone()
}

/// The word for an ending, and its tone.
pub(super) fn outcome_of(how: Option<EndedHow>) -> (&'static str, &'static str) {
    match how {
        None => ("Held", "ok"),
        Some(EndedHow::Released) => ("Released", "info"),
        Some(EndedHow::Cancelled) => ("Cancelled", "info"),
        Some(EndedHow::PassedOn) => ("Never claimed", "info"),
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
