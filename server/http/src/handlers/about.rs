//! `GET /v1/stats`, `/v1/attention` and `/v1/config`. They work without a leader, when they are
//! needed most.

use crate::answer::{Answer, Answered};
use crate::handlers::attention::{self, Seen};
use crate::request::Request;
use leasehold_node::{Stats, Usage};
use leasehold_wire as wire;
use std::time::Instant;

/// `GET /v1/stats`
pub(crate) async fn stats(request: Request) -> Answered {
    request.query()?;
    Ok(Answer::json(&to_stats(&request, &request.node().stats().await?)).no_store())
}

fn to_stats(request: &Request, stats: &Stats) -> wire::Stats<'static> {
    let (app, node) = (&request.app, request.node());
    let counts = &stats.counts;
    wire::Stats {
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
        usage: stats.usage.iter().chain(&own_usage(request)).map(usage).collect(),
        latency: app.metrics.latencies(),
    }
}

/// `GET /v1/attention`
pub(crate) async fn attention(request: Request) -> Answered {
    request.query()?;
    Ok(Answer::json(&to_attention(&request, &request.node().stats().await?)).no_store())
}

fn to_attention(request: &Request, stats: &Stats) -> wire::Attention<'static> {
    let own = own_usage(request);
    let usage: Vec<Usage> = stats.usage.iter().chain(&own).copied().collect();
    let seen = Seen {
        leader: request.node().leader().is_some(),
        storage_full: stats.storage_full,
        reserve_incomplete: stats.reserve_incomplete,
        hold_ms: stats.hold_ms,
        last_token: stats.last_token.0,
        outside_token: stats.outside_token,
        unreachable: request.node().members_unreachable(),
        panics: request.app.metrics.panics.get(),
        clock_jump: stats.clock_jump,
        stamps_ahead_ms: stats.stamps_ahead_ms,
        usage: &usage,
    };
    let mut others = crate::overload::concerns(&request.app);
    others.extend(request.app.policies.engine.concerns(Instant::now()));
    wire::Attention { items: attention::concerns(&seen, others) }
}

/// `GET /v1/config`
pub(crate) async fn config(request: Request) -> Answered {
    request.query()?;
    let settings = (request.app.list_settings)(&request.node().limits());
    Ok(Answer::json(&wire::Config { settings }).no_store())
}

/// The bounds of the HTTP layer.
fn own_usage(request: &Request) -> [Usage; 2] {
    let (settings, metrics) = (&request.app.settings, &request.app.metrics);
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

fn usage(usage: &Usage) -> wire::Usage<'static> {
    wire::Usage { name: usage.name.into(), used: usage.used, max: usage.max }
}
