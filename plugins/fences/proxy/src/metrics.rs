//! The proxy's Prometheus metrics.
//!
//! Every series is exported from the start, with the value 0. If a counter first appeared with the
//! value 1, `rate` and `increase` would miss its first event.
//!
//! The *fence*, which records the highest token of each resource, keeps its own statistics. They
//! are copied into the metrics at each scrape. To bound its size, the fence drops (*folds*) the
//! resources with the lowest tokens. The highest dropped token, the *floor*, then applies to every
//! resource that it does not track.

use crate::problem::Code;
use crate::settings::{Bound, Limits};
use leasehold_client::fence::Stats;
use leasehold_util::declare_metrics;
use leasehold_util::metrics::{GaugeGuard, Maker};
use parking_lot::Mutex;
use prometheus::{
    Encoder as _, GaugeVec, Histogram, IntCounter, IntCounterVec, IntGauge, Registry, TextEncoder,
};
use std::sync::Arc;

/// The buckets of the request duration histogram, from a millisecond to a minute.
const SECONDS: [f64; 10] = [0.001, 0.0025, 0.005, 0.01, 0.05, 0.1, 0.5, 2.5, 10.0, 60.0];

/// The outcome of a request that was not refused.
const PASSED: &str = "passed";

/// The verdict of a successful token check.
const GOOD: &str = "good";
const VERDICTS: [&str; 4] =
    [GOOD, Code::StaleToken.as_str(), Code::UnknownToken.as_str(), Code::CheckUnavailable.as_str()];

declare_metrics! {
    #[derive(Debug)]
    pub(crate) struct Metrics {
        registry: Registry = part(|make| Ok(make.0.clone())),
        requests: IntCounterVec = counters_by("leasehold_fence_proxy_requests_total",
            "Requests by outcome: passed, or the error code.",
            "outcome", Code::ALL.iter().map(|code| code.as_str()).chain([PASSED])),
        connections: IntGauge = gauge("leasehold_fence_proxy_connections",
            "Open client connections."),
        settling: IntGauge = gauge("leasehold_fence_proxy_settling",
            "Writes that ended without a complete answer and still count as in flight."),
        cut: IntCounter = counter("leasehold_fence_proxy_cut_total",
            "Writes that ended without a complete answer."),
        checks: IntCounterVec = counters_by("leasehold_fence_proxy_checks_total",
            "Token checks with the lock service, by outcome: good, or the error code.",
            "verdict", VERDICTS),
        asking: IntGauge = gauge("leasehold_fence_proxy_checks_in_flight",
            "Token checks in progress."),
        durations: Histogram = histogram("leasehold_fence_proxy_request_seconds",
            "Time from the request headers to the response headers.", &SECONDS),
        ready: IntGauge = gauge("leasehold_fence_proxy_ready", "1 while the proxy accepts writes."),
        fence: FenceMetrics = part(FenceMetrics::register),
        /// Held during a scrape. Two concurrent scrapes could otherwise both add the same increase
        /// to a counter of the fence.
        scrape: Mutex<()> = part(|_| Ok(Mutex::default())),
    }
}

declare_metrics! {
    #[derive(Debug)]
    struct FenceMetrics {
        in_flight: IntGauge = gauge("leasehold_fence_proxy_writes_in_flight",
            "Admitted writes that are still in flight."),
        held: IntGauge = gauge("leasehold_fence_proxy_held_seconds",
            "Time that newer tokens must still wait after an unclean shutdown of the previous \
             proxy."),
        waiting: IntGauge = gauge("leasehold_fence_proxy_waiting",
            "Requests that wait for older writes in flight."),
        recording: IntGauge = gauge("leasehold_fence_proxy_recording",
            "Requests that wait for their token to be durable."),
        resources: IntGauge = gauge("leasehold_fence_proxy_resources",
            "Resources whose highest token is tracked individually."),
        floor: IntGauge = gauge("leasehold_fence_proxy_floor_token",
            "The token floor for resources that are not tracked individually."),
        refused: IntCounterVec = counters_by("leasehold_fence_proxy_fence_refused_total",
            "Requests that the fence itself refused, by reason.",
            "reason", refusals(&Stats::default()).map(|(reason, _)| reason)),
        raises: IntCounter = counter("leasehold_fence_proxy_raises_total",
            "Tokens that were made durable."),
        commits: IntCounter = counter("leasehold_fence_proxy_commits_total",
            "Disk syncs that made tokens durable."),
        folded: IntCounter = counter("leasehold_fence_proxy_folded_total",
            "Resources whose highest token was compacted into the token floor."),
    }
}

