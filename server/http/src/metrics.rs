//! The Prometheus metrics of the HTTP layer, and the guards that count a request when it ends.
//!
//! When a client hangs up, the future of its request is dropped. The guards count such a request
//! with the outcome `hung_up`, so no request is missing from the counts.

use leasehold_util::declare_metrics;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{Code, Latency};
use prometheus::core::Collector as _;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, Registry};
use std::sync::OnceLock;
use std::time::Instant;

/// The label of requests that no route takes.
pub(crate) const UNKNOWN_ROUTE: &str = "unknown";
/// The label of requests whose head could not be read.
pub(crate) const UNREADABLE: &str = "unreadable";

const FORWARD_OUTCOMES: [&str; 4] = ["answered", "not_sent", "no_answer", "hung_up"];

/// The buckets of request durations, in seconds. They range from well below the sync of a fast disk
/// up to the longest wait for a lock.
const BUCKETS: &[f64] = &[
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0, 60.0,
];

/// The end of the last bucket.
const LONGEST: f64 = 60.0;

declare_metrics! {
    /// The metrics of one server.
    #[derive(Debug)]
    pub(crate) struct Metrics {
        /// `not_yet` is the outcome of a request that a policy allows only later. "On first use"
        /// means that a series appears with its first request.
        requests: IntCounterVec = counters("leasehold_http_requests_total",
            "Requests of this node's clients, and operations of independent batches. \
             The outcome is ok, hung_up, not_yet for a pause, delayed for a stall of holders, or \
             the error code; on first use.", &["route", "outcome"]),
        seconds: HistogramVec = histograms("leasehold_http_request_seconds",
            "Request duration, including the wait for a lock; on first use.", &["route"], BUCKETS),
        pub(crate) connections: IntGauge = gauge("leasehold_http_connections",
            "Open connections of clients."),
        pub(crate) over_bound: IntCounterVec = counters("leasehold_http_over_bound_total",
            "Refused connections and reads.", &["bound"]),
        pub(crate) unread: IntGauge = gauge("leasehold_http_unread_bytes",
            "Bytes of large answers that clients have not read to the end."),
        pub(crate) last_backup: IntGauge = gauge("leasehold_last_backup_timestamp_seconds",
            "When a saved backup was last reported to this process, in Unix time; else 0."),
        pub(crate) panics: IntCounter = counter("leasehold_http_panics_total",
            "Handlers that panicked: each is a bug."),
        forwarded: IntCounterVec = counters_by("leasehold_http_forwarded_total",
            "Requests that this node forwarded to the leader.", "outcome", FORWARD_OUTCOMES),
        pub(crate) forwarded_in: IntCounter = counter("leasehold_http_forwarded_in_total",
            "Requests that other nodes forwarded to this one."),
        pub(crate) streams: IntGauge = gauge("leasehold_watch_streams",
            "Open watch streams on this node."),
        pub(crate) events: IntCounter = counter("leasehold_watch_events_total",
            "Events that were sent to watchers."),
        pub(crate) gaps: IntCounter = counter("leasehold_watch_gaps_total",
            "Gaps reported to watchers that fell too far behind."),
        pub(crate) refusal_seconds: Histogram = histogram("leasehold_gate_refusal_seconds",
            "Time from a request's last byte to the answer that sheds it, unless it was queued first.",
            &[0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.001, 0.01]),
    }
}

impl Metrics {
    /// Registers all metrics. A series of [`RouteMetrics`] appears only when it is first used.
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        Self::register(Maker(registry))
    }

    pub(crate) fn route(&self, name: &'static str) -> RouteMetrics {
        RouteMetrics {
            name,
            families: (self.requests.clone(), self.seconds.clone()),
            ok: OnceLock::new(),
            seconds: OnceLock::new(),
        }
    }

    /// Counts a forwarded request when the guard is dropped.
    pub(crate) fn count_forward(&self) -> ForwardCount {
        ForwardCount { counters: self.forwarded.clone(), outcome: "hung_up" }
    }

    /// The latency of each route that has had requests.
    pub(crate) fn latencies(&self) -> Vec<Latency<'static>> {
        let families = self.seconds.collect();
        let mut latencies: Vec<_> =
            families.iter().flat_map(|family| family.get_metric()).filter_map(latency).collect();
        latencies.sort_by(|a, b| a.route.cmp(&b.route));
        latencies
    }
}

