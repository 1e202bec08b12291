//! Tells when a node must refuse new locks and leases, because the kernel would soon kill it for
//! using too much memory.
//!
//! Two figures tell how much memory the node needs, and each alone can be too high:
//! - The *measured* use includes freed memory that the allocator keeps. By that figure alone, a
//!   node would refuse for ever after a flood.
//! - The *estimate* is computed from the numbers of locks, leases and connections, by the formula
//!   in `docs/operating.md`. It is too high for locks with short names.
//!
//! So [`Verdict::of`] takes the lower figure, and memory is short when that reaches the limit less
//! a *margin*. The measured use decides alone in two cases, in which the estimate has evidently
//! missed something. In one, the use has taken up half of the margin. In the other, it is far above
//! what an estimate has explained, and would take up half of the margin while a snapshot is written.
//!
//! Measuring is slow, so [`MemoryWatch`] caches each verdict for a short time. The constants that
//! end in `_PARTS` are divisors: 16 means a sixteenth.

use crate::runtime;
use leasehold_core::view::Counts;
use parking_lot::Mutex;
use prometheus::IntGauge;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The memory of a busy node without locks and caches. `tests/suites/memory` checks this size and
/// the following ones.
const BASE_BYTES: u64 = 32 << 20;
/// The memory of a grant or a ticket (a place in a queue), with its request id and its part of a
/// snapshot.
const GRANT_BYTES: u64 = 1_280;
/// The part of `GRANT_BYTES` that is for the resource name and the request id. Longer names are
/// counted in addition.
const NAME_BYTES: u64 = 80;
/// The memory of a lease, a client, or a finished request whose id is remembered.
const ROW_BYTES: u64 = 512;
/// The memory of an entry of metadata, without its text. Its key and its value are an allocation
/// each.
const ENTRY_BYTES: u64 = 96;
/// The memory of a job with its entries in the indexes, and of one of its runs, without their text.
const JOB_BYTES: u64 = 512;
const RUN_BYTES: u64 = 160;
/// The memory of a connection with TLS, including its socket.
const CONNECTION_BYTES: u64 = 32 << 10;
/// The memory of an open request that waits for a lock.
const WAIT_BYTES: u64 = 16 << 10;

/// How far the measured use of a healthy node can exceed the estimate, mostly by memory that its
/// last snapshot has freed. The constant in the manual's formula includes this amount, or 12 MiB of
/// it for a small node.
const SLACK_BYTES: u64 = 44 << 20;

/// The margin is this part of the limit, plus `CODE_BYTES`. It stays free for work that cannot be
/// refused, such as renewals and releases.
const MARGIN_PARTS: u64 = 16;
/// The part of the margin that is for the program's code in the page cache.
const CODE_BYTES: u64 = 8 << 20;
/// The lock table is copied on write. While a snapshot is written, changes copy up to this part of
/// it.
const SNAPSHOT_PARTS: u64 = 4;
/// If the clients' load is below this part of the limit, nothing is refused. So small a load is not
/// the cause of a shortage, and it fits into the margin.
const HARMLESS_PARTS: u64 = 2 * MARGIN_PARTS;
/// A cached verdict admits only as many requests as could fill this part of the limit. Then a new
/// sample is taken, so that even a fast flood cannot overrun the margin between two samples.
const UNSAMPLED_PARTS: u64 = 4 * MARGIN_PARTS;
/// How long a verdict is cached. This is less than the shortest delay that a refusal asks for, so
/// that a retry meets a new sample.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(250);
/// How often a background task takes a new sample. That reads the kernel's files, which takes many
/// times as long as a refusal, so a request should find the sample ready.
pub(crate) const REFRESH_EVERY: Duration = Duration::from_millis(200);
/// The background task stops sampling when no verdict has been asked for during this time.
const IN_USE_FOR: Duration = Duration::from_secs(5);
/// The end of a shortage is logged only after memory has been ample for this long. The level
/// changes back and forth during a flood, which would otherwise fill the log.
const OVER_AFTER: Duration = Duration::from_secs(30);

