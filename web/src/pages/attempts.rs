//! Lists the attempts of a client to acquire locks, or the attempts of all clients at one lock. The
//! list fills the page `job`, and a section of a client's page.
//!
//! No single source has all attempts. Those that were granted come from the history of grants.
//! Those that were refused, timed out or gave up come from the journal, the week of notable events
//! that every node keeps. This file merges the two lists, and shortens each *burst*: a quick series
//! of similar refusals, such as a retry loop causes.

use super::entries::{EntryText, REFUSALS, giving_up, has_code};
use super::grants::{Grant, Grants, behind};
use super::period::Period;
use super::prelude::*;
use api::journal::JournalOperation;
use api::{Code, GrantRecord, Journal, JournalEntry, JournalKind, Time};
use std::cmp::Reverse;

/// The fields of the query that select the attempts.
const NAMES: [&str; 2] = ["resource", "client_id"];
/// The most rows on the page `job`. A client's page shows fewer.
const ROWS: usize = 100;
/// The page and the journal read their clocks at different moments. Without this margin, a page for
/// the last week could warn that the journal begins too late.
const CLOCKS_APART_MS: u64 = 60_000;

/// Similar refusals that follow each other within this time form a burst. The runs of a scheduled
/// job are normally further apart, so each keeps its own row.
const BURST_MS: u64 = 30_000;
/// The most rows that a burst gets. The last of them counts all older refusals of the burst.
const BURST_ROWS: usize = 4;

/// One attempt to acquire a lock, or several that were refused for the same reason.
pub(super) struct Attempt {
    /// Identifies the row across refreshes of the page.
    pub(super) key: String,
    pub(super) asked_at: Time,
    pub(super) resource: Option<String>,
    pub(super) client_id: Option<String>,
    pub(super) waited_ms: u64,
    /// The client that held the lock while this attempt waited or was refused.
    pub(super) behind: Option<String>,
    /// Whether `behind` is merely the client that held the lock when the attempt ended, and need
    /// not have caused the wait. Otherwise it is the client that held the lock for most of the
    /// wait.
    pub(super) is_last_holder: bool,
    /// The token and the hold time in milliseconds, if the lock was granted.
    pub(super) grant: Option<(u64, u64)>,
    pub(super) outcome: &'static str,
    /// The CSS class that colours `outcome`.
    pub(super) tone: &'static str,
    /// The explanation of the outcome, such as the message of a policy. It may be empty.
    pub(super) words: String,
    /// The policy binding that refused the attempt.
    pub(super) binding: Option<String>,
    /// How many attempts this row stands for.
    pub(super) count: u64,
}

pub(super) struct Attempts {
    /// Newest first.
    pub(super) rows: Vec<Attempt>,
    pub(super) has_more: bool,
    /// The errors of reading the history or the journal. The attempts from that source are missing.
    pub(super) failures: Vec<Failure>,
    /// Why the journal may lack some attempts, as a clause that follows "because".
    pub(super) incomplete: Option<String>,
}

#[derive(Template)]
#[template(path = "locks/attempts.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    name: &'a str,
    period: Period,
    attempts: Attempts,
}

/// The page `job`, which lists the attempts of the client or at the lock that the query names.
/// Unlike the page `jobs`, it has the refused attempts too.
pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("client_id").or_else(|_| cx.required("resource"))?;
    let period = Period::read(cx, Journal::KEPT_MS)?;
    cx.page(Page { cx, name, period, attempts: read(cx, period, ROWS).await })
}

/// Reads the newest attempts that match the `resource` and the `client_id` of the page's query.
pub(super) async fn read(cx: &Context<'_>, period: Period, limit: usize) -> Attempts {
    let journal = period.get(cx, "/v1/journal").copy_fields(&NAMES).query("limit", ROWS);
    let (grants, journal) = join!(
        Grants::read(cx, &NAMES, period, limit),
        journal.query("kind", format!("wait,{REFUSALS}")).send::<Journal>()
    );
    let failures = [grants.as_ref().err(), journal.as_ref().err()];
    let failures = failures.into_iter().flatten().cloned().collect();
    let incomplete = journal.as_ref().ok().and_then(|it| why_incomplete(cx, period, it));
    let entries = journal.map(|journal| journal.merged().entries).unwrap_or_default();
    let Grants { items: grants, mut has_more, .. } = grants.unwrap_or_default();

    let mut rows: Vec<_> =
        grants.iter().map(|grant| Attempt::of_grant(cx, grant, &entries)).collect();
    rows.extend(entries.iter().filter(|entry| is_refused_attempt(entry)).map(Attempt::of_entry));
    rows.sort_by_key(|row| Reverse(row.asked_at));
    let mut rows = fold_bursts(rows);
    let named = entries.iter().filter(|entry| !entry.others).count();
    has_more |= rows.len() > limit || named >= ROWS;
    rows.truncate(limit);
    Attempts { rows, has_more, failures, incomplete }
}

