//! Checks that waiters make progress, by views of their locks and by the callers' open attempts.
//!
//! A view proves that a leader served, so it must never show a present waiter whose turn it is. That
//! check needs no clock, but it believes the service about who is present. So in a *calm*, while no
//! fault is in force, the callers' side counts too: an open attempt is a present waiter. It is not
//! passed, and it gets its answer within a bound once it is its turn.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::lock;
use super::requests::RequestKey;
use super::view::{Party, View};

/// The shortest election time-out. An election detaches all waiters, so the order is judged only
/// while the views follow each other too closely to leave time for one.
const ELECTION_MIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Waits {
    pub(super) calm: Option<Calm>,
    /// How many have been judged.
    pub(super) views: u64,
    /// That of each lock, since the last time in which there could have been an election.
    last_views: BTreeMap<String, View>,
    open: BTreeMap<u64, Attempt>,
    /// By lock, since when each view of this calm has shown a request as called.
    calls: BTreeMap<String, BTreeMap<RequestKey, Instant>>,
    last_attempt: u64,
    attempts_by_request: BTreeMap<RequestKey, u64>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Calm {
    pub(super) began: Instant,
    /// An attempt from before this instant may be lost in a dead connection.
    pub(super) healed: Instant,
    pub(super) answer_within: Duration,
}

#[derive(Debug)]
struct Attempt {
    resource: String,
    party: Party,
    sent: Instant,
    turn: Option<Turn>,
}

/// Every view since an instant has shown that an attempt should be answered.
#[derive(Debug)]
struct Turn {
    since: Instant,
    first_view: String,
    /// Then it is owed an answer, whatever becomes of the grant.
    was_granted: bool,
}

/// An acquire on its connection. Drop it when the answer has come, or before the caller hangs up.
#[derive(Debug)]
#[must_use]
pub struct OpenAttempt<'a> {
    waits: &'a Mutex<Waits>,
    number: u64,
}

impl<'a> OpenAttempt<'a> {
    pub(super) fn begin(waits: &'a Mutex<Waits>, body: &Value) -> Self {
        Self { waits, number: lock(waits).open(body) }
    }
}

impl Drop for OpenAttempt<'_> {
    fn drop(&mut self) {
        lock(self.waits).open.remove(&self.number);
    }
}

impl Waits {
    pub(super) fn end_calm(&mut self) {
        self.calm = None;
        self.calls.clear();
        self.last_views.clear();
        self.open.values_mut().for_each(|attempt| attempt.turn = None);
    }

    fn open(&mut self, body: &Value) -> u64 {
        let party = Party::of(body);
        let key = party.key.clone().expect("the metadata names the request");
        *self.attempts_by_request.entry(key).or_default() += 1;
        let resource = body["resource"].as_str().unwrap_or_default().to_owned();
        let attempt = Attempt { resource, party, sent: Instant::now(), turn: None };
        self.last_attempt += 1;
        self.open.insert(self.last_attempt, attempt);
        self.last_attempt
    }

    /// The lock with the oldest turn that began before `instant` and has had no answer.
    pub(super) fn owing_since(&self, instant: Instant) -> Option<String> {
        let turns =
            self.open.values().filter_map(|it| Some((it.turn.as_ref()?.since, &it.resource)));
        let (since, resource) = turns.min()?;
        (since < instant).then(|| resource.clone())
    }

    /// The views must come in the order in which they were read.
    pub(super) fn judge(&mut self, view: View) -> Vec<String> {
        self.views += 1;
        let mut found = Vec::new();
        if let Some(waiter) = view.needless_waiter() {
            found.push(format!("{}: {waiter} waits although it has room: {view}", view.resource));
        }
        if let Some(calm) = self.calm.filter(|calm| calm.began < view.sent) {
            let latest = self.last_views.values().map(|it| it.sent).max();
            if latest.is_some_and(|latest| view.received - latest >= ELECTION_MIN) {
                self.last_views.clear();
            }
            found.extend(self.passed(&view, calm));
            found.extend(self.unanswered(&view, calm));
            found.extend(self.jammed(&view, calm));
            self.last_views.insert(view.resource.clone(), view);
        }
        found
    }

