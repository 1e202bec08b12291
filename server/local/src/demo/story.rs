//! The demo's script: it waits for the nodes, starts the background traffic, and plays the scenes
//! in order. It then suggests experiments to the user, and keeps running.
//!
//! Each scene checks its own outcome, and the demo fails if a step does not go as narrated.

use super::cluster::{Cluster, DASHBOARD_NODE};
use super::encore::Encore;
use super::ledger::Ledger;
use super::narrator::Narrator;
use super::schedule::{self, Reconciliation};
use super::workers::Worker;
use super::{Failure, POLL_EVERY, brownout, failover, jobs, pause, policies};
use leasehold_process::log::STDOUT;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a checkout worker holds its lock: about as long as a call to a payment provider.
const QUICK_WORK: Duration = Duration::from_millis(100);
/// The node that the user is invited to kill.
const SPARE_NODE: u64 = 3;

/// Plays the story, and then runs until the future is dropped. Returns only on a failure.
pub(super) async fn play(cluster: &mut Cluster) -> Result<(), Failure> {
    let narrator = Narrator::new(&cluster.url(DASHBOARD_NODE));
    STDOUT.line(format_args!("Starting three nodes in {}", cluster.directory().display()));
    cluster.ready().await?;
    // A node that is killed loses its most recent statistics. So the node that is never killed
    // leads during the first scenes, and the dashboard can still show them later.
    cluster.elect(DASHBOARD_NODE).await?;
    let journal = cluster.directory().join("ledger.jsonl");
    let ledger = Arc::new(Ledger::create(&journal)?);
    STDOUT.line(format_args!("Ledger:    {}", journal.display()));
    STDOUT.line(format_args!("Dashboard: {}", narrator.dashboard()));

    let client = cluster.client_of(DASHBOARD_NODE)?;
    // Bind the policies early, so that every node has compiled them before it becomes the leader.
    policies::bind(&client, &narrator).await?;
    let all_nodes = cluster.client()?;
    let mut traffic = JoinSet::new();
    schedule::start(&all_nodes, &mut traffic);
    let daily = Reconciliation::new(&all_nodes);
    tokio::try_join!(pause::play(&client, &ledger, &narrator), daily.catch_up())?;

    let worker = |name: &str, work: Duration| Worker {
        client: all_nodes.with_client_id(name),
        ledger: Arc::clone(&ledger),
        work,
    };
    jobs::start(&all_nodes, &narrator, &mut traffic);
    for name in ["checkout-1", "checkout-2", "checkout-3"] {
        traffic.spawn(worker(name, QUICK_WORK).keep_paying(narrator.clone()));
    }
    policies::play_denial(&client, &narrator).await?;
    // The job stays failed through two scenes, so that the user has time to look at it.
    daily.play_failure(&narrator).await?;
    brownout::play(&client, &ledger, &narrator).await?;
    failover::play(cluster, &worker("checkout-4", Duration::ZERO), &narrator).await?;
    daily.play_recovery(&narrator).await?;

    traffic.spawn(Encore::new(cluster, ledger).await?.play(narrator.clone()));
    invite(cluster, &narrator);
    report_ended_nodes(cluster, &narrator).await
}

/// Prints three things for the user to try.
fn invite(cluster: &Cluster, narrator: &Narrator) {
    let dashboard = narrator.dashboard();
    narrator.heading(&format!("The company works on at {dashboard}"));
    STDOUT
        .line("Press Ctrl-C to stop the nodes and remove their directory. Before that, try this:");
    STDOUT.line("  1. Take a lock away with Force release and Now, and watch its job stop:");
    STDOUT.line(format_args!("     {dashboard}lock?resource={}", jobs::NIGHTLY));
    STDOUT
        .line(r#"  2. Write a rule of your own, such as  client_id != "crawler-3"  for crawl/**:"#);
    STDOUT.line(format_args!("     {dashboard}rules"));
    if let Some(process) = cluster.process_id(SPARE_NODE) {
        STDOUT.line(format_args!(
            "  3. Kill node {SPARE_NODE} with  kill -9 {process}  and see that the jobs go on:"
        ));
        STDOUT.line(format_args!("     {dashboard}cluster"));
    }
}

/// Reports each node that exits, since the user may kill nodes to see what happens.
async fn report_ended_nodes(cluster: &mut Cluster, narrator: &Narrator) -> Result<(), Failure> {
    loop {
        if let Some(ended) = cluster.take_ended()? {
            narrator.event(&ended);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
