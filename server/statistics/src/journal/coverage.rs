//! Tracks which times of which nodes the journal has on record.
//!
//! A segment covers a [`Span`] of time within one [`Run`], which is the life of one process. The
//! [`Coverage`] is the set of the spans that this node has. It answers two questions:
//!
//! - Is a segment new? Adding a segment twice would count its events twice.
//! - Where are the *gaps*, the times whose record is lost, for example in a crash? Without them, a
//!   reader would take such a time for a quiet one. A gap of the leader matters most, because the
//!   leader counts the requests that succeed.
//!
//! These types are stored, so a change needs a new `row::FORMAT` and a migration.

use super::timeline::{ClusterEvent, What};
use leasehold_wire::api::{JournalGap, Time};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The most spans that are kept. A node that crashes in a loop adds two spans each time, and the
/// whole coverage must fit into one message to the other members.
const SPANS_MAX: usize = 4_096;
/// A follower notices within this time that its leader has gone. So its record may name a leader
/// for this long after the leader's own record ends. That is not reported as a gap.
const FOLLOWS_ON_MS: u64 = 10_000;
/// The length of a segment. It divides a minute. An idle node keeps to it too, because its last
/// segment is all that dates a crash.
const SEGMENT_MS: u64 = 5_000;
/// The time allowed for closing and saving a segment after its end. The node goes on serving
/// meanwhile, so a crash can come this long after the unsaved segment was due.
pub(super) const SAVING_MS: u64 = 3_000;

/// When the segment that begins at `from_ms` is sealed at the latest.
pub(crate) fn due_ms(from_ms: u64) -> u64 {
    (from_ms - from_ms % SEGMENT_MS).saturating_add(SEGMENT_MS)
}

/// One process of a node, from its start to its end. A jump of its clock begins a new run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) node: u64,
    pub(crate) started_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Leaderless,
    FollowerOf(u64),
    Leader,
}

/// Why no segment may follow a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum End {
    Shutdown,
    /// The journal's clock was set. The run's times were wrong, so we do not know whether the
    /// cluster served in the time that the clock has skipped.
    ClockSet,
    /// The process froze. Its record goes on when it thaws.
    Freeze,
    /// The node is being removed, and the members accept no segment from a removed node.
    Removal,
}

/// A time that a run has recorded in one role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) run: Run,
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
    pub(crate) role: Role,
    /// `None` if the run goes on, or has crashed.
    pub(crate) end: Option<End>,
    /// When the run's next segment was due, which dates a crash.
    pub(crate) due_ms: u64,
}

impl Span {
    /// Whether the run has ended in order with this span.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self.end, Some(End::Shutdown | End::ClockSet))
    }

    /// Extends this span by `next`, if that continues it in the same run and role. Returns whether
    /// it does.
    fn absorb(&mut self, next: &Self) -> bool {
        let continues = (next.run, next.role, next.from_ms) == (self.run, self.role, self.to_ms);
        if continues {
            *self = Self { from_ms: self.from_ms, ..*next };
        }
        continues
    }
}

/// The spans of all nodes that are on record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// Sorted by run, then by time. Adjacent spans of the same run and role are joined.
    pub(super) spans: Vec<Span>,
    /// The start of the oldest record.
    pub(super) since_ms: Option<u64>,
    /// The spans before this time are forgotten. Segments from before it are refused, because we
    /// could not tell whether they have been counted already.
    pub(super) settled_ms: u64,
}

impl Coverage {
    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// The index of the first span that sorts after this run and start time.
    fn place(&self, run: Run, from_ms: u64) -> usize {
        self.spans.partition_point(|span| (span.run, span.from_ms) <= (run, from_ms))
    }

    /// The parts of `time` that are not on record for `run`, leaving out those before `settled_ms`.
    fn lacks(&self, run: Run, time: Range<u64>) -> Vec<Range<u64>> {
        let later = &self.spans[self.place(run, time.start).saturating_sub(1)..];
        let own = later.iter().take_while(|span| span.run <= run).filter(|it| it.run == run);
        let recorded = Vec::from_iter(own.map(|span| span.from_ms..span.to_ms));
        outside_of(&recorded, time.start.max(self.settled_ms)..time.end)
    }

    /// Whether a segment with this span may be added. That requires that none of its time is on
    /// record, because otherwise some events would count twice.
    pub(crate) fn is_new(&self, span: &Span) -> bool {
        let time = span.from_ms..span.to_ms;
        self.lacks(span.run, time.clone()) == [time]
    }

    /// The times that are on record here but not in `other`, sorted by their start.
    pub(crate) fn missing_in(&self, other: &Self) -> Vec<Range<u64>> {
        let missing = self.spans.iter().flat_map(|it| other.lacks(it.run, it.from_ms..it.to_ms));
        let mut missing = Vec::from_iter(missing);
        missing.sort_by_key(|time| time.start);
        missing
    }