/// Summarises the histogram of one route. Each quantile is estimated as the upper bound of its
/// bucket.
fn latency(metric: &prometheus::proto::Metric) -> Option<Latency<'static>> {
    let route = metric.get_label().iter().find(|label| label.name() == "route")?.value().to_owned();
    let histogram = metric.get_histogram();
    let count = histogram.get_sample_count();
    let quantile = |percent: u64| {
        let rank = (count * percent).div_ceil(100);
        let buckets = histogram.get_bucket().iter();
        let holding = buckets.filter(|bucket| bucket.cumulative_count() >= rank);
        let ends = holding.map(prometheus::proto::Bucket::upper_bound);
        // Values beyond the last bucket are clamped.
        ends.reduce(f64::min).filter(|end| end.is_finite()).unwrap_or(LONGEST) * 1_000.0
    };
    (count > 0).then(|| Latency {
        route: route.into(),
        count,
        p50_ms: quantile(50),
        p99_ms: quantile(99),
    })
}

/// The series of one route. Each is created on first use, because most pairs of route and outcome
/// never occur, and would only enlarge every scrape.
#[derive(Debug)]
pub(crate) struct RouteMetrics {
    name: &'static str,
    families: (IntCounterVec, HistogramVec),
    ok: OnceLock<IntCounter>,
    seconds: OnceLock<Histogram>,
}

impl RouteMetrics {
    pub(crate) fn timer(&self, received: Instant) -> Timer<'_> {
        Timer { metrics: self, received, ended: false }
    }

    pub(crate) fn count(&self, code: Code) {
        self.counter(code.as_str()).inc();
    }

    fn counter(&self, outcome: &str) -> IntCounter {
        self.families.0.with_label_values(&[self.name, outcome])
    }

    fn seconds(&self) -> &Histogram {
        self.seconds.get_or_init(|| self.families.1.with_label_values(&[self.name]))
    }
}

/// Times one request. Dropped without `end`, it counts as `hung_up`.
#[derive(Debug)]
pub(crate) struct Timer<'a> {
    metrics: &'a RouteMetrics,
    received: Instant,
    ended: bool,
}

impl Timer<'_> {
    /// Drops the timer without counting the request.
    pub(crate) fn discard(mut self) {
        self.ended = true;
    }

    /// Counts the request and records its duration. `problem` is the outcome's label, or `None` for
    /// a success.
    pub(crate) fn end(mut self, problem: Option<&str>) {
        self.ended = true;
        self.metrics.seconds().observe(self.received.elapsed().as_secs_f64());
        match problem {
            None => self.metrics.ok.get_or_init(|| self.metrics.counter("ok")).inc(),
            Some(outcome) => self.metrics.counter(outcome).inc(),
        }
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.metrics.counter("hung_up").inc();
        }
    }
}

/// Counts one forwarded request. Dropped without an outcome, it counts as `hung_up`.
#[derive(Debug)]
pub(crate) struct ForwardCount {
    counters: IntCounterVec,
    outcome: &'static str,
}

impl ForwardCount {
    pub(crate) fn ended(&mut self, outcome: &'static str) {
        debug_assert!(FORWARD_OUTCOMES.contains(&outcome), "{outcome}");
        self.outcome = outcome;
    }
}

impl Drop for ForwardCount {
    fn drop(&mut self) {
        self.counters.with_label_values(&[self.outcome]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_of_a_route_is_born_on_first_use() {
        let metrics = Metrics::new(&Registry::new()).expect("names are legal and new");
        let route = metrics.route("acquire-lock");
        for (born, code) in Code::ALL.iter().enumerate() {
            assert_eq!(metrics.requests.collect()[0].get_metric().len(), born);
            route.count(*code);
            let counter = metrics.requests.with_label_values(&["acquire-lock", code.as_str()]);
            assert_eq!(counter.get(), 1, "{code}");
        }
    }

    #[test]
    fn an_abandoned_request_is_counted_as_such() {
        let metrics = Metrics::new(&Registry::new()).expect("names are legal and new");
        let route = metrics.route("acquire-lock");
        drop(route.timer(Instant::now()));
        route.timer(Instant::now()).end(None);
        assert_eq!((route.counter("hung_up").get(), route.counter("ok").get()), (1, 1));
    }
}
