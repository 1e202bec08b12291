//! Which entries a reader asks for, and may see.

use super::entry::{Entry, Kind, Names, OUT_OF_SCOPE};
use super::period::{Ahead, Grid};
use super::row::{Change, Row};
use super::store::View;
use super::tier::Tier;
use leasehold_core::search::lower_case;
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_node::JournalFault;
use memchr::memmem;
use std::sync::Arc;

/// The concerns that stop every team's locks, and name nothing of another's.
pub(crate) const CONCERN_ALL: [&str; 4] =
    ["no_leader", "storage_full", "on_hold", "members_unreachable"];
/// The concerns that a team sees if they name one of its locks.
pub(crate) const CONCERN_OWNER: [&str; 6] =
    ["old_waiter", "grants_lost", "policy_denies", "always_shed", "holder_stuck", "holders_slow"];

/// Selects events of the journal.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Filter {
    pub(crate) scope: Scope,
    /// A team sees only the concerns that stop its locks or name them.
    pub is_team: bool,
    /// Only those of this domain.
    pub domain: Option<Arc<str>>,
    /// Only those of this lock.
    pub resource: Option<ResourceName>,
    /// Only those of this client.
    pub client: Option<ClientId>,
    /// Only those whose lock or client contains this text, in any case.
    pub search: Option<String>,
    /// So many entries have names.
    pub limit: usize,
}

/// What a period has for a filter.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) entries: Vec<Entry>,
    pub(crate) changes: Vec<Change>,
    /// An entry without names may count events that match.
    pub(crate) is_capped: bool,
}

impl Filter {
    /// At most `limit` of all events in a scope.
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

    /// Whether the changes of nodes belong in the answer.
    pub(crate) fn is_of_cluster(&self) -> bool {
        !self.has_name() && self.domain.is_none()
    }

    /// The entries of the `wanted` kinds. With `is_detailed`, they come from the short rows that
    /// have room for each job's attempts.
    pub(crate) fn find(
        &self,
        view: &View<'_>,
        grid: &Grid,
        is_detailed: bool,
        wanted: &dyn Fn(Kind) -> bool,
    ) -> Result<Found, JournalFault> {
        let times_ms = grid.row_times_ms();
        let mut found = Found::default();
        let search = self.search.as_deref().map(lower_case);
        let mut take = |_, row: &Row<'_>| {
            found.changes.extend_from_slice(&row.changes);
            if !row.kinds.iter().any(|kind| wanted(*kind)) {
                return Ok(());
            }
            if !self.may_be_in(row.entry_bytes, search.as_deref()) {
                found.is_capped |= row.others_in.iter().any(|it| self.meets(it.as_deref()));
                return Ok(());
            }
            for mut entry in row.entries()?.into_iter().filter(|entry| wanted(entry.kind)) {
                found.is_capped |= entry.is_others() && self.meets(entry.domain());
                entry.name_foreign_lock();
                if self.takes(&entry, search.as_deref()) {
                    found.entries.push(entry);
                }
            }
            Ok(())
        };
        // Long rows fill the middle of the period, and short ones its ends.
        let long_ms = Tier::TwoHours.step_ms();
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
            // Two hours of short rows bound the work. A long row above may have had the first of them.
            let unread_ms = from_ms.max(times_ms.end.next_multiple_of(grid.tier.step_ms()));
            view.visit(Tier::Minute, unread_ms..unread_ms.saturating_add(long_ms), &mut take)?;
            for entry in found.entries.iter_mut().filter(|entry| entry.at_ms >= from_ms) {
                entry.at_ms = date_ms;
                entry.until_ms = date_ms;
            }
        }
        Ok(found)
    }

    /// Names are stored as they are, so most rows need not be decoded.
    fn may_be_in(&self, bytes: &[u8], search: Option<&str>) -> bool {
        let has = |bytes: &[u8], name: &str| memmem::find(bytes, name.as_bytes()).is_some();
        let has_text = |text: &str| !text.is_ascii() || has(&bytes.to_ascii_lowercase(), text);
        self.resource.as_ref().is_none_or(|name| has(bytes, name.as_str()))
            && self.client.as_ref().is_none_or(|name| has(bytes, name.as_str()))
            && search.is_none_or(has_text)
    }

    /// Whether events of this domain, or of any, may be among those asked for.
    fn meets(&self, domain: Option<&str>) -> bool {
        let Some(domain) = domain else { return true };
        let is_in_scope = self.scope.covers_domain(domain)
            || self.scope.parts().any(|part| ResourceName::domain_of(part) == domain);
        is_in_scope
            && self.domain.as_deref().is_none_or(|asked| asked == domain)
            && self.resource.as_ref().is_none_or(|asked| asked.domain() == domain)
    }

    fn takes(&self, entry: &Entry, search: Option<&str>) -> bool {
        let contains = |name: &str| search.is_none_or(|text| lower_case(name).contains(text));
        let is_found = search.is_none()
            || entry.resource().is_some_and(|name| contains(name.as_str()))
            || entry.client().is_some_and(|name| contains(name.as_str()));
        is_found
            && self.may_see(entry)
            && self.domain.as_deref().is_none_or(|asked| entry.domain() == Some(asked))
            && self.resource.as_ref().is_none_or(|asked| entry.resource() == Some(asked))
            && self.client.as_ref().is_none_or(|asked| entry.client() == Some(asked))
    }

    pub(crate) fn may_see(&self, entry: &Entry) -> bool {
        let has_domain = entry.domain().is_some_and(|domain| self.scope.covers_domain(domain));
        match (&entry.names, entry.kind) {
            (_, Kind::Concern) if CONCERN_ALL.contains(&&*entry.reason) => true,
            // Its words may count other locks of the domain.
            (_, Kind::Concern) if CONCERN_OWNER.contains(&&*entry.reason) => has_domain,
            (_, Kind::Concern) => !self.is_team && self.scope.is_whole(),
            // Otherwise one team could put names on the pages of another.
            _ if entry.reason == OUT_OF_SCOPE => !self.is_team && self.scope.is_whole(),
            (Names::Of { resource: Some(name), .. }, _) => self.scope.covers(name.as_str()),
            _ => has_domain || self.scope.is_whole(),
        }
    }
}
