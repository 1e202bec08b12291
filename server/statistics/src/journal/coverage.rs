//! Which times of which nodes are on record. That tells a copy from a new segment, and a quiet time
//! from a lost one. The order of fields and variants is the format.

use super::pace::Pace;
use leasehold_wire::api::{JournalGap, Time};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A node that crashes in a loop leaves two spans each time. So many fit into a question.
const SPANS_MAX: usize = 4_096;
/// A follower notices within this time that its leader has gone.
const FOLLOWS_ON_MS: u64 = 10_000;
/// A node goes on serving while it seals and saves the segment that has just ended.
const SAVING_MS: u64 = 3_000;
/// Leaders are sampled each second, so a shorter time without one may be an ordinary handover.
pub(super) const OUTAGE_MS_MIN: u64 = 1_500;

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

/// Why nothing follows a span in its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum End {
    Shutdown,
    /// The times of the run were wrong, so the time after it is not known to have been quiet.
    ClockSet,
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
    /// It follows the row or the contents, where release 0.7.0 neither writes nor reads it.
    #[serde(skip)]
    pub(crate) pace: Pace,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// By run, then by time. Those that touch are joined.
    spans: Vec<Span>,
    /// The start of the oldest record.
    since_ms: Option<u64>,
    /// The spans before this time are forgotten, so no segment of that time is taken any more.
    settled_ms: u64,
}

impl Coverage {
    pub(crate) fn since_ms(&self) -> Option<u64> {
        self.since_ms
    }

    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    pub(super) fn paces_mut(&mut self) -> impl Iterator<Item = &mut Pace> {
        self.spans.iter_mut().map(|span| &mut span.pace)
    }

    /// Where a span of this run and start is, or would be.
    fn place(&self, run: Run, from_ms: u64) -> usize {
        self.spans.partition_point(|span| (span.run, span.from_ms) <= (run, from_ms))
    }

    /// The parts of a time that this run's record lacks, and that are not too old for it.
    fn lacks(&self, run: Run, time: Range<u64>) -> Vec<Range<u64>> {
        let later = &self.spans[self.place(run, time.start).saturating_sub(1)..];
        let own = later.iter().take_while(|span| span.run <= run).filter(|it| it.run == run);
        let recorded = Vec::from_iter(own.map(|span| span.from_ms..span.to_ms));
        outside_of(&recorded, time.start.max(self.settled_ms)..time.end)
    }

    /// Whether a segment can be taken. If any of its time is on record, events would count twice.
    pub(crate) fn is_new(&self, span: &Span) -> bool {
        let time = span.from_ms..span.to_ms;
        self.lacks(span.run, time.clone()) == [time]
    }

    /// The times in which this has a record that `other` lacks, by their start.
    pub(crate) fn missing_in(&self, other: &Self) -> Vec<Range<u64>> {
        let missing = self.spans.iter().flat_map(|it| other.lacks(it.run, it.from_ms..it.to_ms));
        let mut missing = Vec::from_iter(missing);
        missing.sort_by_key(|time| time.start);
        missing
    }

    /// Whether a record begins, ends or changes its role in this time.
    pub(super) fn changes_in(&self, time: &Range<u64>) -> bool {
        self.spans.iter().any(|span| time.contains(&span.from_ms) || time.contains(&span.to_ms))
    }

    pub(crate) fn add(&mut self, span: Span) {
        self.since_ms = Some(self.since_ms.map_or(span.from_ms, |it| it.min(span.from_ms)));
        self.spans.insert(self.place(span.run, span.from_ms), span);
        self.spans.dedup_by(|next, before| {
            let is_same = (next.run, next.role) == (before.run, before.role);
            let touches = is_same && next.from_ms == before.to_ms;
            if touches {
                before.to_ms = next.to_ms;
                before.end = next.end;
                before.pace = next.pace;
            }
            touches
        });
        if self.spans.len() > SPANS_MAX {
            self.settle(self.spans.iter().map(|it| it.to_ms).min().unwrap_or_default());
        }
    }

    /// Takes no more segments from before this time.
    pub(crate) fn settle(&mut self, before_ms: u64) {
        self.settled_ms = self.settled_ms.max(before_ms);
        self.spans.retain(|span| span.to_ms > self.settled_ms);
        for span in &mut self.spans {
            span.from_ms = span.from_ms.max(self.settled_ms);
        }
    }