    /// Whether some node's record begins, ends or changes its role within `time`.
    pub(super) fn changes_in(&self, time: &Range<u64>) -> bool {
        self.spans.iter().any(|span| time.contains(&span.from_ms) || time.contains(&span.to_ms))
    }

    pub(crate) fn add(&mut self, span: Span) {
        self.since_ms = Some(self.since_ms.map_or(span.from_ms, |it| it.min(span.from_ms)));
        self.spans.insert(self.place(span.run, span.from_ms), span);
        self.spans.dedup_by(|next, before| before.absorb(next));
        if self.spans.len() > SPANS_MAX {
            self.settle(self.spans.iter().map(|it| it.to_ms).min().unwrap_or_default());
        }
    }

    /// Forgets the spans before `before_ms`, and refuses segments of that time from now on.
    pub(crate) fn settle(&mut self, before_ms: u64) {
        self.settled_ms = self.settled_ms.max(before_ms);
        self.spans.retain(|span| span.to_ms > self.settled_ms);
        for span in &mut self.spans {
            span.from_ms = span.from_ms.max(self.settled_ms);
        }
    }

    /// As [`Self::settle`], for a time whose rows are deleted too. The journal then begins at
    /// `before_ms`, so the earlier time is not reported as a gap.
    pub(crate) fn forget(&mut self, before_ms: u64) {
        self.settle(before_ms);
        self.since_ms = self.since_ms.map(|since_ms| since_ms.max(before_ms));
    }

    /// The times up to `now_ms` whose record is lost, in no order. No gap follows the last span of
    /// a run that `is_whole`.
    pub(crate) fn gaps(&self, is_whole: impl Fn(&Span) -> bool, now_ms: u64) -> Vec<JournalGap> {
        let mut gaps = Vec::new();
        // Spans were dropped because there were too many, so we cannot vouch for their time.
        if let Some(since_ms) = self.since_ms.filter(|since_ms| *since_ms < self.settled_ms) {
            gaps.push(JournalGap::new(Time(since_ms), Time(self.settled_ms)));
        }
        for spans in self.spans.chunk_by(|one, next| one.run == next.run) {
            // Segments are missing at the start of the run, or in its middle.
            let first = &spans[0];
            gaps.extend(self.gap(first, first.run.started_ms.max(self.settled_ms)..first.from_ms));
            for [before, next] in spans.array_windows().filter(|it| it[0].end != Some(End::Freeze))
            {
                gaps.extend(self.gap(before, before.to_ms..next.from_ms));
            }
            let last = &spans[spans.len() - 1];
            if last.end == Some(End::ClockSet) {
                gaps.extend(self.skipped_after(last));
            } else if !last.is_final() && !is_whole(last) {
                // The run has crashed, and lost the segment that it had not saved yet.
                gaps.extend(self.gap(last, last.to_ms..self.latest_end(last).min(now_ms)));
            }
        }
        gaps.extend(self.unrecorded_leaders(&gaps));
        gaps
    }

    /// The last span of each run.
    fn lasts(&self) -> impl Iterator<Item = &Span> {
        self.spans.chunk_by(|one, next| one.run == next.run).filter_map(<[Span]>::last)
    }

    /// The last span of a node. A run whose clock was set has a successor, however it is dated.
    pub(crate) fn last_of(&self, node: u64) -> Option<&Span> {
        let own =
            self.lasts().filter(|last| last.run.node == node && last.end != Some(End::ClockSet));
        own.max_by_key(|last| last.to_ms)
    }

    /// The next span of the same run.
    pub(super) fn successor(&self, span: &Span) -> Option<&Span> {
        self.spans.get(self.place(span.run, span.from_ms)).filter(|next| next.run == span.run)
    }

    /// Whether the record of a node goes on where it seemed to have crashed, because the segments
    /// have arrived since.
    pub(super) fn refutes(&self, event: &ClusterEvent) -> bool {
        let What::Crash { node, .. } = event.what else { return false };
        let at_ms = event.time_ms.start;
        let mut own = self.spans.iter().filter(|span| span.run.node == node);
        own.any(|span| span.run.started_ms < at_ms && (span.from_ms..span.to_ms).contains(&at_ms))
    }

    /// The latest time at which the run can have crashed whose last span is `last`.
    ///
    /// If the run had lived longer, it would have saved its next segment. It also cannot have
    /// outlived the start of its node's next run.
    pub(crate) fn latest_end(&self, last: &Span) -> u64 {
        let own = self.spans.iter().filter(|span| span.run.node == last.run.node);
        let later_starts_ms = own.map(|span| span.run.started_ms).filter(|ms| *ms >= last.to_ms);
        later_starts_ms.fold(last.due_ms.saturating_add(SAVING_MS), u64::min)
    }

