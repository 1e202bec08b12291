//! What needs an operator: the concerns of this node, and those of the whole cluster.

mod concerns;
mod gauges;

pub(crate) use gauges::AttentionGauges;

use crate::{Statistics, health};
use concerns::Seen;
use leasehold_convert::to_wire;
use leasehold_core::Scope;
use leasehold_node::{Stats, Topic, Usage};
use leasehold_wire::api;
use serde::{Deserialize, Serialize};

/// The concerns that stop every team's locks, and name nothing of another's.
const CONCERN_ALL: [&str; 4] = ["no_leader", "storage_full", "on_hold", "members_unreachable"];
/// The concerns that a team sees if they name one of its locks.
const CONCERN_OWNER: [&str; 5] =
    ["old_waiter", "grants_lost", "policy_denies", "always_shed", "holder_stuck"];

/// What one member tells another. An earlier release reads it as a [`api::Attention`].
#[derive(Serialize, Deserialize)]
struct OfMember<'a> {
    items: Vec<api::Concern<'a>>,
    /// What it has shed. An earlier release does not say.
    summary: Option<api::HealthReport>,
}

/// What only the server around the node knows.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ServerFacts {
    /// Those of its bounds, of access and of the policies.
    pub concerns: Vec<api::Concern<'static>>,
    /// How much of its own bounds is in use.
    pub usage: Vec<Usage>,
    /// How many handlers have panicked.
    pub panics: u64,
}

impl Statistics {
    /// The concerns of all members. A team sees only those that stop its locks or name them.
    pub async fn attention(
        &self,
        scope: &Scope,
        is_team: bool,
        server: ServerFacts,
    ) -> api::Attention<'static> {
        let mut items = self.own_concerns(&self.node.stats_in_memory(), scope, server);
        let mut summaries = Vec::new();
        for (node, report) in self.node.reports(Topic::Attention, health::encode_scope(scope)).await
        {
            let report = report.and_then(|it| serde_json::from_slice(&it).ok());
            let Some(OfMember { items: theirs, summary }) = report else { continue };
            summaries.extend(summary);
            if node != self.node.id() {
                concerns::add_remote(&mut items, node, theirs);
            }
        }
        if let Some(of_cluster) = health::shedding(&health::merge(summaries)) {
            concerns::replace(&mut items, of_cluster);
        }
        if is_team {
            let is_own = |concern: &api::Concern<'_>| {
                concern.about.resource.as_ref().is_some_and(|it| scope.covers(it))
            };
            items.retain(|it| {
                CONCERN_ALL.contains(&&*it.code)
                    || (CONCERN_OWNER.contains(&&*it.code) && is_own(it))
            });
        }
        api::Attention { items }
    }

    /// Answers another member's question on [`Topic::Attention`].
    pub fn report_attention(&self, question: &[u8], server: ServerFacts) -> Option<Vec<u8>> {
        let scope = health::decode_scope(question)?;
        let items = self.own_concerns(&self.node.stats_in_memory(), &scope, server);
        let summary = Some(self.recorder.health.summary());
        serde_json::to_vec(&OfMember { items, summary }).ok()
    }

    /// Copies concerns and bounds into their gauges, so that a scrape takes no lock of the node.
    pub fn export_attention(&self, server: ServerFacts) {
        let stats = self.node.stats_in_memory();
        self.gauges.set_bounds(&[&stats.usage[..], &server.usage].concat(), stats.leading);
        self.gauges.set_concerns(&self.own_concerns(&stats, &Scope::default(), server));
    }

    /// The scope selects only among the streaks, so that other teams' cannot fill their short list.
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
            unreachable: node.members_unreachable(),
            unhealthy: &stats.unhealthy,
            twin: stats.twin.as_ref(),
            panics: server.panics,
            clock_jump: stats.clock_jump,
            stamps_ahead_ms: stats.stamps_ahead_ms,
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
        others.extend(recorder.concerns());
        others.extend(recorder.health.concerns(node, scope));
        others.extend(health::shedding(&recorder.health.summary()));
        let mut items = concerns::concerns(&seen, others);
        items.iter_mut().for_each(|concern| concern.about.node = Some(node.id()));
        debug_assert!(items.iter().all(AttentionGauges::has_series), "{items:?}");
        items
    }
}
