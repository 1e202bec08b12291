//! Reports whether this node can run each policy: a version is compiling, ready, failed to compile,
//! or quarantined (not run for a while because it kept using up its CPU time). A *binding*, here a
//! [`Link`], applies a version to some locks. It is either *enforced*, or in *shadow mode*, in
//! which its verdicts are only counted.
//!
//! The states have four uses:
//!
//! - A *report* goes to the leader, which shows each version's state on each node in the API.
//! - An *offer* is the report with which a node says what it could run as the leader. A leader that
//!   cannot run an enforced policy looks in the offers for a node that can take over.
//! - A *concern* is a problem that `leasehold attention` shows to the operator.
//! - The gauge `leasehold_policy_state` exports the states to Prometheus.

use super::Policies;
use super::link::Link;
use super::module::Module;
use super::snapshot::Snapshot;
use crate::catalog::json;
use leasehold_wire::api::PolicyState::{self, Compiling, Failed, Quarantined, Ready, Unknown};
use leasehold_wire::api::{
    About, Binding, BindingActivity, Concern, Policy, PolicyOnNode, Severity, VerdictCounts,
};
use parking_lot::RwLock;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The limit on all explanatory texts of one report. Further texts are dropped, so that the report
/// of a full catalog still fits into a message between nodes.
const DETAIL_BYTES_MAX: usize = 16 << 10;
/// The most concerns about bindings that are listed.
const CONCERNS_MAX: usize = 32;

/// The state of each version with an optional explanation, by policy name and version number. Nodes
/// exchange this as JSON.
type States = BTreeMap<String, BTreeMap<u64, (PolicyState, Option<String>)>>;

/// The enforced bindings that a node cannot run, by name, each with the reason. The key `None`
/// means that the node cannot run any.
pub type Lacks = BTreeMap<Option<Arc<str>>, String>;

fn states(snapshot: &Snapshot, now: Instant) -> States {
    let mut states = States::new();
    for (name, version) in snapshot.catalog.versions() {
        let state = compile_state(&snapshot.modules[&version.sha256]);
        states.entry(name.to_owned()).or_default().insert(version.version, state);
    }
    // Several bindings can share a version, and the last insert wins. So go backwards, to show the
    // quarantine of an enforced binding rather than that of a shadow binding.
    for link in enforced_first(snapshot).rev() {
        if let Some(detail) = quarantine(link, now) {
            let versions = states.entry(link.rule().policy.clone()).or_default();
            versions.insert(link.rule().version, (Quarantined, Some(detail)));
        }
    }
    states
}

fn compile_state(module: &Module) -> (PolicyState, Option<String>) {
    match module.failure() {
        Some(message) => (Failed, Some(message)),
        None if module.policy().is_some() => (Ready, None),
        None => (Compiling, None),
    }
}

fn enforced_first(snapshot: &Snapshot) -> impl DoubleEndedIterator<Item = &Arc<Link>> {
    let links = |enforced| snapshot.links.iter().filter(move |link| link.enforced() == enforced);
    links(true).chain(links(false))
}

/// A description of the binding's quarantine, if it has one now.
fn quarantine(link: &Link, now: Instant) -> Option<String> {
    let stopped = link.quarantine.stopped(now)?;
    let seconds = stopped.until.duration_since(now).as_millis().div_ceil(1000);
    Some(format!(
        "{} is quarantined because it kept failing, and is tried again in {seconds} s; the last \
         failure: {}",
        link.title(),
        stopped.last_failure
    ))
}

/// The concern about callers that the binding has blocked, because their requests kept using up the
/// policy's CPU time.
fn blocked(link: &Link, now: Instant) -> Option<Concern<'static>> {
    let held = link.quarantine.blocked(now);
    let (first, stopped) = held.first()?;
    let more = if held.len() > 1 { format!(" and {} more", held.len() - 1) } else { String::new() };
    let does = if link.enforced() { "blocks" } else { "would block" };
    let message = format!(
        "{} {does} {first}{more}, whose requests make the policy fail: {}",
        link.title(),
        stopped.last_failure
    );
    Some(about(
        link,
        Concern::new(Severity::Warning, "policy_failing", message, held.len() as u64, 0),
    ))
}

/// The concern about an enforced binding whose policy has recently failed on requests.
fn fails(link: &Link, now: Instant) -> Option<Concern<'static>> {
    let failures = link.tally.failures();
    // A binding that does not run at all has a concern of its own.
    let runs = link.module.failure().is_none() && link.quarantine.stopped(now).is_none();
    if !(link.enforced() && runs && failures.is_concern(now)) {
        return None;
    }
    let requests = link.tally.verdicts().total().saturating_sub(failures.requests_before);
    // A failure is noted at once, but its request is counted only when it ends. Without this, the
    // message could report more failures than requests.
    let requests = requests.max(failures.failed);
    let effect = match failures.let_through {
        0 => "refused them".to_owned(),
        count => format!("let {count} through unchecked"),
    };
    let failed = failures.failed;
    let message = format!(
        "{} failed on {failed} of its last {requests} requests, and {effect}",
        link.title()
    );
    Some(about(link, Concern::new(Severity::Warning, "policy_failing", message, failed, 0)))
}

