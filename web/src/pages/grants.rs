//! Reads and describes the records of grants in the history, for the pages of locks, clients and
//! the history itself.
//!
//! The history drops old grants. If a domain has settings of its own, its newest grants are kept
//! longer, in the history's *reserve*. A *tone* is the CSS class that gives a word its colour:
//! `ok`, `info`, `warn`, `bad` or none.

use super::period::Period;
use super::prelude::*;
use api::{EndedHow, GrantRecord, JournalEntry, Page, Time, WorkOutcome};

/// How many grants are read if even the end of the period is older than the history. The search
/// then names no time, and the period may lie far down its list. This is the largest page that the
/// API returns.
const RESERVED_READ: usize = 1_000;
/// The metadata that marks a lock with which an application elects its own leader.
const ELECTION: (&str, &str) = ("leasehold.election", "true");

/// What templates need to know about the record of a grant.
pub(super) trait Grant {
    /// The label for how the grant ended, and the tone of that label.
    fn outcome(&self) -> (&'static str, &'static str);

    fn held_ms(&self, now: &Time) -> u64;

    fn waited_ms(&self) -> u64;

    /// Whether the holder was the elected leader of an application. Its wait was then that of a
    /// standby, which is long by design.
    fn is_elected(&self) -> bool;
}

impl Grant for GrantRecord<'_> {
    fn outcome(&self) -> (&'static str, &'static str) {
        match self.how {
            None => ("Held", "ok"),
            Some(EndedHow::Released) => match self.outcome {
                None => ("Released", "info"),
                Some(WorkOutcome::Succeeded) => ("Succeeded", "ok"),
                Some(WorkOutcome::Failed) => ("Failed", "bad"),
            },
            Some(EndedHow::Cancelled) => ("Cancelled", "info"),
            Some(EndedHow::PassedOn) => ("Never claimed", "info"),
            Some(EndedHow::Expired) => ("Expired", "warn"),
            Some(EndedHow::Restored) => ("Ended by restore", "warn"),
            Some(EndedHow::Forced) => ("Force-released", "bad"),
            Some(EndedHow::Revoked) => ("Revoked", "bad"),
        }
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
    /// Whether the history has dropped grants that may belong to the period.
    pub(super) is_thinned: bool,
}

impl Grants<'_> {
    /// Reads the newest `limit` grants of the period that match the fields `names` of the page's
    /// query.
    ///
    /// The API refuses a search for a time that the history has already dropped. The search is then
    /// repeated without its start, and if need be without its end, to find what is still kept. The
    /// result is cut to the period here.
    pub(super) async fn read(
        cx: &Context<'_>,
        names: &[&str],
        period: Period,
        limit: usize,
    ) -> Block<Self> {
        let (from, to) = period.times(cx.now);
        // A period that lasts until now is sent without an end. The leader's clock may be ahead of
        // this node's, and an end would then hide the newest grants.
        let to = Some(to).filter(|to| *to < cx.now);
        let named = cx.get("/v1/grants").copy_fields(names);
        let timed = named.clone().query("from", from).query("to", cell(to));
        let mut page: Block<Page<'_, GrantRecord<'_>>> = timed.query("limit", limit).send().await;
        let is_thinned = page.as_ref().is_err_and(Failure::is_forgotten);
        if is_thinned {
            // A search without a start also finds the grants in the reserve.
            let older = named.clone().query("to", cell(to));
            page = older.query("limit", limit).send().await;
        }
        if page.as_ref().is_err_and(Failure::is_forgotten) {
            page = named.query("limit", RESERVED_READ).send().await;
        }
        let Page { mut items, next_cursor, .. } = page?;
        let is_earlier = |it: &GrantRecord<'_>| it.ended_at.is_some_and(|end| end < from);
        // Ended grants are listed newest first. Once the list has reached a grant from before the
        // period, its further pages are taken to have nothing of the period.
        let goes_on = next_cursor.is_some() && !items.iter().any(is_earlier);
        items.retain(|it| !is_earlier(it) && to.is_none_or(|to| it.granted_at <= to));
        let has_more = goes_on || items.len() > limit;
        items.truncate(limit);
        Ok(Self { items, has_more, is_thinned })
    }
}

/// The client that held the lock for most of the time that this grant waited, if these entries of
/// the journal include that wait.
pub(super) fn behind(grant: &GrantRecord<'_>, entries: &[JournalEntry]) -> Option<String> {
    let is_its_wait =
        |it: &&JournalEntry| it.kind == api::JournalKind::Wait && it.token == Some(grant.token);
    entries.iter().find(is_its_wait)?.behind.clone()
}

/// Writes a value as the API would, without quotes, for an export or a query. `None` becomes an
/// empty string.
pub(super) fn cell(value: impl serde::Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }
}