/// Whether the entry is about an acquire that got no grant. An entry with `others` is left out,
/// because it only counts events that have no entry of their own.
fn is_refused_attempt(entry: &JournalEntry) -> bool {
    let is_refused_acquire = match entry.operation {
        Some(operation) => operation == JournalOperation::Acquire,
        // Entries about waits have no operation, nor have the refusals that release 0.7.0 has
        // stored. They count as refused acquires, with two exceptions: a `Wait` ended in a grant,
        // and `GrantEnded` is the answer to a late renewal or release.
        None => entry.kind != JournalKind::Wait && !has_code(entry, Code::GrantEnded),
    };
    is_refused_acquire && !entry.others
}

fn why_incomplete(cx: &Context<'_>, period: Period, journal: &Journal) -> Option<String> {
    let (from, _) = period.times(cx.now);
    if journal.capped {
        Some("a flood was counted without its names".to_owned())
    } else if !journal.missing_nodes.is_empty() || !journal.gaps.is_empty() {
        Some("some statistics of this period are missing".to_owned())
    } else if journal.kept_since.0 > from.0.saturating_add(CLOCKS_APART_MS) {
        let start = format::when(cx.zone.local(journal.kept_since), cx.zone.local(cx.now));
        Some(format!("the journal begins at {start}"))
    } else {
        None
    }
}

/// Keeps the newest few refusals of each burst, and replaces the others with one row that counts
/// them.
fn fold_bursts(newest_first: Vec<Attempt>) -> Vec<Attempt> {
    let mut rows: Vec<Attempt> = Vec::new();
    let mut in_burst = 0;
    for row in newest_first {
        let newer = rows.last_mut().filter(|newer| newer.is_in_burst_with(&row));
        in_burst = if newer.is_some() { in_burst + 1 } else { 1 };
        match newer {
            Some(rest) if in_burst > BURST_ROWS => rest.absorb(&row),
            _ => rows.push(row),
        }
    }
    rows
}

impl Attempt {
    fn is_in_burst_with(&self, older: &Self) -> bool {
        let is_at_once = |it: &Self| it.grant.is_none() && it.waited_ms == 0;
        let is_alike = (self.outcome, &self.words, &self.binding)
            == (older.outcome, &older.words, &older.binding);
        let is_close = self.asked_at.0.saturating_sub(older.asked_at.0) < BURST_MS;
        is_at_once(self) && is_at_once(older) && is_alike && is_close
    }

    /// Adds an older refusal to this row. The row keeps only the names that both share.
    fn absorb(&mut self, older: &Self) {
        self.asked_at = older.asked_at;
        self.count += older.count;
        self.resource.take_if(|name| older.resource.as_ref() != Some(name));
        self.client_id.take_if(|name| older.client_id.as_ref() != Some(name));
        self.behind.take_if(|name| older.behind.as_ref() != Some(name));
    }

    fn of_grant(cx: &Context<'_>, grant: &GrantRecord<'_>, entries: &[JournalEntry]) -> Self {
        let (outcome, tone) = grant.outcome();
        let reason = grant.ended_by.as_ref().map(|it| it.reason.to_string());
        let exit_code = grant.exit_code.filter(|it| *it != 0).map(|it| format!("Exit code {it}"));
        Self {
            key: grant.token.to_string(),
            asked_at: grant.asked_at,
            resource: Some(grant.resource.to_string()),
            client_id: Some(grant.client_id.to_string()),
            waited_ms: grant.waited_ms(),
            behind: behind(grant, entries),
            is_last_holder: false,
            grant: Some((grant.token, grant.held_ms(&cx.now))),
            outcome,
            tone,
            words: reason.or(exit_code).unwrap_or_default(),
            binding: None,
            count: 1,
        }
    }

    fn of_entry(entry: &JournalEntry) -> Self {
        let (outcome, tone) = entry.title();
        let reason = entry.reason.as_deref().unwrap_or_default();
        let words = match entry.kind {
            JournalKind::GaveUp => giving_up(reason).to_owned(),
            JournalKind::Timeout => String::new(),
            _ => entry.words().map_or_else(|| entry.summary(), str::to_owned),
        };
        let waited_ms = entry.waited_ms.unwrap_or_default();
        Self {
            key: entry.key(),
            asked_at: Time(entry.at.0.saturating_sub(waited_ms)),
            resource: entry.resource.clone(),
            client_id: entry.client_id.clone(),
            waited_ms,
            behind: entry.behind.clone(),
            is_last_holder: entry.kind != JournalKind::GaveUp,
            grant: None,
            outcome,
            tone,
            words,
            binding: entry.binding.clone(),
            count: entry.count,
        }
    }
}
