//! A simulated drive for the log. It has a page cache, and a power cut tears writes by sector.

use super::Dice;
use crate::storage::wal::Medium;
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;

const SECTOR: usize = 512;

/// What a power cut leaves of the unsynced bytes in one sector.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Lost,
    Kept,
    Garbage,
}

enum Step {
    Write(usize, Vec<u8>),
    Grow(usize),
    Sync,
    /// As in Linux, the cache keeps the bytes and never writes them.
    FailedSync,
    Mark(usize),
}

/// The drive between two steps.
#[derive(Clone, Default)]
pub(crate) struct Moment {
    pub(crate) cache: Vec<u8>,
    durable: Vec<u8>,
    /// Each is within one sector.
    unsynced: Vec<Range<usize>>,
    /// The progress that the test last marked.
    pub(crate) mark: usize,
}

impl Moment {
    fn apply(&mut self, step: &Step) {
        match step {
            Step::Write(at, bytes) => {
                let end = at + bytes.len();
                self.cache[*at..end].copy_from_slice(bytes);
                let sectors = (at / SECTOR * SECTOR..end).step_by(SECTOR);
                self.unsynced.extend(sectors.map(|from| from.max(*at)..end.min(from + SECTOR)));
            }
            Step::Grow(size) => self.cache.resize(self.cache.len().max(*size), 0),
            Step::Sync => {
                self.durable.resize(self.cache.len(), 0);
                for part in self.unsynced.drain(..) {
                    self.durable[part.clone()].copy_from_slice(&self.cache[part]);
                }
            }
            Step::FailedSync => self.unsynced.clear(),
            Step::Mark(mark) => self.mark = *mark,
        }
    }

    /// The process dies, and the cache stays.
    pub(crate) fn kill(&self) -> Arc<Drive> {
        Drive::at(Self { mark: 0, ..self.clone() })
    }

    /// `fate` decides for an unsynced growth, and then for each unsynced sector.
    pub(crate) fn cut(&self, mut fate: impl FnMut() -> Fate) -> Arc<Drive> {
        let mut image = self.durable.clone();
        if image.len() < self.cache.len() && fate() == Fate::Kept {
            image.resize(self.cache.len(), 0);
        }
        for part in &self.unsynced {
            let new = &self.cache[part.clone()];
            match (fate(), image.get_mut(part.clone())) {
                (Fate::Kept, Some(old)) => old.copy_from_slice(new),
                (Fate::Garbage, Some(old)) if *old != *new => {
                    // Half of it arrives, so a tag can be right before a wrong length.
                    old.copy_from_slice(new);
                    old[new.len() / 2..].iter_mut().for_each(|byte| *byte ^= 0xa5);
                }
                _ => {}
            }
        }
        Drive::holding(image)
    }

    /// A power cut that keeps this share of the sectors.
    pub(crate) fn cut_keeping(&self, percent: u64, dice: &mut Dice) -> Arc<Drive> {
        self.cut(|| match dice.below(100) {
            roll if roll < percent => Fate::Kept,
            roll if percent > 0 && roll % 3 == 0 => Fate::Garbage,
            _ => Fate::Lost,
        })
    }
}

#[derive(Default)]
pub(crate) struct Drive {
    first: Moment,
    now: Mutex<Moment>,
    steps: Mutex<Vec<Step>>,
    /// After this many syncs, one fails.
    pub(crate) good_syncs: Mutex<Option<usize>>,
    pub(crate) full: Mutex<bool>,
}

impl Drive {
    pub(crate) fn holding(image: Vec<u8>) -> Arc<Self> {
        Self::at(Moment { cache: image.clone(), durable: image, ..Moment::default() })
    }

    fn at(first: Moment) -> Arc<Self> {
        Arc::new(Self { now: Mutex::new(first.clone()), first, ..Self::default() })
    }

    /// The smallest log, so that a test soon wraps around.
    pub(crate) fn with_empty_log() -> Arc<Self> {
        let drive = Self::holding(Vec::new());
        crate::storage::wal::Wal::create(drive.clone(), Vec::new()).expect("there is space");
        drive.now().kill()
    }

    pub(crate) fn mark(&self, mark: usize) {
        self.record(Step::Mark(mark));
    }

    pub(crate) fn now(&self) -> Moment {
        self.now.lock().clone()
    }

    pub(crate) fn steps(&self) -> usize {
        self.steps.lock().len()
    }

    /// Visits the moment after each step.
    pub(crate) fn replay(&self, mut visit: impl FnMut(usize, &Moment)) {
        let mut moment = self.first.clone();
        for (number, step) in self.steps.lock().iter().enumerate() {
            moment.apply(step);
            visit(number, &moment);
        }
    }

    fn record(&self, step: Step) {
        let mut steps = self.steps.lock();
        self.now.lock().apply(&step);
        steps.push(step);
    }
}

impl Medium for Drive {
    fn size(&self) -> io::Result<u64> {
        Ok(self.now.lock().cache.len() as u64)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> io::Result<()> {
        into.copy_from_slice(&self.now.lock().cache[at as usize..][..into.len()]);
        Ok(())
    }

    fn store(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.record(Step::Write(at as usize, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut good = self.good_syncs.lock();
        let fails = *good == Some(0);
        *good = good.and_then(|count| count.checked_sub(1));
        self.record(if fails { Step::FailedSync } else { Step::Sync });
        if fails { Err(io::Error::other("the drive failed")) } else { Ok(()) }
    }

    fn allocate(&self, part: Range<u64>) -> io::Result<()> {
        if *self.full.lock() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.record(Step::Grow(part.end as usize));
        Ok(())
    }
}
