//! Stops calling a policy that keeps failing, and probes it now and then.
//!
//! Each revision of a binding has its own quarantine. So a shadow binding, or one with bad
//! settings, never stops the same version elsewhere, and a rollback takes effect at once.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// So many failures within this time start a quarantine.
const FAILURES: (usize, Duration) = (5, Duration::from_secs(10));
/// So do so many calls that used up their CPU time.
const CUTS: (usize, Duration) = (21, Duration::from_secs(60));
/// The time between probes.
pub(super) const PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(super) struct Stopped {
    pub probe_at: Instant,
    pub last_failure: String,
}

/// Why a call may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Healthy,
    Probe,
}

#[derive(Debug, Default)]
struct State {
    failures: Vec<Instant>,
    cuts: Vec<Instant>,
    stopped: Option<Stopped>,
}

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// Mirrors `state.stopped`, so that a healthy policy takes no lock.
    is_stopped: AtomicBool,
    state: Mutex<State>,
}

impl Quarantine {
    pub(super) fn enter(&self, now: Instant) -> Result<Pass, Stopped> {
        if !self.is_stopped.load(Ordering::Relaxed) {
            return Ok(Pass::Healthy);
        }
        match &mut self.state.lock().stopped {
            None => Ok(Pass::Healthy),
            Some(stopped) if now < stopped.probe_at => Err(stopped.clone()),
            Some(stopped) => {
                stopped.probe_at = now + PAUSE;
                Ok(Pass::Probe)
            }
        }
    }

    /// A probe got an answer.
    pub(super) fn lift(&self) {
        let mut state = self.state.lock();
        *state = State::default();
        self.is_stopped.store(false, Ordering::Relaxed);
    }

    /// A probe could not run, so the next call is one.
    pub(super) fn probe_again(&self, now: Instant) {
        if let Some(stopped) = &mut self.state.lock().stopped {
            stopped.probe_at = now;
        }
    }

    /// Notes a failure. Returns whether it starts a quarantine.
    pub(super) fn failed(&self, message: &str, cut: bool, now: Instant) -> bool {
        let mut state = self.state.lock();
        if let Some(stopped) = &mut state.stopped {
            message.clone_into(&mut stopped.last_failure);
            return false;
        }
        let reaches = |times: &mut Vec<Instant>, (count, within)| {
            times.retain(|at| now.saturating_duration_since(*at) < within);
            times.push(now);
            times.len() >= count
        };
        let stop =
            reaches(&mut state.failures, FAILURES) || (cut && reaches(&mut state.cuts, CUTS));
        if stop {
            state.stopped = Some(Stopped { probe_at: now + PAUSE, last_failure: message.into() });
            self.is_stopped.store(true, Ordering::Relaxed);
        }
        stop
    }

    pub(super) fn stopped(&self) -> Option<Stopped> {
        self.state.lock().stopped.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_failures_start_a_quarantine() {
        for (every_ms, cut, stops_at) in [
            (2400, false, Some(5)),
            (2500, false, None),
            (2900, true, Some(21)),
            (3000, true, None),
        ] {
            let (quarantine, start) = (Quarantine::default(), Instant::now());
            let at = |n: u64| start + Duration::from_millis(n * every_ms);
            assert_eq!((1..100).find(|&n| quarantine.failed("trap", cut, at(n))), stops_at);
        }
    }

    #[test]
    fn there_is_one_probe_at_a_time() {
        let (quarantine, start) = (Quarantine::default(), Instant::now());
        assert!((0..5).any(|_| quarantine.failed("trap", false, start)));
        let enter = |after| quarantine.enter(start + after).ok();
        assert_eq!([PAUSE / 2, PAUSE, PAUSE].map(enter), [None, Some(Pass::Probe), None]);
        quarantine.probe_again(start + PAUSE);
        assert_eq!([PAUSE, PAUSE].map(enter), [Some(Pass::Probe), None]);
        quarantine.lift();
        assert_eq!(enter(PAUSE), Some(Pass::Healthy));
    }
}
