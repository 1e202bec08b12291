//! Collects the *concerns* for `/v1/attention`: the problems that need an operator.
//!
//! Each node computes its own concerns from its memory. The node that gets the request asks all
//! members for theirs, and merges them. Once a second, each node also exports its own concerns to
//! Prometheus, and notes them in the journal (the stored events of the last week), so that they can
//! be looked up later.
//!
//! A caller's *scope* is the locks that its credential covers. A *team* is a caller with a limited
//! scope, and sees only some concerns.

mod clock;
mod concerns;
mod gauges;
mod jobs;

pub(crate) use gauges::AttentionGauges;

use crate::journal::entry::{Entry, Event, NO_LEADER, Names};
use crate::journal::filter::{CONCERN_ALL, CONCERN_OWNER};
use crate::{Statistics, health};
use concerns::Seen;
use leasehold_convert::to_wire;
use leasehold_core::job::JobView;
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_node::{Stats, Topic, Usage};
use leasehold_wire::api;

/// The facts for concerns that the HTTP server knows, and the node does not.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ServerFacts {
    /// The concerns about the server's bounds, about access control and about the policies.
    pub concerns: Vec<api::Concern<'static>>,
    /// The usage of the server's own *bounds*, which are limits such as the number of connections.
    pub usage: Vec<Usage>,
    /// How many handlers have panicked.
    pub panics: u64,
}

impl Statistics {
    /// The concerns of all members. A team sees only those that affect everybody's locks, or name a
    /// lock or domain in its `scope`.
    pub async fn attention(
        &self,
        scope: &Scope,
        is_team: bool,
        server: ServerFacts,
    ) -> api::Attention<'static> {
        let mut items = self.own_concerns(&self.node.stats_in_memory(), scope, server);
        let asked = self.node.reports(Topic::Attention, health::encode_scope(scope));
        let shedding = async { if is_team { None } else { self.shedding().await } };
        let (reports, shedding) = tokio::join!(asked, shedding);
        for (node, report) in reports {
            let report = report.and_then(|it| serde_json::from_slice(&it).ok());
            let Some(api::Attention { items: theirs }) = report else { continue };
            if node != self.node.id() {
                concerns::add_remote(&mut items, node, theirs);
            }
        }
        if let Some(of_cluster) = shedding {
            concerns::replace(&mut items, of_cluster);
        }
        if is_team {
            let is_own =
                |concern: &api::Concern<'_>| match (&concern.about.resource, &concern.about.domain)
                {
                    (Some(resource), _) => scope.covers(resource),
                    (None, domain) => domain.as_ref().is_some_and(|it| scope.covers_domain(it)),
                };
            items.retain(|it| {
                CONCERN_ALL.contains(&&*it.code)
                    || (CONCERN_OWNER.contains(&&*it.code) && is_own(it))
            });
        }
        api::Attention { items }
    }

    /// The concern about the requests that the whole cluster has shed (refused because of load). It
    /// is computed from the journal, so it includes nodes that have stopped since.
    async fn shedding(&self) -> Option<api::Concern<'static>> {
        let (found, _) = self.last_refusals(&Scope::default(), &[api::JournalKind::Shed]).await?;
        health::shedding(&found.entries)
    }

    /// Answers another member's question on [`Topic::Attention`].
    pub fn report_attention(&self, question: &[u8], server: ServerFacts) -> Option<Vec<u8>> {
        let scope = health::decode_scope(question)?;
        let items = self.own_concerns(&self.node.stats_in_memory(), &scope, server);
        serde_json::to_vec(&api::Attention { items }).ok()
    }

    /// Copies the concerns, bounds and jobs into their gauges, so that a Prometheus scrape takes no
    /// lock of the node. Also notes the concerns in the journal. Call it once a second.
    pub fn export_attention(&self, server: ServerFacts) {
        let stats = self.node.stats_in_memory();
        self.gauges.set_bounds(&[&stats.usage[..], &server.usage].concat(), stats.leading);
        let concerns = self.own_concerns(&stats, &Scope::default(), server);
        self.gauges.set_concerns(&concerns);
        let job_counts = self.node.is_leading().then(|| self.node.job_counts());
        self.gauges.set_jobs(job_counts, &self.troubled_jobs(&Scope::default()));
        // A node whose cluster is not bootstrapped yet has no leader, but that is no outage to
        // record.
        if self.node.cluster().is_some() {
            concerns.iter().for_each(|concern| self.note_concern(concern));
        }
    }

    /// Notes in the journal that the concern is present at this moment.
    fn note_concern(&self, concern: &api::Concern<'static>) {
        let now_ms = self.recorder.now_ms();
        match &*concern.code {
            // The journal has the refusals themselves, and this concern counts only one node's.
            "shedding" => {}
            // Record each member that does not answer, but only if this node has a leader.
            // Otherwise this node may be the one that is cut off.
            "members_unreachable" if self.node.leader().is_some() => {
                for member in self.node.silent_members() {
                    self.recorder.note(Entry::new(Event::Silence { member }, Names::NONE, now_ms));
                }
            }
            _ => self.recorder.note(entry(concern, now_ms)),
        }
    }

    /// The first troubled jobs in `scope`. Only the leader reports them, because a follower may not
    /// know of a job's latest success.
    fn troubled_jobs(&self, scope: &Scope) -> Vec<JobView> {
        if !self.node.is_leading() {
            return Vec::new();
        }
        self.node.troubled_jobs(scope, jobs::TROUBLED_MAX)
    }

    /// The concerns of this node.
    ///
    /// `scope` filters only the concerns about failing workloads, slow holders and jobs. Only a few
    /// of those are listed, so without the filter other teams' concerns could push out the caller's.
    fn own_concerns(
        &self,
        stats: &Stats,
        scope: &Scope,
        server: ServerFacts,
    ) -> Vec<api::Concern<'static>> {
        let Self { node, recorder, .. } = self;
        let usage = [&stats.usage[..], &server.usage].concat();
        let seen = Seen {
            leader: node.leader().is_some(),
            move_advice: node.move_advice(),
            storage_full: stats.storage_full,
            reserve_incomplete: stats.reserve_incomplete,
            pause_ms: stats.pause_ms,
            last_token: stats.last_token.0,
            outside_token: stats.outside_token,
            unreachable: &node.silent_members(),
            unhealthy: &stats.unhealthy,
            twin: stats.twin.as_ref(),
            panics: server.panics,
            oldest_waiter_ms: stats.oldest_waiter_ms,
            oldest_waiter: stats
                .oldest_waiter
                .as_ref()
                .map_or(("", ""), |it| (it.resource.as_str(), it.owner.client.as_str())),
            usage: &usage,
        };
        let mut others = server.concerns;
        others.extend(concerns::history_truncated(&node.retention()));
        others.extend(node.waiting_learners().as_deref().map(concerns::learners_waiting));
        others.extend(concerns::surroundings(&node.surroundings()));
        others.extend(to_wire::network::concerns(&node.network()));
        others.extend(clock::concerns(stats.clock));
        others.extend(recorder.recent(recorder.clock.steady_ms(), |strain| strain.concerns()));
        others.extend(self.journal.concern());
        others.extend(recorder.health.concerns(node, scope));
        others.extend(self.holder_concerns(scope));
        others.extend(jobs::concerns(&self.troubled_jobs(scope), node.wall_clock_ms()));
        let mut items = concerns::concerns(&seen, others);
        items.iter_mut().for_each(|concern| concern.about.node = Some(node.id()));
        debug_assert!(items.iter().all(AttentionGauges::has_series), "{items:?}");
        items
    }
}

