//! Exports the concerns of `/v1/attention` (the problems that need an operator), the usage of the
//! *bounds* in `/v1/stats` (limits such as the number of grants), and the states of scheduled jobs
//! as Prometheus gauges.
//!
//! Every concern has a series from the start, which is 0 until the concern is raised. So the lists
//! below must have the code of every concern, and a debug assertion checks that.

use leasehold_convert::to_wire;
use leasehold_core::job::{JobState, JobView};
use leasehold_node::Usage;
use leasehold_util::declare_metrics;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{Concern, Severity};
use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use std::collections::BTreeMap;

/// The codes of the concerns that are always critical.
const CRITICAL: &[&str] = &[
    "no_leader",
    "commit_stalled",
    "leader_unreachable",
    "duplicate_node",
    "other_cluster",
    "storage_full",
    "policy_unreadable",
    "job_overdue",
];
/// The codes of the concerns that are always warnings.
const WARNING: &[&str] = &[
    "storage_low",
    "history_truncated",
    "previous_dropped",
    "journal_unsaved",
    "fsync_slow",
    "shedding",
    "old_waiter",
    "members_unreachable",
    "members_unfit",
    "learners_waiting",
    "cluster_of_one",
    "dns_failing",
    "round_trip_long",
    "on_hold",
    "tokens_behind",
    "clock_jumped",
    "stamps_ahead",
    "backups_outrun",
    "handler_panicked",
    "connections_refused",
    "answers_refused",
    "team_quota",
    "expiries",
    "grants_lost",
    "always_shed",
    "holder_stuck",
    "holders_slow",
    "job_failed",
    "policy_denies",
    "policy_failing",
    "node_open",
    "reload_failed",
    "certificate_names_lost",
    "auth_overridden",
    "credential_expires",
];
/// The codes of the concerns that can have either severity.
const EITHER: &[&str] = &[
    "issuer_unreachable",
    "certificate_expires",
    "policy_not_compiled",
    "policy_quarantined",
    "grants_max",
    "waiters_max",
    "leases_max",
    "jobs_max",
    "metadata_max_bytes",
    "tokens",
];
/// The bounds that apply to each node separately. All other bounds limit the replicated state. Each
/// name is also the code of a concern, with either severity.
const NODE_BOUNDS: &[&str] =
    &["connections_max", "watch_streams_max", "propose_queue_max", "memory_max_bytes"];

/// Every code with each severity that it can have.
fn series() -> impl Iterator<Item = (&'static str, Severity)> {
    let with = |only: &'static [&'static str], severity| {
        only.iter().chain(EITHER).chain(NODE_BOUNDS).map(move |code| (*code, severity))
    };
    with(CRITICAL, Severity::Critical).chain(with(WARNING, Severity::Warning))
}

declare_metrics! {
    #[derive(Debug)]
    pub(crate) struct AttentionGauges {
        concerns: IntGaugeVec = gauges("leasehold_attention",
            "1 while this node reports the problem. /v1/attention explains it.",
            &["code", "severity"]),
        used: IntGaugeVec = gauges("leasehold_bound_used",
            "The current usage of a limit. Only the leader exports limits on the replicated \
             state.", &["bound"]),
        max: IntGaugeVec = gauges("leasehold_bound_max",
            "The configured value of a limit.", &["bound"]),
        slow_domains: Passing = part(|make| Passing::new(make, "leasehold_domain_holders_slowdown",
            "1 for each domain that the concern holders_slow names. Exported only by the leader.",
            &["domain"])),
        limited_kinds: Passing = part(|make| Passing::new(make, "leasehold_kind_holders_limit",
            "How many holders of one kind are admitted. Exported only by the leader, and only \
             while that kind is limited.", &["domain", "hold_target_ms", "wait"])),
        jobs: Passing = part(|make| Passing::new(make, "leasehold_jobs",
            "Scheduled jobs in each state; leader only, while any job exists.", &["state"])),
        troubled_jobs: Passing = part(|make| Passing::new(make, "leasehold_job_trouble",
            "1 for each job that is overdue, or whose last run has failed or was lost within a \
             day. At most 100 jobs, overdue ones first; leader only.", &["resource", "state"])),
    }
}

