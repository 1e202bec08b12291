//! One domain: its locks, its figures, what happened in it, and its policies.

use super::domains;
use super::entries::{self, EntryText};
use super::figures::Figures;
use super::holders::{self, Holders};
use super::holds::{self, Protection};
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
    holders: Block<Holders<'a>>,
    protection: Block<Protection>,
    settings: Block<Option<api::Domain<'a>>>,
    figures: Block<Figures>,
    journal: Block<Journal>,
    bindings: Block<Vec<api::Binding>>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("domain")?;
    let period = Period::read(cx, HOUR_MS)?;
    let events = period.get(cx, "/v1/journal").query("domain", name).query("limit", entries::READ);
    let (holders, protection, settings, figures, journal, bindings) = join!(
        holders::read(cx, name),
        holds::protection(cx, name),
        domains::settings(cx, name),
        Figures::read(cx, period),
        events.send::<Journal>(),
        policies::reaching(cx, name),
    );
    let journal = journal.map(Journal::merged);
    let figures = figures?;
    cx.page(Domain { cx, name, period, holders, protection, settings, figures, journal, bindings })
}
