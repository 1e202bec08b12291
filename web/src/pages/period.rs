//! The period that a page shows, and the links that move it or zoom out.
//!
//! The query gives the period either as `window_ms`, which ends now and moves with the clock, or as
//! the times `from` and `to`. The data comes from the journal, the week of statistics and events
//! that every node keeps. This file also words the warning about *gaps*, the times for which a part
//! of the journal is lost.

use super::instant::Fields;
use super::prelude::*;
use crate::call::Call;
use api::{Journal, Time};

pub(super) const FIELDS: Fields = Fields { start: "from", end: "to", has_whole_end: false };
/// The journal's shortest step.
const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 3_600_000;
/// The lengths of period that the buttons at the top of a page offer.
pub(super) const RANGES_MS: [u64; 7] =
    [MINUTE_MS, 300_000, 900_000, HOUR_MS, 6 * HOUR_MS, format::DAY_MS, Journal::KEPT_MS];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Period {
    /// This many milliseconds, up to now.
    Last(u64),
    /// From a start to an end, or up to now if there is no end.
    Between(Time, Option<Time>),
}

impl Period {
    pub(super) fn read(cx: &Context<'_>, default_ms: u64) -> Block<Self> {
        Ok(Self::given(cx)?.unwrap_or(Self::Last(default_ms)))
    }

    /// Reads the period from the page's query, or returns `None` if the query names no period.
    pub(super) fn given(cx: &Context<'_>) -> Block<Option<Self>> {
        match (FIELDS.time(cx, FIELDS.start)?, FIELDS.time(cx, FIELDS.end)?) {
            (None, None) => Ok(cx.number("window_ms")?.map(Self::Last)),
            (None, Some(_)) => {
                Err(Failure::invalid("from", "A period needs a start. Fill in From."))
            }
            (Some(from), Some(to)) if to < from => {
                let [from, to] = [from, to].map(|at| format::time(cx.zone.local(at)));
                let detail =
                    format!("The period is reversed: it ends at {to}, before its start at {from}.");
                Err(Failure::invalid("to", detail))
            }
            (Some(from), to) => Ok(Some(Self::Between(from, to))),
        }
    }

    /// Starts a GET of the API's `path` with this period in its query.
    pub(super) fn get<'a>(self, cx: &'a Context<'_>, path: &str) -> Call<'a> {
        let call = cx.get(path);
        match self {
            Self::Last(ms) => call.query("window_ms", ms),
            Self::Between(from, to) => call
                .query("from", from)
                .query("to", to.map(|at| at.to_string()).unwrap_or_default()),
        }
    }

    /// The start and the end of the period. The end is never after `now`.
    pub(super) fn times(self, now: Time) -> (Time, Time) {
        match self {
            Self::Last(ms) => (Time(now.0.saturating_sub(ms)), now),
            Self::Between(from, to) => (from, to.map_or(now, |to| to.min(now))),
        }
    }

    pub(super) fn is_last(self, window_ms: &u64) -> bool {
        self == Self::Last(*window_ms)
    }

    /// A link to another page, for the same period.
    pub(super) fn link(self, cx: &Context<'_>, page: &str) -> Link {
        self.added_to(cx, &link(page))
    }

    fn added_to(self, cx: &Context<'_>, page: &Link) -> Link {
        let pinned = |at| cx.zone.pinned(at);
        match self {
            Self::Last(ms) => page.with("window_ms", ms),
            Self::Between(from, to) => {
                page.with("from", pinned(from)).with("to", to.map(pinned).unwrap_or_default())
            }
        }
    }

    /// A link to this page for the preceding period, unless the journal does not reach back so far.
    pub(super) fn earlier(self, cx: &Context<'_>) -> Option<Link> {
        let (from_ms, length_ms) = self.in_whole_minutes(cx.now);
        let is_kept = cx.now.0.saturating_sub(from_ms) < Journal::KEPT_MS;
        let before = Self::Between(Time(from_ms.saturating_sub(length_ms)), Some(Time(from_ms)));
        is_kept.then(|| before.added_to(cx, &cx.here_without_period()))
    }

    /// A link to this page for the following period, unless this period reaches the present.
    pub(super) fn later(self, cx: &Context<'_>) -> Option<Link> {
        let (from_ms, length_ms) = self.in_whole_minutes(cx.now);
        let has_ended = self.times(cx.now).1 < cx.now;
        has_ended.then(|| moved(cx, from_ms + length_ms, length_ms))
    }

    /// A link to this page for the next longer of the `RANGES_MS`, around the same middle.
    pub(super) fn wider(self, cx: &Context<'_>) -> Option<Link> {
        let (from_ms, length_ms) = self.in_whole_minutes(cx.now);
        let wider_ms = RANGES_MS.into_iter().find(|ms| *ms > length_ms)?;
        let margin_ms = (wider_ms - length_ms) / 2 / MINUTE_MS * MINUTE_MS;
        Some(moved(cx, from_ms.saturating_sub(margin_ms), wider_ms))
    }

    /// The start, rounded down to a minute, and the length, rounded up to a minute. Both are in
    /// milliseconds.
    fn in_whole_minutes(self, now: Time) -> (u64, u64) {
        let (from, to) = self.times(now);
        let length_ms = to.0.saturating_sub(from.0).clamp(1, Journal::KEPT_MS);
        (from.0 - from.0 % MINUTE_MS, length_ms.next_multiple_of(MINUTE_MS))
    }

    /// Describes the period, as in `Last 5 min` or `03:00:00 to 04:00:00`.
    pub(super) fn words(self, cx: &Context<'_>) -> String {
        let when = |at| format::when(cx.zone.local(at), cx.zone.local(cx.now));
        match self {
            Self::Last(ms) => format!("Last {}", format::duration(ms)),
            Self::Between(from, None) => format!("Since {}", when(from)),
            Self::Between(from, Some(to)) => format!("{} to {}", when(from), when(to)),
        }
    }
}

/// A link to this page for another period. A period that ends within the last minute or later
/// becomes a `Period::Last`, so that the page follows the clock again.
fn moved(cx: &Context<'_>, from_ms: u64, length_ms: u64) -> Link {
    let to_ms = from_ms + length_ms;
    let period = if to_ms + MINUTE_MS > cx.now.0 {
        Period::Last(length_ms)
    } else {
        Period::Between(Time(from_ms), Some(Time(to_ms)))
    };
    period.added_to(cx, &cx.here_without_period())
}

/// A sentence that says which statistics the period lacks, or `None` if it lacks none.
pub(super) fn missing(cx: &Context<'_>, journal: &Journal) -> Option<String> {
    let when = |at| format::when(cx.zone.local(at), cx.zone.local(cx.now));
    // A node that does not answer has already shared its older record with the other nodes. So it
    // matters only to a period that reaches into the last minute.
    let is_unshared = journal.to.0.saturating_add(MINUTE_MS) >= cx.now.0;
    let lack = match journal.gaps.as_slice() {
        [] if journal.missing_nodes.is_empty() || !is_unshared => return None,
        [] => "while a node does not answer".to_owned(),
        [only] => {
            let lasted = format::duration(only.to.0.saturating_sub(only.from.0));
            format!("for {lasted} from {}", when(only.from))
        }
        [first, later @ ..] => {
            let end = later.iter().map(|gap| gap.to).fold(first.to, Time::max);
            format!("at times between {} and {}", when(first.from), when(end))
        }
    };
    Some(format!("Some statistics are missing {lack}, so counts may be too low."))
}
