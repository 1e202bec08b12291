//! `leasehold why`: explains why a client waits for a lock, or would have to. The service words the
//! explanation, and this file adds the holders, the waiters ahead and the limits.

use super::lock::{holders, usage, waiters};
use crate::duration::human;
use crate::escape::escape;
use crate::failure::Failure;
use crate::holder;
use crate::service::Service;
use clap::ArgGroup;
use leasehold_wire::api::Why;

const AFTER: &str = "\
Example:
  leasehold why payments/invoice/42 --client-id billing-worker-7";

/// Explain why a client waits, or would wait, for a lock
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER, group(ArgGroup::new("who").required(true)))]
pub(crate) struct Args {
    /// The name of the lock
    resource: String,
    /// The client to explain
    #[arg(long, value_name = "LABEL", group = "who")]
    pub(super) client_id: Option<String>,
    /// The request to explain
    #[arg(long, value_name = "ID", group = "who")]
    request_id: Option<String>,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let query = [
        ("resource", Some(given.resource.as_str())),
        ("client_id", given.client_id.as_deref()),
        ("request_id", given.request_id.as_deref()),
    ];
    let answer = service.get::<Why<'static>>("/v1/lock/why", &query).await?;
    service.show(&answer, render)
}

fn render(why: &Why<'_>) -> String {
    let mut parts = vec![escape(&why.explanation)];
    if let Some(waiter) = &why.waiter {
        parts.push(format!(
            "It has waited for {}.\n{}",
            human(waiter.waiting_ms),
            waiters(std::slice::from_ref(waiter))
        ));
    }
    let taken = why.semaphore.as_ref().map(usage);
    // If the permits are the reason for the wait, the explanation already has this sentence.
    parts.extend(taken.filter(|it| !why.explanation.contains(it.trim_end_matches('.'))));
    if !why.holders.is_empty() {
        parts.push(holders(&why.holders, why.semaphore.as_ref()).to_string());
    }
    if why.holders_total > why.holders.len() {
        parts.push(format!("The lock has {} holders in total.", why.holders_total));
    }
    parts.extend(why.request_id.as_deref().map(|id| format!("Its request id is {}.", escape(id))));
    if !why.policies.is_empty() {
        parts.push(format!("Policies: {}.", holder::verdicts(&why.policies)));
    }
    // A client that has a token holds the lock already, so nobody is ahead of it.
    if !why.ahead.is_empty() && why.token.is_none() {
        parts.push(format!(
            "Waiters ahead of it ({} in total):\n{}",
            why.ahead_total,
            waiters(&why.ahead)
        ));
    }
    // `cycle` lists the waits that form a deadlock, if there is one.
    parts.extend(why.cycle.iter().flatten().map(holder::step));
    let reached = why.limits.iter().filter(|limit| limit.used >= limit.max);
    for limit in reached {
        parts.push(format!("The limit {} is reached: {} of {}", limit.name, limit.used, limit.max));
    }
    let bounds: Vec<_> =
        why.limits.iter().map(|one| format!("{} {} of {}", one.name, one.used, one.max)).collect();
    if !bounds.is_empty() {
        parts.push(format!("Limits: {}.", bounds.join(", ")));
    }
    parts.join("\n\n")
}
