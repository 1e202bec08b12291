//! `GET /v1/stats`, `/v1/attention`, `/v1/health` and `/v1/config`. The node that is asked answers
//! them itself, because operators need them most when there is no leader.
//!
//! A *concern* is a problem that needs an operator's attention. This file also collects the
//! concerns of the HTTP layer, and gives them to the statistics.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_node::{Stats, Topic, Usage};
use leasehold_statistics::ServerFacts;
use leasehold_wire::api;
use std::sync::Arc;
use std::time::Duration;

/// `GET /v1/stats`: counts of locks, leases and clients, the usage of limits, and latencies. A
/// caller that may read only some resources gets the counts for those, and no usage or latencies.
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
    let node = &app.node;
    let counts = &stats.counts;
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
        usage: stats.usage.iter().chain(&own_usage(app)).map(usage).collect(),
        latency: app.metrics.latencies(),
    }
}

/// `GET /v1/attention`: the current concerns of all members.
pub(crate) async fn attention(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let caller = &request.caller;
    // A caller whose credential is limited to some resources sees only the concerns that name one
    // of those, or that affect all locks.
    let is_team = !caller.scope.is_whole();
    let attention = app.statistics.attention(&caller.read_scope, is_team, facts(app)).await;
    Ok(Answer::json(&attention).no_store())
}

/// `GET /v1/health`: a report on the recent refusals, and on the locks that have been held longest.
pub(crate) async fn health_report(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let report = app.statistics.health(&request.caller.read_scope).await;
    Ok(Answer::json(&report).no_store())
}

/// Lets the other members read this node's own concerns.
pub(crate) fn report_attention(app: &Arc<App>) {
    let weak = Arc::downgrade(app);
    app.node.report_with(Topic::Attention, move |question| {
        let app = weak.upgrade()?;
        app.statistics.report_attention(question, facts(&app))
    });
}

/// Updates the Prometheus gauges of concerns and limits once a second. It never returns.
pub(crate) async fn export(app: &App) {
    loop {
        app.statistics.export_attention(facts(app));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Collects the concerns and figures that the statistics cannot get from the node.
fn facts(app: &App) -> ServerFacts {
    let mut facts = ServerFacts::default();
    facts.concerns = app.bounds.concerns();
    facts.concerns.extend(app.teams.concern());
    facts.concerns.extend(app.access.concerns());
    facts.concerns.extend(app.policy_store.concerns());
    facts.usage = own_usage(app).into();
    facts.panics = app.metrics.panics.get();
    facts
}

/// `GET /v1/config`: this node's settings, without secrets.
pub(crate) async fn config(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let settings = (app.list_settings)(&app.node.limits());
    Ok(Answer::json(&api::Config { settings }).no_store())
}

/// The usage of the HTTP layer's own limits.
fn own_usage(app: &App) -> [Usage; 2] {
    let App { settings, metrics, .. } = app;
    [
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
    ]
}

fn usage(usage: &Usage) -> api::Usage<'static> {
    api::Usage { name: usage.name.into(), used: usage.used, max: usage.max }
}
