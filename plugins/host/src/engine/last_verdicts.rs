//! Counts one verdict for each binding and each *attempt* (one request of a client), however often
//! the attempt is evaluated. A *binding* applies a policy to some locks, and a [`Link`] is one
//! *revision* of it: its state between two changes.
//!
//! A waiter is evaluated when it arrives and again when the lock becomes available to it. An
//! acquire is also evaluated again if its verdict is outdated before the commit. Counting each
//! evaluation would inflate the statistics, so only the last verdict counts, when the attempt ends.
//! There are two exceptions:
//!
//! - An `allow` does not replace an `adjust` (such as a shorter TTL) of the same revision, because
//!   the adjustment still applies.
//! - A refusal by a binding in shadow mode, whose verdicts have no effect, counts at once and is
//!   final, because the attempt would have ended there if the binding were enforced.

use super::link::Link;
use leasehold_wire::api::Verdict;
use parking_lot::Mutex;
use std::sync::Arc;

/// The verdicts on one attempt. They are counted when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub struct LastVerdicts(Arc<Mutex<Vec<Last>>>);

/// The latest verdict of one binding on the attempt.
#[derive(Debug)]
struct Last {
    link: Arc<Link>,
    /// `None` for a failure.
    verdict: Option<Verdict>,
    /// Whether the verdict has been counted or discarded, so that it must not be counted again.
    is_settled: bool,
}

impl LastVerdicts {
    /// Remembers a binding's latest verdict. `None` stands for a failure of the policy.
    pub(super) fn note(&self, link: &Arc<Link>, verdict: Option<Verdict>) {
        let mut all = self.0.lock();
        let index = all.iter().position(|last| last.link.name == link.name).unwrap_or_else(|| {
            all.push(Last { link: Arc::clone(link), verdict, is_settled: false });
            all.len() - 1
        });
        let last = &mut all[index];
        let is_same_revision = Arc::ptr_eq(&last.link, link);
        let stays_adjusted = is_same_revision
            && (last.verdict, verdict) == (Some(Verdict::Adjust), Some(Verdict::Allow));
        // The binding has changed during the attempt. The new revision's verdict must be counted
        // even if the old one's already was.
        if !is_same_revision {
            last.link = Arc::clone(link);
            last.is_settled = false;
        }
        if !stays_adjusted {
            last.verdict = verdict;
        }
        if !link.enforced() && matches!(verdict, Some(Verdict::Deny | Verdict::Shed)) {
            last.settle();
        }
    }

    /// Whether this shadow binding has refused the attempt already.
    pub(super) fn is_final(&self, link: &Arc<Link>) -> bool {
        self.0.lock().iter().any(|last| last.is_settled && Arc::ptr_eq(&last.link, link))
    }

    /// Drops the verdicts that are not counted yet. Call it if the attempt will be repeated as
    /// another request, which counts its own verdicts.
    pub fn discard(&self) {
        self.0.lock().iter_mut().for_each(|last| last.is_settled = true);
    }
}

impl Last {
    /// Counts the verdict, unless that has been done.
    fn settle(&mut self) {
        if !std::mem::replace(&mut self.is_settled, true) {
            self.link.count(self.verdict);
        }
    }
}

impl Drop for Last {
    fn drop(&mut self) {
        self.settle();
    }
}