/// The concern about an enforced binding that has denied nearly all recent requests.
fn denies_all(link: &Link, now: Instant) -> Option<Concern<'static>> {
    let (denied, of) = link.tally.mostly_denied(now).filter(|_| link.enforced())?;
    let message = format!("{} denied {denied} of its last {of} requests", link.title());
    Some(about(link, Concern::new(Severity::Warning, "policy_denies", message, denied, of)))
}

/// Adds the binding's name to a concern, and the command that shows more.
pub(super) fn about(link: &Link, concern: Concern<'static>) -> Concern<'static> {
    let about = About { binding: Some(link.name.to_string()), ..About::default() };
    concern.about(about).see(format!("leasehold policy show {}", link.name))
}

impl Policies {
    /// The states of all versions on this node as JSON, which the leader passes to [`add_states`].
    #[must_use]
    pub fn report(&self, now: Instant) -> Vec<u8> {
        let mut states = states(&self.snapshot(), now);
        let mut bytes = 0;
        for (_, detail) in states.values_mut().flat_map(BTreeMap::values_mut) {
            bytes += detail.as_ref().map_or(0, String::len);
            detail.take_if(|_| bytes > DETAIL_BYTES_MAX);
        }
        json(&states)
    }

    /// Describes the enforced policies whose first compile has not ended, if any. The text
    /// continues a sentence that begins with "waiting for".
    #[must_use]
    pub fn compiling(&self) -> Option<String> {
        let snapshot = self.snapshot();
        let mut left = snapshot.enforced().filter(|link| link.module.is_compiling());
        let first = left.next()?.title();
        Some(match left.count() {
            0 => format!("{first} to compile"),
            more => format!("{first} to compile, and for the policies of {more} more bindings"),
        })
    }

    /// Waits until the first compile of each enforced policy has ended. If the catalog changes
    /// meanwhile, a deleted policy may never be compiled, so the caller must also watch the
    /// catalog.
    pub async fn compiled(&self) {
        let snapshot = self.snapshot();
        for link in snapshot.enforced() {
            link.module.compiled().await;
        }
    }

    /// Says what this node could run as the leader. This is its [`Self::report`], or an empty
    /// report if the node is not `ready` or cannot read the catalog.
    #[must_use]
    pub fn offer(&self, ready: bool) -> Vec<u8> {
        match ready && self.catalog().readable().is_ok() {
            true => self.report(Instant::now()),
            false => json(&States::new()),
        }
    }

    /// The enforced bindings that the node with this offer could not run, or `None` if the offer
    /// cannot be parsed. A quarantine does not count, because the same requests would start it on
    /// any leader.
    #[must_use]
    pub fn lacks(&self, offer: &[u8]) -> Option<Lacks> {
        let (snapshot, states) = (self.snapshot(), serde_json::from_slice::<States>(offer).ok()?);
        let mut lacks = Lacks::new();
        if states.is_empty() && self.is_active() {
            lacks.insert(
                None,
                "the node is not ready, or cannot read the catalog of policies".into(),
            );
        }
        for link in snapshot.enforced() {
            let why = match states.get(&*link.policy).and_then(|all| all.get(&link.rule().version))
            {
                Some((Ready | Quarantined, _)) => continue,
                Some((Failed, why)) => {
                    why.as_deref().unwrap_or("the policy does not compile on that node")
                }
                _ => "the node has not compiled the policy yet",
            };
            let why = format!("the node cannot run {}: {why}", link.title());
            lacks.insert(Some(Arc::clone(&link.name)), why);
        }
        Some(lacks)
    }

    /// The state and the latency of a binding's current revision on this node. The verdict counts
    /// and the refusal list are left empty for the caller to fill in. `None` if that revision is
    /// not running.
    #[must_use]
    pub fn activity(&self, binding: &Binding, now: Instant) -> Option<BindingActivity> {
        let snapshot = self.snapshot();
        let wanted = (&*binding.name, binding.current.revision);
        let link =
            snapshot.links.iter().find(|link| (&*link.name, link.rule().revision) == wanted)?;
        let (state, detail) = match quarantine(link, now) {
            Some(detail) => (Quarantined, Some(detail)),
            None => compile_state(&link.module),
        };
        Some(BindingActivity {
            verdicts: VerdictCounts::default(),
            p99_us: link.tally.p99_us(),
            state,
            detail,
            refused: Vec::new(),
        })
    }

    /// The concerns about this node's policies: first an unreadable catalog, then bindings that do
    /// not run at all, then bindings that fail or deny often. In each group, enforced bindings come
    /// first.
    #[must_use]
    pub fn concerns(&self, now: Instant) -> Vec<Concern<'static>> {
        let snapshot = self.snapshot();
        let broken = enforced_first(&snapshot).filter_map(|link| {
            let (code, what, advice) = match link.module.failure() {
                Some(why) => (
                    "policy_not_compiled",
                    format!("{} does not compile on this node: {why}", link.title()),
                    "the policy compiled when it was uploaded, so fix the cause on this node",
                ),
                None => (
                    "policy_quarantined",
                    quarantine(link, now)?,
                    if link.bound.binding.earlier.is_empty() {
                        "switch the binding off"
                    } else {
                        "roll the binding back, or switch it off"
                    },
                ),
            };
            let (severity, effect) = if link.enforced() {
                (
                    Severity::Critical,
                    format!(
                        "while this node is the leader, the binding's failure mode `{}` decides \
                         the requests that the binding covers",
                        link.rule().on_failure
                    ),
                )
            } else {
                (
                    Severity::Warning,
                    "the binding is in shadow mode, so no request is affected".to_owned(),
                )
            };
            let mut concern = Concern::new(severity, code, format!("{what}; {effect}"), 1, 0);
            concern.message.to_mut().push_str(&format!("; {advice}"));
            Some(about(link, concern))
        });
        let unreadable = snapshot.catalog.readable().err();
        let unreadable = unreadable
            .map(|why| Concern::new(Severity::Critical, "policy_unreadable", why.detail, 1, 0));
        let failing = enforced_first(&snapshot)
            .flat_map(|link| [blocked(link, now), fails(link, now), denies_all(link, now)])
            .flatten();
        let mut all = unreadable.into_iter().chain(broken).chain(failing);
        let mut listed: Vec<Concern<'static>> = all.by_ref().take(CONCERNS_MAX).collect();
        if let (Some(last), more @ 1..) = (listed.last_mut(), all.count()) {
            let cut = format!("; the list of concerns about bindings leaves out {more} more");
            last.message.to_mut().push_str(&cut);
        }
        listed
    }
}

