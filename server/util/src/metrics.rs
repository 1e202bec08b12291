//! Creates Prometheus metrics and registers them in one step. Every function of [`Maker`] fails if
//! the metric's name is invalid or already registered.

use prometheus::core::{Atomic, Collector, GenericCounter, GenericGaugeVec};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry, Result,
};

/// Declares a struct of metrics, with a function `register` that creates them all. Each field is
/// written as `name: Type = method(arguments)`, where `method` is a method of [`Maker`].
#[macro_export]
macro_rules! declare_metrics {
    ($(#[$about:meta])* $vis:vis struct $name:ident {
        $($(#[$doc:meta])* $field_vis:vis $field:ident: $type:ty = $how:ident($($with:expr),+),)+
    }) => {
        $(#[$about])*
        $vis struct $name {
            $($(#[$doc])* $field_vis $field: $type,)+
        }

        impl $name {
            pub(crate) fn register(make: $crate::metrics::Maker<'_>) -> prometheus::Result<Self> {
                Ok(Self { $($field: make.$how($($with),+)?,)+ })
            }
        }
    };
}

/// Creates metrics in a registry. It adds no prefix: callers write each name in full, so that a
/// search for a metric's name finds its code.
#[derive(Debug, Clone, Copy)]
pub struct Maker<'a>(pub &'a Registry);

impl Maker<'_> {
    /// A counter of integers or of floats.
    pub fn counter<P: Atomic + 'static>(self, name: &str, help: &str) -> Result<GenericCounter<P>> {
        self.register(GenericCounter::new(name, help)?)
    }

    /// Counters with labels.
    pub fn counters(self, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
        self.register(IntCounterVec::new(Opts::new(name, help), labels)?)
    }

    /// One counter for each of the given values of a label. All are exported from the start, at
    /// zero, because Prometheus's `rate` misses the first event of a series that first appears at
    /// one.
    pub fn counters_by<'v>(
        self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = &'v str>,
    ) -> Result<IntCounterVec> {
        let counters = self.counters(name, help, &[label])?;
        for value in values {
            counters.get_metric_with_label_values(&[value])?;
        }
        Ok(counters)
    }

    /// A gauge of integers.
    pub fn gauge(self, name: &str, help: &str) -> Result<IntGauge> {
        self.register(IntGauge::new(name, help)?)
    }

    /// Gauges of integers or of floats, with labels.
    pub fn gauges<P: Atomic + 'static>(
        self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<GenericGaugeVec<P>> {
        self.register(GenericGaugeVec::new(Opts::new(name, help), labels)?)
    }

    /// A histogram with these upper bounds.
    pub fn histogram(self, name: &str, help: &str, buckets: &[f64]) -> Result<Histogram> {
        self.register(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.into()))?)
    }

    /// Histograms with labels.
    pub fn histograms(
        self,
        name: &str,
        help: &str,
        labels: &[&str],
        buckets: &[f64],
    ) -> Result<HistogramVec> {
        let opts = HistogramOpts::new(name, help).buckets(buckets.into());
        self.register(HistogramVec::new(opts, labels)?)
    }

    /// Calls `make` with this maker. Use it in [`declare_metrics`] for a field that is not a single
    /// metric, such as a nested struct of metrics.
    pub fn part<T>(self, make: impl FnOnce(Self) -> Result<T>) -> Result<T> {
        make(self)
    }

    /// Registers a collector of any other kind.
    pub fn register<C: Collector + Clone + 'static>(self, collector: C) -> Result<C> {
        self.0.register(Box::new(collector.clone()))?;
        Ok(collector)
    }
}

/// Adds one to a gauge until it is dropped.
#[derive(Debug)]
pub struct GaugeGuard(IntGauge);

impl GaugeGuard {
    /// Raises the gauge.
    #[must_use]
    pub fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
