//! Records what happens on this node: its *figures* (counts and latency histograms) and its notable
//! events. The recorder feeds the *journal* (the week of statistics and events that every node
//! keeps), the Prometheus metrics, and [`Health`], which finds the locks and clients that keep
//! failing. So each fact is reported to it only once.
//!
//! A request only adds to the figures of the running second, under a short lock. Once a second, and
//! before each read, a *flush* moves those figures into [`Past`]. That holds the last minutes in
//! ring buffers, and the open *segment*, which is the part of the journal that this node is
//! recording. Readers work on `Past`, so they do not hold up requests. A segment is *sealed*
//! (closed) every few seconds, and then saved and sent to the
//! other members.
//!
//! Events wait in a list until a flush *folds* them, which keeps a few examples of each sort and
//! counts the rest.

mod past;

use super::figures::{DOMAINS_MAX, Domains, Measure, OTHER, Service, Tally};
use super::health::Health;
use super::journal::clock::Clock;
use super::journal::counts::Others;
use super::journal::entry::{Entry, Event, Names};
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
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// When this many events are waiting, they are folded without waiting for the next second, on a
/// thread that no request waits for.
const FOLD_FROM: usize = 512;
/// If the folding falls this many events behind, further events are only counted, without their
/// names. That bounds the memory that a flood can take.
const FRESH_MAX: usize = 32 * FOLD_FROM;

pub(crate) struct Recorder {
    pub(crate) health: Health,
    pub(crate) clock: Clock,
    /// Wakes the task that calls [`Recorder::flush_now`].
    pub(crate) needs_flush: Notify,
    /// Wakes the task that saves and sends the segments of [`Recorder::unoffered`].
    pub(crate) has_sealed: Notify,
    /// Wakes the task that records the outage before this node began to serve.
    pub(crate) has_begun_to_lead: Notify,
    running: Mutex<Running>,
    /// The figures that belong to no domain, such as the durations of disk syncs.
    service: Mutex<Service>,
    /// The counts of what the policies have answered: allow, deny and so on.
    verdicts: Mutex<Verdicts>,
    fresh: Mutex<Fresh>,
    metrics: Operations,
    store: Arc<Store>,
    /// The sealed segments that have not been sent to the members yet.
    sealed: Mutex<Vec<Segment>>,
    /// To avoid a deadlock, lock this before any of the other mutexes.
    past: Mutex<Past>,
}

/// The events since the last fold.
#[derive(Default)]
struct Fresh {
    entries: Vec<Entry>,
    /// Counts the events beyond [`FRESH_MAX`].
    overflow: Others,
}

/// The figures of requests since the last flush.
struct Running {
    /// The limited number of domains that have figures of their own.
    domains: Places<Tally>,
    /// The samples of the domains that have holders, but no place in `domains`.
    placeless: BTreeMap<String, Tally>,
    /// The figures of all other domains, and of requests without a domain.
    other: Tally,
    /// Whether a domain was counted in `other` for lack of room.
    capped: bool,
}

impl Recorder {
    /// Creates the recorder, and seals a first segment at once, so that even an early crash leaves
    /// a trace in the journal.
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
            has_begun_to_lead: Notify::new(),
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

    /// Sets the domains that have settings of their own. From the next flush on, they are preferred
    /// when there are too many domains to count each separately.
    pub(crate) fn set_configured(&self, domains: impl IntoIterator<Item = Arc<str>>) {
        self.store.set_configured(Arc::new(domains.into_iter().collect()));
    }

