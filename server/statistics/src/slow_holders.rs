//! Detects that the holders of a domain's locks have become slow, without needing any setting. A
//! *hold* is the time from a grant to its release.
//!
//! Long holds alone say nothing, because many jobs are long. The sign of a slow database behind the
//! locks is that a domain's usual quick holds have *vanished*, and slow holds have taken their
//! place. So a nightly batch beside the usual traffic raises no concern, and neither does a mix of
//! short and long jobs.
//!
//! Time is cut into *steps* of [`STEP_MS`], and a [`HoldMonitor`] compares each step with the usual
//! ones. It learns what is usual only from unbroken use, and not from steps that look slow. So a
//! domain that wakes from idle has nothing to be compared with, and a slowdown does not become the
//! norm unless it lasts an hour.

use crate::histogram::Histogram;
use leasehold_gate::HolderStatus;
use leasehold_wire::api::{About, Concern, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const CODE: &str = "holders_slow";
/// The holds are judged in steps of this length.
pub(crate) const STEP_MS: u64 = 10_000;

/// What is usual is learnt from this many steps, which is five minutes.
const HISTORY_MAX: usize = 30;
/// Nothing is judged until this many steps are known, which is one minute.
const HISTORY_MIN: usize = 6;
/// A domain is judged only if it usually has this many releases in a step. With fewer, a step
/// without quick releases can be chance.
const RELEASES_MIN: u64 = 10;
/// A hold is slow if it takes over this many times the usual median, and over [`SLOW_MIN`].
const SLOW_TIMES: u32 = 10;
const SLOW_MIN: Duration = Duration::from_millis(250);
/// The fewest slow holds in a step that looks slow. Fewer can be a few long jobs.
const SLOW_HOLDS_MIN: u64 = 4;
/// After this many slow steps in a row, which is an hour, the monitor starts to learn afresh, and
/// slow holds become the domain's new norm.
const SLOW_STEPS_MAX: u32 = 360;

/// The released holds of a step that did not look slow.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Step {
    releases: u64,
    median: Duration,
    longest: Duration,
}

/// The usual hold times of one domain, and whether its holders are slow at present. The leader
/// sends it to the other members with postcard, so do not reorder its fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct HoldMonitor {
    /// The recent steps that did not look slow, newest first.
    history: VecDeque<Step>,
    /// The first token of the last step that did not look slow. Grants with lower tokens were held
    /// while all was well, so they may be long by design. They never count as *stuck*, which a live
    /// grant otherwise does once it has been held for long enough to be slow.
    pub(crate) since_token: u64,
    /// How many steps in a row have looked slow.
    slow_steps: u32,
    pub(crate) slowdown: Option<Slowdown>,
}

/// The monitor of each domain that is in unbroken use, by the domain's name.
pub(crate) type HoldMonitors = BTreeMap<String, HoldMonitor>;

/// How slow the holders are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slowdown {
    pub(crate) usual: Duration,
    /// The median of the holds that have ended in the step. If `is_frozen`, it is the age of the
    /// oldest stuck grant instead.
    pub(crate) now: Duration,
    /// Whether the holders have nearly stopped releasing, so that the evidence is the age of their
    /// live grants.
    pub(crate) is_frozen: bool,
}

impl HoldMonitor {
    pub(crate) fn is_empty(&self) -> bool {
        self.history.is_empty()
    }

    /// Judges one step, and sets `slowdown` if it is at least the second in a row that looks slow,
    /// and long jobs cannot explain it.
    ///
    /// `released` has the step's hold times, and `first_token` was the next token when the step
    /// began. `live` returns the ages of the domain's live grants from a given token on, oldest
    /// first.
    pub(crate) fn judge(
        &mut self,
        released: &Histogram,
        first_token: u64,
        live: impl FnOnce(u64) -> Vec<Duration>,
    ) {
        self.slowdown = None;
        if self.slow_steps < SLOW_STEPS_MAX
            && let Some(usual) = self.usual()
            && let Some((slowdown, is_sure)) = self.compare(released, usual, live)
        {
            self.slow_steps += 1;
            self.slowdown = (is_sure && self.slow_steps >= 2).then_some(slowdown);
            return;
        }
        // Learn afresh after a step without releases, since only unbroken use counts, and after an
        // hour of slow steps.
        if released.count() == 0 || self.slow_steps >= SLOW_STEPS_MAX {
            self.history.clear();
        }
        self.slow_steps = 0;
        self.since_token = first_token;
        if let Some((median, longest)) = released.median_and_longest() {
            self.history.truncate(HISTORY_MAX - 1);
            self.history.push_front(Step { releases: released.count(), median, longest });
        }
    }

