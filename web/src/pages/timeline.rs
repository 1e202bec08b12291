//! Draws the waits and grants of one lock over time, for the lock's page. This file lays the
//! picture out, and `templates/locks/timeline.html` writes the SVG.
//!
//! Time runs from left to right. Each client has a horizontal *lane*, in which each wait and each
//! grant is a *bar*. A last lane shows when the lock was free. A *mark* is a dot at which a client
//! used a grant after its end. A *tone* is the CSS class that gives a word its colour: `ok`,
//! `info`, `warn`, `bad` or none.

use super::entries::EntryText;
use super::grants::Grant;
use super::prelude::*;
use api::{GrantRecord, JournalEntry, JournalKind, Time, Waiter};

/// The least width of a bar, in percent, so that a grant of a millisecond is still visible.
const WIDTH_MIN: f64 = 0.5;
/// The width of one character of a bar's label, in percent of a lane on a phone. A label is drawn
/// only if it fits completely, because a clipped token would read as another token.
const CHAR_WIDTH_ON_PHONE: f64 = 3.6;
/// The width of one character of a bar's label, in percent of a lane on a wide screen.
const CHAR_WIDTH_ON_DESKTOP: f64 = 1.0;
/// How many of the present waiters are drawn. More lanes would make the picture unreadable.
const WAITERS_DRAWN: usize = 10;

/// What the picture is made of.
pub(super) struct Sources<'a> {
    pub(super) grants: &'a [GrantRecord<'a>],
    /// Whether `grants` has every grant of the period.
    pub(super) is_complete: bool,
    pub(super) queue: &'a [Waiter<'a>],
    /// The lock's entries in the journal, which have the waits that ended without a grant, and the
    /// uses of grants after their ends.
    pub(super) entries: &'a [JournalEntry],
    /// The period that the visitor has chosen. Without one, the picture spans the time of the
    /// grants.
    pub(super) period: Option<(Time, Time)>,
}

#[derive(Template)]
#[template(path = "locks/timeline.html")]
pub(super) struct Timeline<'a> {
    cx: &'a Context<'a>,
    /// The lanes in the order of each client's first bar, so that handovers run downwards.
    lanes: Vec<Lane<'a>>,
    /// The times without a holder. It is `None` if the lock can have several holders and some
    /// grants are missing, because one of those may have held the lock at any time.
    free: Option<Vec<Bar>>,
    /// The number of known waits that are not drawn.
    undrawn: u64,
    from: Time,
    to: Time,
}

/// One row of the picture. A client that waits or holds several times at once gets several lanes.
struct Lane<'a> {
    client: &'a str,
    bars: Vec<Bar>,
    /// The time and the tooltip of the last use of each grant after its end.
    marks: Vec<(Time, String)>,
}

struct Bar {
    from: Time,
    to: Time,
    /// The CSS classes: the tone, with `waiting` for a wait, or `free`.
    class: String,
    title: String,
    label: String,
    /// Whether the wait or grant ended badly, for example by a timeout or an expiry. The bar then
    /// gets a thick line at its end.
    is_cut_short: bool,
}

/// One attempt of a client: a wait, a grant, or a wait followed by its grant. Its bars stay
/// together in one lane.
struct Attempt<'a> {
    client: &'a str,
    bars: Vec<Bar>,
    mark: Option<(Time, String)>,
}

impl Bar {
    fn wait(to: Time, waited_ms: u64, ending: &str, tone: &str) -> Self {
        let waited = format::duration(waited_ms);
        Self {
            from: Time(to.0.saturating_sub(waited_ms)),
            to,
            class: format!("waiting {tone}"),
            title: format!("Waited {waited}{ending}"),
            label: waited,
            is_cut_short: !tone.is_empty(),
        }
    }

    fn grant(grant: &GrantRecord<'_>, now: Time) -> Self {
        let (outcome, tone) = grant.outcome();
        let code = grant.exit_code.map(|code| format!(" with exit code {code}"));
        let held = format::duration(grant.held_ms(&now));
        Self {
            from: grant.granted_at,
            to: grant.ended_at.unwrap_or(now),
            class: tone.to_owned(),
            title: format!("Token {}: {outcome}{}, {held}", grant.token, code.unwrap_or_default()),
            label: grant.token.to_string(),
            is_cut_short: matches!(tone, "warn" | "bad"),
        }
    }
}