/// Measures the memory of the process, or of its control group.
pub trait MemoryMeter: std::fmt::Debug + Send + Sync {
    /// The limit in bytes, which may change while the node runs.
    fn limit(&self) -> Option<u64>;
    /// The bytes in use that the kernel cannot reclaim. `sockets` is the number of open
    /// connections.
    fn used(&self, sockets: u64) -> Option<u64>;
}

/// How near a node is to its memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// Nothing is refused.
    Ample,
    /// New acquires and leases are refused.
    Short,
    /// Half of the safety margin below the limit is in use too, so connections are also closed
    /// after their response.
    Exhausted,
}

/// The numbers of things that clients have put on a node, from which its memory is estimated.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) counts: Counts,
    /// Commands that are admitted and not yet in the log.
    pub(crate) queued: u64,
    pub(crate) connections: u64,
}

impl Load {
    fn table_bytes(&self) -> u64 {
        let Counts { grants, tickets, leases, clients, ended, metadata_bytes, .. } = self.counts;
        let grants = (grants + tickets) as u64;
        let rows = (leases + clients + ended) as u64;
        let long_names = self.counts.name_bytes.saturating_sub(grants * NAME_BYTES);
        let metadata = self.counts.metadata_entries * ENTRY_BYTES + 2 * metadata_bytes;
        grants * GRANT_BYTES + rows * ROW_BYTES + long_names + metadata + job_bytes(&self.counts)
    }

    fn bytes(&self) -> u64 {
        let waits = self.counts.tickets as u64 * WAIT_BYTES;
        self.table_bytes() + waits + self.connections * CONNECTION_BYTES
    }
}

/// The memory of all jobs.
pub(crate) fn job_bytes(counts: &Counts) -> u64 {
    counts.jobs as u64 * JOB_BYTES + counts.runs as u64 * RUN_BYTES + counts.job_text_bytes as u64
}

/// The part of the memory `limit` that clients can fill before anything is refused.
pub(crate) fn room_for_locks(limit: u64, cache_bytes: usize) -> u64 {
    limit.saturating_sub(margin(limit) + BASE_BYTES).saturating_sub(2 * cache_bytes as u64)
}

fn margin(limit: u64) -> u64 {
    limit / MARGIN_PARTS + CODE_BYTES
}

/// Whether memory is short, and the figures behind that decision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verdict {
    pub(crate) level: MemoryLevel,
    /// The bytes that the node needs, with the room for a snapshot.
    pub(crate) needed: u64,
    /// The limit without the margin. The node is short of memory when it needs this much.
    pub(crate) max: u64,
}

impl Verdict {
    /// Also updates `explained`, the part of the use that this estimate or an earlier one explains.
    fn of(limit: u64, used: u64, cache_bytes: u64, load: &Load, explained: &mut u64) -> Self {
        let margin = margin(limit);
        let max = limit.saturating_sub(margin).max(1);
        // Queued commands will soon become grants, so both figures count them already.
        let promised = load.queued * GRANT_BYTES;
        let load_bytes = load.bytes() + promised;
        let used = used + promised;

        let is_harmless = load_bytes < limit / HARMLESS_PARTS;
        // Halfway through the margin, the measured use decides whatever the estimate says.
        let last_stop = max + margin / 2;
        if used >= last_stop && !is_harmless {
            return Self { level: MemoryLevel::Exhausted, needed: used, max };
        }
        // The allocator holds about twice what the caches count.
        let estimate = cache_bytes.saturating_mul(2).saturating_add(BASE_BYTES + load_bytes);
        let measured = used + load.table_bytes() / SNAPSHOT_PARTS;
        // The estimate may miss some use of memory, and a snapshot must fit even then. A use near
        // the estimate already includes the last snapshot's memory, which must not count twice.
        // What a larger load has freed is no missed cost either, while the allocator keeps it.
        *explained = estimate.max(*explained).min(used);
        let has_missed_a_cost = used > *explained + SLACK_BYTES;
        let needed = if has_missed_a_cost && measured >= last_stop {
            measured
        } else {
            estimate.min(measured)
        };
        let is_short = needed >= max && !is_harmless;
        let level = if is_short { MemoryLevel::Short } else { MemoryLevel::Ample };
        // If the measured use has reached the margin, report a usage of nearly 100 % even if the
        // estimate is lower, so that operators get a warning.
        let needed = if used >= max { needed.max(max - 1) } else { needed };
        Self { level, needed, max }
    }
}

