//! Tells when a node must take on no more, because the kernel would soon kill it.
//!
//! Two figures tell how much memory the node needs, and each alone can be too high. The measured use
//! includes freed memory that the allocator keeps, so a node would refuse for ever after a flood. The
//! estimate, which is the formula of `docs/operating.md`, is too high for locks with short names.
//! So [`Verdict::of`] takes the lower figure, and a load that the formula allows is served. Only when
//! the measured use comes very near the limit does it decide alone. If it is far above the estimate,
//! it must also leave room for a snapshot.

use crate::runtime;
use leasehold_core::view::Counts;
use parking_lot::Mutex;
use prometheus::IntGauge;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// A busy node without locks and caches. `tests/suites/memory` checks these sizes.
const BASE_BYTES: u64 = 32 << 20;
/// A grant or a ticket, with its request id and its part of a snapshot.
const GRANT_BYTES: u64 = 1_280;
/// So much of that is for its resource name and its request id.
const NAME_BYTES: u64 = 80;
/// A lease, a client or a remembered request.
const ROW_BYTES: u64 = 512;
/// An entry of metadata, without its text. Its key and its value are an allocation each.
const ENTRY_BYTES: u64 = 96;
/// A connection with TLS, and its socket.
const CONNECTION_BYTES: u64 = 32 << 10;
/// A request that waits.
const WAIT_BYTES: u64 = 16 << 10;

/// A healthy node uses up to so much more than the estimate, mostly for memory that its last snapshot
/// has freed. The first line of the manual's formula includes it, or 12 MiB of it for a small node.
const SLACK_BYTES: u64 = 44 << 20;

/// This part of the limit stays free, for what cannot be refused.
const MARGIN_PARTS: u64 = 16;
/// So does this, for the program's code in the page cache.
const CODE_BYTES: u64 = 8 << 20;
/// While a snapshot is written, changes copy up to this part of the table.
const SNAPSHOT_PARTS: u64 = 4;
/// A load below this part of the limit is not the cause of a shortage, and fits into the margin.
const HARMLESS_PARTS: u64 = 2 * MARGIN_PARTS;
/// At most this part of the limit is given out between two samples, however fast a flood is.
const UNSAMPLED_PARTS: u64 = 4 * MARGIN_PARTS;
/// Below the shortest delay that a refusal asks for, so that a retry meets a new sample.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(250);
/// A sample reads the kernel's files, which takes many times as long as a refusal. So a task takes the
/// next sample in time, for as long after a request as `IN_USE_FOR`.
pub(crate) const REFRESH_EVERY: Duration = Duration::from_millis(200);
const IN_USE_FOR: Duration = Duration::from_secs(5);
/// The level wavers during a flood, so the log tells of its end only after this long.
const OVER_AFTER: Duration = Duration::from_secs(30);

/// Measures the memory of the process, or of its control group.
pub trait MemoryMeter: std::fmt::Debug + Send + Sync {
    /// The limit in bytes, which may change while the node runs.
    fn limit(&self) -> Option<u64>;
    /// The bytes that the kernel cannot reclaim, while so many `sockets` are open.
    fn used(&self, sockets: u64) -> Option<u64>;
}

/// How near a node is to its memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// Nothing is refused.
    Ample,
    /// New acquires and leases are refused.
    Short,
    /// Half of the margin is in use too, so connections are closed after their answer.
    Exhausted,
}

/// What clients have put on a node.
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
        grants * GRANT_BYTES + rows * ROW_BYTES + long_names + metadata
    }

    fn bytes(&self) -> u64 {
        let waits = self.counts.tickets as u64 * WAIT_BYTES;
        self.table_bytes() + waits + self.connections * CONNECTION_BYTES
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Verdict {
    pub(crate) level: MemoryLevel,
    /// The bytes that the node needs, with the room for a snapshot.
    pub(crate) needed: u64,
    /// The limit without the margin. The node is short of memory when it needs this much.
    pub(crate) max: u64,
}

impl Verdict {
    fn of(limit: u64, used: u64, cache_bytes: u64, load: &Load) -> Self {
        let margin = limit / MARGIN_PARTS + CODE_BYTES;
        let max = limit.saturating_sub(margin).max(1);
        let promised = load.queued * GRANT_BYTES;
        let load_bytes = load.bytes() + promised;
        let used = used + promised;

        let is_harmless = load_bytes < limit / HARMLESS_PARTS;
        let last_stop = max + margin / 2;
        if used >= last_stop && !is_harmless {
            return Self { level: MemoryLevel::Exhausted, needed: used, max };
        }
        // The allocator holds about twice what the caches count.
        let estimate = cache_bytes.saturating_mul(2).saturating_add(BASE_BYTES + load_bytes);
        let measured = used + load.table_bytes() / SNAPSHOT_PARTS;
        // The estimate may miss a cost, and a snapshot must fit even then. A use near the estimate
        // already includes the last snapshot's memory, which must not count twice.
        let has_missed_a_cost = used > estimate.saturating_add(SLACK_BYTES);
        let needed = if has_missed_a_cost && measured >= last_stop {
            measured
        } else {
            estimate.min(measured)
        };
        let is_short = needed >= max && !is_harmless;
        let level = if is_short { MemoryLevel::Short } else { MemoryLevel::Ample };
        // A use that has reached the margin gets the warning, whatever has caused it.
        let needed = if used >= max { needed.max(max - 1) } else { needed };
        Self { level, needed, max }
    }
}

/// Keeps the last verdict. Those who ask take a sample if the last is outdated, because a flood could
/// starve the task that refreshes it.
pub(crate) struct MemoryWatch {
    meter: Option<Arc<dyn MemoryMeter>>,
    cache_bytes: u64,
    pub(crate) connections: OnceLock<IntGauge>,
    last: Mutex<Option<Sample>>,
    /// When memory was last short, until the log has told of the end.
    short_at: Mutex<Option<Instant>>,
}

struct Sample {
    at: Instant,
    asked_at: Instant,
    verdict: Option<Verdict>,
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
            short_at: Mutex::new(None),
        }
    }

    /// `None` without a limit. The caller may go on to take as much memory as a connection does.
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
        let verdict = Verdict::of(limit, used, self.cache_bytes, load);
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
        Verdict::of(LIMIT, LIMIT * used_percent / 100, 64 << 20, &locks(count))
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
        assert_eq!(Verdict::of(LIMIT, LIMIT * 80 / 100, 64 << 20, &load).level, Ample);
        load.counts.name_bytes = 380_000 * 600;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 80 / 100, 64 << 20, &load).level, Short);
    }

    #[test]
    fn many_short_labels_are_refused_before_the_margin_is_used() {
        let mut load = locks(250_000);
        load.counts.metadata_bytes = 250_000 * 16 * 9;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 73 / 100, 64 << 20, &load).level, Ample);
        load.counts.metadata_entries = 250_000 * 16;
        assert_eq!(Verdict::of(LIMIT, LIMIT * 73 / 100, 64 << 20, &load).level, Short);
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
