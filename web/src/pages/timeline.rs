//! The waits and grants of a lock as a picture: lanes for each client, and one for the times when the
//! lock was free.

use super::entries::EntryText;
use super::grants::Grant;
use super::prelude::*;
use api::{GrantRecord, JournalEntry, JournalKind, Time, Waiter};

/// In percent. A grant of a millisecond must still be seen.
const WIDTH_MIN: f64 = 0.5;
/// The width of one sign of a label, and of the margin before it, in percent of the lanes on a phone
/// and on a wide screen. A clipped token would read as another.
const CHAR_WIDTH_ON_PHONE: f64 = 3.6;
const CHAR_WIDTH_ON_DESKTOP: f64 = 1.0;
/// A picture with more lanes shows nothing.
const WAITERS_DRAWN: usize = 10;

/// What the picture is made of.
pub(super) struct Sources<'a> {
    pub(super) grants: &'a [GrantRecord<'a>],
    /// Whether these are all grants of the time that it shows.
    pub(super) is_complete: bool,
    pub(super) queue: &'a [Waiter<'a>],
    pub(super) entries: &'a [JournalEntry],
    /// Without one, it shows the time of the grants.
    pub(super) period: Option<(Time, Time)>,
}

#[derive(Template)]
#[template(path = "locks/timeline.html")]
pub(super) struct Timeline<'a> {
    cx: &'a Context<'a>,
    /// In the order of their first bars, so that handovers run downwards.
    lanes: Vec<Lane<'a>>,
    /// `None` if grants are missing that may have held it then.
    free: Option<Vec<Bar>>,
    /// The waits that it knows of and does not draw.
    undrawn: u64,
    from: Time,
    to: Time,
}

/// A client that waits or holds several times at once has several.
struct Lane<'a> {
    client: &'a str,
    bars: Vec<Bar>,
    /// The last uses of its grants after their ends.
    marks: Vec<(Time, String)>,
}

struct Bar {
    from: Time,
    to: Time,
    /// Its tone, and `waiting` for a wait.
    class: String,
    title: String,
    label: String,
    /// It ended badly, and gets a thick end.
    is_cut_short: bool,
}

/// One attempt: a wait, a grant, or one after the other.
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
        let held = format::duration(grant.held_ms(&now));
        Self {
            from: grant.granted_at,
            to: grant.ended_at.unwrap_or(now),
            class: tone.to_owned(),
            title: format!("Token {}: {outcome}, {held}", grant.token),
            label: grant.token.to_string(),
            is_cut_short: matches!(tone, "warn" | "bad"),
        }
    }
}

impl<'a> Sources<'a> {
    fn attempts(&self, now: Time) -> Vec<Attempt<'a>> {
        let mut attempts = Vec::new();
        for grant in self.grants {
            let wait = Bar::wait(grant.granted_at, grant.waited_ms(), "", "");
            let wait = Some(wait).filter(|_bar| grant.waited_ms() > 0);
            let bars = wait.into_iter().chain([Bar::grant(grant, now)]).collect();
            attempts.push(Attempt { client: &grant.client_id, bars, mark: self.late_use(grant) });
        }
        for waiter in self.queue.iter().take(WAITERS_DRAWN) {
            let bars = vec![Bar::wait(now, waiter.waiting_ms, " so far", "")];
            attempts.push(Attempt { client: &waiter.client_id, bars, mark: None });
        }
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

    /// The journal has only counted these waits, or they are far back in the queue.
    fn undrawn(&self) -> u64 {
        let is_counted = |it: &&JournalEntry| {
            let is_wait = matches!(it.kind, JournalKind::GaveUp | JournalKind::Timeout);
            is_wait && (it.count > 1 || it.others)
        };
        let counted: u64 = self.entries.iter().filter(is_counted).map(|it| it.count).sum();
        counted + self.queue.len().saturating_sub(WAITERS_DRAWN) as u64
    }

    /// The time of the grants and their waits. A standby may have waited for weeks.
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
        // Without all grants, only the times between the known ones are known.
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

    /// The class of a label that fits on some screens; `None` if it fits on none.
    fn fit(&self, bar: &Bar) -> Option<&'static str> {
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
