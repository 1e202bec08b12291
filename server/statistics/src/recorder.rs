//! This node's figures. Each fact enters through one function: `stage`, `served`, `refused`, `ended`,
//! `changed`, `tick`.
//!
//! A request adds to the running second under a short lock. The tick moves that second into the
//! rings, and readers work on those, so that they do not hold up requests.

use super::figures::{DOMAINS_MAX, Domains, Measure, OTHER, Service, Tally};
use super::health::Health;
use super::recent::{Example, Recent};
use super::refusal::{Cause, Subject};
use super::report::{Question, Report, STEPS_MAX, STEPS_MS};
use super::ring::Ring;
use super::strain::Strain;
use crate::series::{Operations, Outcome};
use leasehold_core::{Owner, ResourceName};
use leasehold_node::Ending;
use leasehold_wire::api::{ChangeKind, Concern, Stage, Window};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::{Duration, Instant};

/// A domain without a request for this long gives up its own figures.
const IDLE_MS: u64 = 60_000;

pub(crate) struct Recorder {
    pub(crate) health: Health,
    started: Instant,
    started_ms: u64,
    running: Mutex<Running>,
    service: Mutex<Service>,
    pub(crate) recent: Mutex<Recent>,
    strain: Mutex<Strain>,
    changes: Mutex<VecDeque<(u64, ChangeKind, String)>>,
    metrics: Operations,
    /// Taken before the other locks.
    past: Mutex<Past>,
}

#[derive(Default)]
struct Running {
    /// With the time at which each last had requests.
    domains: BTreeMap<String, (Tally, u64)>,
    other: Tally,
    capped: bool,
}

#[derive(Default)]
struct Past {
    flushed_ms: u64,
    rings: [Ring<(Domains, Service), STEPS_MAX>; STEPS_MS.len()],
}

impl Recorder {
    /// The wall clock sets only the phase of the steps, so that those of all nodes usually coincide.
    pub(crate) fn new(wall_clock_ms: u64, metrics: Operations) -> Self {
        Self {
            health: Health::new(),
            started: Instant::now(),
            started_ms: wall_clock_ms,
            running: Mutex::default(),
            service: Mutex::default(),
            recent: Mutex::default(),
            strain: Mutex::default(),
            changes: Mutex::default(),
            metrics,
            past: Mutex::new(Past { flushed_ms: wall_clock_ms, ..Past::default() }),
        }
    }

    /// A monotonic clock, not comparable between nodes.
    pub(crate) fn now_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn stage(&self, stage: Stage, took: Duration) {
        self.service.lock().stages[stage as usize].record(took);
        self.metrics.stages[stage as usize].observe(took.as_secs_f64());
        if stage == Stage::Fsync {
            self.strain.lock().count_sync(self.now_ms(), took);
        }
    }

