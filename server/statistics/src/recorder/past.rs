//! The part of the recorder that keeps the recent past, and cuts it into the journal's segments.
//!
//! Requests add their counts and latencies to the recorder's running second. A *flush* moves them
//! to two places in [`Past`]:
//!
//! - The *rings* are ring buffers of the last minutes in steps of seconds. They serve the charts of
//!   short periods and the concerns about this node.
//! - The open *segment* is the part of the journal that this node is recording. To *seal* it means
//!   to close it, queue it for the file and for the other members, and begin the next.
//!
//! A segment lies within one minute, one role (leader, follower or leaderless) and one *run*, which
//! is the life of this process up to a jump of its clock.
//!
//! Some functions take `steady_ms`, the time without the clock's jumps, and convert it while they
//! hold the lock on `Past`. A time that was converted earlier could be from before a jump.

use super::Recorder;
use crate::figures::{Domains, Measure, Service, Tally};
use crate::health::WINDOW_MS;
use crate::journal::coverage::{End, Role, Run, Span, due_ms};
use crate::journal::entry::{Entry, Event, Names};
use crate::journal::fold::{Room, fold};
use crate::journal::row::{Segment, Sum};
use crate::journal::tier::{MINUTE_MS, Tier};
use crate::journal::timeline::{ClusterEvent, What};
use crate::places::Configured;
use crate::report::{Question, Report, STEPS_MAX, STEPS_MS};
use crate::ring::Ring;
use crate::strain::Strain;
use crate::verdicts::Verdicts;
use leasehold_core::{ClientId, Token};
use leasehold_wire::api::Stage;
use std::mem::take;

/// The recorder gets a *tick* once a second. If a tick is this late, the process is taken to have
/// been frozen.
const FROZEN_AFTER_MS: u64 = 2_000;
/// If a node still runs this long after its removal began, the removal is taken to have failed.
const REMOVAL_MS: u64 = 30_000;
/// How long a refusal is kept out of sealed segments while its client is looked up in the history
/// (see [`lacks_client`]). The client is usually found within this time.
const NAMED_WITHIN_MS: u64 = 3_000;

pub(super) struct Past {
    /// The time of the last flush.
    flushed_ms: u64,
    /// One ring for each step length in [`STEPS_MS`].
    rings: [Ring<(Domains, Service), STEPS_MAX>; STEPS_MS.len()],
    verdict_rings: [Ring<Verdicts, STEPS_MAX>; STEPS_MS.len()],
    run: Run,
    role: Role,
    /// The start of the segment that is not sealed yet.
    from_ms: u64,
    /// The content of the open segment.
    sum: Sum,
    /// The events of the segments that were sealed in the last [`WINDOW_MS`], so that the current
    /// concerns (warnings for an operator) can be computed without reading the file.
    sealed_entries: Vec<Entry>,
    /// Why the open segment may be the last.
    end: Option<End>,
    /// The node counts as being removed from the cluster until this time.
    leaving_until_ms: u64,
    /// When the next tick is expected. It is `None` during a shutdown.
    next_tick_ms: Option<u64>,
}

impl Past {
    pub(super) fn new(node: u64, now_ms: u64) -> Self {
        Self {
            flushed_ms: now_ms,
            rings: Default::default(),
            verdict_rings: Default::default(),
            run: Run { node, started_ms: now_ms },
            role: Role::Leaderless,
            from_ms: now_ms,
            sum: Sum::default(),
            sealed_entries: Vec::new(),
            end: None,
            leaving_until_ms: 0,
            next_tick_ms: None,
        }
    }

    fn minute_ends_ms(&self) -> u64 {
        Tier::Minute.floor(self.from_ms) + MINUTE_MS
    }

    /// Encodes the open segment as it is now. Its span is at least 1 ms long and ends within its
    /// minute, because other members refuse any other segment.
    fn segment(&mut self, now_ms: u64, configured: &Configured) -> Segment {
        let Self { run, role, from_ms, end, .. } = *self;
        let to_ms = now_ms.clamp(from_ms + 1, self.minute_ends_ms());
        let end = end.or((now_ms < self.leaving_until_ms).then_some(End::Removal));
        self.sum.segment(Span { run, from_ms, to_ms, role, end, due_ms: due_ms(to_ms) }, configured)
    }
}

