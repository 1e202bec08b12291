//! This node's figures and events. Each fact enters through one function: `stage`, `served`,
//! `refused`, `judged`, `ended`, `count_holders`, `note`, `elected`, `tick`.
//!
//! A request adds to the running second under a short lock. The tick moves that second into the
//! rings and the journal's segment, and readers work on those, so that they do not hold up requests.

mod past;

use super::figures::{DOMAINS_MAX, Domains, Measure, OTHER, Service, Tally};
use super::health::Health;
use super::journal::clock::Clock;
use super::journal::counts::Others;
use super::journal::entry::{Entry, Kind, Names};
use super::journal::row::Segment;
use super::journal::store::Store;
use super::places::{Configured, PAUSE_MS, Places};
use super::refusal::{Cause, Subject};
use crate::series::{Operations, Outcome};
use crate::verdicts::{Revision, Verdicts};
use leasehold_core::command::LeftHow;
use leasehold_core::{Owner, ResourceName};
use leasehold_node::{EndedWait, Ending};
use leasehold_wire::api::{Stage, Verdict};
use parking_lot::Mutex;
use past::Past;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;

/// So many new entries are folded at once, on a thread that no request waits for.
const FOLD_FROM: usize = 512;
/// If that thread falls so far behind, further entries are only counted.
const FRESH_MAX: usize = 32 * FOLD_FROM;

pub(crate) struct Recorder {
    pub(crate) health: Health,
    pub(crate) clock: Clock,
    /// Asks for a call of [`Recorder::flush_now`].
    pub(crate) needs_flush: Notify,
    /// Asks for a call of [`Recorder::unoffered`].
    pub(crate) has_sealed: Notify,
    /// Whether the node has been used since the last flush.
    is_used: AtomicBool,
    /// Whether the last segment has announced the next for the end of the minute.
    is_idle: AtomicBool,
    running: Mutex<Running>,
    service: Mutex<Service>,
    verdicts: Mutex<Verdicts>,
    fresh: Mutex<Fresh>,
    metrics: Operations,
    store: Arc<Store>,
    /// The segments that the members have not been offered.
    sealed: Mutex<Vec<Segment>>,
    /// Taken before the other locks.
    past: Mutex<Past>,
}

/// The entries since the last fold.
#[derive(Default)]
struct Fresh {
    entries: Vec<Entry>,
    overflow: Others,
}

struct Running {
    domains: Places<Tally>,
    other: Tally,
    capped: bool,
}

impl Recorder {
    /// Begins a run, and seals its first segment, so that even an early crash leaves a trace.
    pub(crate) fn new(
        node: u64,
        wall_clock_ms: u64,
        metrics: Operations,
        store: Arc<Store>,
    ) -> Self {
        let this = Self {
            health: Health::new(),
            clock: Clock::new(wall_clock_ms),
            needs_flush: Notify::new(),
            has_sealed: Notify::new(),
            is_used: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            running: Mutex::new(Running::new()),
            service: Mutex::default(),
            verdicts: Mutex::default(),
            fresh: Mutex::default(),
            metrics,
            store,
            sealed: Mutex::default(),
            past: Mutex::new(Past::new(node, wall_clock_ms)),
        };
        this.start(wall_clock_ms);
        this
    }

