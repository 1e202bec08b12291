//! What happened in a period: its incidents, or the events of one kind or name as a list.

use super::entries::{self, EntryText};
use super::period::Period;
use super::prelude::*;
use super::{incidents, strip};
use crate::message::Response;
use api::{Journal, JournalKind, Refusals};

const NAMES: [&str; 2] = ["resource", "client_id"];
const FILTERS: [&str; 4] = ["kind", "domain", "resource", "client_id"];
/// Enough for a bad night. The page folds the rows into far fewer lines.
const ROWS: u64 = 200;

#[derive(Template)]
#[template(path = "journal/page.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    period: Period,
    journal: Block<Journal>,
    /// For the strip. `None` if the visitor may not read them, or has asked for a kind or a name.
    refusals: Option<Refusals>,
    limit: u64,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let limit = cx.number("limit")?.unwrap_or(ROWS);
    let period = match Period::read(cx, format::DAY_MS) {
        Ok(period) => period,
        Err(failure) => {
            // The form stays, with the wrong field marked.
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

/// Runbooks and bookmarks have this address.
pub(super) async fn stale_holders(cx: &Context<'_>) -> Reply {
    Ok(Response::redirect(cx.here().to("journal").with("kind", JournalKind::StaleHolder)))
}

impl Page<'_> {
    fn kinds() -> Vec<(&'static str, &'static str)> {
        let mut kinds: Vec<JournalKind> =
            JournalKind::WORDS.iter().filter_map(|word| word.parse().ok()).collect();
        kinds.sort_by_key(|kind| kind.rank());
        let kinds = kinds.iter().map(|kind| (kind.as_str(), entries::names(kind).1));
        let groups =
            [("", "Any"), (entries::CHANGES, "All changes"), (entries::REFUSALS, "All refusals")];
        groups.into_iter().chain(kinds).collect()
    }

    /// A visitor who asks for one kind or one name gets every row, with the examples of a flood.
    fn is_list(&self) -> bool {
        JournalKind::WORDS.contains(&self.cx.value("kind")) || self.cx.has_any(&NAMES)
    }

    /// Whether the period begins before the journal does.
    fn is_cut(&self, journal: &Journal) -> bool {
        self.period.times(self.cx.now).0 < journal.kept_since
    }

    /// The grants of the same time.
    fn history(&self, journal: &Journal) -> Link {
        let [at, until] = [journal.from, journal.to].map(|time| self.cx.zone.pinned(time));
        let history = link("history").with("at", at).with("until", until);
        NAMES.iter().fold(history, |it, key| it.with(key, self.cx.value(key)))
    }
}
