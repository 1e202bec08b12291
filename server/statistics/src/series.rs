//! The Prometheus metrics of operations on locks and leases, in total and by domain. Only the
//! recorder updates them.
//!
//! A *domain* is the part of a lock's name before the first slash. Clients choose these names, and
//! each name would create dozens of series. So only [`DOMAINS_MAX`] domains get a label of their
//! own, as [`Places`] decides, and the rest share the label `other`. A domain's series are removed
//! when it loses its label.

use crate::places::{Configured, Places};
use crate::refusal::Shed;
use leasehold_util::declare_metrics;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{RefusalKind, Stage};
use parking_lot::Mutex;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Registry};
use std::time::Duration;

const SECONDS: &[f64] =
    &[0.000_1, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 2.5];
const HOLD_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 300.0];
const DOMAINS_MAX: usize = 16;
/// The label of all domains without a label of their own. A domain that is really named `other` is
/// counted among them.
const OTHER: &str = "other";
/// A domain without operations for this long gives up its label.
const IDLE_MS: u64 = 3_600_000;

/// What became of one operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    Served { acquire: Option<Duration> },
    Refused(RefusalKind, Option<Shed>),
}

pub(crate) struct Operations {
    pub(crate) release: Histogram,
    pub(crate) renew: Histogram,
    /// Indexed by [`Stage`].
    pub(crate) stages: Vec<Histogram>,
    all: Series,
    other: Series,
    by_domain: DomainFamilies,
    domains: Mutex<Places<Series>>,
}

/// The series of one domain, or of all together. They are looked up once, so that counting an
/// operation needs no lookup by label.
struct Series {
    /// In the order of [`outcomes`].
    outcomes: Vec<IntCounter>,
    shed: [IntCounter; Shed::ALL.len()],
    acquire: Histogram,
    /// The hold times. It is `None` for the total of all domains, because the node exports that
    /// histogram itself.
    hold: Option<Histogram>,
}

declare_metrics! {
    /// The metric families that have the label `domain`.
    struct DomainFamilies {
        outcomes: IntCounterVec = counters("leasehold_domain_operations_total",
            "Operations by domain.", &["domain", "outcome"]),
        shed: IntCounterVec = counters("leasehold_domain_shed_total",
            "Shed operations by domain.", &["domain", "reason"]),
        acquire: HistogramVec = histograms("leasehold_domain_acquire_seconds",
            "Latency of a successful acquire by domain, without its wait in the queue.",
            &["domain"], SECONDS),
        hold: HistogramVec = histograms("leasehold_domain_hold_seconds",
            "Hold time of a released grant by domain, without elections.",
            &["domain"], HOLD_SECONDS),
        holders: IntGaugeVec = gauges("leasehold_domain_holders",
            "Live grants by domain, without elections. Followers report 0.", &["domain"]),
        holders_limit: IntGaugeVec = gauges("leasehold_domain_holders_limit",
            "How many holders the limited kinds of a domain admit together. Exported only by the \
             leader, and only while a hold target limits them.", &["domain"]),
    }
}

fn outcomes() -> impl Iterator<Item = &'static str> {
    ["ok"].into_iter().chain(RefusalKind::WORDS.iter().copied())
}

