//! Protects the node from policy calls that use up their CPU time or their *fuel*, which is their
//! budget of instructions.
//!
//! In this module, a *failure* is only such a call. Any other fault of a policy, such as a trap,
//! affects just its own request, and is not counted.
//!
//! A caller whose requests keep failing is *blocked*: the *binding* (the rule that applies the
//! policy to some locks) does not run for that caller for a while. The whole binding is
//! *quarantined* only if it fails for many callers with no success in between, or if it fails very
//! often. So one caller's bad requests do not stop the binding for everybody. Each revision of a
//! binding has its own record, so a rollback ends a quarantine at once.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a failure counts towards blocking its caller or quarantining the binding.
const WINDOW: Duration = Duration::from_secs(10);
/// If this many calls for one caller use up their CPU time or fuel within `WINDOW`, that caller is
/// blocked.
const FAILURES: usize = 5;
/// If calls for this many different callers use up their CPU time or fuel within `WINDOW`, and no
/// call succeeds in between, this node quarantines the binding.
const FAILING_CALLERS_MAX: usize = 5;
/// If this many calls use up their CPU time or fuel within `WINDOW`, this node quarantines the
/// binding, even if other calls succeed. A single caller is normally blocked long before, after
/// `FAILURES` such calls.
const EXHAUSTED_CALLS_MAX: usize = 100;
/// The most callers whose failures are tracked, which bounds the memory. Further callers cannot be
/// blocked, but their failures still count towards a quarantine.
const RECORDS_MAX: usize = 1024;
/// How long a caller is blocked, and how long a quarantine lasts.
pub(super) const PAUSE: Duration = Duration::from_secs(30);

/// The caller against which a failure is counted.
///
/// A caller's renewals are counted separately from its acquires, because a blocked renewal is
/// allowed without being evaluated. Otherwise a caller could send acquires that fail on purpose,
/// get blocked, and so switch off the policy for its own renewals.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    pub name: String,
    pub renewal: bool,
}

/// Which protection keeps a policy from running: a block of one caller, or a quarantine of the
/// whole binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Blocked,
    Quarantine,
}

#[derive(Debug, Clone)]
pub(super) struct Stopped {
    pub until: Instant,
    pub last_failure: String,
}

/// The recent failures of one caller, and its latest block.
#[derive(Debug, Default)]
struct Record {
    failures: Vec<Instant>,
    blocked: Option<Stopped>,
}

#[derive(Debug, Default)]
struct State {
    records: HashMap<Caller, Record>,
    /// The names of the callers whose calls have failed since the last successful call, each with
    /// the time of its latest failure.
    failing_callers: Vec<(String, Instant)>,
    /// The times of the recent failures of all callers.
    exhausted_calls: Vec<Instant>,
    quarantine: Option<Stopped>,
    last_failure: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// Whether `state` may have failures on record. While this is false, calls skip the mutex, so a
    /// healthy policy takes no lock. The first success after `PAUSE` without a failure clears it.
    has_failures: AtomicBool,
    state: Mutex<State>,
}

fn lasting(stopped: Option<&Stopped>, now: Instant) -> Option<Stopped> {
    stopped.filter(|stopped| now < stopped.until).cloned()
}

impl Quarantine {
    /// Checks whether the policy may run for `caller` now. Fails if the binding is quarantined or
    /// the caller is blocked, and tells until when.
    pub(super) fn enter(
        &self,
        caller: impl FnOnce() -> Caller,
        now: Instant,
    ) -> Result<(), (Stop, Stopped)> {
        if !self.has_failures.load(Ordering::Relaxed) {
            return Ok(());
        }
        let state = self.state.lock();
        if let Some(stopped) = lasting(state.quarantine.as_ref(), now) {
            return Err((Stop::Quarantine, stopped));
        }
        let blocked =
            state.records.get(&caller()).and_then(|record| lasting(record.blocked.as_ref(), now));
        blocked.map_or(Ok(()), |stopped| Err((Stop::Blocked, stopped)))
    }

    /// Records a successful call, which resets the count of failing callers. If nothing has failed
    /// for `PAUSE`, every block and quarantine is over, so all records are dropped.
    pub(super) fn answered(&self, now: Instant) {
        if !self.has_failures.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        state.failing_callers.clear();
        if state.last_failure.is_none_or(|at| now >= at + PAUSE) {
            *state = State::default();
            self.has_failures.store(false, Ordering::Relaxed);
        }
    }