    /// Records the duration of one stage of a write, such as the sync to disk.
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
        self.refused_at(subject, cause, self.now_ms());
    }

    /// Counts a request that was refused at the journal's time `at_ms`.
    pub(crate) fn refused_at(&self, subject: &Subject, cause: &Cause<'_>, at_ms: u64) {
        self.metrics.count(subject.domain(), Outcome::Refused(cause.kind, cause.shed));
        self.count(subject.domain(), |tally| {
            *tally.refused.entry((cause.kind, cause.reason().into())).or_default() += 1;
            tally.requests += 1;
        });
        self.note(cause.entry(subject, at_ms));
    }

    /// Counts a binding's last verdict on one attempt of a request. `None` means that the policy
    /// failed.
    pub(crate) fn judged(&self, revision: Revision, verdict: Option<Verdict>) {
        self.verdicts.lock().counts.entry(revision).or_default().count(verdict);
    }

    /// Records the end of a wait or of a grant.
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
                    ..Entry::new(Event::Expiry, Names::of(resource, &owner.client), self.now_ms())
                });
            }
        }
    }

    /// Takes this second's sample of each domain's holders, and of the limit that its hold target
    /// puts on them. `holders` returns the count for one domain, or for all domains if given
    /// `None`.
    ///
    /// A domain may have holders but no requests, and so no place. It is sampled if it has settings,
    /// or if it is among those `in_use` and a place is free. It does not take that place, because it
    /// would soon be steady, and could shut out a domain with requests.
    pub(crate) fn count_holders(
        &self,
        in_use: &[String],
        holders: &impl Fn(Option<&str>) -> u64,
        limit: &impl Fn(&str) -> Option<u64>,
    ) {
        self.metrics.set_holders(holders, limit);
        // Call `holders` and `limit` without holding `running`. They take the node's locks, and the
        // node calls this recorder while it holds those, so that could deadlock.
        let placed = self.running.lock().domains.names();
        let configured = self.configured();
        let mut names = BTreeSet::from_iter(placed.iter().map(String::as_str));
        let has_holders = |name: &&str| holders(Some(name)) > 0;
        names.extend(configured.iter().map(|it| &**it).filter(has_holders).take(DOMAINS_MAX));
        let mut is_full = false;
        for name in in_use.iter().map(String::as_str).filter(has_holders) {
            if names.len() < DOMAINS_MAX {
                names.insert(name);
            }
            is_full |= !names.contains(name);
        }
        let samples = Vec::from_iter(names.iter().map(|name| (holders(Some(name)), limit(name))));
        let mut others = holders(None);
        let Running { domains, placeless, other, capped } = &mut *self.running.lock();
        for (name, (count, limit)) in names.into_iter().zip(samples) {
            let Tally { holds, .. } = match domains.get_mut(name) {
                Some(tally) => tally,
                None => placeless.entry(name.to_owned()).or_default(),
            };
            others = others.saturating_sub(count);
            holds.holder_seconds += count;
            holds.limited_seconds += u64::from(limit.is_some());
            holds.limit_sum += limit.unwrap_or(0);
        }
        other.holds.holder_seconds += others;
        *capped |= is_full;
    }

    /// Adds the end of a wait to the journal, if the wait was long or the waiter gave up.
    fn note_wait(&self, resource: &ResourceName, owner: &Owner, wait: EndedWait<'_>) {
        let event = match wait.outcome {
            Ok(_) if wait.waited < EndedWait::NOTABLE => return,
            Ok(_) => Event::Wait,
            Err(LeftHow::Cancelled) => Event::GaveUp { how: "cancelled".into() },
            Err(LeftHow::Disconnected) => Event::GaveUp { how: "disconnected".into() },
            Err(LeftHow::LeaseEnded) => Event::GaveUp { how: "lease_ended".into() },
            // These waits end with a refusal, which the node that sends it to the client records.
            Err(LeftHow::TimedOut | LeftHow::Deadlock | LeftHow::Denied) => return,
        };
        self.note(Entry {
            token: wait.outcome.ok().map(|token| token.0),
            took_ms: Some(wait.waited.as_millis() as u64),
            behind: wait.behind.cloned(),
            ..Entry::new(event, Names::of(resource, &owner.client), self.now_ms())
        });
    }

    /// Adds an event to the journal.
    pub(crate) fn note(&self, entry: Entry) {
        let Fresh { entries, overflow } = &mut *self.fresh.lock();
        if entries.len() >= FRESH_MAX {
            return overflow.count(&entry);
        }
        entries.push(entry);
        if entries.len() == FOLD_FROM {
            self.needs_flush.notify_one();
        }
    }

    /// Applies `add` to the figures of `domain`, or to those of all other domains if there is no
    /// room for it.
    fn count(&self, domain: Option<&str>, add: impl FnOnce(&mut Tally)) {
        let Running { domains, other, capped, .. } = &mut *self.running.lock();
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
        Self {
            domains: Places::new(DOMAINS_MAX, PAUSE_MS),
            placeless: BTreeMap::new(),
            other: Tally::default(),
            capped: false,
        }
    }

    /// Takes out the figures, and lets the domains that have become idle give up their room.
    fn drain(&mut self, now_ms: u64, configured: Configured) -> Domains {
        let mut tallies: BTreeMap<String, Tally> = BTreeMap::new();
        for (domain, tally) in self.domains.iter_mut().filter(|(_, tally)| !tally.is_empty()) {
            tallies.insert(domain.to_owned(), take(tally));
        }
        for (domain, tally) in take(&mut self.placeless) {
            tallies.entry(domain).or_default().merge(&tally);
        }
        self.domains.tick(now_ms, configured);
        if !self.other.is_empty() {
            tallies.insert(OTHER.to_owned(), take(&mut self.other));
        }
        Domains { tallies, capped: take(&mut self.capped) }
    }
}
