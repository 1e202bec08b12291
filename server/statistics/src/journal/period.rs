//! Turns the [`Period`] that a reader asks for into a [`Grid`]: equal steps of time for which the
//! journal has rows.
//!
//! The journal stores rows of a minute, a quarter of an hour and two hours, which are its three
//! *tiers*. A grid uses the finest tier that is still kept and needs few enough steps. It also
//! lists the period's *gaps* (times whose record is lost).
//! Those depend on which members still run, which a [`Round`] tells.

use super::absence::Absence;
use super::coverage::{End, Span, gap_of_leader};
use super::row::Segment;
use super::store::View;
use super::tier::{MINUTE_MS, Tier};
use super::timeline::What;
use leasehold_node::date_of;
use leasehold_wire::api::{Journal, JournalGap, Time, Window};
use std::ops::Range;

/// The most steps in a grid. A chart has no room for more, and each step adds to a reader's work.
const STEPS_MAX: u64 = 121;

/// The time that a reader asks about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Period {
    /// This many milliseconds up to now.
    Last(u64),
    /// From one time up to another.
    Between(Time, Time),
}

/// The error for a period that lies wholly before the journal's oldest record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forgotten {
    /// The time from which the journal has records.
    pub kept_since: Time,
}

/// The result of asking every member once for its journal records, or *segments*. The finished
/// segments go straight into the store, so they are not in here.
#[derive(Clone, Default)]
pub(crate) struct Round {
    /// A *draft* from each member: a copy of the segment that it is still recording into.
    pub(crate) drafts: Vec<Segment>,
    /// The members that have answered.
    pub(crate) nodes: Vec<u64>,
    pub(crate) missing_nodes: Vec<u64>,
    /// The missing nodes that do not answer Raft's status requests either. Any other missing node
    /// runs, but is starting or has another format of the journal.
    pub(crate) silent_nodes: Vec<u64>,
    /// The members that have told their `absences`. A member does so once its file is open.
    pub(crate) witnesses: Vec<u64>,
    pub(crate) absences: Vec<Absence>,
    /// The leader, if it is among the missing nodes.
    pub(crate) silent_leader: Option<u64>,
    /// The number of the request to save the new segments, if there were any (see `Saver::save`).
    pub(crate) saving: Option<u64>,
    /// Whether a member has sent several segments. The size of a response is limited, so that
    /// member may have more that this node lacks.
    pub(crate) was_behind: bool,
}

/// Whole steps that cover a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Grid {
    pub(crate) tier: Tier,
    pub(crate) step_ms: u64,
    pub(crate) from_ms: u64,
    pub(crate) steps: usize,
    /// The end of the last step, or the present if that step has not ended yet.
    pub(crate) to_ms: u64,
    /// Whether the last step has not ended yet.
    pub(crate) is_running: bool,
    pub(crate) now_ms: u64,
    pub(crate) kept_since_ms: u64,
    /// The gaps, cut to the grid's period, oldest first.
    pub(crate) gaps: Vec<JournalGap>,
    pub(crate) ahead: Option<Ahead>,
}

/// Rows that lie in the future, because the clock was ahead when they were written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ahead {
    /// The time at which those rows begin.
    pub(crate) from_ms: u64,
    /// When the clock was set back. The rows' events are listed with this date, as the grants in
    /// the history are.
    pub(crate) date_ms: u64,
}

impl Ahead {
    fn find(view: &View<'_>, now_ms: u64) -> Option<Self> {
        let starts = view.contents.coverage.spans().iter().map(|span| span.run.started_ms);
        let from_ms = starts.filter(|started_ms| *started_ms > now_ms + MINUTE_MS).min()?;
        Some(Self { from_ms, date_ms: date_of(from_ms) }).filter(|it| it.date_ms <= now_ms)
    }
}

impl Grid {
    /// The grid for `period`, in the finest tier that is still kept for its start and needs at most
    /// [`STEPS_MAX`] steps.
    pub(crate) fn of(
        period: Period,
        view: &View<'_>,
        round: &Round,
        now_ms: u64,
    ) -> Result<Self, Forgotten> {
        let oldest_ms = view.contents.coverage.since_ms.unwrap_or(now_ms).min(now_ms);
        let kept_since_ms = oldest_ms.max(now_ms.saturating_sub(Journal::KEPT_MS));
        let (from_ms, last_ms) = match period {
            Period::Last(ms) => (now_ms.saturating_sub(ms), now_ms),
            Period::Between(from, to) => (from.0, to.0.saturating_sub(1).max(from.0).min(now_ms)),
        };
        if last_ms < Tier::Minute.floor(kept_since_ms) {
            return Err(Forgotten { kept_since: Time(kept_since_ms) });
        }
        let times_ms = from_ms.max(kept_since_ms).min(last_ms)..last_ms;
        let fits = |tier: &Tier| {
            let is_kept = view.contents.floors_ms[tier.index()] <= times_ms.start;
            is_kept && steps_in(&times_ms, tier.step_ms()) <= STEPS_MAX
        };
        let tier = Tier::ALL.into_iter().find(fits).unwrap_or(Tier::TwoHours);
        let whole = Self {
            tier,
            step_ms: tier.step_ms(),
            from_ms: 0,
            steps: 0,
            to_ms: now_ms,
            is_running: true,
            now_ms,
            kept_since_ms,
            gaps: gaps(view, round, kept_since_ms, now_ms),
            ahead: Ahead::find(view, now_ms),
        };
        Ok(whole.narrowed(&times_ms, tier.step_ms()))
    }

