//! The page of one domain: its locks, its statistics, its events, its settings and the policies
//! that apply to it. A *domain* is the part of a lock's name before the first slash.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::domains;
use super::entries::{self, EntryText};
use super::figures::Figures;
use super::holders::{self, Holders};
use super::holds;
use super::period::{HOUR_MS, Period};
use super::policies;
use super::prelude::*;
use api::Journal;

#[derive(Template)]
#[template(path = "domains/one.html")]
struct Domain<'a> {
    cx: &'a Context<'a>,
    name: &'a str,
    period: Period,
    /// The few locks with the longest waits and holds.
    holders: Block<Holders<'a>>,
    state: Block<api::DomainState>,
    /// `None` if the domain has no settings of its own.
    settings: Block<Option<api::Domain<'a>>>,
    /// The latencies, refusals and outages of the period.
    figures: Block<Figures>,
    journal: Block<Journal>,
    /// The bindings (policies applied to a pattern of locks) that can match the domain's locks.
    bindings: Block<Vec<api::Binding>>,
}

impl Domain<'_> {
    fn hold_target_ms(&self) -> Option<u64> {
        self.settings.as_ref().ok()?.as_ref()?.hold_target_ms
    }

    /// The acquires that the present limits have refused since they began.
    fn refused(&self) -> u64 {
        self.state.iter().flat_map(|state| &state.kinds).map(|kind| kind.refused).sum()
    }
}

async fn read_state(cx: &Context<'_>, name: &str) -> Block<api::DomainState> {
    let mut states: api::DomainStates =
        cx.get("/v1/domain-states").query("domain", name).send().await?;
    states.items.pop().ok_or_else(|| Failure::not_found("The domain's state is unknown."))
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("domain")?;
    let period = Period::read(cx, HOUR_MS)?;
    let events = period.get(cx, "/v1/journal").query("domain", name).query("limit", entries::READ);
    let (holders, state, settings, figures, journal, bindings) = join!(
        holders::read(cx, name),
        read_state(cx, name),
        domains::settings(cx, name),
        Figures::read(cx, period),
        events.send::<Journal>(),
        policies::reaching(cx, name),
    );
    let journal = journal.map(Journal::merged);
    // Only an invalid query fails the whole page. Any other failure stays in the inner `Block`.
    let figures = figures?;
    cx.page(Domain { cx, name, period, holders, state, settings, figures, journal, bindings })
}
