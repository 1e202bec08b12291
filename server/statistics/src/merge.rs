//! Adds up the figures (counts and latencies) of all nodes for each step of a period, and converts
//! the result into the responses of `/v1/performance`, `/v1/refusals` and `/v1/verdicts`.
//!
//! The figures come from one of two sources. The journal's rows have steps of a minute or more. For
//! the last minutes, each member can also report steps of seconds from its memory.

use super::figures::{Domains, Measure, OTHER, Tally};
use super::histogram::Histogram;
use super::journal::period::{Grid, Round};
use super::journal::store::View;
use super::journal::timeline::{ClusterEvent, What};
use super::places::Configured;
use super::report::{Report, Selection, Step};
use super::verdicts::{VerdictHistory, Verdicts};
use leasehold_node::JournalFault;
use leasehold_wire::api::{
    self, ChangeKind, DomainRefusals, DomainTiming, Performance, RefusalReason, Refusals, Stage,
    StageTiming, Time, Timing, Window,
};
use std::cmp::Reverse;

/// The figures of all nodes for one period.
pub(crate) struct Merged {
    /// The period and its steps.
    pub(crate) grid: Grid,
    /// Which members have answered, and which have not.
    round: Round,
    pub(crate) changes: Vec<api::Change>,
    /// Whether the period may have requests of a process that has since ended. The members' memory
    /// lacks those requests, so only the journal's figures are complete.
    pub(crate) has_ended_run: bool,
    /// The domains with settings of their own, which are preferred if there are too many domains to
    /// list each.
    pub(crate) configured: Configured,
    /// Oldest first.
    steps: Vec<Step>,
    /// The verdicts of the bindings in each step, oldest first.
    verdicts: Vec<Verdicts>,
    /// The sum of all steps. [`Self::finish`] computes it.
    total: Step,
    domains: Domains,
}

impl Merged {
    fn new(grid: Grid, round: Round) -> Self {
        Self {
            steps: std::iter::repeat_with(Step::default).take(grid.steps).collect(),
            verdicts: vec![Verdicts::default(); grid.steps],
            grid,
            round,
            changes: Vec::new(),
            has_ended_run: false,
            configured: Configured::default(),
            total: Step::default(),
            domains: Domains::default(),
        }
    }

    /// Adds up the selected figures of the journal's rows in the period of `grid`.
    pub(crate) fn of_rows(
        view: &View<'_>,
        grid: Grid,
        round: &Round,
        selection: &Selection,
    ) -> Result<Self, JournalFault> {
        let tier = grid.tier;
        let times_ms = grid.row_times_ms();
        let mut merged = Self::new(grid, round.clone());
        merged.changes.extend(view.contents.timeline.events().iter().filter_map(mark));
        view.visit(tier, times_ms, &mut |from_ms, row| {
            let Some(step) = merged.grid.step_of(from_ms) else { return Ok(()) };
            let figures = row.figures()?;
            let is_live = |run| round.drafts.iter().any(|draft| draft.span.run == run);
            // A process that still runs has just sent a *draft*, a copy of its unfinished record. A
            // row without a span is a sum over many processes, any of which may have ended.
            let has_ended = row.span.is_none_or(|span| !is_live(span.run));
            let had_requests = !figures.0.tallies.is_empty() || figures.1.has_evaluated();
            merged.has_ended_run |= has_ended && had_requests;
            if selection.verdicts {
                merged.verdicts[step].merge(&row.verdicts()?);
            }
            selection.add(&figures, &mut merged.steps[step], &mut merged.domains);
            Ok(())
        })?;
        Ok(merged)
    }

    /// Replaces the figures with those of the last `window_ms` from the members' `reports`, whose
    /// steps have the length `step_ms`.
    pub(crate) fn refined(
        self,
        window_ms: u64,
        step_ms: u64,
        reports: Vec<(u64, Option<Report>)>,
    ) -> Self {
        let mut merged = Self::new(self.grid.refined(window_ms, step_ms), Round::default());
        merged.changes = self.changes;
        for (id, report) in reports {
            let Some(report) = report else {
                merged.round.missing_nodes.push(id);
                continue;
            };
            merged.round.nodes.push(id);
            // A report lists its steps newest first, so count back from the member's present.
            let times_ms = (0..).map(|back| report.now_ms.saturating_sub(back * step_ms));
            let indexes = times_ms.map_while(|at_ms| merged.grid.step_of(at_ms));
            for (step, index) in report.steps.iter().zip(indexes.clone()) {
                merged.steps[index].merge(step);
            }
            for (revision, series) in &report.verdicts {
                let counted = series.iter().zip(indexes.clone()).filter(|(it, _)| it.total() > 0);
                counted.for_each(|(counts, index)| merged.verdicts[index].add(revision, counts));
            }
            merged.domains.merge(&report.domains, Tally::merge);
        }
        merged
    }

