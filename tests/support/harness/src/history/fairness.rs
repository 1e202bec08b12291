//! Checks a watch stream for a request that passes an earlier waiter while the lock stays held.
//!
//! A waiter that does not come back in time leaves its queue, so every waiter here has kept coming
//! back. All requests must have the same priority.

use std::collections::BTreeMap;

use serde_json::Value;

use super::events::ENDS;

pub(super) fn judge(events: &[Value]) -> Vec<String> {
    let mut found = Vec::new();
    let mut locks: BTreeMap<&str, Lock<'_>> = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        let lock = locks.entry(text("resource")).or_default();
        let client = text("client_id");
        match text("event") {
            "queued" => lock.join(client, position),
            "left" => lock.leave(client),
            "granted" => {
                let passed = lock.passed_by(client);
                found.extend(passed.map(|waiter| format!("{waiter} was passed by {event}")));
                lock.leave(client);
                lock.holders += 1;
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
    waiters: BTreeMap<&'a str, Tickets>,
}

/// The tickets of one client. An event does not say which of them it is about, so each is only known to
/// have arrived between `first` and `last`.
struct Tickets {
    count: usize,
    first: usize,
    last: usize,
}

impl<'a> Lock<'a> {
    fn join(&mut self, client: &'a str, position: usize) {
        let none = Tickets { count: 0, first: position, last: position };
        let tickets = self.waiters.entry(client).or_insert(none);
        tickets.count += 1;
        tickets.last = position;
    }

    fn leave(&mut self, client: &str) {
        let Some(tickets) = self.waiters.get_mut(client) else { return };
        tickets.count -= 1;
        if tickets.count == 0 {
            self.waiters.remove(client);
        }
    }

    /// A waiter that has surely arrived before `client`. A free lock may skip one that is away.
    fn passed_by(&self, client: &str) -> Option<&'a str> {
        if self.holders == 0 {
            return None;
        }
        let arrival = self.waiters.get(client).map_or(usize::MAX, |tickets| tickets.first);
        let (waiter, _) = self.waiters.iter().find(|(_, tickets)| tickets.last < arrival)?;
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Counts the breaches in a story of the form `CLIENT EVENT, ...`.
    fn breaches(story: &str) -> usize {
        let steps = story.split(", ").filter_map(|step| step.split_once(' '));
        let event = |(client, kind)| json!({"resource": "r", "client_id": client, "event": kind});
        judge(&steps.map(event).collect::<Vec<_>>()).len()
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
}