    /// Whether a waiter of the last view has been present ever since.
    fn has_stayed(&self, waiter: &Party, view: &View, calm: Calm) -> bool {
        // Between two attempts it may have been absent.
        let attempts = waiter.key.as_ref().and_then(|key| self.attempts_by_request.get(key));
        let is_open = self.open.values().any(|it| it.party.is(waiter) && calm.healed < it.sent);
        let was_present = !waiter.is_absent && view.has_present(waiter);
        attempts == Some(&1) && is_open && was_present
    }

    /// Finds a waiter that has been present since the last view, while a later request got the lock.
    fn passed(&self, view: &View, calm: Calm) -> Option<String> {
        let before = self.last_views.get(&view.resource)?;
        for (place, waiter) in before.queue.iter().enumerate() {
            let has_stayed = self.has_stayed(waiter, view, calm);
            let has_passed = |holder: &&Party| {
                let mut ahead = before.holders.iter().chain(&before.queue[..place]);
                let is_later = holder.key.is_some() && !ahead.any(|it| it.is(holder));
                is_later && holder.priority <= waiter.priority
            };
            if has_stayed && let Some(later) = view.holders.iter().find(has_passed) {
                return Some(format!(
                    "{}: {waiter} was present and passed by {later}: {before}, and then {view}",
                    view.resource
                ));
            }
        }
        None
    }

    /// Finds a call that does not end, whether its caller is still there or not.
    fn jammed(&mut self, view: &View, calm: Calm) -> Option<String> {
        let calls = self.calls.entry(view.resource.clone()).or_default();
        let called = view.holders.iter().filter(|it| it.is_called).filter_map(|it| it.key.as_ref());
        *calls = called
            .map(|key| (key.clone(), calls.get(key).copied().unwrap_or(view.received)))
            .collect();
        let is_overdue = calls.values().any(|since| view.sent > *since + calm.answer_within);
        is_overdue.then(|| format!("{}: a call does not end: {view}", view.resource))
    }

    /// Reports each overdue attempt once.
    fn unanswered(&mut self, view: &View, calm: Calm) -> Vec<String> {
        let bound = calm.answer_within;
        let mut found = Vec::new();
        self.open.retain(|_, attempt| {
            let is_present = calm.healed < attempt.sent && attempt.sent < view.sent;
            if !is_present || attempt.resource != view.resource {
                return true;
            }
            attempt.note(view);
            let Some(turn) = &attempt.turn else { return true };
            let is_overdue = view.sent > turn.since + bound;
            if is_overdue {
                found.push(format!(
                    "{}: {} has no answer {bound:?} after its turn: {}, and now {view}",
                    view.resource, attempt.party, turn.first_view
                ));
            }
            !is_overdue
        });
        found
    }
}