    /// The event for a node that does not answer, unless it has shut down.
    pub(crate) fn silence(&self, node: u64) -> Option<ClusterEvent> {
        let last = self.last_of(node).filter(|last| !last.is_final())?;
        Some(What::Crash { node, has_restarted: false }.during(last.to_ms..self.latest_end(last)))
    }

    /// The events for the earlier runs of the node of `run` that have not ended in order.
    ///
    /// A node without other members passes `led_ms`, a time at which its Raft log shows that it led.
    /// If its record ends well before that, it has not crashed then, but gone on without saving.
    pub(crate) fn unclean_ends(&self, run: Run, led_ms: u64) -> Vec<ClusterEvent> {
        let Run { node, .. } = run;
        let earlier =
            Vec::from_iter(self.lasts().filter(|it| it.run.node == node && it.run != run));
        let before_led = earlier.iter().rfind(|last| last.run.started_ms < led_ms);
        let event = |last: &&Span| {
            let saved_ms = if last.is_final() { last.to_ms } else { last.due_ms } + SAVING_MS;
            if Some(last) == before_led && saved_ms < led_ms {
                return Some(What::Unsaved(node).during(last.to_ms..led_ms));
            }
            let crash = What::Crash { node, has_restarted: true };
            (!last.is_final()).then(|| crash.during(last.to_ms..self.latest_end(last)))
        };
        earlier.iter().filter_map(event).collect()
    }

    /// The gap at `time` in the record of the run of `span`, unless it is empty. If the run was
    /// leading, the gap ends where the next leader's record begins.
    fn gap(&self, span: &Span, time: Range<u64>) -> Option<JournalGap> {
        if time.is_empty() {
            return None;
        }
        let has_led = span.role == Role::Leader;
        let leaders = self.spans.iter().filter(|it| has_led && it.role == Role::Leader);
        let successors = leaders.map(|it| it.from_ms).filter(|began_ms| *began_ms > time.start);
        let mut gap = JournalGap::new(Time(time.start), Time(successors.fold(time.end, u64::min)));
        gap.node = Some(span.run.node);
        // A new leader may crash before it has saved its role. Its followers' records then show
        // that it led. A node that has followed it for longer is only late to notice a hand-over.
        let began_ms = span.from_ms.min(time.start)..time.end;
        let is_follower = |it: &Span| {
            it.role == Role::FollowerOf(span.run.node)
                && began_ms.contains(&it.from_ms)
                && time.start < it.to_ms
        };
        gap.leader = has_led || self.spans.iter().any(is_follower);
        Some(gap)
    }

    /// The time that a clock has skipped after the span `last`, if no node has a record of it.
    fn skipped_after(&self, last: &Span) -> Option<JournalGap> {
        let later = self.spans.iter().filter(|span| span.to_ms > last.to_ms);
        let resumes_ms = later.map(|span| span.from_ms).min()?;
        (last.to_ms < resumes_ms).then(|| JournalGap::new(Time(last.to_ms), Time(resumes_ms)))
    }

    /// The gaps in which nodes followed a leader that has left no record, for example because its
    /// disk is lost. The leaders' gaps among `known` are not reported again.
    fn unrecorded_leaders(&self, known: &[JournalGap]) -> Vec<JournalGap> {
        let leaders = self.spans.iter().filter(|span| span.role == Role::Leader);
        let mut told = Vec::from_iter(leaders.map(|span| span.from_ms..span.to_ms));
        told.extend(known.iter().filter(|gap| gap.leader).map(|gap| gap.from.0..gap.to.0));
        let mut gaps = Vec::new();
        for span in &self.spans {
            let Role::FollowerOf(leader) = span.role else { continue };
            told.sort_by_key(|time| time.start);
            for time in outside_of(&told, span.from_ms..span.to_ms) {
                if time.end - time.start > FOLLOWS_ON_MS {
                    gaps.push(gap_of_leader(leader, &time));
                    told.push(time);
                }
            }
        }
        gaps
    }
}

pub(super) fn gap_of_leader(node: u64, time: &Range<u64>) -> JournalGap {
    let mut gap = JournalGap::new(Time(time.start), Time(time.end));
    gap.node = Some(node);
    gap
}

/// The parts of `time` that lie in none of `others`, which are sorted by their start.
fn outside_of(others: &[Range<u64>], mut time: Range<u64>) -> Vec<Range<u64>> {
    let mut parts = Vec::new();
    for other in others.iter().take_while(|other| other.start < time.end) {
        if time.start < other.start {
            parts.push(time.start..other.start);
        }
        time.start = time.start.max(other.end);
    }
    if !time.is_empty() {
        parts.push(time);
    }
    parts
}