/// A gauge whose series exist only while their cause lasts.
#[derive(Debug)]
struct Passing {
    gauge: IntGaugeVec,
    /// The present value for each list of labels.
    series: Mutex<BTreeMap<Vec<String>, u64>>,
}

impl Passing {
    fn new(make: Maker<'_>, name: &str, help: &str, labels: &[&str]) -> prometheus::Result<Self> {
        Ok(Self { gauge: make.gauges(name, help, labels)?, series: Mutex::default() })
    }

    /// Exports `now` and nothing else. A reset of the gauge would do that too, but a scrape could
    /// then find it empty.
    fn set(&self, now: BTreeMap<Vec<String>, u64>) {
        let mut before = self.series.lock();
        for (labels, value) in &now {
            self.gauge.with_label_values(labels).set(value.cast_signed());
        }
        for over in before.keys().filter(|labels| !now.contains_key(*labels)) {
            // Fails only if there is no such series.
            let _ = self.gauge.remove_label_values(over);
        }
        *before = now;
    }
}

impl AttentionGauges {
    pub(crate) fn new(make: Maker<'_>) -> prometheus::Result<Self> {
        let gauges = Self::register(make)?;
        gauges.set_concerns(&[]);
        Ok(gauges)
    }

    pub(crate) fn has_series(concern: &Concern<'_>) -> bool {
        series().any(|(code, severity)| concern.code == code && concern.severity == severity)
    }

    pub(crate) fn set_concerns(&self, concerns: &[Concern<'_>]) {
        for (code, severity) in series() {
            let listed = concerns.iter().any(|it| it.code == code && it.severity == severity);
            let word = match severity {
                Severity::Critical => "critical",
                Severity::Warning => "warning",
            };
            self.concerns.with_label_values(&[code, word]).set(i64::from(listed));
        }
    }

    /// Exports the domains and the limited kinds of these `holders_slow` concerns.
    pub(crate) fn set_slow_holders(&self, concerns: &[Concern<'_>]) {
        let (mut domains, mut kinds) = (BTreeMap::new(), BTreeMap::new());
        for concern in concerns {
            let Some(domain) = &concern.about.domain else { continue };
            domains.insert(vec![domain.clone()], concern.value);
            for kind in &concern.kinds {
                let (target, wait) = (kind.hold_target_ms.to_string(), kind.wait.to_string());
                // Several teams can have kinds with the same labels.
                *kinds.entry(vec![domain.clone(), target, wait]).or_default() += kind.limit;
            }
        }
        self.slow_domains.set(domains);
        self.limited_kinds.set(kinds);
    }

    /// Exports the number of jobs in each state, and the names of the troubled ones. A follower has
    /// neither, and nor has a cluster without jobs.
    pub(crate) fn set_jobs(
        &self,
        counts: Option<[usize; JobState::ALL.len()]>,
        troubled: &[JobView],
    ) {
        let word = |state| to_wire::job::state(state).to_string();
        let counts = counts.filter(|counts| counts.iter().any(|count| *count > 0));
        let counts = JobState::ALL.into_iter().zip(counts.into_iter().flatten());
        self.jobs.set(counts.map(|(state, count)| (vec![word(state)], count as u64)).collect());
        let series = |it: &JobView| (vec![it.job.resource.to_string(), word(it.state)], 1);
        self.troubled_jobs.set(troubled.iter().map(series).collect());
    }

    /// Exports the usage and the limit of each bound. Only the leader exports the bounds on the
    /// replicated state.
    pub(crate) fn set_bounds(&self, usage: &[Usage], leading: bool) {
        for &Usage { name, used, max } in usage {
            for (gauges, value) in [(&self.used, used), (&self.max, max)] {
                if leading || NODE_BOUNDS.contains(&name) {
                    gauges.with_label_values(&[name]).set(value.try_into().unwrap_or(i64::MAX));
                } else {
                    // Fails only if there is no such series.
                    let _ = gauges.remove_label_values(&[name]);
                }
            }
        }
    }
}