/// Whether the entry is the refusal of a renewal or release that came after its grant had ended,
/// and did not name its client. The client can be found in the history by the grant's token.
fn lacks_client(entry: &Entry) -> bool {
    matches!(entry.event, Event::Refusal { .. })
        && entry.token.is_some()
        && entry.client().is_none()
}

impl Recorder {
    pub(super) fn start(&self, now_ms: u64) {
        let past = &mut *self.past.lock();
        past.sum.timeline.add(&[What::Start(past.run.node).at(now_ms)]);
        self.seal(past, now_ms);
    }

    /// Seals the last segment of this process.
    pub(crate) fn stop(&self, now_ms: u64) {
        let past = &mut *self.past.lock();
        self.flush(past, now_ms);
        past.sum.timeline.add(&[What::Stop(past.run.node).at(now_ms)]);
        past.end = Some(End::Shutdown);
        self.seal(past, now_ms);
    }

    /// Sets the journal's clock, and begins a new run. Within one run, a clock that was set back
    /// would give overlapping segments, which the journal refuses.
    pub(crate) fn set_clock(&self, right_ms: u64) {
        let past = &mut *self.past.lock();
        let now_ms = self.now_ms();
        self.flush(past, now_ms);
        past.end = Some(End::ClockSet);
        self.seal(past, now_ms);
        self.clock.set(right_ms);
        *past = Past { role: past.role, ..Past::new(past.run.node, right_ms) };
        self.seal(past, right_ms);
    }

    /// Notes this node's current role. On a change, it seals the old role's segment, and at once a
    /// first segment in the new role. So a reader knows in which role the node was if it crashes.
    pub(crate) fn take_role(&self, role: Role, now_ms: u64) {
        let past = &mut *self.past.lock();
        self.end_role_if_frozen(past, now_ms);
        if past.role != role {
            self.flush(past, now_ms);
            if past.from_ms < now_ms {
                self.seal(past, now_ms);
            }
            past.role = role;
            self.seal(past, now_ms);
            if role == Role::Leader {
                self.has_begun_to_lead.notify_one();
            }
        }
    }

    /// Notes that this node has won an election, and seals at once.
    pub(crate) fn elected(&self, now_ms: u64) {
        let past = &mut *self.past.lock();
        self.flush(past, now_ms);
        past.sum.timeline.add(&[What::Election(past.run.node).at(now_ms)]);
        // The record ends after the election, so that a crash of the winner is listed after it too.
        self.seal(past, now_ms + 1);
    }

    pub(crate) fn run(&self) -> Run {
        self.past.lock().run
    }

    /// Records events of the cluster, and seals at once. If a crash lost them, no gap in the record
    /// would show that.
    pub(crate) fn record(&self, events: &[ClusterEvent]) {
        if !events.is_empty() {
            self.add_to_timeline(events);
            self.seal_now();
        }
    }

    pub(crate) fn add_to_timeline(&self, events: &[ClusterEvent]) {
        self.past.lock().sum.timeline.add(events);
    }

    pub(crate) fn seal_now(&self) {
        let past = &mut *self.past.lock();
        let now_ms = self.now_ms();
        self.flush(past, now_ms);
        if past.end.is_none() {
            self.seal(past, now_ms);
        }
    }

    /// If this node is the `member` that is about to be removed, seals a segment that says so. The
    /// end of this node's record is then not mistaken for a loss.
    pub(crate) fn before_removal(&self, member: u64, steady_ms: u64) {
        let past = &mut *self.past.lock();
        let now_ms = self.clock.at(steady_ms);
        if past.run.node == member {
            self.flush(past, now_ms);
            past.leaving_until_ms = now_ms + REMOVAL_MS;
            self.seal(past, now_ms);
        }
    }

    /// Flushes the second that has ended, and begins the next. `sizes` has the numbers of locks and
    /// of waiters if this node leads.
    pub(crate) fn tick(&self, now_ms: u64, sizes: Option<(u64, u64)>) {
        self.flush(&mut self.past.lock(), now_ms);
        self.metrics.tick(self.clock.steady_ms(), self.configured());
        let service = &mut *self.service.lock();
        (service.locks, service.waiters) = sizes.unzip();
    }

