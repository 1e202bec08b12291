//! The *strip* on the Journal page: a bar that spans the period, and is coloured where there was
//! trouble.
//!
//! Each entry of the journal, the week of events that every node keeps, gives *marks*, which are
//! the times at which it is known to have happened. The bar is divided into equal *cells*, and a
//! cell takes the colour of the worst mark that touches it. The colour is a *tone*, the CSS class
//! `bad` or `warn`. Marks with any other tone colour no cell.

use super::entries::EntryText;
use super::prelude::*;
use super::shedding;
use api::{Journal, JournalEntry, JournalKind, RefusalKind, Refusals, Time};

/// The number of cells. It is low enough for a cell to be hit with the pointer.
const CELLS: u64 = 60;

/// One cell that has trouble. A click on it follows `zoom` to the time of that cell.
pub(super) struct Cell {
    /// Its distance from the left, in percent.
    pub(super) x: f64,
    pub(super) tone: &'static str,
    pub(super) title: String,
    pub(super) zoom: Link,
}

/// The start and the end of an event, with its label and its tone.
type Mark = (Time, Time, (&'static str, &'static str));

/// The cells that have trouble. An entry that counts many events has only the times of the first
/// and the last. `refusals`, which are counted for each time step, supply the times in between.
pub(super) fn cells(cx: &Context<'_>, journal: &Journal, refusals: Option<&Refusals>) -> Vec<Cell> {
    let rows = &journal.entries;
    let mut marks = Vec::from_iter(rows.iter().flat_map(marks_of_row));
    marks.extend(refusals.into_iter().flat_map(|refusals| marks_of_floods(refusals, rows)));
    let length_ms = journal.to.0.saturating_sub(journal.from.0);
    let edge = |index: u64| Time(journal.from.0 + length_ms * index / CELLS);
    let cell = |index: u64| {
        let from = edge(index);
        let to = edge(index + 1);
        let within = Vec::from_iter(marks.iter().filter(|mark| mark.0 <= to && from <= mark.1));
        let has = |tone| within.iter().any(|mark| mark.2.1 == tone);
        let tone = ["bad", "warn"].into_iter().find(|tone| has(*tone))?;
        let names = std::collections::BTreeSet::from_iter(within.iter().map(|mark| mark.2.0));
        let time = format::when(cx.zone.local(from), cx.zone.local(cx.now));
        Some(Cell {
            x: 100.0 * index as f64 / CELLS as f64,
            tone,
            title: format!("{time}: {}", Vec::from_iter(names).join(", ")),
            zoom: cx
                .here_without_period()
                .with("from", cx.zone.pinned(from))
                .with("to", cx.zone.pinned(to)),
        })
    };
    (0..CELLS).filter_map(cell).collect()
}

/// The marks at the start and the end of an entry. Only a single outage or crash also marks the
/// time in between. An entry with `others` counts several events, which may lie far apart.
fn marks_of_row(row: &JournalEntry) -> [Mark; 2] {
    let (from, to) = (row.at, row.until);
    let fills_its_time =
        matches!(row.kind, JournalKind::Outage | JournalKind::Crash) && !row.others;
    // A concern (a warning for operators) can stay open long after the trouble that raised it, so
    // only its start counts.
    let last = if row.kind == JournalKind::Concern { from } else { to };
    [(from, if fills_its_time { to } else { from }, row.title()), (last, last, row.title())]
}

/// A mark in the middle of each time step in which requests were shed or denied.
fn marks_of_floods(refusals: &Refusals, rows: &[JournalEntry]) -> Vec<Mark> {
    let edge = |step: usize| Time(refusals.window.from.0 + step as u64 * refusals.window.step_ms);
    let floods =
        [(RefusalKind::Shed, JournalKind::Shed), (RefusalKind::Policy, JournalKind::Denial)];
    let mut marks = Vec::new();
    for (refusal, kind) in floods {
        for (step, count) in shedding::points(refusals, refusal).into_iter().enumerate() {
            let middle = Time(edge(step).0.midpoint(edge(step + 1).0));
            // A step can be much longer than a flood, so its middle may be a quiet time. It is
            // marked only if it lies within an entry of that kind.
            let spans = |row: &&JournalEntry| (row.at..=row.until).contains(&middle);
            let row = rows.iter().filter(|row| count > 0 && row.kind == kind).find(spans);
            marks.extend(row.map(|row| (middle, middle, row.title())));
        }
    }
    marks
}