    pub(crate) fn concerns(&self) -> Vec<Concern<'static>> {
        self.strain.lock().concerns(self.now_ms())
    }

    /// Counts a request that was not refused.
    pub(crate) fn served(&self, domain: Option<&str>, timings: &[(Measure, Duration)]) {
        let mut acquire = None;
        for (measure, took) in timings {
            match measure {
                Measure::Acquire => acquire = Some(*took),
                Measure::Release => self.metrics.release.observe(took.as_secs_f64()),
                Measure::Renew => self.metrics.renew.observe(took.as_secs_f64()),
                Measure::Wait => {}
            }
        }
        self.metrics.count(domain, Outcome::Served { acquire });
        self.count(domain, |tally| {
            tally.requests += 1;
            for (measure, took) in timings {
                tally.timings[*measure as usize].record(*took);
            }
        });
    }

    /// Counts a refused request.
    pub(crate) fn refused(&self, subject: &Subject, cause: &Cause<'_>) {
        let reason = cause.classify();
        self.metrics.count(subject.domain(), Outcome::Refused(reason.0, &reason.1));
        self.health.sent(subject, cause);
        self.count(subject.domain(), |tally| {
            *tally.refused.entry(reason.clone()).or_default() += 1;
            tally.requests += 1;
        });
        let example = Example {
            at_ms: self.now_ms(),
            reason,
            code: cause.code,
            detail: cause.words().to_owned(),
            resource: subject.resource.clone(),
            client: subject.client.clone(),
            policy: cause.policy.as_deref().map(str::to_owned),
            version: cause.version.as_deref().map(str::to_owned),
            ended_grant: cause.ended_grant(),
        };
        self.recent.lock().push(example);
    }

    pub(crate) fn ended(&self, resource: &ResourceName, owner: &Owner, ending: Ending) {
        match ending {
            Ending::Wait(waited) => self.count(Some(resource.domain()), |tally| {
                tally.timings[Measure::Wait as usize].record_wait(waited);
            }),
            Ending::Release => self.health.released(resource, &owner.client),
            Ending::Expiry(held) => {
                self.count(Some(resource.domain()), |tally| tally.expired += 1);
                self.health.expired(resource, &owner.client, held);
                let subject = Subject {
                    resource: Some(resource.clone()),
                    client: Some(owner.client.clone()),
                };
                self.strain.lock().count_expiry(self.now_ms(), subject);
            }
        }
    }

    /// Notes an event for the charts.
    pub(crate) fn changed(&self, kind: ChangeKind, name: impl ToString) {
        let mut changes = self.changes.lock();
        changes.truncate(Window::CHANGES_MAX - 1);
        changes.push_front((self.now_ms(), kind, name.to_string()));
    }

    /// Notes that `leader` led in the time since the last tick.
    pub(crate) fn led(&self, leader: u64, ms: u64) {
        *self.service.lock().led_ms.entry(leader).or_default() += ms;
    }

    fn count(&self, domain: Option<&str>, add: impl FnOnce(&mut Tally)) {
        let Running { domains, other, capped } = &mut *self.running.lock();
        let has_room = domains.len() < DOMAINS_MAX;
        let tally = match (domain.and_then(|domain| domains.get_mut(domain)), domain) {
            (Some((tally, _)), _) => tally,
            (None, Some(new)) if has_room => &mut domains.entry(new.to_owned()).or_default().0,
            (None, _) => {
                *capped |= domain.is_some();
                other
            }
        };
        add(tally);
    }

    /// Starts a second, with the numbers of locks and waiters if this node knows them.
    pub(crate) fn tick(&self, now_ms: u64, sizes: Option<(u64, u64)>) {
        self.flush(&mut self.past.lock(), now_ms);
        self.metrics.forget_idle(now_ms);
        let service = &mut *self.service.lock();
        (service.locks, service.waiters) = sizes.unzip();
    }

    /// Adds what happened since the last flush to the steps in which that flush lay.
    fn flush(&self, past: &mut Past, now_ms: u64) {
        let service = take(&mut *self.service.lock());
        let domains = self.running.lock().drain(now_ms);
        let releases = domains
            .tallies
            .values()
            .map(|it| it.timings[Measure::Release as usize].percentiles().count);
        self.strain.lock().count_releases(now_ms, releases.sum());
        for (ring, step_ms) in past.rings.iter_mut().zip(STEPS_MS) {
            let step = ring.advance(past.flushed_ms / step_ms);
            step.0.merge(&domains, Tally::merge);
            step.1.merge(&service);
            ring.advance(now_ms / step_ms);
        }
        past.flushed_ms = past.flushed_ms.max(now_ms);
    }

    /// `None` if no ring has such steps.
    pub(crate) fn report(&self, question: &Question, now_ms: u64) -> Option<Report> {
        let ring = STEPS_MS.iter().position(|ms| *ms == question.step_ms)?;
        let mut past = self.past.lock();
        self.flush(&mut past, now_ms);
        let mut report = Report::of(question, past.flushed_ms, past.rings[ring].newest_first());
        let from_ms = report.now_ms.saturating_sub(report.span_ms(question.step_ms));
        report.changes =
            self.changes.lock().iter().filter(|(at_ms, ..)| *at_ms >= from_ms).cloned().collect();
        if !question.timings {
            report.recent = self.recent.lock().select(from_ms, question.domain.as_deref());
        }
        Some(report)
    }
}

impl Running {
    fn drain(&mut self, now_ms: u64) -> Domains {
        let mut tallies = BTreeMap::new();
        self.domains.retain(|domain, (tally, used_ms)| {
            if !tally.is_empty() {
                tallies.insert(domain.clone(), take(tally));
                *used_ms = now_ms;
            }
            now_ms < *used_ms + IDLE_MS
        });
        if !self.other.is_empty() {
            tallies.insert(OTHER.to_owned(), take(&mut self.other));
        }
        Domains { tallies, capped: take(&mut self.capped) }
    }
}
