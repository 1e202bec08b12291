//! Merges the reports of all nodes by age, and turns them into the API's shapes.

use super::figures::{Domains, Measure, OTHER, Tally};
use super::histogram::Histogram;
use super::recent::Example;
use super::report::{Question, Report, Step};
use leasehold_wire::api::{
    Change, DomainRefusals, DomainTiming, Performance, Refusal, RefusalReason, Refusals, Stage,
    StageTiming, Time, Timing, Window,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Nodes tick apart, so they date the same event differently.
const SAME_EVENT_MS: u64 = 2_000;

pub(crate) struct Merged {
    pub(crate) window: Window,
    /// Oldest first.
    steps: Vec<Step>,
    total: Step,
    domains: Domains,
    recent: Vec<Refusal>,
}

impl Merged {
    /// Merges reports that were all made at about `now`.
    pub(crate) fn of(question: &Question, now: Time, reports: Vec<(u64, Option<Report>)>) -> Self {
        let step_ms = question.step_ms;
        // The busiest node sets the steps. A step of another goes to the one nearest in age.
        let load = |report: &&Report| report.steps.iter().take(2).map(|it| it.tally.requests).max();
        let busiest = reports.iter().filter_map(|(_, report)| report.as_ref()).max_by_key(load);
        let running_ms = busiest.map_or(0, |report| report.now_ms % step_ms);

        let (mut nodes, mut missing_nodes, mut recent) = (Vec::new(), Vec::new(), Vec::new());
        let mut steps = vec![Step::default()];
        let (mut leaders, mut changes) = (Leaders::default(), Vec::new());
        let (mut total, mut domains) = (Step::default(), Domains::default());
        for (id, report) in reports {
            let Some(report) = report else {
                missing_nodes.push(id);
                continue;
            };
            nodes.push(id);
            for (step, back) in report.steps.iter().zip(0..) {
                let age_ms = report.now_ms % step_ms + back * step_ms;
                let index = ((age_ms + step_ms / 2).saturating_sub(running_ms) / step_ms) as usize;
                if index < question.steps {
                    steps.resize_with(steps.len().max(index + 1), Step::default);
                    steps[index].merge(step);
                    leaders.add(id, index, &step.service.led_ms);
                }
                total.merge(step);
            }
            domains.merge(&report.domains, Tally::merge);
            let dated = |at_ms| Time(now.0.saturating_sub(report.now_ms.saturating_sub(at_ms)));
            changes.extend(report.changes.into_iter().map(|(at_ms, kind, name)| Change {
                at: dated(at_ms),
                kind,
                name,
            }));
            recent.extend(report.recent.into_iter().map(|it| refusal(it, report.now_ms, now)));
        }
        steps.reverse();
        changes.sort_by(|a, b| (a.kind, &a.name, a.at).cmp(&(b.kind, &b.name, b.at)));
        changes.dedup_by(|b, a| {
            (a.kind, &a.name) == (b.kind, &b.name) && b.at.0 - a.at.0 < SAME_EVENT_MS
        });
        changes.sort_by_key(|change| change.at);
        domains.cap();
        recent.sort_by_key(|refusal| Reverse(refusal.at.0));
        let window = Window {
            from: Time(now.0.saturating_sub(running_ms + (steps.len() as u64 - 1) * step_ms)),
            to: now,
            step_ms,
            steps: steps.len(),
            nodes,
            missing_nodes,
            domains_capped: domains.capped,
            lost_ms: leaders.lost_ms(steps.len()),
            changes,
        };
        Self { window, steps, total, domains, recent }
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

    pub(crate) fn into_performance(self) -> Performance {
        let timing = |measure: Measure| self.timing(|step| &step.tally.timings[measure as usize]);
        let stages = Stage::ALL.iter().map(|&stage| {
            let Timing { total, points } = self.timing(|step| &step.service.stages[stage as usize]);
            StageTiming { stage, total, points }
        });
        let mut domains = Vec::new();
        for (domain, tally) in self.domains() {
            let timings = tally.timings.each_ref().map(Histogram::percentiles);
            if timings.iter().any(|timing| timing.count > 0) {
                let [acquire, release, renew, wait] = timings;
                domains.push(DomainTiming { domain, acquire, release, renew, wait });
            }
        }
        domains.sort_by_key(|row| (row.domain.is_none(), Reverse(row.acquire.count)));
        Performance {
            acquire: timing(Measure::Acquire),
            release: timing(Measure::Release),
            renew: timing(Measure::Renew),
            wait: timing(Measure::Wait),
            stages: stages.collect(),
            domains,
            locks: self.points(|step| step.service.locks),
            waiters: self.points(|step| step.service.waiters),
            expired: self.points(|step| step.tally.expired),
            window: self.window,
        }
    }

    pub(crate) fn into_refusals(self) -> Refusals {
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
            recent: self.recent,
            window: self.window,
        }
    }
}

/// How long each node led: by leader, then by the node that says so, then by the age of the step.
#[derive(Default)]
struct Leaders(BTreeMap<u64, BTreeMap<u64, BTreeMap<usize, u64>>>);

impl Leaders {
    fn add(&mut self, witness: u64, step: usize, led_ms: &BTreeMap<u64, u64>) {
        for (leader, ms) in led_ms {
            *self
                .0
                .entry(*leader)
                .or_default()
                .entry(witness)
                .or_default()
                .entry(step)
                .or_default() += ms;
        }
    }

    /// The time in which others saw a node lead that no longer knows of it, oldest step first. A
    /// node loses all at once, so that is before the oldest step that it knows.
    fn lost_ms(&self, steps: usize) -> Vec<u64> {
        let mut lost = vec![0; steps];
        for (leader, witnesses) in &self.0 {
            let own = witnesses.get(leader);
            let known_back = own.and_then(|own| own.keys().next_back().copied());
            let lacks = |step: usize| {
                let seen = witnesses.values().filter_map(|by_step| by_step.get(&step)).max();
                seen.unwrap_or(&0).saturating_sub(*own.and_then(|own| own.get(&step)).unwrap_or(&0))
            };
            let older = known_back.unwrap_or(0)..steps;
            // At the edge of what it knows, a tick of difference is no loss.
            if own.is_none() || older.clone().map(lacks).sum::<u64>() >= SAME_EVENT_MS {
                older.for_each(|step| lost[step] += lacks(step));
            }
        }
        lost.reverse();
        if lost.iter().all(|ms| *ms == 0) { Vec::new() } else { lost }
    }
}

fn refusal(example: Example, reported_ms: u64, now: Time) -> Refusal {
    Refusal {
        at: Time(now.0.saturating_sub(reported_ms.saturating_sub(example.at_ms))),
        kind: example.reason.0,
        reason: example.reason.1.into_owned(),
        code: example.code,
        detail: example.detail,
        resource: example.resource.map(|name| name.to_string()),
        client_id: example.client.map(|name| name.to_string()),
        policy: example.policy,
        version: example.version,
    }
}
