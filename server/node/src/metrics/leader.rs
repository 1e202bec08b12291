//! The Prometheus gauges that only a leader exports: the ages of the oldest waiter and grant, the
//! lag of each member, and the state of admission control (the *gate*).
//!
//! A follower does not know these values, and a zero would be a false answer. So it exports no
//! series for them.

use leasehold_gate::{State, Status};
use leasehold_util::declare_metrics;
use prometheus::core::Collector as _;
use prometheus::{GaugeVec, IntGaugeVec};
use std::collections::BTreeMap;
use std::time::Duration;

declare_metrics! {
    /// Even the gauges without labels are vectors, because a plain gauge cannot be absent.
    #[derive(Debug, Clone)]
    pub(crate) struct LeaderGauges {
        oldest_waiter: GaugeVec = gauges("leasehold_oldest_waiter_age_seconds",
            "Age of the oldest waiter, or 0. Standbys and domains with long_waits do not count; \
             leader only", &[]),
        oldest_grant: GaugeVec = gauges("leasehold_oldest_grant_age_seconds",
            "Age of the oldest live grant, or 0. Elections do not count; leader only", &[]),
        lag: IntGaugeVec = gauges("leasehold_member_lag_entries",
            "Log entries that a member lacks; leader only", &["member", "node"]),
        limit: GaugeVec = gauges("leasehold_gate_limit",
            "Concurrency limit on acquires and new leases; leader only", &[]),
        in_flight: GaugeVec = gauges("leasehold_gate_in_flight",
            "Acquires and new leases that are queued or in flight; leader only", &[]),
        gradient: GaugeVec = gauges("leasehold_gate_gradient",
            "Relative speed: 1 while requests wait no longer than one commit, falling towards 0 \
             as a queue builds; leader only", &[]),
        floods: GaugeVec = gauges("leasehold_gate_domains_held_back",
            "Throttled domains, up to 32; leader only", &[]),
        cost: GaugeVec = gauges("leasehold_gate_cost_seconds",
            "Fixed time of a commit, and the extra time for each command in it; leader only", &["of"]),
        state: IntGaugeVec = gauges("leasehold_gate_state",
            "1 for the state of admission control. Stalled means that a commit takes unusually \
             long; leader only", &["state"]),
    }
}

impl LeaderGauges {
    pub(crate) fn set(&self, waiter: Duration, grant: Duration, lags: &BTreeMap<String, u64>) {
        self.oldest_waiter.with_label_values::<&str>(&[]).set(waiter.as_secs_f64());
        self.oldest_grant.with_label_values::<&str>(&[]).set(grant.as_secs_f64());
        let set_lags = || {
            for (node, lag) in lags {
                self.lag.with_label_values(&[node; 2]).set(*lag as i64);
            }
        };
        set_lags();
        // Remove the series of members that have left. Do not reset on every update, because a
        // scrape between the reset and the new values would see a gap.
        if self.lag.collect().iter().any(|family| family.get_metric().len() > lags.len()) {
            self.lag.reset();
            set_lags();
        }
    }

    pub(crate) fn set_gate(&self, gate: &Status) {
        let set = |gauge: &GaugeVec, value| gauge.with_label_values::<&str>(&[]).set(value);
        set(&self.limit, gate.limit as f64);
        set(&self.in_flight, gate.in_flight as f64);
        set(&self.gradient, gate.gradient);
        set(&self.floods, gate.domains.iter().filter(|domain| domain.floods).count() as f64);
        for (of, cost) in [("batch", gate.batch_cost), ("command", gate.command_cost)] {
            self.cost.with_label_values(&[of]).set(cost.as_secs_f64());
        }
        let states =
            [(State::Normal, "normal"), (State::Shedding, "shedding"), (State::Stalled, "stalled")];
        for (state, word) in states {
            self.state.with_label_values(&[word]).set(i64::from(state == gate.state));
        }
    }

    /// Removes all series, when this node does not lead.
    pub(crate) fn clear(&self) {
        let Self { oldest_waiter, oldest_grant, limit, in_flight, gradient, floods, cost, .. } =
            self;
        for gauge in [oldest_waiter, oldest_grant, limit, in_flight, gradient, floods, cost] {
            gauge.reset();
        }
        self.lag.reset();
        self.state.reset();
    }
}
