//! Whether this node can run each version: for its peers, for `attention`, and as a metric.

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

/// The details of one report, so that a full catalog stays within what a peer takes.
const DETAIL_BYTES_MAX: usize = 16 << 10;
const CONCERNS_MAX: usize = 32;

/// State and detail, by policy and version. Peers exchange it as JSON.
type States = BTreeMap<String, BTreeMap<u64, (PolicyState, Option<String>)>>;

/// Why a node cannot evaluate, by enforced binding. `None` stands for the whole catalog.
pub type Lacks = BTreeMap<Option<Arc<str>>, String>;

fn states(snapshot: &Snapshot, now: Instant) -> States {
    let mut states = States::new();
    for (name, version) in snapshot.catalog.versions() {
        let state = compile_state(&snapshot.modules[&version.sha256]);
        states.entry(name.to_owned()).or_default().insert(version.version, state);
    }
    // Backwards, so that the detail of an enforced binding remains.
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

fn fails(link: &Link, now: Instant) -> Option<Concern<'static>> {
    let failures = link.tally.failures();
    // A binding that does not run at all has a concern of its own.
    let runs = link.module.failure().is_none() && link.quarantine.stopped(now).is_none();
    if !(link.enforced() && runs && failures.is_concern(now)) {
        return None;
    }
    let requests = link.tally.verdicts().total().saturating_sub(failures.requests_before);
    // A failure is noted before its attempt is counted.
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

fn denies_all(link: &Link, now: Instant) -> Option<Concern<'static>> {
    let (denied, of) = link.tally.mostly_denied(now).filter(|_| link.enforced())?;
    let message = format!("{} denied {denied} of its last {of} requests", link.title());
    Some(about(link, Concern::new(Severity::Warning, "policy_denies", message, denied, of)))
}

pub(super) fn about(link: &Link, concern: Concern<'static>) -> Concern<'static> {
    let about = About { binding: Some(link.name.to_string()), ..About::default() };
    concern.about(about).see(format!("leasehold policy show {}", link.name))
}

impl Policies {
    /// The states of all versions on this node, for [`add_states`].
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

    /// Names the enforced versions whose first compile has yet to end.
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

    /// Waits for [`Self::compiling`]. It may never end if the catalog changes meanwhile.
    pub async fn compiled(&self) {
        let snapshot = self.snapshot();
        for link in snapshot.enforced() {
            link.module.compiled().await;
        }
    }

    /// What this node could run as the leader: its [`Self::report`], or one without any version if
    /// it is not `ready` or cannot read the catalog.
    #[must_use]
    pub fn offer(&self, ready: bool) -> Vec<u8> {
        match ready && self.catalog().readable().is_ok() {
            true => self.report(Instant::now()),
            false => json(&States::new()),
        }
    }

    /// What a node with this offer lacks to evaluate acquires. A quarantine is no lack: the same
    /// requests would start it on any node.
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

    /// How the current revision of a binding runs on this node, without counts and rows. `None` if it
    /// is off.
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

    /// The bindings that do not work on this node, enforced ones first.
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
            let message = format!("{what}; {effect}; {advice}");
            Some(about(link, Concern::new(severity, code, message, 1, 0)))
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

/// Reads the states at each scrape, so the gauge is never behind.
struct StateGauge {
    current: Weak<RwLock<Arc<Snapshot>>>,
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
