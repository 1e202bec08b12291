//! `leasehold stats`: the service in numbers.

use crate::duration::human;
use crate::failure::Failure;
use crate::output::escape;
use crate::service::Service;
use crate::table::Table;
use clap::{ArgMatches, Command};
use leasehold_wire::Stats;

const AFTER: &str = "\
Example:
  leasehold stats --output json | jq .locks";

pub(crate) fn command() -> Command {
    Command::new("stats").about("Show the service in numbers").after_help(AFTER)
}

pub(crate) async fn run(_given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Stats<'static>>("/v1/stats", &[]).await?, render)
}

fn render(stats: &Stats<'_>) -> String {
    let leader = match stats.leader {
        Some(leader) if leader == stats.node_id => "leads".to_owned(),
        Some(leader) => format!("follows node {leader}"),
        None => "knows no leader".to_owned(),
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
        .column("BOUND", |one| &one.name)
        .column("USED", |one| one.used)
        .column("OF", |one| one.max)
        .table();
    let routes = Table::of(&stats.latency)
        .column("ROUTE", |one| &one.route)
        .column("REQUESTS", |one| one.count)
        .column("HALF WITHIN", |one| format!("{}ms", one.p50_ms))
        .column("99% WITHIN", |one| format!("{}ms", one.p99_ms))
        .table();
    format!("{head}\n\n{bounds}\n\n{routes}")
}
