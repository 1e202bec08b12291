//! Reports on the holders of locks, which only the leader counts.
//!
//! Once a second it samples the number of holders in each domain. It turns slow holders into the
//! concern `holders_slow`, and tells the other members of them. It also reports the present state
//! of a domain.

use crate::figures::DOMAINS_MAX;
use crate::{Statistics, health};
use leasehold_convert::to_wire::holders::{describe_limit, limited_kind};
use leasehold_core::Scope;
use leasehold_gate::{Request, SlowHolders};
use leasehold_wire::api::{About, Concern, DomainState, DomainStates, Severity};
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

/// The most domains that are reported as slow. More concerns would bury the others.
const CONCERNS_MAX: usize = 16;
/// The most kinds that one concern lists. Only a domain of several teams can have more.
const KINDS_MAX: usize = 16;
/// The most domains in a list of states.
const STATES_MAX: usize = 1_000;
/// How often the leader tells the other members which holders are slow, while there are any.
const SHARE_EVERY: Duration = Duration::from_millis(100);
/// The most kinds of one team in that message, so that it stays small, and no team can push out
/// another's.
const SHARED_OF_TEAM_MAX: usize = 128;

impl Statistics {
    /// Samples the number of holders, and updates the gauges of slow domains. Call it once a
    /// second.
    pub(crate) fn sample_holders(&self, is_leading: bool) {
        let node = &self.node;
        let holders = |domain: Option<&str>| if is_leading { node.holders_in(domain) } else { 0 };
        let slow = node.slow_holders();
        let limit = |domain: &str| holders_limit(of_domain(&slow, domain));
        // One more than there is room for shows that some are left out.
        let in_use = if is_leading { node.domains_in_use(DOMAINS_MAX + 1) } else { Vec::new() };
        self.recorder.count_holders(&in_use, &holders, &limit);
        self.gauges.set_slow_holders(&self.holder_concerns(&Scope::default()));
    }

    /// The present state of `domain`, or else of the domains in `scope` that are throttled or slow.
    /// `None` unless this node leads.
    pub fn domain_states(&self, domain: Option<&str>, scope: &Scope) -> Option<DomainStates> {
        let (gate, slow) = (self.node.gate()?, self.node.slow_holders());
        let throttled = gate.domains.iter().filter(|it| it.floods).map(|it| &*it.domain);
        let throttled = BTreeSet::from_iter(throttled.filter(|it| *it != Request::NO_DOMAIN));
        let troubled = slow.iter().map(|it| it.domain.as_str()).chain(throttled.iter().copied());
        let names: BTreeSet<&str> = match domain {
            Some(domain) => [domain].into(),
            None => troubled.filter(|it| scope.covers_domain(it)).collect(),
        };
        let state = |name: &str| {
            let slow = of_domain(&slow, name);
            DomainState {
                domain: name.to_owned(),
                holders: self.node.holders_in(Some(name)),
                throttled: throttled.contains(name),
                slow: !slow.is_empty(),
                holders_limit: holders_limit(slow),
                kinds: slow.iter().filter_map(limited_kind).take(KINDS_MAX).collect(),
            }
        };
        Some(DomainStates { items: names.into_iter().take(STATES_MAX).map(state).collect() })
    }

    /// While this node leads, tells all members which holders are slow, so that the next leader
    /// keeps their limits. One empty list follows when none is left. It never returns.
    pub(crate) async fn share_slow_holders(&self) {
        let mut had_any = false;
        loop {
            tokio::time::sleep(SHARE_EVERY).await;
            let mut slow = self.node.slow_holders();
            let mut shared: HashMap<_, usize> = HashMap::new();
            slow.retain(|it| {
                let count = shared.entry(it.team).or_default();
                *count += 1;
                *count <= SHARED_OF_TEAM_MAX
            });
            let has_any = !slow.is_empty();
            if self.node.is_leading() && (has_any || had_any) {
                health::Health::share_slow_holders(&self.node, slow).await;
            }
            had_any = has_any;
        }
    }

    /// A concern for each domain in `scope` that has slow holders. Only the leader reports them.
    pub(crate) fn holder_concerns(&self, scope: &Scope) -> Vec<Concern<'static>> {
        let mut slow = self.node.slow_holders();
        slow.retain(|it| scope.covers_domain(&it.domain));
        slow.chunk_by(|one, next| one.domain == next.domain)
            .map(concern)
            .take(CONCERNS_MAX)
            .collect()
    }
}

/// The part of `slow`, which is sorted by domain, that belongs to one domain.
fn of_domain<'a>(slow: &'a [SlowHolders], domain: &str) -> &'a [SlowHolders] {
    let rest = &slow[slow.partition_point(|it| it.domain.as_str() < domain)..];
    &rest[..rest.partition_point(|it| it.domain == domain)]
}

/// How many holders the limited kinds admit together, if there are any.
fn holders_limit(slow: &[SlowHolders]) -> Option<u64> {
    slow.iter().filter(|it| it.kind.is_some()).map(|it| it.limit).reduce(|sum, limit| sum + limit)
}

/// The concern about the slow holders of one domain, of which there must be some.
fn concern(slow: &[SlowHolders]) -> Concern<'static> {
    let domain = &slow[0].domain;
    let kinds = Vec::from_iter(slow.iter().filter_map(limited_kind).take(KINDS_MAX));
    let limits = Vec::from_iter(kinds.iter().copied().map(describe_limit));
    let warning = |finding: String| Concern::new(Severity::Warning, "holders_slow", finding, 1, 0);
    let plain = if limits.is_empty() {
        let finding =
            format!("The holders in the domain `{domain}` were quick, and now take over a second.");
        let advice = "If these are long jobs, all is well. Otherwise look at the database or \
            service behind these locks. The manual's page \"When your database is slow\" says how \
            to protect it.";
        warning(finding).advise(advice)
    } else {
        let mut limited =
            warning(format!("Holders in the domain `{domain}` outlast their hold target"));
        let advice = format!(
            ", so look at the database or service behind these locks. {}.",
            limits.join(". ")
        );
        limited.message.to_mut().push_str(&advice);
        limited
    };
    let about = About { domain: Some(domain.clone()), ..About::default() };
    Concern { about, kinds, ..plain }
}