/// Caches the latest verdict.
///
/// A background task normally refreshes it. A request that finds it outdated takes a sample itself,
/// because a flood could starve that task.
pub(crate) struct MemoryWatch {
    meter: Option<Arc<dyn MemoryMeter>>,
    cache_bytes: u64,
    pub(crate) connections: OnceLock<IntGauge>,
    last: Mutex<Option<Sample>>,
    /// See [`Verdict::of`].
    explained_bytes: Mutex<u64>,
    /// When memory was last seen to be short; `None` once the end of the shortage is logged.
    short_at: Mutex<Option<Instant>>,
}

struct Sample {
    at: Instant,
    /// When a caller last asked for the verdict.
    asked_at: Instant,
    verdict: Option<Verdict>,
    /// How many more callers may get this verdict before a new sample is needed.
    uses_left: u64,
}

impl MemoryWatch {
    pub(crate) fn new(meter: Option<Arc<dyn MemoryMeter>>, cache_bytes: usize) -> Self {
        let cache_bytes = cache_bytes as u64;
        Self {
            meter,
            cache_bytes,
            connections: OnceLock::new(),
            last: Mutex::new(None),
            explained_bytes: Mutex::new(0),
            short_at: Mutex::new(None),
        }
    }

    /// The current verdict; `None` if the memory limit or the use is unknown. `load` is called only
    /// if a new sample is needed.
    ///
    /// Each call is assumed to add up to `CONNECTION_BYTES` to the memory in use.
    pub(crate) fn verdict(&self, load: impl FnOnce() -> Load) -> Option<Verdict> {
        let meter = self.meter.as_deref()?;
        let mut last = self.last.lock();
        let now = runtime::now();
        last.take_if(|it| it.uses_left == 0 || now > it.at + SAMPLE_AGE_MAX);
        let sample = last.get_or_insert_with(|| self.sample(meter, &load()));
        sample.uses_left = sample.uses_left.saturating_sub(1);
        sample.asked_at = now;
        sample.verdict
    }

    /// Takes a new sample, unless the node is idle.
    pub(crate) fn refresh(&self, load: impl FnOnce() -> Load) {
        if let (Some(meter), Some(last)) = (self.meter.as_deref(), &mut *self.last.lock())
            && runtime::since(last.asked_at) < IN_USE_FOR
        {
            *last = Sample { asked_at: last.asked_at, ..self.sample(meter, &load()) };
        }
    }

    fn sample(&self, meter: &dyn MemoryMeter, load: &Load) -> Sample {
        let at = runtime::now();
        let Some((limit, used)) = meter.limit().zip(meter.used(load.connections)) else {
            return Sample { at, asked_at: at, verdict: None, uses_left: u64::MAX };
        };
        let verdict =
            Verdict::of(limit, used, self.cache_bytes, load, &mut self.explained_bytes.lock());
        self.log_change(verdict.level, limit, used);
        let uses_left = limit / UNSAMPLED_PARTS / CONNECTION_BYTES;
        Sample { at, asked_at: at, verdict: Some(verdict), uses_left }
    }

