//! The story from start to end. A step that does not go as told is a failure.

use super::cluster::{Cluster, DASHBOARD_NODE};
use super::ledger::Ledger;
use super::narrator::Narrator;
use super::workers::{OTHER_ACCOUNTS, STORY_ACCOUNT, Worker};
use super::{Failure, POLL_EVERY, failover, flood, pause};
use leasehold_client::Client;
use leasehold_client::api::Error;
use leasehold_process::log::STDOUT;
use leasehold_wire::api::{BindingMode, SetBinding};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const BINDING: &str = "payment-tickets";
/// A small built-in policy, which compiles quickly. By default it requires a `ticket`.
const POLICY: &str = "required-metadata";
const PATTERN: &str = "payments/**";

/// About as long as a call to a payment provider.
const QUICK_WORK: Duration = Duration::from_millis(100);
/// Long holds give the story's lock a queue, and keep the stale holder on its timeline.
const SLOW_WORK: Duration = Duration::from_secs(20);

/// Returns only on a failure.
pub(super) async fn play(cluster: &mut Cluster) -> Result<(), Failure> {
    let narrator = Narrator::new(&cluster.url(DASHBOARD_NODE));
    STDOUT.line(format_args!("Starting three nodes in {}", cluster.directory().display()));
    cluster.ready().await?;
    // A leader keeps its figures in memory, so the first scenes play on the node that survives.
    cluster.elect(DASHBOARD_NODE).await?;
    let journal = cluster.directory().join("ledger.jsonl");
    let ledger = Arc::new(Ledger::create(&journal)?);
    STDOUT.line(format_args!("Ledger:    {}", journal.display()));
    STDOUT.line(format_args!("Dashboard: {}", narrator.dashboard()));

    let client = cluster.client_of(DASHBOARD_NODE)?;
    // Bound early, so that every node has compiled the policy before it has to lead.
    bind_policy(&client).await?;
    pause::play(&client, &ledger, &narrator).await?;

    let all_nodes = cluster.client()?;
    let worker = |name: &str, work: Duration| Worker {
        client: all_nodes.with_client_id(name),
        ledger: Arc::clone(&ledger),
        work,
    };
    let mut traffic = JoinSet::new();
    for name in ["checkout-1", "checkout-2", "checkout-3"] {
        traffic.spawn(worker(name, QUICK_WORK).keep_paying(OTHER_ACCOUNTS, narrator.clone()));
    }
    be_denied(&client, &narrator).await?;
    flood::play(&client, &ledger, &narrator).await?;
    failover::play(cluster, &worker("checkout-4", Duration::ZERO), &narrator).await?;

    for name in ["worker-1", "worker-2", "worker-3"] {
        traffic.spawn(worker(name, SLOW_WORK).keep_paying(&[STORY_ACCOUNT], narrator.clone()));
    }
    narrator.heading(&format!("Light traffic goes on at {}", narrator.dashboard()));
    STDOUT.line("Press Ctrl-C to stop the nodes and remove their directory.");
    report_ended_nodes(cluster, &narrator).await
}

async fn bind_policy(operator: &Client) -> Result<(), Failure> {
    let mut binding = SetBinding::new(PATTERN, POLICY);
    binding.mode = Some(BindingMode::Enforce);
    operator
        .api()
        .set_binding(BINDING, &binding, None, Some("Every payment needs a ticket"))
        .await?;
    Ok(())
}

async fn be_denied(client: &Client, narrator: &Narrator) -> Result<(), Failure> {
    narrator.heading("A policy denies a request");
    narrator.event(&format!("old-script asks for {STORY_ACCOUNT} without a ticket."));
    let problem = match client.with_client_id("old-script").acquire(STORY_ACCOUNT).api().await {
        Err(Error::Denied(problem)) => problem,
        Err(error) => return Err(error.into()),
        Ok(_) => return Err("the policy allowed a request without a ticket".into()),
    };
    narrator.event(&format!("The service answers: {}", problem.detail));
    narrator.link(&format!("binding?name={BINDING}"));
    Ok(())
}

/// The user may kill more nodes, to see what happens.
async fn report_ended_nodes(cluster: &mut Cluster, narrator: &Narrator) -> Result<(), Failure> {
    loop {
        if let Some(ended) = cluster.take_ended()? {
            narrator.event(&ended);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
