//! What the callers and the fault injector of a trial share.

use super::jobs::Notes;
use super::rules::Denied;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Instant;

use leasehold_harness::{AddressBook, History};

use super::workload::{Feature, Workload};
use crate::TIMEOUT;

pub(super) struct Scene {
    pub(super) book: AddressBook,
    pub(super) history: History,
    pub(super) workload: Workload,
    /// Set once the cluster uses today's lock rules, by which the views of its locks are judged.
    pub(super) has_todays_rules: AtomicBool,
    /// Set once no node runs the last release, which lacks jobs, the feed and callers' hold targets.
    pub(super) is_upgraded: AtomicBool,
    /// Set once a wall clock was stepped. Dates may then advance at half speed.
    pub(super) has_wrong_clock: AtomicBool,
    pub(super) denied: Denied,
    pub(super) job_notes: Notes,
    uses: Mutex<BTreeMap<Feature, u64>>,
    acknowledged: AtomicU64,
    over: OnceLock<Instant>,
    abandoned: AtomicBool,
}

impl Scene {
    pub(super) fn new(book: AddressBook, workload: Workload) -> Self {
        Self {
            book,
            history: History::default(),
            uses: Mutex::new(workload.features.iter().map(|feature| (*feature, 0)).collect()),
            workload,
            denied: Denied::default(),
            job_notes: Notes::default(),
            has_todays_rules: AtomicBool::new(false),
            is_upgraded: AtomicBool::new(false),
            has_wrong_clock: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            over: OnceLock::new(),
            abandoned: AtomicBool::new(false),
        }
    }

    /// Whether workers start new requests.
    pub(super) fn goes_on(&self) -> bool {
        self.over.get().is_none()
    }

    /// Lets the workers finish their requests, or after a panic abandon them.
    pub(super) fn end(&self) {
        self.over.get_or_init(Instant::now);
        self.abandoned.store(std::thread::panicking(), Ordering::Relaxed);
    }

    /// Whether workers abandon open requests, after a panic or a hang.
    pub(super) fn is_given_up(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed)
            || self.over.get().is_some_and(|since| since.elapsed() > TIMEOUT)
    }

    pub(super) fn count_grant(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// The grants that clients have received.
    pub(super) fn grants(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Call it when a feature has had its effect. A trial lasts until each of its features has.
    pub(super) fn count_use(&self, feature: Feature) {
        *self.uses.lock().expect("no test thread panicked").entry(feature).or_default() += 1;
    }

    pub(super) fn uses(&self) -> BTreeMap<Feature, u64> {
        self.uses.lock().expect("no test thread panicked").clone()
    }
}
