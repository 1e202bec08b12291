//! Predicts the wait for a lock from its recent holds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The holds of a resource that count.
const HOLDS_MAX: usize = 16;
/// Fewer say nothing.
const HOLDS_MIN: usize = 3;
/// The resources of one generation. The generation before it is kept too.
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
    /// A wait that is seldom exceeded. Behind slow holders every new waiter is at the end of its
    /// time, so half of them would wait in vain without this margin.
    pub at_most: Duration,
}

impl Prediction {
    /// The same for a pool in which any of so many holders can make room. Their releases come that much
    /// more often, and their deviations even out.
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
    /// Notes the end of a hold. A resource is followed once it `has_waiters`.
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

    /// The wait behind `ahead` holds, of which the first has lasted `held`. `None` without a history,
    /// or if that hold is so long that the history says nothing of it.
    #[must_use]
    pub fn predict(&self, resource: &R, ahead: usize, held: Duration) -> Option<Prediction> {
        let holds = self.recent.get(resource).or_else(|| self.older.get(resource));
        let holds = holds.filter(|holds| holds.len() >= HOLDS_MIN)?;
        let mut longest = [0.0_f64; 2];
        for &hold in holds {
            longest = [longest[0].max(hold), longest[1].max(longest[0].min(hold))];
        }
        if held.as_secs_f64() > (4.0 * longest[0]).max(1.0) {
            return None;
        }
        // One holder that hung counts as the next longest.
        let capped = || holds.iter().map(|hold| hold.min(longest[1]));
        let mean = capped().sum::<f64>() / holds.len() as f64;
        let deviation = capped().map(|hold| (hold - mean).abs()).sum::<f64>() / holds.len() as f64;
        // The median of the last three follows a slowdown at once.
        let hold = mean.max(median3(holds[0], holds[1], holds[2]));
        let wait = (ahead as f64 * hold - held.as_secs_f64().min(hold)).max(0.0);
        let at_most = 1.05 * wait + 1.5 * deviation * (ahead as f64).sqrt();
        let [hold, wait, at_most] = [hold, wait, at_most].map(Duration::from_secs_f64);
        Some(Prediction { hold, wait, at_most })
    }
}

fn median3(a: f64, b: f64, c: f64) -> f64 {
    c.clamp(a.min(b), a.max(b))
}