    /// Records a call that has used up its CPU time or fuel. Returns the block or the quarantine
    /// that this failure starts, if any.
    pub(super) fn failed(&self, caller: &Caller, message: &str, now: Instant) -> Option<Stop> {
        let state = &mut *self.state.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        state.last_failure = state.last_failure.max(Some(now));
        let recent = |at: &Instant| now.saturating_duration_since(*at) < WINDOW;
        let stopped = Some(Stopped { until: now + PAUSE, last_failure: message.into() });

        state.failing_callers.retain(|(name, at)| recent(at) && *name != caller.name);
        state.failing_callers.push((caller.name.clone(), now));
        state.exhausted_calls.retain(recent);
        state.exhausted_calls.push(now);
        if state.failing_callers.len() >= FAILING_CALLERS_MAX
            || state.exhausted_calls.len() >= EXHAUSTED_CALLS_MAX
        {
            *state =
                State { quarantine: stopped, last_failure: state.last_failure, ..State::default() };
            return Some(Stop::Quarantine);
        }

        if state.records.len() >= RECORDS_MAX {
            state
                .records
                .retain(|_, record| record.failures.last().is_some_and(|at| now < *at + PAUSE));
        }
        if state.records.len() >= RECORDS_MAX && !state.records.contains_key(caller) {
            return None;
        }
        let record = state.records.entry(caller.clone()).or_default();
        record.failures.retain(recent);
        record.failures.push(now);
        let starts_block =
            record.failures.len() >= FAILURES && lasting(record.blocked.as_ref(), now).is_none();
        starts_block.then(|| {
            record.blocked = stopped;
            Stop::Blocked
        })
    }

    /// The binding's quarantine, if it has one now.
    pub(super) fn stopped(&self, now: Instant) -> Option<Stopped> {
        lasting(self.state.lock().quarantine.as_ref(), now)
    }

    /// The callers that are blocked now, sorted by name.
    pub(super) fn blocked(&self, now: Instant) -> Vec<(String, Stopped)> {
        let state = self.state.lock();
        let records = state.records.iter();
        let mut blocked: Vec<_> = records
            .filter_map(|(caller, record)| {
                Some((caller.name.clone(), lasting(record.blocked.as_ref(), now)?))
            })
            .collect();
        blocked.sort_by(|a, b| a.0.cmp(&b.0));
        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(n: usize) -> Caller {
        Caller { name: n.to_string(), renewal: false }
    }

    fn stop(quarantine: &Quarantine, n: usize, now: Instant) -> Option<Stop> {
        quarantine.enter(|| caller(n), now).err().map(|(stop, _)| stop)
    }

    #[test]
    fn one_caller_is_blocked_at_any_pace_and_starts_no_quarantine() {
        for (every_ms, is_blocked) in [(0, true), (100, true), (2400, true), (2500, false)] {
            let quarantine = Quarantine::default();
            let start = Instant::now();
            let mut blocked = false;
            for now in (0..2_000).map(|n| start + Duration::from_millis(n * every_ms)) {
                match stop(&quarantine, 1, now) {
                    None => drop(quarantine.failed(&caller(1), "cut", now)),
                    Some(_) => blocked = true,
                }
                assert_eq!(stop(&quarantine, 2, now), None);
            }
            assert_eq!(blocked, is_blocked, "{every_ms}");
        }
    }

    #[test]
    fn many_callers_start_a_quarantine_only_without_answers_or_for_the_cpu() {
        for (answers, stops_at) in
            [(false, Some(FAILING_CALLERS_MAX)), (true, Some(EXHAUSTED_CALLS_MAX))]
        {
            let (quarantine, now) = (Quarantine::default(), Instant::now());
            let stops = |&n: &usize| {
                if answers {
                    quarantine.answered(now);
                }
                quarantine.failed(&caller(n), "failed", now) == Some(Stop::Quarantine)
            };
            assert_eq!((1..2 * RECORDS_MAX).find(stops), stops_at);
            assert!(quarantine.state.lock().records.len() <= RECORDS_MAX);
            assert_eq!(stop(&quarantine, 0, now), stops_at.map(|_| Stop::Quarantine));
            assert_eq!(stop(&quarantine, 0, now + PAUSE), None);
        }
    }
}
