//! Reports the node's state to systemd.
//!
//! The line in `systemctl status` says whether the node is ready, as `/readyz` does. systemd's
//! watchdog is pinged for as long as the node is live, as `/livez` defines it, so systemd restarts
//! a node that is stuck.

use leasehold_http::Server;
use leasehold_node::Node;
use leasehold_process::systemd;
use std::time::Duration;
use tokio::time::sleep;

/// How often the status is updated. A person who reads `systemctl status` does not notice this
/// delay.
const STATUS_EVERY: Duration = Duration::from_millis(250);
/// How many pings are sent within the watchdog's timeout. systemd recommends two. With four, one
/// ping can be lost and the next one late without a restart.
const PINGS_PER_TIMEOUT: u32 = 4;

/// Reports what a starting node waits for, until it is ready.
pub(crate) async fn until_ready(node: &Node) {
    while let Some(what) = node.unready() {
        // A failure is ignored, because the status is sent again in the next round.
        let _ = systemd::set_status(&format!("waiting for {what}"));
        sleep(STATUS_EVERY).await;
    }
}

/// Tells systemd that the node has started, which arms the watchdog, and then keeps updating the
/// status and pinging the watchdog. It returns only if the node does not run under systemd.
pub(crate) async fn report(node: &Node, server: &Server) {
    if !systemd::is_listening() {
        return;
    }
    systemd::notify(&format!("READY=1\nSTATUS=node {} is ready", node.id()));
    tokio::join!(follow_readiness(node, server), ping_watchdog(server));
}

async fn follow_readiness(node: &Node, server: &Server) {
    let mut reported = String::new();
    loop {
        let status = status(node, server);
        if status != reported && systemd::set_status(&status).is_ok() {
            reported = status;
        }
        sleep(STATUS_EVERY).await;
    }
}

fn status(node: &Node, server: &Server) -> String {
    match server.why_unready() {
        Some(why) => why,
        // `/readyz` keeps succeeding during a short election, so that load balancers do not drop
        // every node. But a person who reads the status wants to know that there is no leader.
        None if node.leader().is_none() => format!("node {} has no leader", node.id()),
        None => format!("node {} is ready", node.id()),
    }
}

/// Pings the watchdog while the server is live. Readiness is ignored, because a node that has lost
/// its quorum is not ready, and restarting it would not bring the quorum back.
async fn ping_watchdog(server: &Server) {
    let Some(timeout) = systemd::watchdog_timeout() else { return };
    loop {
        if server.is_live() {
            // A failure is ignored, because the next ping comes well before the timeout.
            let _ = systemd::try_notify("WATCHDOG=1");
        }
        sleep(timeout / PINGS_PER_TIMEOUT).await;
    }
}
