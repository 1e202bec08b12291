//! Checks a watch stream for a request that joins the holders of a lock ahead of an earlier writer.
//!
//! A writer conflicts with any holder, so it keeps its turn whether it is present or absent. The events
//! do not say who is absent, so `waits` judges the order of the other waiters.
//!
//! A free lock skips an absent writer for one grant. Without a policy, that grant is the next one.
//! Under a policy, the waiter behind the writer is first *called*, which reserves the lock for it and
//! has no event. While the policy evaluates it, a reader that is ahead of the writer can come back
//! and be granted first. The one grant that skips the writer then finds the lock held. It is still
//! only one, because the writer conflicts with a called waiter as it does with a holder.

use std::collections::BTreeMap;

use serde_json::Value;

use super::events::ENDS;
use super::{About, Breach};

/// A waiter that is overtaken this often rises one priority.
const OVERTAKEN_MAX: usize = 64;

pub(super) fn judge(events: &[Value], priority_of: impl Fn(&str) -> u8) -> Vec<Breach> {
    let mut found = Vec::new();
    let mut locks: BTreeMap<&str, Lock<'_>> = BTreeMap::new();
    let mut has_policies = false;
    for (position, event) in events.iter().enumerate() {
        // It stays true, because the removal of a binding also has the waiters called.
        has_policies |= event["event"] == "policy_changed" || event["policies"].is_array();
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
                let granted = *lock.waiters.get(client).unwrap_or(&request);
                if lock.holders == 0 {
                    lock.opened_at = position;
                    lock.has_skipped = false;
                }
                if let Some(writer) = lock.writer_ahead_of(&granted) {
                    if !lock.may_skip_for(&granted, has_policies) {
                        let verdict = format!("{writer} was passed by {event}");
                        found.push(Breach::new(About::event(event), verdict));
                    }
                    lock.has_skipped = true;
                }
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
    /// The position of the grant that last found the lock free.
    opened_at: usize,
    /// Whether that grant or a later one has passed a writer.
    has_skipped: bool,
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
        self.holders += 1;
        for lower in self.waiters.values_mut().filter(|it| it.priority < request.priority) {
            lower.overtaken += 1;
        }
    }

    /// Whether `granted` can have had its turn while the lock was free, as the only one to pass a writer.
    fn may_skip_for(&self, granted: &Tickets, has_policies: bool) -> bool {
        let may_be_called = has_policies && granted.first < self.opened_at;
        self.holders == 0 || (may_be_called && !self.has_skipped)
    }

    /// A writer that is surely ahead of `granted`.
    fn writer_ahead_of(&self, granted: &Tickets) -> Option<&'a str> {
        let may_have_risen = granted.overtaken >= OVERTAKEN_MAX;
        if may_have_risen {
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

    /// Counts the breaches in a story of the form `CLIENT EVENT, ...`. Only `w` and `x` are writers, and
    /// only `urgent` has a priority.
    fn breaches(story: &str) -> usize {
        breaches_with(story, &Value::Null)
    }

    fn breaches_under_a_policy(story: &str) -> usize {
        breaches_with(story, &json!([{"binding": "limits"}]))
    }

    fn breaches_with(story: &str, policies: &Value) -> usize {
        let steps = story.split(", ").filter_map(|step| step.split_once(' '));
        let event = |(client, kind)| {
            let mode = if matches!(client, "w" | "x") { "exclusive" } else { "shared" };
            json!({
                "resource": "r", "client_id": client, "event": kind, "mode": mode,
                "policies": (kind == "granted").then_some(policies),
            })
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

    /// The events of `called_past_a_writer.txt` among the core's scenarios.
    const CALLED_WHILE_FREE: &str =
        "x granted, a queued, w queued, b queued, x released, a granted, b granted";

    #[test]
    fn only_under_a_policy_may_the_grant_that_skips_a_writer_come_after_another() {
        assert_eq!(breaches_under_a_policy(CALLED_WHILE_FREE), 0);
        assert_eq!(breaches(&format!("operator policy_changed, {CALLED_WHILE_FREE}")), 0);
        assert_eq!(breaches(CALLED_WHILE_FREE), 1);
        let overtaken = "x granted, w queued, b queued, x released, urgent granted, b granted";
        assert_eq!(breaches_under_a_policy(overtaken), 0);
    }

    #[test]
    fn under_a_policy_a_reader_that_came_to_a_held_lock_may_not_pass_a_writer() {
        for story in [
            "a granted, w queued, b granted",
            "a granted, w queued, b queued, b granted",
            "x granted, a queued, w queued, x released, a granted, b queued, b granted",
        ] {
            assert_eq!(breaches_under_a_policy(story), 1, "{story}");
        }
    }

    #[test]
    fn under_a_policy_only_one_reader_passes_a_writer_each_time_that_the_lock_is_free() {
        let queue = "x granted, a queued, w queued, b queued, c queued, x released";
        for (rest, expected) in [
            ("b granted, c granted", 1),
            ("a granted, b granted, c granted", 1),
            ("b granted, a granted, b released, c granted", 1),
            ("urgent granted, b granted, c granted", 1),
            ("b granted, b released, a granted, c granted", 0),
        ] {
            assert_eq!(breaches_under_a_policy(&format!("{queue}, {rest}")), expected, "{rest}");
        }
    }
}
