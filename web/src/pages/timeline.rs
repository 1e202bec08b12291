//! The grants of a lock as a picture: a lane for each client, and one for the times when it was free.

use super::grants::Grant;
use super::prelude::*;
use super::stale;
use api::{GrantRecord, StaleHolder, Time};

/// In percent. A grant of a millisecond must still be seen.
const WIDTH_MIN: f64 = 0.5;

#[derive(Template)]
#[template(path = "locks/timeline.html")]
pub(super) struct Timeline<'a> {
    cx: &'a Context<'a>,
    /// Oldest first.
    grants: Vec<&'a GrantRecord<'a>>,
    /// Those of `grants`.
    stale_holders: Vec<&'a StaleHolder>,
    from: Time,
    to: Time,
}

/// The last use of a grant after its end.
struct Mark {
    /// In percent.
    x: f64,
    title: String,
}

impl<'a> Timeline<'a> {
    pub(super) fn of(
        cx: &'a Context<'a>,
        newest_first: &'a [GrantRecord<'a>],
        reported: &'a [StaleHolder],
    ) -> Self {
        let grants: Vec<_> = newest_first.iter().rev().collect();
        let from = grants.iter().map(|it| it.granted_at).min().unwrap_or(cx.now);
        let to = grants.iter().map(|it| it.ended_at.unwrap_or(cx.now)).max().unwrap_or(cx.now);
        let is_shown = |token: u64| grants.iter().any(|grant| grant.token == token);
        let stale_holders: Vec<_> = reported.iter().filter(|it| is_shown(it.token)).collect();
        let to = stale_holders.iter().copied().map(used_at).fold(to, Time::max);
        Self { cx, grants, stale_holders, from, to }
    }

    fn marks(&self, client: &str) -> Vec<Mark> {
        let mut marks = Vec::new();
        for holder in self.stale_holders.iter().filter(|it| it.client_id == client) {
            let late = format::duration(holder.late_ms);
            let attempts = stale::attempts(holder);
            let title = format!("Token {} was used {late} after its end: {attempts}", holder.token);
            let (x, _) = self.place(used_at(holder), 0);
            marks.push(Mark { x, title });
        }
        marks
    }

    /// In the order of their first grants, so that hand-overs run downwards.
    fn clients(&self) -> Vec<&str> {
        let mut clients = Vec::new();
        for grant in &self.grants {
            if !clients.contains(&&*grant.client_id) {
                clients.push(&grant.client_id);
            }
        }
        clients
    }

    /// The start and the length of each time without a holder.
    fn gaps(&self) -> Vec<(Time, u64)> {
        let mut held_until = self.from;
        let gap = |grant: &&GrantRecord<'_>| {
            let gap = (held_until, grant.granted_at.0.saturating_sub(held_until.0));
            held_until = held_until.max(grant.ended_at.unwrap_or(self.to));
            (gap.1 > 0).then_some(gap)
        };
        self.grants.iter().filter_map(gap).collect()
    }

    /// The start and the width of a bar, in percent.
    fn place(&self, from: Time, ms: u64) -> (f64, f64) {
        let scale = (100.0 - WIDTH_MIN) / self.to.0.saturating_sub(self.from.0).max(1) as f64;
        (from.0.saturating_sub(self.from.0) as f64 * scale, (ms as f64 * scale).max(WIDTH_MIN))
    }
}

/// On the leader's clock, like the bars. `at` is on that of the answering node.
fn used_at(holder: &StaleHolder) -> Time {
    Time(holder.ended_at.0.saturating_add(holder.late_ms))
}