/// The journal entry for a concern that is present at `now_ms`. It has no advice, because that no
/// longer applies when the entry is read.
///
/// Only the concerns that a team may see for its own locks get names, and only those that stay the
/// same while the concern lasts. Only the concerns about a single node get that node's id.
fn entry(concern: &api::Concern<'static>, now_ms: u64) -> Entry {
    let nothing = api::About::default();
    let about = &concern.about;
    let owned = if CONCERN_OWNER.contains(&&*concern.code) { about } else { &nothing };
    let resource = owned.resource.as_deref().filter(|_name| !about.is_lock_an_example);
    let client = owned.client_id.as_deref().filter(|_name| !about.is_client_an_example);
    let names = Names::Of {
        resource: resource.and_then(|name| ResourceName::parse(name).ok()),
        client: client.and_then(|name| ClientId::parse(name).ok()),
    };
    let domain = owned.resource.as_deref().map(ResourceName::domain_of).or(owned.domain.as_deref());
    let is_of_cluster = concerns::is_of_cluster(&concern.code);
    let event = Event::Concern {
        code: concern.code.clone(),
        node: about.node.filter(|_id| !is_of_cluster),
        domain: domain.map(str::to_owned),
        binding: about.binding.clone(),
    };
    let detail = match about.node {
        Some(node) if concern.code == NO_LEADER => format!("Node {node} had no leader."),
        _ if is_of_cluster => concern.finding.to_string(),
        _ => concern.finding_naming_node(),
    };
    Entry { detail, ..Entry::new(event, names, now_ms) }
}