impl Operations {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let make = Maker(registry);
        let counts = make.counters(
            "leasehold_operations_total",
            "Operations on locks and leases.",
            &["outcome"],
        )?;
        let shed = make.counters(
            "leasehold_shed_total",
            "Shed operations. Without a more specific reason, the label is the error code.",
            &["reason"],
        )?;
        let seconds = make.histograms(
            "leasehold_operation_seconds",
            "Latency of a successful operation on the leader, without its wait in the queue.",
            &["operation"],
            SECONDS,
        )?;
        let stages = make.histograms(
            "leasehold_stage_seconds",
            "Duration of one stage of a write. Quorum includes fsync. Followers report only \
             fsync.",
            &["stage"],
            SECONDS,
        )?;
        let by_domain = DomainFamilies::register(make)?;
        Ok(Self {
            release: seconds.with_label_values(&["release"]),
            renew: seconds.with_label_values(&["renew"]),
            stages: Stage::WORDS.iter().map(|stage| stages.with_label_values(&[stage])).collect(),
            all: Series {
                outcomes: outcomes().map(|word| counts.with_label_values(&[word])).collect(),
                shed: Shed::ALL.map(|(_, word)| shed.with_label_values(&[word])),
                acquire: seconds.with_label_values(&["acquire"]),
                hold: None,
            },
            other: by_domain.series(OTHER),
            by_domain,
            domains: Mutex::new(Places::new(DOMAINS_MAX, IDLE_MS)),
        })
    }

    pub(crate) fn count(&self, domain: Option<&str>, counted: Outcome) {
        self.all.count(counted);
        let Some(name) = domain.filter(|name| *name != OTHER) else {
            return self.other.count(counted);
        };
        let mut domains = self.domains.lock();
        if let Some(series) = domains.visit(name) {
            return series.count(counted);
        }
        let new = || self.by_domain.series(name);
        match domains.claim(name, new, |displaced, _| self.by_domain.remove(displaced)) {
            Some(series) => series.count(counted),
            None => self.other.count(counted),
        }
    }

    /// Records a hold time under its domain's label, or under `other`. It does not try to get the
    /// domain a label, because `count` has tried that for the grant's acquire.
    pub(crate) fn count_hold(&self, domain: &str, held: Duration) {
        let mut domains = self.domains.lock();
        let series = domains.get_mut(domain).map_or(&self.other, |series| series);
        series.hold.iter().for_each(|hold| hold.observe(held.as_secs_f64()));
    }

    /// Sets the gauges of each domain's holders, and of the limit on their number that applies
    /// while they are slower than their hold target. `holders` returns the count for
    /// one domain, or for all domains if given `None`.
    pub(crate) fn set_holders(
        &self,
        holders: &impl Fn(Option<&str>) -> u64,
        limit: &impl Fn(&str) -> Option<u64>,
    ) {
        // Call `holders` and `limit` without holding `domains`. They take the node's locks, and the
        // node records hold times here while it holds those, so that could deadlock.
        let names = self.domains.lock().names();
        let mut others = holders(None);
        let DomainFamilies { holders: counts, holders_limit: limits, .. } = &self.by_domain;
        for name in names {
            let count = holders(Some(&name));
            let limit = limit(&name);
            let mut domains = self.domains.lock();
            if domains.get_mut(&name).is_some() {
                others = others.saturating_sub(count);
                counts.with_label_values(&[&name]).set(count.cast_signed());
                match limit {
                    Some(limit) => limits.with_label_values(&[&name]).set(limit.cast_signed()),
                    None => drop(limits.remove_label_values(&[&name])),
                }
            }
        }
        counts.with_label_values(&[OTHER]).set(others.cast_signed());
    }

    /// Removes the series of the domains that have been idle for [`IDLE_MS`].
    pub(crate) fn tick(&self, now_ms: u64, configured: Configured) {
        // Hold the lock until the series are removed. Otherwise a domain that gets a request in
        // between would create its series again, and then lose them.
        let mut domains = self.domains.lock();
        for idle in domains.tick(now_ms, configured) {
            self.by_domain.remove(&idle);
        }
    }
}

impl Series {
    fn count(&self, counted: Outcome) {
        match counted {
            Outcome::Served { acquire } => {
                self.outcomes[0].inc();
                if let Some(took) = acquire {
                    self.acquire.observe(took.as_secs_f64());
                }
            }
            Outcome::Refused(kind, shed) => {
                self.outcomes[1 + kind as usize].inc();
                if let Some(shed) = shed {
                    self.shed[shed as usize].inc();
                }
            }
        }
    }
}

impl DomainFamilies {
    fn series(&self, name: &str) -> Series {
        self.holders.with_label_values(&[name]).set(0);
        Series {
            outcomes: outcomes().map(|it| self.outcomes.with_label_values(&[name, it])).collect(),
            shed: Shed::ALL.map(|(_, reason)| self.shed.with_label_values(&[name, reason])),
            acquire: self.acquire.with_label_values(&[name]),
            hold: Some(self.hold.with_label_values(&[name])),
        }
    }

    /// Removes all series of a domain. Errors are ignored, because a removal fails only if there is
    /// no such series.
    fn remove(&self, name: &str) {
        for outcome in outcomes() {
            let _ = self.outcomes.remove_label_values(&[name, outcome]);
        }
        for (_, reason) in Shed::ALL {
            let _ = self.shed.remove_label_values(&[name, reason]);
        }
        let _ = self.acquire.remove_label_values(&[name]);
        let _ = self.hold.remove_label_values(&[name]);
        let _ = self.holders.remove_label_values(&[name]);
        let _ = self.holders_limit.remove_label_values(&[name]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_domain_makes_room_and_leaves_no_series() {
        let registry = Registry::new();
        let operations = Operations::new(&registry).expect("new names");
        let series = || registry.gather().iter().map(|it| it.get_metric().len()).sum::<usize>();
        let count = |name: &str| operations.count(Some(name), Outcome::Served { acquire: None });
        let tick = |now_ms| operations.tick(now_ms, Configured::default());
        let at_start = series();
        count(OTHER);
        (0..DOMAINS_MAX).for_each(|number| count(&number.to_string()));
        count("99");
        assert_eq!(operations.other.outcomes[0].get(), 2);

        tick(0);
        count("3");
        tick(IDLE_MS);
        count("99");
        assert!(operations.domains.lock().iter_mut().map(|(name, _)| name).eq(["3", "99"]));

        tick(2 * IDLE_MS);
        tick(3 * IDLE_MS);
        assert_eq!(series(), at_start);
    }
}