    /// Notes that the record before this time is deleted.
    pub(crate) fn forget(&mut self, before_ms: u64) {
        self.settle(before_ms);
        self.since_ms = self.since_ms.map(|since_ms| since_ms.max(before_ms));
    }

    /// The times up to `now_ms` whose record is lost. The `live` runs have more to tell.
    pub(crate) fn gaps(&self, live: &[Run], now_ms: u64) -> Vec<JournalGap> {
        let mut gaps = Vec::new();
        if let Some(since_ms) = self.since_ms.filter(|since_ms| *since_ms < self.settled_ms) {
            gaps.push(JournalGap::new(Time(since_ms), Time(self.settled_ms)));
        }
        for spans in self.spans.chunk_by(|one, next| one.run == next.run) {
            let mut before = &spans[0];
            let mut reached_ms = before.run.started_ms.max(self.settled_ms);
            for span in spans {
                gaps.extend(self.gap_after(before, reached_ms, span.from_ms));
                before = span;
                reached_ms = span.to_ms;
            }
        }
        for last in self.broken_off(live) {
            gaps.extend(self.gap_after(last, last.to_ms, self.latest_end(last).min(now_ms)));
        }
        gaps.extend(self.unrecorded_leaders(&gaps));
        gaps.extend(self.unrecorded());
        gaps.sort_by_key(|gap| gap.from);
        gaps
    }

    /// The times up to `now_ms` in which no node led, oldest first. None lies before the first leader.
    /// A leader may have served in its gap, unless some node has recorded that it had none.
    pub(crate) fn outages(&self, gaps: &[JournalGap], now_ms: u64) -> Vec<Range<u64>> {
        let mut led = self.times_as(|role| role != Role::Leaderless);
        let first_ms = led.first().map_or(now_ms, |time| time.start);
        let leaderless = self.times_as(|role| role == Role::Leaderless);
        for gap in gaps.iter().filter(|gap| gap.leader) {
            led.extend(self.cut_off_in(gap));
            led.extend(outside_of(&leaderless, gap.from.0..gap.to.0));
        }
        led.sort_by_key(|time| time.start);
        let mut outages = outside_of(&led, first_ms..now_ms);
        outages.retain(|time| time.end - time.start >= OUTAGE_MS_MIN);
        outages
    }

    /// The times in a leader's gap after which a node found that same leader again. So it was only
    /// that node which had none.
    fn cut_off_in(&self, gap: &JournalGap) -> impl Iterator<Item = Range<u64>> {
        self.spans.iter().zip(self.spans.iter().skip(1)).filter_map(|(before, next)| {
            let was_alone = before.run == next.run && before.role == Role::Leaderless;
            let follows = Some(next.role) == gap.node.map(Role::FollowerOf);
            let is_in_gap = (gap.from.0..gap.to.0).contains(&next.from_ms);
            (was_alone && follows && is_in_gap)
                .then(|| before.from_ms.max(gap.from.0)..next.from_ms)
        })
    }

    /// The last span of each run.
    pub(crate) fn lasts(&self) -> impl Iterator<Item = &Span> {
        self.spans.chunk_by(|one, next| one.run == next.run).filter_map(<[Span]>::last)
    }

    /// The last span of each run that has no end on record, and is not `live`.
    pub(crate) fn broken_off(&self, live: &[Run]) -> Vec<&Span> {
        self.lasts().filter(|last| last.end.is_none() && !live.contains(&last.run)).collect()
    }

    /// When the node of this run started again.
    pub(crate) fn next_start_ms(&self, run: Run) -> Option<u64> {
        let next = self.spans.get(self.place(run, u64::MAX))?.run;
        (next.node == run.node).then_some(next.started_ms)
    }

    /// A run that had lived longer would have saved its next segment, and its node runs only once.
    pub(crate) fn latest_end(&self, last: &Span) -> u64 {
        let saved_ms = last.pace.due_ms(last.to_ms).saturating_add(SAVING_MS);
        saved_ms.min(self.next_start_ms(last.run).unwrap_or(u64::MAX))
    }

