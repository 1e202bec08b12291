//! `leasehold why`: why a client waits, or would.

use super::lock::{holders, usage, waiters};
use crate::duration::human;
use crate::failure::Failure;
use crate::output::escape;
use crate::service::Service;
use crate::{args, holder};
use clap::{ArgGroup, ArgMatches, Command};
use leasehold_wire::{WhyWithWait, WithPrincipals};

const AFTER: &str = "\
Example:
  leasehold why payments/invoice/42 --client-id billing-worker-7";

pub(crate) fn command() -> Command {
    Command::new("why")
        .about("Say why a client waits for a lock, or would")
        .after_help(AFTER)
        .arg(args::resource())
        .arg(args::client_id().help("The client asked about"))
        .arg(args::option("request-id", "ID", "The request asked about"))
        .group(ArgGroup::new("who").args(["client-id", "request-id"]).required(true))
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let query = [
        ("resource", args::text(given, "resource")),
        ("client_id", args::text(given, "client-id")),
        ("request_id", args::text(given, "request-id")),
    ];
    let answer =
        service.get::<WithPrincipals<WhyWithWait<'static>>>("/v1/lock/why", &query).await?;
    service.show(&answer, render)
}

fn render(answer: &WithPrincipals<WhyWithWait<'_>>) -> String {
    let why = &answer.inner.why;
    let mut parts = vec![escape(&why.explanation)];
    if let Some(waiter) = &why.waiter {
        parts.push(format!(
            "It has waited for {}.\n{}",
            human(waiter.waiting_ms),
            waiters(std::slice::from_ref(waiter))
        ));
    }
    let taken = answer.semaphore.as_ref().map(usage);
    // The explanation has these words if the permits are the reason for a wait.
    parts.extend(taken.filter(|it| !why.explanation.contains(it.trim_end_matches('.'))));
    if !why.holders.is_empty() {
        parts.push(holders(&why.holders, answer).to_string());
    }
    if why.holders_total > why.holders.len() {
        parts.push(format!("{} hold it in all.", why.holders_total));
    }
    parts.extend(why.request_id.as_deref().map(|id| format!("Its request id is {}.", escape(id))));
    if !why.policies.is_empty() {
        parts.push(format!("Policies: {}.", holder::verdicts(&why.policies)));
    }
    if !why.ahead.is_empty() && why.token.is_none() {
        parts.push(format!("Ahead of it, {} in all:\n{}", why.ahead_total, waiters(&why.ahead)));
    }
    for step in why.cycle.iter().flatten() {
        parts.push(format!("{} waits for {}", escape(&step.client_id), escape(&step.resource)));
    }
    let reached = why.limits.iter().filter(|limit| limit.used >= limit.max);
    for limit in reached {
        parts.push(format!("{} is used up: {} of {}", limit.name, limit.used, limit.max));
    }
    let bounds: Vec<_> =
        why.limits.iter().map(|one| format!("{} {} of {}", one.name, one.used, one.max)).collect();
    if !bounds.is_empty() {
        parts.push(format!("Bounds: {}.", bounds.join(", ")));
    }
    parts.join("\n\n")
}
