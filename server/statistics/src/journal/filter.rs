//! Finds the journal entries that a reader asks for, and leaves out those that it may not see.
//!
//! A reader's *scope* is the set of locks that its credential covers, and a *team* is the callers
//! that share a limited scope. The journal stores its entries in rows of a minute, a quarter of an
//! hour and two hours. The longer rows are fewer to read, but keep fewer names. Events whose names
//! were dropped are only counted, in entries with `Names::Counted`.

use super::entry::{Entry, Event, Names, OUT_OF_SCOPE};
use super::period::{Ahead, Grid};
use super::row::Row;
use super::store::View;
use super::tier::Tier;
use leasehold_core::search::lower_case;
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_node::JournalFault;
use leasehold_wire::api::JournalKind;
use memchr::memmem;
use std::sync::Arc;

/// The concerns that every team sees. They affect the locks of all teams, and contain no team's
/// names.
pub(crate) const CONCERN_ALL: [&str; 4] =
    ["no_leader", "storage_full", "on_hold", "members_unreachable"];
/// The concerns that a team sees if they name one of its locks.
pub(crate) const CONCERN_OWNER: [&str; 8] = [
    "old_waiter",
    "grants_lost",
    "policy_denies",
    "always_shed",
    "holder_stuck",
    "holders_slow",
    "job_overdue",
    "job_failed",
];

/// Selects events of the journal.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Filter {
    pub(crate) scope: Scope,
    /// Whether the reader is a team. A team sees only the concerns that affect everybody's locks or
    /// name one of its own.
    pub is_team: bool,
    /// Selects only the events of this domain.
    pub domain: Option<Arc<str>>,
    /// Selects only the events of this lock.
    pub resource: Option<ResourceName>,
    /// Selects only the events of this client.
    pub client: Option<ClientId>,
    /// Selects only the events whose lock or client contains this text, ignoring case.
    pub search: Option<String>,
    /// The most entries with names that a response lists.
    pub limit: usize,
}

/// The result of [`Filter::find`].
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) entries: Vec<Entry>,
    /// Whether matching events may be missing, because they were counted without their names.
    pub(crate) is_capped: bool,
}

impl Filter {
    /// A filter that selects all events in `scope`, and lists at most `limit` of them by name.
    #[must_use]
    pub fn new(scope: Scope, limit: usize) -> Self {
        Self {
            scope,
            is_team: false,
            domain: None,
            resource: None,
            client: None,
            search: None,
            limit,
        }
    }

    pub(crate) fn has_name(&self) -> bool {
        self.resource.is_some() || self.client.is_some() || self.search.is_some()
    }

    /// Whether the reader asks about the whole cluster, so that the starts, stops, crashes and
    /// elections of nodes belong in the response.
    pub(crate) fn is_of_cluster(&self) -> bool {
        !self.has_name() && self.domain.is_none()
    }

