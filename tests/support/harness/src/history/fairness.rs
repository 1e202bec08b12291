//! Checks a watch stream for a request that joins the holders of a lock ahead of an earlier writer.
//!
//! A writer conflicts with any holder, so it keeps its turn whether it is present or absent. The events
//! do not say who is absent, so `waits` judges the order of the other waiters.

use std::collections::BTreeMap;

use serde_json::Value;

use super::events::ENDS;

/// A waiter that is overtaken this often rises one priority.
const OVERTAKEN_MAX: usize = 64;

pub(super) fn judge(events: &[Value], priority_of: impl Fn(&str) -> u8) -> Vec<String> {
    let mut found = Vec::new();
    let mut locks: BTreeMap<&str, Lock<'_>> = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        let lock = locks.entry(text("resource")).or_default();
        let client = text("client_id");
        let request = Tickets {
            count: 0,
            first: position,
            last: position,
            are_exclusive: text("mode") != "shared",
            priority: priority_of(client),
            overtaken: 0,
        };
        match text("event") {
            "queued" => lock.join(client, request),
            "left" => lock.leave(client),
            "granted" => {
                let passed = lock.passed_by(lock.waiters.get(client).unwrap_or(&request));
                found.extend(passed.map(|waiter| format!("{waiter} was passed by {event}")));
                lock.leave(client);
                lock.grant(request);
            }
            end if ENDS.contains(&end) => lock.holders = lock.holders.saturating_sub(1),
            _ => {}
        }
    }
    found
}

#[derive(Default)]
struct Lock<'a> {
    holders: usize,
    /// The grant that last found the lock free.
    opener: Option<Tickets>,
    waiters: BTreeMap<&'a str, Tickets>,
}

/// The tickets of one client. An event does not say which of them it is about, so each is only known to
/// have arrived between `first` and `last`.
#[derive(Clone, Copy)]
struct Tickets {
    count: usize,
    first: usize,
    last: usize,
    are_exclusive: bool,
    /// The one that they arrived with.
    priority: u8,
    overtaken: usize,
}

impl<'a> Lock<'a> {
    fn join(&mut self, client: &'a str, new: Tickets) {
        let tickets = self.waiters.entry(client).or_insert(new);
        tickets.count += 1;
        tickets.last = new.last;
        tickets.are_exclusive &= new.are_exclusive;
    }

    fn leave(&mut self, client: &str) {
        let Some(tickets) = self.waiters.get_mut(client) else { return };
        tickets.count -= 1;
        if tickets.count == 0 {
            self.waiters.remove(client);
        }
    }

    fn grant(&mut self, request: Tickets) {
        if self.holders == 0 {
            self.opener = Some(request);
        }
        self.holders += 1;
        for lower in self.waiters.values_mut().filter(|it| it.priority < request.priority) {
            lower.overtaken += 1;
        }
    }

    /// A writer that is surely ahead of `granted`. A free lock may skip one that is absent.
    fn passed_by(&self, granted: &Tickets) -> Option<&'a str> {
        let may_have_risen = granted.overtaken >= OVERTAKEN_MAX;
        // It may have been called while the lock was free, and then a higher priority got in first.
        let may_be_called = self
            .opener
            .is_some_and(|it| granted.first < it.first && granted.priority < it.priority);
        if self.holders == 0 || may_have_risen || may_be_called {
            return None;
        }
        let is_ahead = |it: &Tickets| it.last < granted.first && it.priority >= granted.priority;
        let (waiter, _) = self.waiters.iter().find(|(_, it)| it.are_exclusive && is_ahead(it))?;
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Counts the breaches in a story of the form `CLIENT EVENT, ...`. Only `w` is a writer, and only
    /// `urgent` has a priority.
    fn breaches(story: &str) -> usize {
        let steps = story.split(", ").filter_map(|step| step.split_once(' '));
        let event = |(client, kind)| {
            let mode = if client == "w" { "exclusive" } else { "shared" };
            json!({"resource": "r", "client_id": client, "event": kind, "mode": mode})
        };
        judge(&steps.map(event).collect::<Vec<_>>(), |client| u8::from(client == "urgent")).len()
    }

    #[test]
    fn a_later_request_that_joins_the_holders_is_a_breach() {
        assert_eq!(breaches("a granted, w queued, b granted"), 1);
        assert_eq!(breaches("a granted, w queued, b queued, b granted"), 1);
    }

    #[test]
    fn a_free_lock_may_skip_a_waiter_but_only_once() {
        let skipped = "a granted, w queued, b queued, c queued, a released, b granted";
        assert_eq!(breaches(skipped), 0);
        assert_eq!(breaches(&format!("{skipped}, c granted")), 1);
    }

    #[test]
    fn nobody_passes_a_waiter_that_came_later_or_has_left() {
        assert_eq!(breaches("a granted, b queued, w queued, b granted"), 0);
        assert_eq!(breaches("a granted, w queued, b queued, w left, b granted"), 0);
        assert_eq!(breaches("a granted, w queued, b queued, w queued, w left, b granted"), 0);
    }

    #[test]
    fn a_reader_may_be_skipped_and_a_higher_priority_goes_first() {
        assert_eq!(breaches("a granted, b queued, c granted"), 0);
        assert_eq!(breaches("a granted, w queued, urgent granted"), 0);
    }
}