    /// Computes the totals and limits the number of domains. Returns the description of the period,
    /// with the changes in the cluster that a chart marks.
    fn finish(&mut self) -> Window {
        self.steps.iter().for_each(|step| self.total.merge(step));
        self.domains.cap(&self.configured);
        let mut window = self.grid.window(&self.round);
        window.domains_capped = self.domains.capped;
        let times_ms = self.grid.from_ms..self.grid.row_times_ms().end;
        self.changes.retain(|change| times_ms.contains(&change.at.0));
        self.changes.sort_by_key(|change| (change.kind, Reverse(change.at)));
        for alike in self.changes.chunk_by(|one, next| one.kind == next.kind) {
            window.changes.extend(alike.iter().take(Window::CHANGES_MAX).cloned());
        }
        window.changes.sort_by_key(|change| change.at);
        window
    }

    fn points<T>(&self, pick: impl Fn(&Step) -> T) -> Vec<T> {
        self.steps.iter().map(pick).collect()
    }

    fn timing(&self, pick: impl Fn(&Step) -> &Histogram) -> Timing {
        let points = self.points(|step| pick(step).percentiles());
        Timing { total: pick(&self.total).percentiles(), points }
    }

    fn domains(&self) -> impl Iterator<Item = (Option<String>, &Tally)> {
        let tallies = self.domains.tallies.iter();
        tallies.map(|(domain, tally)| ((domain != OTHER).then(|| domain.clone()), tally))
    }

    pub(crate) fn into_performance(mut self) -> Performance {
        let window = self.finish();
        let timing = |measure: Measure| self.timing(|step| &step.tally.timings[measure as usize]);
        let stages = Stage::ALL.iter().map(|&stage| {
            let Timing { total, points } = self.timing(|step| &step.service.stages[stage as usize]);
            StageTiming { stage, total, points }
        });
        let mut domains = Vec::new();
        for (domain, tally) in self.domains() {
            let timings = tally.timings.each_ref().map(Histogram::percentiles);
            let holders_limit = if domain.is_some() { tally.holds.limit() } else { None };
            if timings.iter().any(|timing| timing.count > 0) || holders_limit.is_some() {
                let [acquire, release, renew, wait] = timings;
                let hold = tally.holds.times.percentiles();
                domains.push(DomainTiming {
                    domain,
                    acquire,
                    release,
                    renew,
                    wait,
                    hold,
                    holders_limit,
                });
            }
        }
        domains.sort_by_key(|row| (row.domain.is_none(), Reverse(row.acquire.count)));
        Performance {
            acquire: timing(Measure::Acquire),
            release: timing(Measure::Release),
            renew: timing(Measure::Renew),
            wait: timing(Measure::Wait),
            hold: self.timing(|step| &step.tally.holds.times),
            holder_seconds: self.points(|step| step.tally.holds.holder_seconds),
            holders_limit: self.points(|step| step.tally.holds.limit()),
            stages: stages.collect(),
            domains,
            locks: self.points(|step| step.service.locks),
            waiters: self.points(|step| step.service.waiters),
            expired: self.points(|step| step.tally.expired),
            window,
        }
    }

    pub(crate) fn into_verdicts(mut self) -> VerdictHistory {
        let window = Window { domains_capped: false, ..self.finish() };
        VerdictHistory { window, steps: self.verdicts }
    }

    /// The counts of the refusals. The list of recent examples is left empty for the caller to
    /// fill.
    pub(crate) fn into_refusals(mut self) -> Refusals {
        let window = self.finish();
        let (mut reasons, mut domains) = (Vec::new(), Vec::new());
        for (key @ (kind, reason), &count) in &self.total.tally.refused {
            let points = self.points(|step| step.tally.refused.get(key).copied().unwrap_or(0));
            reasons.push(RefusalReason { kind: *kind, reason: reason.to_string(), count, points });
        }
        for (domain, tally) in self.domains() {
            for ((kind, reason), &count) in &tally.refused {
                let (domain, reason) = (domain.clone(), reason.to_string());
                domains.push(DomainRefusals { domain, kind: *kind, reason, count });
            }
        }
        reasons.sort_by_key(|row| Reverse(row.count));
        domains.sort_by_key(|row| Reverse(row.count));
        Refusals {
            requests: self.total.tally.requests,
            request_points: self.points(|step| step.tally.requests),
            reasons,
            domains,
            recent: Vec::new(),
            window,
        }
    }
}

/// The mark for a change on a chart. A stop has none, so a restart is marked only once, at its
/// start.
fn mark(event: &ClusterEvent) -> Option<api::Change> {
    let (kind, node) = match event.what {
        What::Start(node) => (ChangeKind::Start, node),
        What::Election(node) => (ChangeKind::Election, node),
        _ => return None,
    };
    Some(api::Change { at: Time(event.time_ms.start), kind, name: node.to_string() })
}
