//! The metrics of operations, in all and by domain. Only the recorder feeds them.

use leasehold_util::metrics::Maker;
use leasehold_wire::api::{RefusalKind, Stage};
use parking_lot::RwLock;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, Registry};
use std::collections::BTreeMap;
use std::time::Duration;

const SECONDS: &[f64] =
    &[0.000_1, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 2.5];
/// The values of a problem's `reason` that mean shedding, then the codes that mean it without one.
pub(crate) const SHED_REASONS: [&str; 10] = [
    "queue_full",
    "client",
    "capacity",
    "connections",
    "policy",
    "domain",
    "timeout",
    "wait",
    "shed",
    "overloaded",
];
const DOMAINS_MAX: usize = 16;
const OTHER: &str = "other";
/// A domain without operations for this long gives up its label.
const IDLE_MS: u64 = 3_600_000;

/// What became of one operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome<'a> {
    Served { acquire: Option<Duration> },
    Refused(RefusalKind, &'a str),
}

pub(crate) struct Operations {
    pub(crate) release: Histogram,
    pub(crate) renew: Histogram,
    /// By [`Stage`].
    pub(crate) stages: Vec<Histogram>,
    all: Series,
    other: Series,
    by_domain: DomainFamilies,
    domains: RwLock<BTreeMap<String, Domain>>,
}

struct Domain {
    series: Series,
    /// Its number of operations, and when that last changed.
    seen: (u64, u64),
}

/// The series of one domain or of all, looked up once.
struct Series {
    /// In the order of [`outcomes`].
    outcomes: Vec<IntCounter>,
    shed: [IntCounter; SHED_REASONS.len()],
    acquire: Histogram,
}

struct DomainFamilies {
    outcomes: IntCounterVec,
    shed: IntCounterVec,
    acquire: HistogramVec,
}

fn outcomes() -> impl Iterator<Item = &'static str> {
    ["ok"].into_iter().chain(RefusalKind::WORDS.iter().copied())
}

impl Operations {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let make = Maker(registry);
        let counts = make.counters(
            "leasehold_operations_total",
            "Operations on locks and leases, each counted once in the cluster.",
            &["outcome"],
        )?;
        let shed = make.counters("leasehold_shed_total", "Shed operations.", &["reason"])?;
        let seconds = make.histograms(
            "leasehold_operation_seconds",
            "Latency of a successful operation on the leader, without its wait in the queue.",
            &["operation"],
            SECONDS,
        )?;
        let stages = make.histograms(
            "leasehold_stage_seconds",
            "Duration of each stage of a write.",
            &["stage"],
            SECONDS,
        )?;
        let by_domain = DomainFamilies::new(make)?;
        Ok(Self {
            release: seconds.with_label_values(&["release"]),
            renew: seconds.with_label_values(&["renew"]),
            stages: Stage::WORDS.iter().map(|stage| stages.with_label_values(&[stage])).collect(),
            all: Series {
                outcomes: outcomes().map(|word| counts.with_label_values(&[word])).collect(),
                shed: SHED_REASONS.map(|word| shed.with_label_values(&[word])),
                acquire: seconds.with_label_values(&["acquire"]),
            },
            other: by_domain.series(OTHER),
            by_domain,
            domains: RwLock::default(),
        })
    }

    pub(crate) fn count(&self, domain: Option<&str>, counted: Outcome<'_>) {
        self.all.count(counted);
        let Some(name) = domain.filter(|name| *name != OTHER) else {
            return self.other.count(counted);
        };
        if let Some(series) = self.find(&self.domains.read(), name) {
            return series.count(counted);
        }
        let mut domains = self.domains.write();
        if let Some(series) = self.find(&domains, name) {
            return series.count(counted);
        }
        let series = self.by_domain.series(name);
        series.count(counted);
        domains.insert(name.to_owned(), Domain { series, seen: (0, 0) });
    }

    /// `None` if the domain is new and there is room for it.
    fn find<'a>(&'a self, domains: &'a BTreeMap<String, Domain>, name: &str) -> Option<&'a Series> {
        let own = domains.get(name).map(|domain| &domain.series);
        own.or((domains.len() >= DOMAINS_MAX).then_some(&self.other))
    }

    pub(crate) fn forget_idle(&self, now_ms: u64) {
        self.domains.write().retain(|name, Domain { series, seen }| {
            let operations = series.outcomes.iter().map(IntCounter::get).sum();
            if operations != seen.0 {
                *seen = (operations, now_ms);
            }
            let idle = now_ms >= seen.1 + IDLE_MS;
            if idle {
                self.by_domain.remove(name);
            }
            !idle
        });
    }
}

impl Series {
    fn count(&self, counted: Outcome<'_>) {
        match counted {
            Outcome::Served { acquire } => {
                self.outcomes[0].inc();
                if let Some(took) = acquire {
                    self.acquire.observe(took.as_secs_f64());
                }
            }
            Outcome::Refused(kind, reason) => {
                self.outcomes[1 + kind as usize].inc();
                if kind == RefusalKind::Shed
                    && let Some(index) = SHED_REASONS.iter().position(|word| *word == reason)
                {
                    self.shed[index].inc();
                }
            }
        }
    }
}

impl DomainFamilies {
    fn new(make: Maker<'_>) -> prometheus::Result<Self> {
        Ok(Self {
            outcomes: make.counters(
                "leasehold_domain_operations_total",
                "Operations by domain. Domains beyond the label limit count as other.",
                &["domain", "outcome"],
            )?,
            shed: make.counters(
                "leasehold_domain_shed_total",
                "Shed operations by domain.",
                &["domain", "reason"],
            )?,
            acquire: make.histograms(
                "leasehold_domain_acquire_seconds",
                "Latency of a successful acquire by domain, without its wait in the queue.",
                &["domain"],
                SECONDS,
            )?,
        })
    }

    fn series(&self, name: &str) -> Series {
        Series {
            outcomes: outcomes().map(|it| self.outcomes.with_label_values(&[name, it])).collect(),
            shed: SHED_REASONS.map(|reason| self.shed.with_label_values(&[name, reason])),
            acquire: self.acquire.with_label_values(&[name]),
        }
    }

    /// Removal fails only if there is no such series.
    fn remove(&self, name: &str) {
        for outcome in outcomes() {
            let _ = self.outcomes.remove_label_values(&[name, outcome]);
        }
        for reason in SHED_REASONS {
            let _ = self.shed.remove_label_values(&[name, reason]);
        }
        let _ = self.acquire.remove_label_values(&[name]);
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
        let at_start = series();
        count(OTHER);
        (0..DOMAINS_MAX).for_each(|number| count(&number.to_string()));
        count("late");
        assert_eq!(operations.other.outcomes[0].get(), 2);

        operations.forget_idle(0);
        count("3");
        operations.forget_idle(IDLE_MS);
        count("late");
        assert_eq!(operations.domains.read().keys().collect::<Vec<_>>(), ["3", "late"]);

        operations.forget_idle(2 * IDLE_MS);
        operations.forget_idle(3 * IDLE_MS);
        assert_eq!(series(), at_start);
    }
}