    /// If a node has led at `led_ms`, well after the end of its record, the two spans between which
    /// that time is a leader's gap.
    pub(crate) fn around_unsaved(&self, led_ms: u64) -> Option<[Span; 2]> {
        let earlier = self.lasts().filter(|last| last.run.started_ms <= led_ms);
        let last = earlier.max_by_key(|last| last.to_ms)?;
        let ended_ms = match last.end {
            Some(_) => last.to_ms.saturating_add(SAVING_MS),
            None => self.latest_end(last),
        };
        let moment = |from_ms| Span { from_ms, to_ms: from_ms + 1, role: Role::Leader, ..*last };
        (ended_ms < led_ms).then(|| [last.to_ms, led_ms].map(moment))
    }

    /// The first time from `at_ms` on that is on record.
    pub(crate) fn resumes_ms(&self, at_ms: u64) -> Option<u64> {
        let later = self.spans.iter().filter(|span| span.to_ms > at_ms);
        later.map(|span| span.from_ms.max(at_ms)).min()
    }

    /// What a leader has served ends where another leader's record begins.
    fn gap_after(&self, span: &Span, from_ms: u64, to_ms: u64) -> Option<JournalGap> {
        if from_ms >= to_ms {
            return None;
        }
        let has_led = span.role == Role::Leader;
        let leaders = self.spans.iter().filter(|it| has_led && it.role == Role::Leader);
        let successors = leaders.map(|it| it.from_ms).filter(|began_ms| *began_ms > from_ms);
        let mut gap = JournalGap::new(Time(from_ms), Time(successors.fold(to_ms, u64::min)));
        gap.node = Some(span.run.node);
        // A node may crash before its new role is saved. Its followers have saved theirs.
        let is_follower = |it: &Span| {
            it.role == Role::FollowerOf(span.run.node) && it.from_ms < to_ms && from_ms < it.to_ms
        };
        gap.leader = has_led || self.spans.iter().any(is_follower);
        Some(gap)
    }

    /// The times in which some node had such a role, by their start.
    fn times_as(&self, is_wanted: fn(Role) -> bool) -> Vec<Range<u64>> {
        let spans = self.spans.iter().filter(|span| is_wanted(span.role));
        let mut times: Vec<_> = spans.map(|span| span.from_ms..span.to_ms).collect();
        times.sort_by_key(|time| time.start);
        times
    }

    /// The times in which nodes followed a leader that has left no record, as one of release 0.4 does.
    fn unrecorded_leaders(&self, known: &[JournalGap]) -> Vec<JournalGap> {
        let mut told = self.times_as(|role| role == Role::Leader);
        told.extend(known.iter().filter(|gap| gap.leader).map(|gap| gap.from.0..gap.to.0));
        let mut gaps = Vec::new();
        for span in &self.spans {
            let Role::FollowerOf(leader) = span.role else { continue };
            told.sort_by_key(|time| time.start);
            for time in outside_of(&told, span.from_ms..span.to_ms) {
                if time.end - time.start > FOLLOWS_ON_MS {
                    let mut gap = JournalGap::new(Time(time.start), Time(time.end));
                    gap.node = Some(leader);
                    gaps.push(gap);
                    told.push(time);
                }
            }
        }
        gaps
    }

    /// The times between records in which the cluster may have served. In the others, no node ran.
    fn unrecorded(&self) -> Vec<JournalGap> {
        let recorded = self.times_as(|_| true);
        let first_ms = recorded.first().map_or(0, |time| time.start);
        let last_ms = recorded.last().map_or(0, |time| time.start);
        let mut holes = outside_of(&recorded, first_ms..last_ms);
        holes.retain(|hole| {
            let mut before = self.spans.iter().filter(|span| span.to_ms == hole.start);
            hole.end - hole.start >= OUTAGE_MS_MIN && before.any(|last| self.may_serve_after(last))
        });
        holes.into_iter().map(|hole| JournalGap::new(Time(hole.start), Time(hole.end))).collect()
    }

    /// Whether only the clock has jumped, or a follower has left a leader whose end is not known.
    fn may_serve_after(&self, last: &Span) -> bool {
        let (Some(End::Shutdown), Role::FollowerOf(leader)) = (last.end, last.role) else {
            return last.end == Some(End::ClockSet);
        };
        let led = self.spans.iter().rfind(|it| it.run.node == leader && it.from_ms < last.to_ms);
        led.is_none_or(|led| led.end.is_none() && self.next_start_ms(led.run).is_none())
    }
}

/// The parts of `time` that lie in none of `others`, which are sorted by their start.
pub(super) fn outside_of(others: &[Range<u64>], mut time: Range<u64>) -> Vec<Range<u64>> {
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
