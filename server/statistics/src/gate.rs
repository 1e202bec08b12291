//! The recent history of admission control (the *gate*), which refuses requests when the leader is
//! overloaded.
//!
//! The leader samples the gate's state once a second, and keeps the last hour in memory. A chart
//! has fewer steps than there are samples, and each step shows its worst sample, so that a short
//! overload stays visible.

use super::journal::tier::MINUTE_MS;
use super::report::short_step_ms;
use leasehold_gate::{DomainStatus, Request, State, Status};
use leasehold_wire::api::{Gate, GateDomain, GatePoint, GateState, Time, Window};
use std::collections::VecDeque;

/// The most domains that one sample names as held back for exceeding their share of the capacity.
const THROTTLED_MAX: usize = 4;

/// The samples with their times, oldest first. The times are from a monotonic clock.
#[derive(Default)]
pub(crate) struct Samples(VecDeque<(u64, GatePoint)>);

impl Samples {
    pub(crate) fn push(&mut self, now_ms: u64, status: &Status) {
        while self.0.front().is_some_and(|(at_ms, _)| at_ms + Window::MAX_MS < now_ms) {
            self.0.pop_front();
        }
        self.0.push_back((now_ms, point(status)));
    }

    /// Builds the API's response from the current `status` and the samples of the last `window_ms`.
    ///
    /// `now_ms` is the present on the samples' clock, and `now` is the present on the wall clock. A
    /// step in which this node did not lead has no point.
    pub(crate) fn shape(
        &self,
        status: &Status,
        window_ms: u64,
        (now_ms, now): (u64, Time),
        node: u64,
    ) -> Gate {
        let step_ms = short_step_ms(window_ms).unwrap_or(MINUTE_MS);
        // One more step, because the window begins and ends in the middle of one.
        let steps = window_ms.div_ceil(step_ms) as usize + 1;
        // How many steps before the current one a sample lies.
        let back = |at_ms: u64| (now_ms / step_ms).saturating_sub(at_ms / step_ms) as usize;
        let steps = steps.min(self.0.front().map_or(0, |(at_ms, _)| back(*at_ms)) + 1);
        let (present, mut points) = ((now_ms, point(status)), vec![None::<&GatePoint>; steps]);
        for (at_ms, point) in self.0.iter().chain([&present]) {
            let Some(step) = (steps - 1).checked_sub(back(*at_ms)) else { continue };
            let badness = |it: &GatePoint| (it.state, it.held_back.len(), it.in_flight);
            if points[step].is_none_or(|worst| badness(worst) < badness(point)) {
                points[step] = Some(point);
            }
        }
        let from = Time(now.0.saturating_sub(now_ms % step_ms + (steps as u64 - 1) * step_ms));
        let (nodes, missing_nodes) = (vec![node], Vec::new());
        let domain = |domain: &DomainStatus| GateDomain {
            domain: name(domain),
            demand_per_second: domain.demand.round() as u64,
            in_flight: domain.in_flight as u64,
            held_back: domain.floods,
        };
        Gate {
            window: Window {
                from,
                to: now,
                step_ms,
                steps,
                nodes,
                missing_nodes,
                domains_capped: false,
                lost_ms: Vec::new(),
                changes: Vec::new(),
            },
            now: present.1.clone(),
            points: points.into_iter().map(|point| point.cloned()).collect(),
            batch_cost_us: status.batch_cost.as_micros() as u64,
            command_cost_us: status.command_cost.as_micros() as u64,
            capacity_per_second: status.capacity.map(|capacity| capacity.round() as u64),
            domains: status.domains.iter().map(domain).collect(),
        }
    }
}

/// The name of the domain, or `None` for the requests that have no domain.
fn name(domain: &DomainStatus) -> Option<String> {
    (&*domain.domain != Request::NO_DOMAIN).then(|| domain.domain.to_string())
}

fn point(status: &Status) -> GatePoint {
    let throttled = status.domains.iter().filter(|domain| domain.floods).filter_map(name);
    GatePoint {
        state: match status.state {
            State::Normal => GateState::Normal,
            State::Shedding => GateState::Shedding,
            State::Stalled => GateState::Stalled,
        },
        limit: status.limit as u64,
        in_flight: status.in_flight as u64,
        gradient: (status.gradient * 1e3).round() / 1e3,
        held_back: throttled.take(THROTTLED_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_step_shows_its_worst_second_and_a_gap_where_the_node_did_not_lead() {
        let status = |state, in_flight| Status {
            state,
            limit: 9,
            in_flight,
            gradient: 1.0,
            batch_cost: Duration::ZERO,
            command_cost: Duration::ZERO,
            capacity: None,
            domains: Vec::new(),
        };
        let mut samples = Samples::default();
        samples.push(1_000, &status(State::Stalled, 1));
        let start = 2 * Window::MAX_MS;
        for (second, state, in_flight) in
            [(0, State::Normal, 8), (1, State::Shedding, 2), (2, State::Normal, 3)]
        {
            samples.push(start + second * 1_000, &status(state, in_flight));
        }
        let gate =
            samples.shape(&status(State::Normal, 5), 300_000, (start + 11_000, Time(50_000)), 1);
        let in_flight: Vec<_> = gate.points.iter().map(|it| Some(it.as_ref()?.in_flight)).collect();
        assert_eq!((in_flight, gate.window.from), (vec![Some(2), None, Some(5)], Time(39_000)));
    }
}