    /// Reads the entries that match this filter and whose kind passes `wanted`. `grid` gives the
    /// period, and the length of rows (the *tier*) that suits it.
    ///
    /// With `is_detailed`, rows of two hours are read only where the shorter rows have been
    /// deleted. That is slower, but the shorter rows list each attempt of a job.
    pub(crate) fn find(
        &self,
        view: &View<'_>,
        grid: &Grid,
        is_detailed: bool,
        wanted: &dyn Fn(JournalKind) -> bool,
    ) -> Result<Found, JournalFault> {
        let times_ms = grid.row_times_ms();
        let mut found = Found::default();
        let search = self.search.as_deref().map(lower_case);
        let mut take = |_, row: &Row<'_>| {
            if !row.kinds.iter().any(|kind| wanted(*kind)) {
                return Ok(());
            }
            // `may_be_in` also finds other teams' names. If `is_capped` depended on its result, a
            // team could spell out those names with repeated searches.
            if self.has_name() {
                found.is_capped |= row.others_in.iter().any(|it| self.meets(it.as_deref()));
            }
            if !self.may_be_in(row.entry_bytes, search.as_deref()) {
                return Ok(());
            }
            for mut entry in row.entries()?.into_iter().filter(|entry| wanted(entry.event.kind())) {
                found.is_capped |= entry.is_counting() && self.meets(entry.domain());
                // A reader can filter by a lock that was outside the caller's scope too.
                if let Event::Access { foreign_lock: lock @ Some(_), .. } = &entry.event
                    && let Names::Of { resource, .. } = &mut entry.names
                {
                    resource.clone_from(lock);
                }
                if self.takes(&entry, search.as_deref()) {
                    found.entries.push(entry);
                }
            }
            Ok(())
        };
        // Rows of two hours are read for `middle_ms`, and shorter rows for the rest of the period.
        let long_ms = Tier::TwoHours.step_ms();
        // The rows of a quarter of an hour have been deleted before this time.
        let quarters_from_ms = view.contents.floors_ms[Tier::Quarter.index()];
        let middle_ms = match (grid.tier, is_detailed) {
            (Tier::Minute, _) | (Tier::Quarter, true) => 0..0,
            (Tier::Quarter, false) => {
                times_ms.start.next_multiple_of(long_ms)..Tier::TwoHours.floor(times_ms.end)
            }
            (Tier::TwoHours, true) => 0..quarters_from_ms.next_multiple_of(long_ms),
            (Tier::TwoHours, false) => times_ms.clone(),
        };
        let start_ms = middle_ms.start.clamp(times_ms.start, times_ms.end);
        let end_ms = middle_ms.end.clamp(start_ms, times_ms.end);
        let short = grid.tier.min(Tier::Quarter);
        view.visit(short, times_ms.start..start_ms, &mut take)?;
        view.visit(Tier::TwoHours, start_ms..end_ms, &mut take)?;
        view.visit(short, end_ms..times_ms.end, &mut take)?;
        if let Some(Ahead { from_ms, date_ms }) = grid.ahead
            && times_ms.contains(&date_ms)
        {
            // Some rows are dated in the future, because the clock was ahead when they were
            // written. Their events are listed at the time when the clock was set back. At most two
            // hours of them are read, to bound the work. The read begins after the last step of the
            // period, because that step's row may already include the first of them.
            let unread_ms = from_ms.max(times_ms.end.next_multiple_of(grid.tier.step_ms()));
            view.visit(Tier::Minute, unread_ms..unread_ms.saturating_add(long_ms), &mut take)?;
            for entry in found.entries.iter_mut().filter(|entry| entry.at_ms >= from_ms) {
                entry.at_ms = date_ms;
                entry.until_ms = date_ms;
            }
        }
        view.contents.timeline.mark_last_outage(&mut found.entries);
        Ok(found)
    }

    /// Whether the encoded entries of a row may contain the wanted names. Names are stored as plain
    /// bytes, so this search saves decoding most rows.
    fn may_be_in(&self, bytes: &[u8], search: Option<&str>) -> bool {
        let has = |bytes: &[u8], name: &str| memmem::find(bytes, name.as_bytes()).is_some();
        let has_text = |text: &str| !text.is_ascii() || has(&bytes.to_ascii_lowercase(), text);
        self.resource.as_ref().is_none_or(|name| has(bytes, name.as_str()))
            && self.client.as_ref().is_none_or(|name| has(bytes, name.as_str()))
            && search.is_none_or(has_text)
    }

    /// Whether events that were counted without names in `domain` could match this filter. `None`
    /// stands for any domain.
    fn meets(&self, domain: Option<&str>) -> bool {
        let Some(domain) = domain else { return true };
        let is_in_scope = self.scope.covers_domain(domain)
            || self.scope.parts().any(|part| ResourceName::domain_of(part) == domain);
        is_in_scope
            && self.domain.as_deref().is_none_or(|asked| asked == domain)
            && self.resource.as_ref().is_none_or(|asked| asked.domain() == domain)
    }

    /// Whether the entry matches this filter. `search` must be in lower case.
    ///
    /// An entry that only counts events matches by the names that they all share. Otherwise a
    /// client's flood would shrink to its examples when the reader asks for that client.
    fn takes(&self, entry: &Entry, search: Option<&str>) -> bool {
        let contains = |name: &str| search.is_none_or(|text| lower_case(name).contains(text));
        let (lock, client) = entry.shared_names();
        (contains(lock) || contains(client))
            && self.may_see(entry)
            && self.domain.as_deref().is_none_or(|asked| entry.domain() == Some(asked))
            && self.resource.as_ref().is_none_or(|asked| asked.as_str() == lock)
            && self.client.as_ref().is_none_or(|asked| asked.as_str() == client)
    }

    /// Whether the reader is allowed to see the entry.
    pub(crate) fn may_see(&self, entry: &Entry) -> bool {
        let has_domain = entry.domain().is_some_and(|domain| self.scope.covers_domain(domain));
        let reason = entry.event.reason();
        match (&entry.names, entry.event.kind()) {
            (_, JournalKind::Concern) if CONCERN_ALL.contains(&reason) => true,
            // The concern's text may count other locks of the domain, so the reader's scope must
            // cover the whole domain.
            (_, JournalKind::Concern) if CONCERN_OWNER.contains(&reason) => has_domain,
            (_, JournalKind::Concern) => !self.is_team && self.scope.is_whole(),
            // A caller has named a lock outside its scope. If the lock's team saw the entry, one
            // team could put names of its choice on the pages of another.
            _ if reason == OUT_OF_SCOPE => !self.is_team && self.scope.is_whole(),
            (Names::Of { resource: Some(name), .. }, _) => self.scope.covers(name.as_str()),
            _ => has_domain || self.scope.is_whole(),
        }
    }
}