impl Attempt {
    fn note(&mut self, view: &View) {
        let had_grant = self.turn.as_ref().is_some_and(|turn| turn.was_granted);
        let was_granted = had_grant || view.is_held_by(&self.party);
        if !was_granted && !view.is_turn_of(&self.party) {
            self.turn = None;
            return;
        }
        let begin = || Turn { since: view.received, first_view: view.to_string(), was_granted };
        self.turn.get_or_insert_with(begin).was_granted = was_granted;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::History;
    use super::super::tests::response;
    use super::*;

    const BOUND: Duration = Duration::from_secs(5);

    /// A name that begins with `w` is a writer, and any other wants one of two permits. With `?` it
    /// is absent, and with `!` it is called.
    fn party(word: &str) -> Value {
        let is_writer = word.starts_with('w');
        json!({
            "resource": "r",
            "client_id": word.trim_end_matches(['?', '!']),
            "metadata": {"request": "1"},
            "mode": if is_writer { "exclusive" } else { "shared" },
            "permits": (!is_writer).then_some(2),
            "attached": !word.ends_with('?'),
            "called": word.ends_with('!'),
        })
    }

    /// Counts the breaches in views of the form `HOLDERS | QUEUE`, each with its millisecond.
    fn breaches(history: &History, views: &[(u64, &str)]) -> usize {
        let start = Instant::now() + Duration::from_millis(1);
        for (at_ms, text) in views {
            let (holders, queue) = text.split_once('|').expect("two lists");
            let list = |words: &str| words.split_whitespace().map(party).collect::<Vec<_>>();
            let view = json!({"resource": "r", "holders": list(holders), "queue": list(queue)});
            history.viewed(&response(200, start + Duration::from_millis(*at_ms), &view));
        }
        history.breaches().len()
    }

    fn breaches_in_a_calm(waiter: &str, views: &[(u64, &str)]) -> usize {
        let history = History::default();
        history.begin_calm(Instant::now() - BOUND, BOUND);
        let _attempt = history.attempting(&party(waiter));
        breaches(&history, views)
    }

    #[test]
    fn a_present_waiter_with_room_is_a_breach_unless_one_ahead_conflicts_with_the_holders() {
        for view in ["a | b? c", "| w? c", "| w"] {
            assert_eq!(breaches(&History::default(), &[(0, view)]), 1, "{view}");
        }
        for view in ["a b | c", "a | w? c", "a | b?", "w | a", "a | b? w c"] {
            assert_eq!(breaches(&History::default(), &[(0, view)]), 0, "{view}");
        }
    }

    #[test]
    fn a_turn_without_an_answer_is_a_breach_after_the_bound() {
        for view in ["a b |", "a | b?", "a |"] {
            assert_eq!(breaches_in_a_calm("b", &[(0, view), (4_000, view)]), 0, "{view}");
            assert_eq!(breaches_in_a_calm("b", &[(0, view), (6_000, view), (7_000, view)]), 1);
        }
    }

    #[test]
    fn a_turn_ends_when_the_room_is_gone_but_a_grant_is_still_owed() {
        assert_eq!(breaches_in_a_calm("b", &[(0, "|"), (1_000, "w | b"), (6_000, "b |")]), 0);
        assert_eq!(breaches_in_a_calm("b", &[(0, "b |"), (6_000, "w |")]), 1);
    }

    #[test]
    fn nothing_is_owed_to_an_attempt_that_has_ended_or_began_amid_a_fault() {
        let history = History::default();
        let _early = history.attempting(&party("a"));
        history.begin_calm(Instant::now(), BOUND);
        drop(history.attempting(&party("b")));
        assert_eq!(breaches(&history, &[(0, "a b |"), (6_000, "a b |")]), 0);
    }

    #[test]
    fn a_call_reserves_one_permit_for_a_short_time() {
        assert_eq!(breaches_in_a_calm("c", &[(0, "a | b! c"), (4_000, "a | b! c")]), 0);
        assert_eq!(breaches_in_a_calm("c", &[(0, "a | b! c"), (6_000, "a | b! c")]), 1);
        assert_eq!(breaches_in_a_calm("c", &[(0, "| b! c")]), 1);
    }

    #[test]
    fn only_an_absent_waiter_may_be_passed() {
        assert_eq!(breaches_in_a_calm("c", &[(0, "a b | c d"), (50, "a d | c")]), 1);
        assert_eq!(breaches_in_a_calm("c", &[(0, "a b | c"), (50, "a d | c")]), 1, "a newcomer");
        assert_eq!(breaches_in_a_calm("c", &[(0, "a b | c"), (900, "a d | c")]), 0, "an election");
        assert_eq!(breaches_in_a_calm("c", &[(0, "a b | c? d"), (50, "a d | c")]), 0);
        assert_eq!(breaches_in_a_calm("c", &[(0, "a b | d c"), (50, "a d | c")]), 0);
    }
}
