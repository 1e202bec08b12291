//! The gauges that only a leader exports. On a follower, zero would be a false answer.

use leasehold_util::declare_metrics;
use prometheus::core::Collector as _;
use prometheus::{GaugeVec, IntGaugeVec};
use std::collections::BTreeMap;
use std::time::Duration;

declare_metrics! {
    /// The ages are vectors without labels, because a plain gauge cannot be absent.
    #[derive(Debug, Clone)]
    pub(crate) struct LeaderGauges {
        oldest_waiter: GaugeVec = gauges("leasehold_oldest_waiter_age_seconds",
            "Age of the oldest ticket, or 0; leader only", &[]),
        oldest_grant: GaugeVec = gauges("leasehold_oldest_grant_age_seconds",
            "Age of the oldest live grant, or 0; leader only", &[]),
        lag: IntGaugeVec = gauges("leasehold_member_lag_entries",
            "Log entries that a member lacks; leader only", &["node"]),
    }
}

impl LeaderGauges {
    pub(crate) fn set(&self, waiter: Duration, grant: Duration, lags: &BTreeMap<String, u64>) {
        self.oldest_waiter.with_label_values::<&str>(&[]).set(waiter.as_secs_f64());
        self.oldest_grant.with_label_values::<&str>(&[]).set(grant.as_secs_f64());
        let set_lags = || {
            for (node, lag) in lags {
                self.lag.with_label_values(&[node]).set(*lag as i64);
            }
        };
        set_lags();
        // Reset only after a member has left: a scrape in between would see a gap.
        if self.lag.collect().iter().any(|family| family.get_metric().len() > lags.len()) {
            self.lag.reset();
            set_lags();
        }
    }

    pub(crate) fn clear(&self) {
        self.oldest_waiter.reset();
        self.oldest_grant.reset();
        self.lag.reset();
    }
}
