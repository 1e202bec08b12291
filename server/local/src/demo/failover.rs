//! A scene of the demo: the leader is killed, a payment succeeds under the new leader, and the
//! killed node restarts.

use super::Failure;
use super::cluster::{Cluster, DASHBOARD_NODE};
use super::narrator::Narrator;
use super::workers::Worker;
use std::time::Instant;

/// The node to kill. It must not be the one that serves the dashboard.
const VICTIM: u64 = 2;
/// The account of the timed payment. No other worker uses it, so the measured time includes no wait
/// for the lock.
const ACCOUNT: &str = "payments/erin";

pub(super) async fn play(
    cluster: &mut Cluster,
    worker: &Worker,
    narrator: &Narrator,
) -> Result<(), Failure> {
    narrator.heading("The leader is killed");
    cluster.elect(VICTIM).await?;
    narrator.event(&format!(
        "Node {VICTIM} is made the leader first, because node {DASHBOARD_NODE} serves your dashboard."
    ));

    let killed_at = Instant::now();
    let process = cluster.kill(VICTIM)?;
    narrator.event(&format!("Node {VICTIM} (process {process}) is killed with SIGKILL."));

    let token = worker.pay(ACCOUNT).await?;
    let took_ms = killed_at.elapsed().as_millis();
    narrator.event(&format!("A new payment is done {took_ms} ms later, with token {token}."));
    let leader = cluster.leader().await?;
    narrator.event(&format!("Node {leader} leads now."));

    cluster.start_node(VICTIM)?;
    cluster.ready().await?;
    narrator.event(&format!("Node {VICTIM} has restarted and caught up."));
    narrator.link("journal");
    Ok(())
}