    pub(crate) fn expect_tick(&self, at_ms: Option<u64>) {
        self.past.lock().next_tick_ms = at_ms;
    }

    /// If the expected tick is long overdue, leaves the time since then out of the record. A frozen
    /// process has neither led nor followed.
    fn end_role_if_frozen(&self, past: &mut Past, now_ms: u64) {
        let is_missed = |tick_ms: &mut u64| now_ms > *tick_ms + FROZEN_AFTER_MS;
        if let Some(frozen_ms) = past.next_tick_ms.take_if(is_missed) {
            // A process that thaws answers its waiting requests before this flush. Their events
            // must not be listed in the minute of the freeze.
            self.fold_fresh(past);
            let is_after_thaw = |it: &mut Entry| it.at_ms > frozen_ms + FROZEN_AFTER_MS;
            let later = past.sum.entries.extract_if(.., is_after_thaw).collect();
            past.end = Some(End::Freeze);
            self.seal(past, frozen_ms);
            past.sum.entries = later;
            past.end = None;
            past.role = Role::Leaderless;
            past.from_ms = past.from_ms.max(now_ms);
            self.seal(past, now_ms);
        }
    }

    pub(crate) fn flush_now(&self) {
        let past = &mut *self.past.lock();
        self.flush(past, self.now_ms());
    }

    /// Moves the new events into the open segment, where they are reduced to examples and counts.
    fn fold_fresh(&self, past: &mut Past) {
        let fresh = take(&mut *self.fresh.lock());
        if !fresh.entries.is_empty() {
            let mut entries = take(&mut past.sum.entries);
            entries.extend(fresh.entries);
            entries.extend(fresh.overflow.entries);
            past.sum.entries = fold(entries, Room::DETAILED);
        }
    }

    /// Moves everything that was counted since the last flush into the rings and the open segment,
    /// and seals the segment if it is due. In the rings, the counts go to the step in which the
    /// last flush lay.
    fn flush(&self, past: &mut Past, now_ms: u64) {
        self.end_role_if_frozen(past, now_ms);
        let service = take(&mut *self.service.lock());
        let domains = self.running.lock().drain(now_ms, self.configured());
        for (ring, step_ms) in past.rings.iter_mut().zip(STEPS_MS) {
            let step = ring.advance(past.flushed_ms / step_ms);
            step.0.merge(&domains, Tally::merge);
            step.1.merge(&service);
            ring.advance(now_ms / step_ms);
        }
        let verdicts = take(&mut *self.verdicts.lock());
        for (ring, step_ms) in past.verdict_rings.iter_mut().zip(STEPS_MS) {
            let step = ring.advance(past.flushed_ms / step_ms);
            step.merge(&verdicts);
            step.cap();
            ring.advance(now_ms / step_ms);
        }
        past.flushed_ms = past.flushed_ms.max(now_ms);

        past.sum.domains.merge(&domains, Tally::merge);
        past.sum.service.merge(&service);
        past.sum.verdicts.merge(&verdicts);
        self.fold_fresh(past);
        self.seal_if_due(past, now_ms);
    }

    fn seal_if_due(&self, past: &mut Past, now_ms: u64) {
        if now_ms < due_ms(past.from_ms) || past.end.is_some() {
            return;
        }
        // A sealed entry cannot be changed, so an entry whose client is still being looked up moves
        // on to the next segment.
        let awaits_client = |it: &Entry| lacks_client(it) && now_ms < it.at_ms + NAMED_WITHIN_MS;
        // So does an entry of a later minute, which a late flush would list in the wrong one.
        let minute_ends_ms = past.minute_ends_ms();
        let is_later = |it: &Entry| it.at_ms >= minute_ends_ms;
        let moves_on = |it: &mut Entry| awaits_client(it) || is_later(it);
        let mut waiting: Vec<_> = past.sum.entries.extract_if(.., moves_on).collect();
        self.seal(past, now_ms);
        let minute_ms = Tier::Minute.floor(now_ms);
        // Readers look for an entry in the rows of its own minute, so an entry that moves into the
        // next minute must be dated in that minute.
        for entry in &mut waiting {
            entry.at_ms = entry.at_ms.max(minute_ms);
            entry.until_ms = entry.until_ms.max(minute_ms);
        }
        past.from_ms = past.from_ms.max(minute_ms);
        past.sum.entries = waiting;
    }