    /// The last `window_ms` of a grid that reaches to the present, in shorter steps.
    pub(crate) fn refined(self, window_ms: u64, step_ms: u64) -> Self {
        let from_ms = self.to_ms.saturating_sub(window_ms.next_multiple_of(step_ms));
        let times_ms = from_ms.max(self.kept_since_ms)..self.to_ms;
        self.narrowed(&times_ms, step_ms)
    }

    /// Restricts the grid to the steps that cover `times_ms`, including the moment `times_ms.end`.
    fn narrowed(mut self, times_ms: &Range<u64>, step_ms: u64) -> Self {
        let steps = steps_in(times_ms, step_ms);
        self.step_ms = step_ms;
        self.steps = steps as usize;
        self.from_ms = times_ms.start - times_ms.start % step_ms;
        let end_ms = self.from_ms + steps * step_ms;
        self.is_running = end_ms > self.to_ms;
        self.to_ms = self.to_ms.min(end_ms);
        for gap in &mut self.gaps {
            gap.from = gap.from.max(Time(self.from_ms));
            gap.to = gap.to.min(Time(self.to_ms));
        }
        self.gaps.retain(|gap| gap.from < gap.to);
        self
    }

    pub(crate) fn overlaps(&self, time: &Range<u64>) -> bool {
        time.start < self.to_ms && self.from_ms < time.end
    }

    /// The range in which the rows of this grid begin. Another node's clock may be a little ahead,
    /// so a grid that reaches to the present includes one more minute.
    pub(crate) fn row_times_ms(&self) -> Range<u64> {
        let ahead_ms = if self.is_running { Tier::Minute.step_ms() } else { 0 };
        self.tier.floor(self.from_ms)..self.to_ms + ahead_ms
    }

    /// The index of the step that contains `at_ms`, or `None` if that is before the grid. A time
    /// after the grid belongs to the last step.
    pub(crate) fn step_of(&self, at_ms: u64) -> Option<usize> {
        let step = at_ms.checked_sub(self.from_ms)? / self.step_ms;
        Some((step as usize).min(self.steps - 1))
    }

    /// Describes the grid for the API. The caller fills in `changes` and `domains_capped`.
    pub(crate) fn window(&self, round: &Round) -> Window {
        Window {
            from: Time(self.from_ms),
            to: Time(self.to_ms),
            step_ms: self.step_ms,
            steps: self.steps,
            nodes: round.nodes.clone(),
            missing_nodes: round.missing_nodes.clone(),
            domains_capped: false,
            lost_ms: self.lost_ms(),
            changes: Vec::new(),
        }
    }

    /// For each step, the milliseconds for which the leader's record is lost. The list is empty if
    /// the leader has no gap in this grid.
    fn lost_ms(&self) -> Vec<u64> {
        let mut lost = Vec::new();
        let mut counted_ms = self.from_ms;
        for gap in self.gaps.iter().filter(|gap| gap.leader) {
            lost.resize(self.steps, 0);
            counted_ms = counted_ms.max(gap.from.0);
            while counted_ms < gap.to.0 {
                let step = (counted_ms - self.from_ms) / self.step_ms;
                let end_ms = gap.to.0.min(self.from_ms + (step + 1) * self.step_ms);
                lost[step as usize] += end_ms - counted_ms;
                counted_ms = end_ms;
            }
        }
        lost
    }
}

fn steps_in(times_ms: &Range<u64>, step_ms: u64) -> u64 {
    times_ms.end / step_ms - times_ms.start / step_ms + 1
}

/// All gaps of the journal, oldest first. A leader that does not answer may still be serving, so
/// its gap lasts until now.
fn gaps(view: &View<'_>, round: &Round, kept_since_ms: u64, now_ms: u64) -> Vec<JournalGap> {
    let coverage = &view.contents.coverage;
    // The record of a removed node breaks off without a gap, unless the removal was refused.
    let is_whole = |last: &Span| {
        let mut members = round.nodes.iter().chain(&round.missing_nodes);
        let is_removed = last.end == Some(End::Removal) && members.all(|id| *id != last.run.node);
        is_removed || round.drafts.iter().any(|draft| draft.span.run == last.run)
    };
    let mut gaps = coverage.gaps(is_whole, now_ms);
    for event in view.contents.timeline.events() {
        if let What::Unsaved(node) = event.what {
            gaps.push(gap_of_leader(node, &event.time_ms));
        }
    }
    if let Some(leader) = round.silent_leader {
        let from_ms = coverage.last_of(leader).map_or(kept_since_ms, |last| last.to_ms);
        gaps.retain(|gap| gap.node != Some(leader) || gap.from.0 < from_ms);
        gaps.push(gap_of_leader(leader, &(from_ms..now_ms)));
    }
    gaps.sort_by_key(|gap| gap.from);
    gaps
}
