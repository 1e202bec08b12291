//! `leasehold stats`: shows a node's counts of locks and clients, its usage of limits, and the
//! latency of each route.

use crate::duration::human;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::Stats;

const AFTER: &str = "\
Example:
  leasehold stats --output json | jq .locks";

const ABOUT_TIMES: &str = "\
These are upper bounds, since the start of this node. An acquire's time includes its wait in the
queue, which the dashboard shows apart.";

/// Show counts, usage of limits and request latency
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Stats<'static>>("/v1/stats", &[]).await?, render)
}

fn render(stats: &Stats<'_>) -> String {
    let leader = match stats.leader {
        Some(leader) if leader == stats.node_id => "is the leader".to_owned(),
        Some(leader) => format!("follows node {leader}"),
        None => "has no leader".to_owned(),
    };
    let head = format!(
        "Node {} ({}) {leader}, up for {}, at revision {}, last token {}.\n\
         {} locks, {} grants, {} waiters, {} leases, {} clients, {} watch streams.\n\
         Cluster {}; the oldest event that is kept is {}.",
        stats.node_id,
        escape(&stats.version),
        human(stats.uptime_ms),
        escape(&stats.revision),
        stats.last_token,
        stats.locks,
        stats.grants,
        stats.waiters,
        stats.leases,
        stats.clients,
        stats.watch_streams,
        escape(stats.cluster_id.as_deref().unwrap_or_default()),
        escape(stats.oldest_event.as_deref().unwrap_or_default()),
    );
    let bounds = Table::of(&stats.usage)
        .column("LIMIT", |one| &one.name)
        .column("USED", |one| one.used)
        .column("MAX", |one| one.max)
        .table();
    let routes = Table::of(&stats.latency)
        .column("ROUTE", |one| &one.route)
        .column("REQUESTS", |one| one.count)
        .column("P50", |one| format!("{}ms", one.p50_ms))
        .column("P99", |one| format!("{}ms", one.p99_ms))
        .table();
    format!("{head}\n\n{bounds}\n\n{routes}\n\n{ABOUT_TIMES}")
}
