//! The Journal page, which shows what happened in a period. The *journal* is the record of
//! statistics and notable events that every node keeps for a week.
//!
//! The page normally groups related events into incidents. If the visitor filters by one kind of
//! event, one lock or one client, it lists the single entries instead. Above both is the *strip*, a
//! bar that marks when in the period there was trouble.

use super::entries::{self, EntryText};
use super::period::Period;
use super::prelude::*;
use super::{incidents, strip};
use crate::message::Response;
use api::{Journal, JournalKind, Refusals};

const NAMES: [&str; 2] = ["resource", "client_id"];
const FILTERS: [&str; 4] = ["kind", "domain", "resource", "client_id"];
/// The default number of entries to read, which is meant to cover a night with much trouble. The
/// page groups them into far fewer lines.
const ROWS: u64 = 200;

#[derive(Template)]
#[template(path = "journal/page.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    period: Period,
    journal: Block<Journal>,
    /// The counts of refusals over time, for the strip. They are `None` if they cannot be read, or
    /// if the visitor filters by a kind, a lock or a client, which these counts cannot be filtered
    /// by.
    refusals: Option<Refusals>,
    limit: u64,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let limit = cx.number("limit")?.unwrap_or(ROWS);
    let period = match Period::read(cx, format::DAY_MS) {
        Ok(period) => period,
        Err(failure) => {
            // An invalid period does not lead to the error page. The form is shown again, with the
            // invalid field marked.
            let journal = Err(cx.failure.get_or_init(|| failure).clone());
            let period = Period::Last(format::DAY_MS);
            return cx.page(Page { cx, period, journal, refusals: None, limit });
        }
    };
    let call = period.get(cx, "/v1/journal").copy_fields(&FILTERS).query("limit", limit);
    let refusals = async {
        let call = period.get(cx, "/v1/refusals").copy_fields(&["domain"]).query("limit", 1);
        if cx.has_any(&["kind"]) || cx.has_any(&NAMES) { None } else { call.send().await.ok() }
    };
    let (journal, refusals) = join!(call.send(), refusals);
    cx.page(Page { cx, period, journal: journal.map(Journal::merged), refusals, limit })
}

/// Redirects `/ui/stale-holders`, which runbooks and bookmarks name, to the Journal's list of
/// clients that used a grant after its end.
pub(super) async fn stale_holders(cx: &Context<'_>) -> Reply {
    Ok(Response::redirect(cx.here().to("journal").with("kind", JournalKind::StaleHolder)))
}

impl Page<'_> {
    /// The options of the filter "Event", as values and labels: the groups first, then each kind
    /// from the worst down.
    fn kinds() -> Vec<(&'static str, &'static str)> {
        let mut kinds: Vec<JournalKind> =
            JournalKind::WORDS.iter().filter_map(|word| word.parse().ok()).collect();
        kinds.sort_by_key(|kind| kind.rank());
        let kinds = kinds.iter().map(|kind| (kind.as_str(), entries::names(kind).1));
        let groups =
            [("", "Any"), (entries::CHANGES, "All changes"), (entries::REFUSALS, "All refusals")];
        groups.into_iter().chain(kinds).collect()
    }

    /// Whether the page lists single entries instead of incidents. It does for a visitor who asks
    /// for one kind, lock or client, and who then also sees the examples that the journal keeps of
    /// a flood.
    fn is_list(&self) -> bool {
        JournalKind::WORDS.contains(&self.cx.value("kind")) || self.cx.has_any(&NAMES)
    }

    /// Whether the period begins before the journal does.
    fn is_cut(&self, journal: &Journal) -> bool {
        self.period.times(self.cx.now).0 < journal.kept_since
    }

    /// A link to the History page for the same period, lock and client.
    fn history(&self, journal: &Journal) -> Link {
        let [at, until] = [journal.from, journal.to].map(|time| self.cx.zone.pinned(time));
        let history = link("history").with("at", at).with("until", until);
        NAMES.iter().fold(history, |it, key| it.with(key, self.cx.value(key)))
    }
}