impl<'a> Sources<'a> {
    /// All attempts to draw: the grants, the present waiters, and the single waits that ended
    /// without a grant.
    fn attempts(&self, now: Time) -> Vec<Attempt<'a>> {
        let mut attempts = Vec::new();
        for grant in self.grants {
            let wait = Bar::wait(grant.granted_at, grant.waited_ms(), "", "");
            let wait = (grant.waited_ms() > 0).then_some(wait);
            let bars = wait.into_iter().chain([Bar::grant(grant, now)]).collect();
            attempts.push(Attempt { client: &grant.client_id, bars, mark: self.late_use(grant) });
        }
        for waiter in self.queue.iter().take(WAITERS_DRAWN) {
            let bars = vec![Bar::wait(now, waiter.waiting_ms, " so far", "")];
            attempts.push(Attempt { client: &waiter.client_id, bars, mark: None });
        }
        // An entry of the kind `Wait` ended in a grant, and is drawn with that grant above. An
        // entry that counts several waits lacks their single times, and goes into `undrawn`.
        let is_in_vain = |it: &&JournalEntry| it.kind != JournalKind::Wait && it.count == 1;
        for entry in self.entries.iter().filter(is_in_vain) {
            let (Some(client), Some(waited_ms)) = (&entry.client_id, entry.waited_ms) else {
                continue;
            };
            let (outcome, tone) = entry.title();
            let ending = format!(": {}", outcome.to_lowercase());
            attempts.push(Attempt {
                client,
                bars: vec![Bar::wait(entry.at, waited_ms, &ending, tone)],
                mark: None,
            });
        }
        attempts
    }

    /// The last use of a grant after its end. The time is on the leader's clock, like the bars.
    fn late_use(&self, grant: &GrantRecord<'_>) -> Option<(Time, String)> {
        let own = self.entries.iter().filter(|entry| entry.token == Some(grant.token));
        let late_ms = own.filter_map(|entry| entry.late_ms).max()?;
        let late = format::duration(late_ms);
        let title = format!("Token {} was used {late} after its end", grant.token);
        Some((Time(grant.ended_at?.0.saturating_add(late_ms)), title))
    }

    /// Counts the waits that are not drawn, because the journal has only counted them, or because
    /// they are far back in the queue.
    fn undrawn(&self) -> u64 {
        let is_counted = |it: &&JournalEntry| {
            let is_wait = matches!(it.kind, JournalKind::GaveUp | JournalKind::Timeout);
            is_wait && (it.count > 1 || it.others)
        };
        let counted: u64 = self.entries.iter().filter(is_counted).map(|it| it.count).sum();
        counted + self.queue.len().saturating_sub(WAITERS_DRAWN) as u64
    }

    /// The span of the grants, their waits and their late uses. The wait of an application's
    /// elected leader is left out, because it may have been a standby for weeks, which would
    /// squeeze everything else into a sliver.
    fn extent(&self, now: Time) -> (Time, Time) {
        let start =
            |it: &GrantRecord<'_>| if it.is_elected() { it.granted_at } else { it.asked_at };
        let ends = self.grants.iter().map(|it| it.ended_at.unwrap_or(now));
        let uses = self.grants.iter().filter_map(|it| self.late_use(it)).map(|(at, _)| at);
        (self.grants.iter().map(start).min().unwrap_or(now), ends.chain(uses).max().unwrap_or(now))
    }

    /// The times without a holder.
    fn free(&self, from: Time, to: Time) -> Vec<Bar> {
        let mut held: Vec<_> =
            self.grants.iter().map(|it| (it.granted_at, it.ended_at.unwrap_or(to))).collect();
        held.sort();
        // If older grants are missing, the lock need not have been free before the first known one.
        let first = held.first().map(|(start, _)| *start).filter(|_start| !self.is_complete);
        let mut held_until = first.unwrap_or(from).max(from);
        let mut bars = Vec::new();
        for (start, end) in held.into_iter().chain([(to, to)]) {
            if start > held_until {
                let label = format::duration(start.0 - held_until.0);
                let title = format!("Free for {label}");
                let class = "free".to_owned();
                bars.push(Bar {
                    from: held_until,
                    to: start,
                    class,
                    title,
                    label,
                    is_cut_short: false,
                });
            }
            held_until = held_until.max(end);
        }
        bars
    }
}

impl<'a> Timeline<'a> {
    pub(super) fn of(cx: &'a Context<'a>, sources: &Sources<'a>) -> Self {
        let (from, to) = match sources.period {
            Some(period) if sources.is_complete => period,
            Some((from, to)) => (sources.extent(cx.now).0.max(from), to),
            None => sources.extent(cx.now),
        };
        let mut attempts = sources.attempts(cx.now);
        attempts
            .iter_mut()
            .for_each(|attempt| attempt.bars.retain(|bar| bar.to >= from && bar.from <= to));
        attempts.retain(|attempt| !attempt.bars.is_empty());
        attempts.sort_by_key(|attempt| attempt.bars[0].from);

        // Each attempt goes into the first lane of its client that has room, or else into a new
        // lane below that client's others.
        let mut lanes: Vec<Lane<'_>> = Vec::new();
        for Attempt { client, bars, mark } in attempts {
            let has_room = |lane: &Lane<'_>| {
                lane.client == client && lane.bars.iter().all(|bar| bar.to <= bars[0].from)
            };
            let place = lanes.iter().position(has_room).unwrap_or_else(|| {
                let beside = lanes.iter().rposition(|lane| lane.client == client);
                let place = beside.map_or(lanes.len(), |own| own + 1);
                lanes.insert(place, Lane { client, bars: Vec::new(), marks: Vec::new() });
                place
            });
            lanes[place].bars.extend(bars);
            lanes[place].marks.extend(mark.filter(|(at, _)| *at <= to));
        }
        let is_exclusive =
            sources.grants.iter().all(|it| it.mode == api::Mode::Exclusive && it.slot.is_none());
        let free = (sources.is_complete || is_exclusive).then(|| sources.free(from, to));
        Self { cx, lanes, free, undrawn: sources.undrawn(), from, to }
    }

    /// The distance of a time from the left, in percent.
    fn x(&self, at: &Time) -> f64 {
        let scale = (100.0 - WIDTH_MIN) / self.to.0.saturating_sub(self.from.0).max(1) as f64;
        at.0.min(self.to.0).saturating_sub(self.from.0) as f64 * scale
    }

    fn width(&self, bar: &Bar) -> f64 {
        (self.x(&bar.to) - self.x(&bar.from)).max(WIDTH_MIN)
    }

    /// The CSS class of a bar's label: empty if the label fits on every screen, and `on-desk` if it
    /// fits only on a wide one. It is `None` if the label never fits.
    fn fit(&self, bar: &Bar) -> Option<&'static str> {
        // The margin before the label counts as one more character.
        let room = self.width(bar) / (bar.label.len() + 1) as f64;
        match room {
            CHAR_WIDTH_ON_PHONE.. => Some(""),
            CHAR_WIDTH_ON_DESKTOP.. => Some("on-desk"),
            _ => None,
        }
    }

    fn has_marks(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.marks.is_empty())
    }
}