impl Metrics {
    pub(crate) fn new(limits: &Limits) -> Result<Arc<Self>, prometheus::Error> {
        let registry = Registry::new();
        let make = Maker(&registry);
        bounds(make, limits)?;
        Self::register(make).map(Arc::new)
    }

    pub(crate) fn passed(&self) {
        self.outcome(PASSED);
    }

    pub(crate) fn outcome(&self, outcome: &str) {
        self.requests.with_label_values(&[outcome]).inc();
    }

    /// Counts a token check with the lock service. `refused` is its error code, if it failed.
    pub(crate) fn checked(&self, refused: Option<Code>) {
        let verdict = refused.map_or(GOOD, Code::as_str);
        self.checks.with_label_values(&[verdict]).inc();
    }

    /// Counts a token check as in progress until the guard is dropped.
    pub(crate) fn asking(&self) -> GaugeGuard {
        GaugeGuard::new(&self.asking)
    }

    pub(crate) fn observe_duration(&self, since: std::time::Instant) {
        self.durations.observe(since.elapsed().as_secs_f64());
    }

    /// Counts a client connection as open until the guard is dropped.
    pub(crate) fn connection(&self) -> GaugeGuard {
        GaugeGuard::new(&self.connections)
    }

    /// Counts a write that ended without a complete response. Keep the guard for as long as the
    /// upstream may still be executing that write.
    pub(crate) fn settling(&self) -> GaugeGuard {
        self.cut.inc();
        GaugeGuard::new(&self.settling)
    }

    /// Renders all metrics in Prometheus's text format.
    pub(crate) fn text(&self, ready: bool, fence: &Stats) -> Vec<u8> {
        let _one = self.scrape.lock();
        self.ready.set(i64::from(ready));
        self.fence.copy_from(fence);
        let mut text = Vec::new();
        // The default registry holds the metrics of the process.
        let families = [self.registry.gather(), prometheus::gather()].concat();
        // Writing to memory does not fail.
        let _ = TextEncoder::new().encode(&families, &mut text);
        text
    }
}

impl FenceMetrics {
    fn copy_from(&self, stats: &Stats) {
        let gauge = |gauge: &IntGauge, now: u64| gauge.set(i64::try_from(now).unwrap_or(i64::MAX));
        gauge(&self.in_flight, stats.in_flight);
        // Round up, so that the gauge shows 0 only when the wait is really over.
        let begun = u64::from(stats.held_for.subsec_nanos() > 0);
        gauge(&self.held, stats.held_for.as_secs().saturating_add(begun));
        gauge(&self.waiting, stats.waiting);
        gauge(&self.recording, stats.recording);
        gauge(&self.resources, stats.resources);
        gauge(&self.floor, stats.floor);
        let counter = |counter: &IntCounter, now: u64| {
            counter.inc_by(now.saturating_sub(counter.get()));
        };
        counter(&self.raises, stats.raises);
        counter(&self.commits, stats.commits);
        counter(&self.folded, stats.folded);
        for (reason, now) in refusals(stats) {
            counter(&self.refused.with_label_values(&[reason]), now);
        }
    }
}