    /// Returns the slowdown if the step looks slow, and with it whether we are sure that long jobs
    /// cannot explain it.
    ///
    /// A step looks slow if its quick releases are fewer than a quarter of the usual releases, and
    /// are outnumbered by the slow holds, both ended and live.
    fn compare(
        &self,
        released: &Histogram,
        usual: Step,
        live: impl FnOnce(u64) -> Vec<Duration>,
    ) -> Option<(Slowdown, bool)> {
        let threshold = SLOW_MIN.max(usual.median * SLOW_TIMES);
        let slow = released.count_above(threshold);
        let quick = released.count() - slow;
        if 4 * quick >= usual.releases {
            return None;
        }
        let mut stuck = live(self.since_token);
        stuck.retain(|age| *age > threshold);
        if slow + (stuck.len() as u64) < SLOW_HOLDS_MIN.max(quick + 1) {
            return None;
        }
        let is_frozen = slow < SLOW_HOLDS_MIN.max(quick + 1);
        let now = if is_frozen { *stuck.first()? } else { released.median_and_longest()?.0 };
        // A few workers can all be in long jobs at the same time. So we are sure only if the holds
        // are far longer than any usual one, or if many slow holds have ended.
        let is_sure = now > 2 * usual.longest || (!is_frozen && slow >= RELEASES_MIN);
        Some((Slowdown { usual: usual.median, now, is_frozen }, is_sure))
    }

    /// A typical step of the history, or `None` if the history is too short or has too few
    /// releases.
    fn usual(&self) -> Option<Step> {
        let longest = self.history.iter().map(|step| step.longest).max()?;
        let releases = middle(self.history.iter().map(|step| step.releases));
        let median = middle(self.history.iter().map(|step| step.median));
        let is_known = self.history.len() >= HISTORY_MIN && releases >= RELEASES_MIN;
        is_known.then_some(Step { releases, median, longest })
    }
}

/// The median of some values, of which there must be at least one.
fn middle<T: Ord + Copy>(values: impl Iterator<Item = T>) -> T {
    let mut sorted = Vec::from_iter(values);
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

impl Slowdown {
    pub(crate) fn times(self) -> f64 {
        self.now.div_duration_f64(self.usual)
    }
}

/// The concern about a domain whose holders are slow, or are limited by its hold target.
///
/// `status` is `None` if the domain has no hold target. `commit` is Leasehold's own latency, which
/// the message quotes to show that the service is not the cause.
pub(crate) fn concern(
    domain: &str,
    slowdown: Option<Slowdown>,
    status: Option<HolderStatus>,
    commit: Duration,
) -> Option<Concern<'static>> {
    let limited = status.and_then(|status| Some((status, status.limit?)));
    let symptom = match slowdown {
        Some(slow @ Slowdown { usual, now, is_frozen: false }) => {
            format!(
                "are {:.0} times slower than usual, at {now:.1?} instead of {usual:.1?}",
                slow.times()
            )
        }
        Some(Slowdown { usual, now, is_frozen: true }) => {
            format!(
                "have stopped releasing for {now:.0?}, although a hold usually takes {usual:.1?}"
            )
        }
        None => format!("are too slow for their hold target of {:?}", limited?.0.target),
    };
    let remedy = match (limited, status) {
        (Some((status, limit)), _) => format!(
            "To protect it, the domain admits {limit} holders at a time. It counts {} recent holders, \
             and has refused {} acquires.",
            status.holders, status.refused
        ),
        (None, Some(status)) => {
            format!("The hold target of {:?} limits nobody at present.", status.target)
        }
        (None, None) => "A hold target of half the callers' deadline would protect it.".to_owned(),
    };
    let message = format!(
        "The holders in the domain `{domain}` {symptom}. Leasehold itself is not slow, and commits \
         in {commit:.1?}, so look at the database or service behind these locks. {remedy}"
    );
    let (times, threshold) = slowdown.map_or((0, 0), |slow| (slow.times() as u64, SLOW_TIMES));
    let mut concern = Concern::new(Severity::Warning, CODE, message, times, threshold.into());
    let command = format!("leasehold domains set {domain} --hold-target TIME");
    concern.command = (status.is_none() && is_plain_word(domain)).then_some(command);
    Some(concern.about(About { domain: Some(domain.to_owned()), ..About::default() }))
}

/// Whether a domain's name is safe to put into a suggested command. Any client can choose such a
/// name, and an operator may paste the command into a shell.
fn is_plain_word(name: &str) -> bool {
    !name.starts_with('-')
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
}

#[cfg(test)]
mod tests;