    fn log_change(&self, level: MemoryLevel, limit_bytes: u64, used_bytes: u64) {
        let mut short_at = self.short_at.lock();
        if level == MemoryLevel::Ample {
            if short_at.take_if(|at| runtime::since(*at) > OVER_AFTER).is_some() {
                tracing::info!("memory is no longer short");
            }
        } else if short_at.replace(runtime::now()).is_none() {
            tracing::warn!(
                limit_bytes,
                used_bytes,
                "memory is short, so new acquires and leases are refused: see `leasehold attention`"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MemoryLevel::{Ample, Exhausted, Short};
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    const LIMIT: u64 = 1 << 30;

    fn locks(count: usize) -> Load {
        let counts = Counts { grants: count, leases: count, ..Counts::default() };
        Load { counts, ..Load::default() }
    }

    fn verdict(used_percent: u64, count: usize) -> Verdict {
        Verdict::of(LIMIT, LIMIT * used_percent / 100, 64 << 20, &locks(count), &mut 0)
    }

    #[test]
    fn the_level_follows_the_use_and_the_load() {
        for (story, used_percent, count, expected) in [
            ("a snapshot would not fit", 72, 550_000, Short),
            ("the formula allows the load, and freed memory is kept", 95, 450_000, Ample),
            ("the formula misses a cost, and a snapshot would not fit", 85, 300_000, Short),
            ("the locks are smaller than estimated", 60, 650_000, Ample),
            ("the locks are much larger than estimated", 97, 300_000, Exhausted),
            ("other processes fill the group", 99, 10_000, Ample),
        ] {
            assert_eq!(verdict(used_percent, count).level, expected, "{story}");
        }
    }

    #[test]
    fn long_names_are_refused_before_the_margin_is_used() {
        let mut load = locks(380_000);
        assert_eq!(Verdict::of(LIMIT, LIMIT * 80 / 100, 64 << 20, &load, &mut 0).level, Ample);
        load.counts.name_bytes = 380_000 * 600;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 80 / 100, 64 << 20, &load, &mut 0).level, Short);
    }

    #[test]
    fn many_short_labels_are_refused_before_the_margin_is_used() {
        let mut load = locks(250_000);
        load.counts.metadata_bytes = 250_000 * 16 * 9;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 73 / 100, 64 << 20, &load, &mut 0).level, Ample);
        load.counts.metadata_entries = 250_000 * 16;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 73 / 100, 64 << 20, &load, &mut 0).level, Short);
    }

    #[test]
    fn memory_that_a_flood_has_freed_raises_no_warning_unless_it_reaches_the_margin() {
        assert!(verdict(85, 100_000).needed < LIMIT / 2);
        assert!(verdict(94, 100_000).needed > LIMIT * 90 / 100);
    }

    #[derive(Debug, Default)]
    struct Meter(AtomicU64);

    impl MemoryMeter for Meter {
        fn limit(&self) -> Option<u64> {
            Some(LIMIT)
        }

        fn used(&self, _sockets: u64) -> Option<u64> {
            Some(self.0.load(Relaxed))
        }
    }

    #[test]
    fn a_node_in_use_samples_ahead_of_its_requests_and_an_idle_node_never() {
        let watch = MemoryWatch::new(Some(Arc::new(Meter::default())), 0);
        let pass = |time: Duration| {
            let mut last = watch.last.lock();
            let sample = last.as_mut().expect("a sample");
            sample.at -= time;
            sample.asked_at -= time;
        };
        watch.verdict(Load::default);
        for _ in 0..3 {
            pass(REFRESH_EVERY);
            watch.refresh(Load::default);
            watch.verdict(|| panic!("a request has had to take a sample"));
        }
        pass(IN_USE_FOR);
        watch.refresh(|| panic!("an idle node has taken a sample"));
    }

    #[test]
    fn memory_that_a_flood_has_freed_is_no_missed_cost_until_it_is_returned() {
        let meter = Meter::default();
        let watch = MemoryWatch::new(None, 44 << 20);
        let level = |used_mib: u64, count| {
            meter.0.store(used_mib << 20, Relaxed);
            watch.sample(&meter, &locks(count)).verdict.expect("there is a limit").level
        };
        level(846, 483_000);
        assert_eq!(level(846, 362_000), Ample);
        level(700, 362_000);
        assert_eq!(level(846, 362_000), Short);
    }

    #[test]
    fn a_flood_that_takes_no_time_is_stopped_within_the_margin() {
        let meter = Arc::new(Meter::default());
        let watch = MemoryWatch::new(Some(meter.clone()), 0);
        let level = || watch.verdict(|| locks(100_000)).expect("there is a limit").level;
        while level() == Ample {
            meter.0.fetch_add(CONNECTION_BYTES, Relaxed);
        }
        assert!(meter.0.load(Relaxed) < LIMIT - CODE_BYTES);
    }
}