/// The fence's refusals by problem code.
fn refusals(stats: &Stats) -> [(&'static str, u64); 5] {
    [
        (Code::StaleToken.as_str(), stats.stale),
        (Code::TokenUsed.as_str(), stats.used),
        (Code::OlderInFlight.as_str(), stats.timed_out),
        (Code::Overloaded.as_str(), stats.full),
        (Code::StorageFailed.as_str(), stats.failed),
    ]
}

/// Exports the limits, one metric per unit.
fn bounds(make: Maker<'_>, limits: &Limits) -> prometheus::Result<()> {
    let of = |name: &str, help: &str| make.gauges(name, help, &["of"]);
    let seconds: GaugeVec = of("leasehold_fence_proxy_bound_seconds", "Configured time limits.")?;
    let bytes = of("leasehold_fence_proxy_bound_bytes", "Configured size limits.")?;
    let counts = of("leasehold_fence_proxy_bound_count", "Configured limits on counts.")?;
    for (of, bound) in limits.bounds() {
        let (gauges, value) = match bound {
            Bound::Time(time) => (&seconds, time.as_secs_f64()),
            Bound::Bytes(size) => (&bytes, size as f64),
            Bound::Count(count) => (&counts, count as f64),
            Bound::Rows(rows) => (&counts, rows as f64),
        };
        gauges.get_metric_with_label_values(&[of])?.set(value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::time::Duration;

    fn scrape(metrics: &Metrics, stats: &Stats) -> String {
        String::from_utf8(metrics.text(true, stats)).expect("text")
    }

    /// Names with labels, without values.
    fn series(text: &str) -> BTreeSet<&str> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.rsplit_once(' ')).map(|(series, _)| series).collect()
    }

    fn stats(all: u64) -> Stats {
        let mut stats = Stats::default();
        (stats.stale, stats.used, stats.timed_out) = (all, all, all);
        (stats.full, stats.failed, stats.raises, stats.commits) = (all, all, all, all);
        (stats.folded, stats.waiting, stats.in_flight) = (all, all, all);
        stats
    }

    #[test]
    fn whatever_happens_no_series_is_born() {
        let metrics = Metrics::new(&Limits::default()).expect("metrics");
        let fresh = scrape(&metrics, &Stats::default());
        metrics.passed();
        for code in Code::ALL {
            metrics.outcome(code.as_str());
        }
        for refused in [None, Some(Code::StaleToken), Some(Code::UnknownToken)] {
            metrics.checked(refused);
        }
        metrics.checked(Some(Code::CheckUnavailable));
        drop((metrics.asking(), metrics.settling(), metrics.connection()));
        metrics.observe_duration(std::time::Instant::now());
        let used = scrape(&metrics, &stats(3));
        assert_eq!(series(&fresh), series(&used));
    }

    #[test]
    fn counters_only_rise_and_are_called_so() {
        let metrics = Metrics::new(&Limits::default()).expect("metrics");
        let value = |text: &str, name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            line.expect(name).parse::<f64>().expect("a number")
        };
        let (raises, stale) = (
            "leasehold_fence_proxy_raises_total ",
            "leasehold_fence_proxy_fence_refused_total{reason=\"stale_token\"} ",
        );
        for (all, expected) in [(3, 3.0), (3, 3.0), (7, 7.0)] {
            let text = scrape(&metrics, &stats(all));
            assert_eq!((value(&text, raises), value(&text, stale)), (expected, expected));
        }
        let text = scrape(&metrics, &stats(7));
        for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            let (name, kind) = line.split_once(' ').expect("a name and a kind");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");
        }
    }

    #[test]
    fn bounds_are_reported_in_base_units() {
        let limits = Limits { wait_max: Duration::from_millis(1500), ..Limits::default() };
        let text = scrape(&Metrics::new(&limits).expect("metrics"), &Stats::default());
        for line in [
            "bound_seconds{of=\"wait_max\"} 1.5\n",
            "bound_bytes{of=\"head_max\"} 65536\n",
            "bound_count{of=\"connections_max\"} 10000\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
    }
}
