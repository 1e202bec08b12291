//! Why a node ends, and the order in which its parts stop. `leasehold_process::exit` has the codes.

use super::report::{exit_with, failed};
use crate::logging;
use crate::otlp::Exporter;
use leasehold_http::Server;
use leasehold_node::{Node, Outdated, Removed, StartError, StorageFault};
use leasehold_process::{exit, systemd};
use leasehold_util::error_chain;
use std::process::ExitCode;
use std::time::Duration;

const EXPOSED: &str = "the cluster requires authentication, but this node would accept \
    unauthenticated peers: give it --auth required, and a --cluster-key-file without the line `none`";
const BROKEN: &str = "has stopped, and the node cannot serve without it: restart the node";

/// Why a node ends in good order.
pub(super) enum End {
    Signal,
    Exposed,
    NotAMember(StartError),
    JoinRefused(leasehold_client::api::Error),
    Removed(Removed),
    Outdated(Outdated),
    Broken(&'static str),
}

impl End {
    /// Tells the operator, and returns the exit code.
    pub(super) fn report(self) -> ExitCode {
        match self {
            Self::Signal => ExitCode::SUCCESS,
            Self::Exposed => exit_with(exit::USAGE, EXPOSED),
            Self::NotAMember(error @ StartError::Barred(_)) => {
                exit_with(exit::DIVERGED, &error.to_string())
            }
            Self::NotAMember(error) => failed(&error),
            Self::JoinRefused(error) => failed(&error),
            Self::Removed(removed) => exit_with(exit::REMOVED, &removed.to_string()),
            Self::Outdated(outdated) => exit_with(exit::OUTDATED, &outdated.to_string()),
            Self::Broken(part) => exit_with(exit::FAILED, &format!("{part} {BROKEN}")),
        }
    }
}

/// Stops the parts in reverse order, and returns `code` unless the disk fails meanwhile.
pub(super) async fn shut_down(
    server: Server,
    node: &Node,
    exporter: Option<Exporter>,
    drain: Duration,
    code: ExitCode,
) -> ExitCode {
    tracing::info!("stopping");
    systemd::notify("STOPPING=1");
    let stopped = async {
        // Transfer leadership while still serving, so that clients do not wait for an election.
        node.hand_over().await;
        server.drain();
        node.refuse();
        logging::begin_stop();
        server.stop(drain).await;
        node.shutdown().await;
        if let Some(exporter) = exporter {
            exporter.flush().await;
        }
    };
    tokio::select! {
        () = stopped => {
            tracing::info!("stopped");
            code
        }
        fault = node.storage_failed() => stopped_by(&fault),
    }
}

/// There is no drain: nothing in memory may be acknowledged now. The next start reads what is durable.
pub(super) fn stopped_by(fault: &StorageFault) -> ExitCode {
    tracing::error!(
        error = %error_chain(fault),
        "the node is stopping at once because of a fault in its storage or state"
    );
    ExitCode::from(if fault.is_divergence() { exit::DIVERGED } else { exit::DISK })
}
