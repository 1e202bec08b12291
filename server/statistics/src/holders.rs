//! Runs two periodic tasks about the holders of locks, whose results only the leader has.
//!
//! Once a second it samples the number of holders in each domain. Every [`STEP_MS`], a *step*, it
//! gives each domain's hold times to that domain's monitor, which learns the usual hold time and
//! detects a slowdown (see `slow_holders`). Slow holders usually mean that the database behind the
//! locks is slow.

use crate::histogram::Histogram;
use crate::slow_holders::{self, STEP_MS};
use crate::{Statistics, health};
use leasehold_core::{Scope, Token};
use leasehold_gate::State;
use leasehold_wire::api::Concern;
use std::collections::BTreeMap;
use std::time::Duration;

/// Holders are not judged while a commit takes longer than this. Every hold time includes the
/// commit of its release, so slow holds may then be Leasehold's own fault, which other concerns
/// report.
const COMMIT_MAX: Duration = Duration::from_millis(200);

/// The most domains that are reported as slow. More concerns would bury the others.
const CONCERNS_MAX: usize = 16;

impl Statistics {
    /// Samples the number of holders, and updates the gauges of slow domains. Call it once a
    /// second.
    pub(crate) fn sample_holders(&self, is_leading: bool) {
        let node = &self.node;
        let holders = |domain: Option<&str>| if is_leading { node.holders_in(domain) } else { 0 };
        let limit = |domain: &str| node.holder_status(domain)?.limit;
        self.recorder.count_holders(&holders, &limit);
        let slow = self.holder_concerns(&Scope::default());
        self.gauges.set_slow_holders(&slow);
    }

    /// Judges the hold times of each step while this node leads, and sends the monitors to the
    /// other members. It never returns.
    pub(crate) async fn monitor_holders(&self) {
        let Self { node, recorder, .. } = self;
        loop {
            // The grants of this step have tokens from this one on.
            let first_token = node.stats_in_memory().last_token.0 + 1;
            let was_leading = node.is_leading();
            tokio::time::sleep(Duration::from_millis(STEP_MS)).await;
            let mut released = recorder.take_hold_times();
            if !was_leading || self.own_commit().is_none() {
                continue;
            }
            let mut monitors = recorder.health.monitors.lock().clone();
            let had_any = !monitors.is_empty();
            // A monitored domain without any release is judged too, because all its holders may be
            // stuck.
            for domain in monitors.keys() {
                released.entry(domain.clone()).or_insert_with(Histogram::default);
            }
            for (domain, times) in released {
                let live = |token| node.holds_since(&domain, Token(token));
                monitors.entry(domain.clone()).or_default().judge(&times, first_token, live);
            }
            monitors.retain(|_, monitor| !monitor.is_empty());
            *recorder.health.monitors.lock() = monitors.clone();
            if had_any {
                health::Health::share_monitors(node, monitors).await;
            }
        }
    }

    /// The concerns about the domains in `scope` whose holders are slow, or are limited in number
    /// because they exceed the *hold target*, the longest useful hold time of their domain. Only
    /// the leader reports them.
    pub(crate) fn holder_concerns(&self, scope: &Scope) -> Vec<Concern<'static>> {
        let Some(commit) = self.own_commit() else { return Vec::new() };
        let mut slowdowns = BTreeMap::new();
        // A domain with settings may have a hold target that limits its holders, even if no monitor
        // has found a slowdown.
        slowdowns.extend(self.recorder.configured().iter().map(|name| (name.to_string(), None)));
        let monitors = self.recorder.health.monitors.lock();
        slowdowns.extend(monitors.iter().map(|(name, monitor)| (name.clone(), monitor.slowdown)));
        drop(monitors);
        slowdowns.retain(|domain, _| scope.covers_domain(domain));
        let concerns = slowdowns.into_iter().filter_map(|(domain, slowdown)| {
            slow_holders::concern(&domain, slowdown, self.node.holder_status(&domain), commit)
        });
        concerns.take(CONCERNS_MAX).collect()
    }

    /// How long a commit takes, or `None` if this node does not lead or its commits are too slow to
    /// judge the holders.
    fn own_commit(&self) -> Option<Duration> {
        let gate = self.node.gate()?;
        (gate.state != State::Stalled && gate.batch_cost <= COMMIT_MAX).then_some(gate.batch_cost)
    }
}