    /// The time of the journal.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    pub(crate) fn configured(&self) -> Configured {
        self.store.configured()
    }

    /// Takes effect with the next tick.
    pub(crate) fn set_configured(&self, domains: impl IntoIterator<Item = Arc<str>>) {
        self.store.set_configured(Arc::new(domains.into_iter().collect()));
    }

    pub(crate) fn stage(&self, stage: Stage, took: Duration) {
        self.service.lock().stages[stage as usize].record(took);
        self.metrics.stages[stage as usize].observe(took.as_secs_f64());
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
        self.metrics.count(subject.domain(), Outcome::Refused(cause.kind, cause.shed));
        self.count(subject.domain(), |tally| {
            *tally.refused.entry((cause.kind, cause.reason().into())).or_default() += 1;
            tally.requests += 1;
        });
        self.note(cause.entry(subject, self.now_ms()));
    }

    /// Counts a binding's last verdict on an attempt.
    pub(crate) fn judged(&self, revision: Revision, verdict: Option<Verdict>) {
        self.verdicts.lock().counts.entry(revision).or_default().count(verdict);
    }

    pub(crate) fn ended(&self, resource: &ResourceName, owner: &Owner, ending: Ending<'_>) {
        match ending {
            Ending::Wait(wait) => {
                self.count(Some(resource.domain()), |tally| {
                    tally.timings[Measure::Wait as usize].record_wait(wait.waited);
                });
                self.note_wait(resource, owner, wait);
            }
            Ending::Release(held) => {
                self.health.released(resource, &owner.client);
                if let Some(held) = held {
                    self.count(Some(resource.domain()), |tally| {
                        tally.holds.times.record_wait(held)
                    });
                    self.metrics.count_hold(resource.domain(), held);
                }
            }
            Ending::Expiry(token, held) => {
                self.count(Some(resource.domain()), |tally| tally.expired += 1);
                self.health.expired(resource, &owner.client, held);
                self.note(Entry {
                    token: Some(token.0),
                    took_ms: Some(held.as_millis() as u64),
                    ..Entry::new(Kind::Expiry, Names::of(resource, &owner.client), self.now_ms())
                });
            }
        }
    }

    /// Samples how many `holders` one domain has, or all have, and the `limit` of each domain.
    pub(crate) fn count_holders(
        &self,
        holders: &impl Fn(Option<&str>) -> u64,
        limit: &impl Fn(&str) -> Option<u64>,
    ) {
        self.metrics.set_holders(holders, limit);
        // The node is asked without the lock, because the node counts holds under its own locks.
        let names = self.running.lock().domains.names();
        let samples = Vec::from_iter(names.iter().map(|name| (holders(Some(name)), limit(name))));
        let mut others = holders(None);
        let Running { domains, other, .. } = &mut *self.running.lock();
        for (name, (count, limit)) in names.iter().zip(samples) {
            let Some(Tally { holds, .. }) = domains.get_mut(name) else { continue };
            others = others.saturating_sub(count);
            holds.holder_seconds += count;
            holds.limited_seconds += u64::from(limit.is_some());
            holds.limit_sum += limit.unwrap_or(0);
        }
        other.holds.holder_seconds += others;
    }

    fn note_wait(&self, resource: &ResourceName, owner: &Owner, wait: EndedWait<'_>) {
        let (kind, reason) = match wait.outcome {
            Ok(_) if wait.waited < EndedWait::NOTABLE => return,
            Ok(_) => (Kind::Wait, ""),
            Err(LeftHow::Cancelled) => (Kind::GaveUp, "cancelled"),
            Err(LeftHow::Disconnected) => (Kind::GaveUp, "disconnected"),
            Err(LeftHow::LeaseEnded) => (Kind::GaveUp, "lease_ended"),
            // The client is refused, and the node that tells it so notes that.
            Err(LeftHow::TimedOut | LeftHow::Deadlock | LeftHow::Denied) => return,
        };
        self.note(Entry {
            reason: reason.into(),
            token: wait.outcome.ok().map(|token| token.0),
            took_ms: Some(wait.waited.as_millis() as u64),
            behind: wait.behind.cloned(),
            ..Entry::new(kind, Names::of(resource, &owner.client), self.now_ms())
        });
    }

    /// Adds an event to the journal.
    pub(crate) fn note(&self, entry: Entry) {
        // A concern can last for weeks on a node that nobody uses.
        if entry.kind != Kind::Concern {
            self.note_use();
        }
        let Fresh { entries, overflow } = &mut *self.fresh.lock();
        if entries.len() >= FRESH_MAX {
            return overflow.count(&entry);
        }
        entries.push(entry);
        if entries.len() == FOLD_FROM {
            self.needs_flush.notify_one();
        }
    }

    /// Keeps the segments short. An idle node seals at once, to announce its shorter segments.
    pub(crate) fn note_use(&self) {
        self.is_used.store(true, Relaxed);
        if self.is_idle.load(Relaxed) {
            self.needs_flush.notify_one();
        }
    }

    fn count(&self, domain: Option<&str>, add: impl FnOnce(&mut Tally)) {
        self.note_use();
        let Running { domains, other, capped } = &mut *self.running.lock();
        let Some(domain) = domain else { return add(other) };
        if let Some(tally) = domains.visit(domain) {
            return add(tally);
        }
        let claimed = domains.claim(domain, Tally::default, |_, displaced| {
            *capped |= !displaced.is_empty();
            other.merge(&displaced);
        });
        *capped |= claimed.is_none();
        add(claimed.unwrap_or(other));
    }
}

impl Running {
    fn new() -> Self {
        Self { domains: Places::new(DOMAINS_MAX, PAUSE_MS), other: Tally::default(), capped: false }
    }

    fn drain(&mut self, now_ms: u64, configured: Configured) -> Domains {
        let mut tallies = BTreeMap::new();
        for (domain, tally) in self.domains.iter_mut().filter(|(_, tally)| !tally.is_empty()) {
            tallies.insert(domain.to_owned(), take(tally));
        }
        self.domains.tick(now_ms, configured);
        if !self.other.is_empty() {
            tallies.insert(OTHER.to_owned(), take(&mut self.other));
        }
        Domains { tallies, capped: take(&mut self.capped) }
    }
}
