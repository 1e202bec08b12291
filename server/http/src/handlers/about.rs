//! `GET /v1/stats`, `/v1/attention`, `/v1/health` and `/v1/config`. They work without a leader, when
//! they are needed most.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::handlers::attention::{self, Seen};
use crate::metrics::AttentionGauges;
use crate::request::Request;
use crate::telemetry::health::{self, Health};
use leasehold_core::Scope;
use leasehold_node::{Stats, Topic, Usage};
use leasehold_wire::api;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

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

/// `GET /v1/stats`
pub(crate) async fn stats(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let mut stats = to_stats(app, &app.node.stats().await?);
    let scope = &request.caller.read_scope;
    if !scope.is_whole() {
        [stats.locks, stats.grants, stats.waiters, stats.leases, stats.clients] =
            app.scope_counts.of(&app.node, scope).await;
        (stats.watch_streams, stats.usage, stats.latency) = Default::default();
    }
    Ok(Answer::json(&stats).no_store())
}

fn to_stats(app: &App, stats: &Stats) -> api::Stats<'static> {
    let (node, counts) = (&app.node, &stats.counts);
    api::Stats {
        node_id: node.id(),
        cluster_id: node.cluster().map(|id| id.to_string().into()),
        leader: node.leader(),
        version: env!("CARGO_PKG_VERSION").into(),
        uptime_ms: u64::try_from(app.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        revision: stats.revision.to_string().into(),
        last_token: stats.last_token.0,
        locks: counts.locks as u64,
        grants: counts.grants as u64,
        waiters: counts.tickets as u64,
        leases: counts.leases as u64,
        clients: stats.clients as u64,
        oldest_event: stats.oldest_change.map(|revision| revision.to_string().into()),
        watch_streams: app.metrics.streams.get() as u64,
        usage: all_usage(app, stats).iter().map(usage).collect(),
        latency: app.metrics.latencies(),
    }
}

/// `GET /v1/attention`
pub(crate) async fn attention(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let scope = &request.caller.read_scope;
    let mut all = to_attention(app, &app.node.stats_in_memory(), scope);
    let mut summaries = Vec::new();
    for (node, report) in app.node.reports(Topic::Attention, health::encode_scope(scope)).await {
        let report = report.and_then(|it| serde_json::from_slice(&it).ok());
        let Some(OfMember { items, summary }) = report else { continue };
        summaries.extend(summary);
        if node != app.node.id() {
            attention::add_remote(&mut all.items, node, items);
        }
    }
    if let Some(of_cluster) = health::shedding(&health::merge(summaries)) {
        attention::replace(&mut all.items, of_cluster);
    }
    if !request.caller.scope.is_whole() {
        let is_own = |concern: &api::Concern<'_>| {
            concern.about.resource.as_ref().is_some_and(|it| scope.covers(it))
        };
        all.items.retain(|it| {
            CONCERN_ALL.contains(&&*it.code) || (CONCERN_OWNER.contains(&&*it.code) && is_own(it))
        });
    }
    Ok(Answer::json(&all).no_store())
}

/// `GET /v1/health`
pub(crate) async fn health_report(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let report = Health::collect(&app.node, &request.caller.read_scope).await;
    Ok(Answer::json(&report).no_store())
}

/// Lets the other members read this node's own concerns, and the figures behind them.
pub(crate) fn report_attention(app: &Arc<App>) {
    let weak = Arc::downgrade(app);
    app.node.report_with(Topic::Attention, move |question| {
        let app = weak.upgrade()?;
        let scope = health::decode_scope(question)?;
        let items = to_attention(&app, &app.node.stats_in_memory(), &scope).items;
        let summary = Some(app.telemetry.recorder.health.summary());
        serde_json::to_vec(&OfMember { items, summary }).ok()
    });
    let weak = Arc::downgrade(app);
    app.node.report_with(Topic::Health, move |message| {
        let app = weak.upgrade()?;
        app.telemetry.recorder.health.answer(&app.node, message)
    });
}

/// Copies concerns and bounds into their gauges, so that a scrape takes no lock of the node. It
/// never returns.
pub(crate) async fn export(app: &App) {
    loop {
        let stats = app.node.stats_in_memory();
        app.metrics.attention.set_concerns(&to_attention(app, &stats, &Scope::default()).items);
        app.metrics.attention.set_bounds(&all_usage(app, &stats), stats.leading);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The scope selects only among the streaks, so that other teams' cannot fill their short list.
fn to_attention(app: &App, stats: &Stats, scope: &Scope) -> api::Attention<'static> {
    let usage = all_usage(app, stats);
    let seen = Seen {
        leader: app.node.leader().is_some(),
        move_advice: app.node.move_advice(),
        storage_full: stats.storage_full,
        reserve_incomplete: stats.reserve_incomplete,
        hold_ms: stats.hold_ms,
        last_token: stats.last_token.0,
        outside_token: stats.outside_token,
        unreachable: app.node.members_unreachable(),
        unfit: &stats.unfit,
        twin: stats.twin.as_ref(),
        panics: app.metrics.panics.get(),
        clock_jump: stats.clock_jump,
        stamps_ahead_ms: stats.stamps_ahead_ms,
        oldest_waiter_ms: stats.oldest_waiter_ms,
        oldest_waiter: stats
            .oldest_waiter
            .as_ref()
            .map_or(("", ""), |it| (it.resource.as_str(), it.owner.client.as_str())),
        usage: &usage,
    };
    let mut others = app.gate.concerns();
    others.extend(app.teams.concern());
    others.extend(super::retention::concern(&app.node.retention()));
    others.extend(app.node.waiting_learners().as_deref().map(attention::learners_waiting));
    others.extend(attention::surroundings(&app.node.surroundings()));
    others.extend(leasehold_convert::to_wire::network::concerns(&app.node.network()));
    others.extend(app.access.concerns());
    others.extend(app.policies.engine.concerns(Instant::now()));
    others.extend(app.telemetry.recorder.concerns());
    others.extend(app.telemetry.recorder.health.concerns(&app.node, scope));
    others.extend(health::shedding(&app.telemetry.recorder.health.summary()));
    let mut items = attention::concerns(&seen, others);
    items.iter_mut().for_each(|concern| concern.about.node = Some(app.node.id()));
    debug_assert!(items.iter().all(AttentionGauges::has_series), "{items:?}");
    api::Attention { items }
}

/// `GET /v1/config`
pub(crate) async fn config(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let settings = (app.list_settings)(&app.node.limits());
    Ok(Answer::json(&api::Config { settings }).no_store())
}

/// The bounds of the node, then those of the HTTP layer.
fn all_usage(app: &App, stats: &Stats) -> Vec<Usage> {
    let App { settings, metrics, .. } = app;
    let own = [
        Usage {
            name: "connections_max",
            used: metrics.connections.get() as u64,
            max: settings.connections_max as u64,
        },
        Usage {
            name: "watch_streams_max",
            used: metrics.streams.get() as u64,
            max: settings.watch_streams_max as u64,
        },
    ];
    stats.usage.iter().copied().chain(own).collect()
}

fn usage(usage: &Usage) -> api::Usage<'static> {
    api::Usage { name: usage.name.into(), used: usage.used, max: usage.max }
}
