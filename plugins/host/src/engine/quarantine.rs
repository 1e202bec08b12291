//! Protects the node from calls that use up their CPU time or fuel. Only those are failures here: any
//! other fault of a policy costs only its own request.
//!
//! A caller whose requests keep failing is blocked. The binding is quarantined only if it fails for
//! many callers and answers none, or very often. Each revision of a binding has its own record, so a
//! rollback takes effect at once.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Failures count for so long.
const WINDOW: Duration = Duration::from_secs(10);
/// So many failures hold their caller back.
const FAILURES: usize = 5;
/// So many failing callers without an answer between them start a quarantine.
const CALLERS: usize = 5;
/// So do so many failures in all. No single caller gets that far.
const CUTS: usize = 100;
/// How many failing callers are on record.
const RECORDS_MAX: usize = 1024;
/// How long a caller is blocked, and how long a quarantine lasts.
pub(super) const PAUSE: Duration = Duration::from_secs(30);

/// Who pays. Renewals are apart: they pass when they are blocked, so failing acquires must not
/// switch their evaluation off.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    pub name: String,
    pub renewal: bool,
}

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

#[derive(Debug, Default)]
struct Record {
    failures: Vec<Instant>,
    held: Option<Stopped>,
}

#[derive(Debug, Default)]
struct State {
    records: HashMap<Caller, Record>,
    /// The callers that failed since the last answer.
    unanswered: Vec<(String, Instant)>,
    cuts: Vec<Instant>,
    quarantine: Option<Stopped>,
    last_failure: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// False while nothing has failed for a pause, so that a healthy policy takes no lock.
    troubled: AtomicBool,
    state: Mutex<State>,
}

fn lasting(stopped: Option<&Stopped>, now: Instant) -> Option<Stopped> {
    stopped.filter(|stopped| now < stopped.until).cloned()
}

impl Quarantine {
    pub(super) fn enter(
        &self,
        caller: impl FnOnce() -> Caller,
        now: Instant,
    ) -> Result<(), (Stop, Stopped)> {
        if !self.troubled.load(Ordering::Relaxed) {
            return Ok(());
        }
        let state = self.state.lock();
        if let Some(stopped) = lasting(state.quarantine.as_ref(), now) {
            return Err((Stop::Quarantine, stopped));
        }
        let held =
            state.records.get(&caller()).and_then(|record| lasting(record.held.as_ref(), now));
        held.map_or(Ok(()), |stopped| Err((Stop::Blocked, stopped)))
    }

    pub(super) fn answered(&self, now: Instant) {
        if !self.troubled.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        state.unanswered.clear();
        if state.last_failure.is_none_or(|at| now >= at + PAUSE) {
            *state = State::default();
            self.troubled.store(false, Ordering::Relaxed);
        }
    }

    /// Notes a failure. Returns what it starts.
    pub(super) fn failed(&self, caller: &Caller, message: &str, now: Instant) -> Option<Stop> {
        let state = &mut *self.state.lock();
        self.troubled.store(true, Ordering::Relaxed);
        state.last_failure = state.last_failure.max(Some(now));
        let recent = |at: &Instant| now.saturating_duration_since(*at) < WINDOW;
        let stopped = Some(Stopped { until: now + PAUSE, last_failure: message.into() });

        state.unanswered.retain(|(name, at)| recent(at) && *name != caller.name);
        state.unanswered.push((caller.name.clone(), now));
        state.cuts.retain(recent);
        state.cuts.push(now);
        if state.unanswered.len() >= CALLERS || state.cuts.len() >= CUTS {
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
        let holds =
            record.failures.len() >= FAILURES && lasting(record.held.as_ref(), now).is_none();
        holds.then(|| {
            record.held = stopped;
            Stop::Blocked
        })
    }

    pub(super) fn stopped(&self, now: Instant) -> Option<Stopped> {
        lasting(self.state.lock().quarantine.as_ref(), now)
    }

    /// The callers that are blocked, by name.
    pub(super) fn blocked(&self, now: Instant) -> Vec<(String, Stopped)> {
        let state = self.state.lock();
        let records = state.records.iter();
        let mut held: Vec<_> = records
            .filter_map(|(caller, record)| {
                Some((caller.name.clone(), lasting(record.held.as_ref(), now)?))
            })
            .collect();
        held.sort_by(|a, b| a.0.cmp(&b.0));
        held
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
        for (every_ms, is_held) in [(0, true), (100, true), (2400, true), (2500, false)] {
            let (quarantine, start, mut held) = (Quarantine::default(), Instant::now(), false);
            for now in (0..2_000).map(|n| start + Duration::from_millis(n * every_ms)) {
                match stop(&quarantine, 1, now) {
                    None => drop(quarantine.failed(&caller(1), "cut", now)),
                    Some(_) => held = true,
                }
                assert_eq!(stop(&quarantine, 2, now), None);
            }
            assert_eq!(held, is_held, "{every_ms}");
        }
    }

    #[test]
    fn many_callers_start_a_quarantine_only_without_answers_or_for_the_cpu() {
        for (answers, stops_at) in [(false, Some(CALLERS)), (true, Some(CUTS))] {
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