/// Fills in the state of each version on each node, from the nodes' reports.
pub fn add_states(policy: &mut Policy, reports: &[(u64, Option<Vec<u8>>)]) {
    for (node, report) in reports {
        let states = report.as_ref().and_then(|bytes| serde_json::from_slice::<States>(bytes).ok());
        let mut versions = states.map(|mut states| states.remove(&policy.name).unwrap_or_default());
        for version in &mut policy.versions {
            let (state, detail) = match versions.as_mut().map(|all| all.remove(&version.version)) {
                Some(Some(reported)) => reported,
                Some(None) => {
                    (Compiling, Some("the node has not received the policy yet".to_owned()))
                }
                None => {
                    (Unknown, Some("the node did not report the state of its policies".to_owned()))
                }
            };
            version.nodes.push(PolicyOnNode { node: *node, state, detail });
        }
    }
}

/// The collector of `leasehold_policy_state`. It computes the states at each scrape, so the gauge
/// is never out of date.
struct StateGauge {
    current: Weak<RwLock<Arc<Snapshot>>>,
    /// An empty gauge that only supplies the metric's description.
    described: IntGaugeVec,
}

fn gauges() -> prometheus::Result<IntGaugeVec> {
    let opts =
        Opts::new("leasehold_policy_state", "1 for the state that a version has on this node.");
    IntGaugeVec::new(opts, &["policy", "version", "state"])
}

pub(super) fn register(
    registry: &Registry,
    current: &Arc<RwLock<Arc<Snapshot>>>,
) -> prometheus::Result<()> {
    registry
        .register(Box::new(StateGauge { current: Arc::downgrade(current), described: gauges()? }))
}

impl Collector for StateGauge {
    fn desc(&self) -> Vec<&Desc> {
        self.described.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (Some(current), Ok(gauges)) = (self.current.upgrade(), gauges()) else {
            return Vec::new();
        };
        let snapshot = Arc::clone(&current.read());
        for (policy, versions) in states(&snapshot, Instant::now()) {
            for (version, (actual, _)) in versions {
                for state in [Compiling, Ready, Failed, Quarantined] {
                    let labels = [policy.as_str(), &version.to_string(), state.as_str()];
                    gauges.with_label_values(&labels).set(i64::from(state == actual));
                }
            }
        }
        gauges.collect()
    }
}