    fn seal(&self, past: &mut Past, now_ms: u64) {
        let segment = past.segment(now_ms, &self.configured());
        past.from_ms = segment.span.to_ms;
        past.sealed_entries.retain(|entry| entry.until_ms + WINDOW_MS > now_ms);
        past.sealed_entries.extend(take(&mut past.sum).entries);
        self.store.add(segment.clone());
        self.sealed.lock().push(segment);
        self.has_sealed.notify_one();
    }

    /// The sealed segments that the members have not been offered yet.
    pub(crate) fn unoffered(&self) -> Vec<Segment> {
        self.sealed.lock().clone()
    }

    pub(crate) fn offered(&self, span: Span) {
        self.sealed.lock().retain(|segment| segment.span != span);
    }

    /// A copy of the open segment, for a reader that needs the present too.
    pub(crate) fn draft(&self, steady_ms: u64) -> Segment {
        let past = &mut *self.past.lock();
        let now_ms = self.clock.at(steady_ms);
        self.flush(past, now_ms);
        past.segment(now_ms, &self.configured())
    }

    /// The figures of the last minutes from the ring that `question` asks for, or `None` if no ring
    /// has steps of that length.
    pub(crate) fn report(&self, question: &Question, steady_ms: u64) -> Option<Report> {
        let ring = STEPS_MS.iter().position(|ms| *ms == question.step_ms)?;
        let mut past = self.past.lock();
        self.flush(&mut past, self.clock.at(steady_ms));
        if question.selection.verdicts {
            let steps =
                Vec::from_iter(past.verdict_rings[ring].newest_first().take(question.steps));
            let verdicts = Verdicts::series(&steps);
            return Some(Report { now_ms: past.flushed_ms, verdicts, ..Report::default() });
        }
        let steps = past.rings[ring].newest_first();
        Some(Report::of(question, past.flushed_ms, steps, &self.configured()))
    }

    /// Calls `look` with what this process has recorded in the last [`WINDOW_MS`].
    pub(crate) fn recent<T>(&self, steady_ms: u64, look: impl FnOnce(Strain<'_>) -> T) -> T {
        /// The ring with steps of 5 s. Sixty of them make up the window.
        const RING: usize = 1;
        let past = &mut *self.past.lock();
        let now_ms = self.clock.at(steady_ms);
        self.flush(past, now_ms);
        let mut strain = Strain::default();
        let entries = past.sealed_entries.iter().chain(&past.sum.entries);
        strain.entries.extend(entries.filter(|entry| entry.until_ms + WINDOW_MS > now_ms));
        for (domains, service) in past.rings[RING].newest_first().take(STEPS_MAX - 1) {
            strain.syncs.merge(&service.stages[Stage::Fsync as usize]);
            for tally in domains.tallies.values() {
                strain.expired += tally.expired;
                strain.released += tally.timings[Measure::Release as usize].count();
            }
        }
        look(strain)
    }

    /// The tokens of the unsealed refusals since `from_ms` whose client is still unknown.
    pub(crate) fn without_client(&self, from_ms: u64) -> Vec<Token> {
        let past = &mut *self.past.lock();
        self.fold_fresh(past);
        let recent = past.sum.entries.iter().filter(|entry| entry.until_ms >= from_ms);
        recent.filter(|entry| lacks_client(entry)).filter_map(|it| it.token.map(Token)).collect()
    }

    /// Fills in the client of the unsealed refusals that came too late for the grant with `token`.
    pub(crate) fn name_client(&self, token: Token, name: &ClientId) {
        for entry in &mut self.past.lock().sum.entries {
            if lacks_client(entry)
                && entry.token == Some(token.0)
                && let Names::Of { client, .. } = &mut entry.names
            {
                *client = Some(name.clone());
            }
        }
    }
}
