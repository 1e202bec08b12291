//! Predicts how long a waiter will wait for a lock, from the lock's recent *holds*. A hold is the
//! time from a grant to its end.
//!
//! The predicted wait is the number of holds ahead of the waiter times a typical hold, less the
//! time that the current holder has already had. The leader shows the prediction to operators, and
//! uses it to refuse an acquire at once if its wait would probably time out, and its client has
//! asked for that with `shed_early`.
//!
//! Only locks that have had waiters are tracked. Their number is bounded by two generations of a
//! map: when the newer one is full, it replaces the older one, so unused locks are evicted.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How many of a resource's latest holds are kept.
const HOLDS_MAX: usize = 16;
/// With fewer holds than this, there is no prediction.
const HOLDS_MIN: usize = 3;
/// The maximum number of resources in each of the two generations.
const RESOURCES_MAX: usize = 4_096;

/// The recent holds of the resources that had waiters, in seconds, newest first.
#[derive(Debug)]
pub struct Holds<R> {
    recent: BTreeMap<R, VecDeque<f64>>,
    older: BTreeMap<R, VecDeque<f64>>,
}

/// How long a waiter will wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prediction {
    /// A typical hold.
    pub hold: Duration,
    /// The likeliest wait.
    pub wait: Duration,
    /// A wait that is seldom exceeded: `wait` plus a margin. Behind slow holders, the queue grows
    /// until each new waiter's predicted wait is about its timeout. If waiters were admitted by
    /// `wait` alone, half of them would then time out.
    pub at_most: Duration,
}

impl Prediction {
    /// Adapts the prediction to a semaphore, where the release of any of `holders` holders makes
    /// room. Releases come that many times more often, and their deviations even out, so `hold` and
    /// the margin are divided by `holders`. `wait` stays as it is.
    #[must_use]
    pub fn among(self, holders: usize) -> Self {
        let holders = u32::try_from(holders).unwrap_or(u32::MAX).max(1);
        let margin = self.at_most.saturating_sub(self.wait) / holders;
        Self { hold: self.hold / holders, wait: self.wait, at_most: self.wait + margin }
    }
}

impl<R> Default for Holds<R> {
    fn default() -> Self {
        Self { recent: BTreeMap::new(), older: BTreeMap::new() }
    }
}

impl<R: Ord + Clone> Holds<R> {
    /// Records a hold that has ended. A resource that is not tracked yet is ignored unless it
    /// `has_waiters`.
    pub fn record(&mut self, resource: &R, held: Duration, has_waiters: impl FnOnce() -> bool) {
        if !self.recent.contains_key(resource) {
            let known = self.older.remove(resource);
            let Some(holds) = known.or_else(|| has_waiters().then(VecDeque::new)) else { return };
            if self.recent.len() >= RESOURCES_MAX {
                self.older = std::mem::take(&mut self.recent);
            }
            self.recent.insert(resource.clone(), holds);
        }
        if let Some(holds) = self.recent.get_mut(resource) {
            holds.truncate(HOLDS_MAX - 1);
            holds.push_front(held.as_secs_f64());
        }
    }

    /// Predicts a wait. `ahead` is the number of holds that must end first, and `held` is how long
    /// the current one has already lasted. Returns `None` if too few holds are known, or if the
    /// current hold is so much longer than the known ones that they say nothing about it.
    #[must_use]
    pub fn predict(&self, resource: &R, ahead: usize, held: Duration) -> Option<Prediction> {
        let holds = self.recent.get(resource).or_else(|| self.older.get(resource));
        let holds = holds.filter(|holds| holds.len() >= HOLDS_MIN)?;
        // The longest and the second longest hold.
        let mut longest = [0.0_f64; 2];
        for &hold in holds {
            longest = [longest[0].max(hold), longest[1].max(longest[0].min(hold))];
        }
        if held.as_secs_f64() > (4.0 * longest[0]).max(1.0) {
            return None;
        }
        // The longest hold counts only as much as the second longest, so that one holder that hung
        // does not distort the mean.
        let capped = || holds.iter().map(|hold| hold.min(longest[1]));
        let mean = capped().sum::<f64>() / holds.len() as f64;
        let deviation = capped().map(|hold| (hold - mean).abs()).sum::<f64>() / holds.len() as f64;
        // The mean follows a slowdown only gradually. The median of the last three holds follows it
        // after two.
        let hold = mean.max(median3(holds[0], holds[1], holds[2]));
        let wait = (ahead as f64 * hold - held.as_secs_f64().min(hold)).max(0.0);
        // The deviation of a sum of independent holds grows with the square root of their number.
        let at_most = 1.05 * wait + 1.5 * deviation * (ahead as f64).sqrt();
        let [hold, wait, at_most] = [hold, wait, at_most].map(Duration::from_secs_f64);
        Some(Prediction { hold, wait, at_most })
    }
}

fn median3(a: f64, b: f64, c: f64) -> f64 {
    c.clamp(a.min(b), a.max(b))
}
