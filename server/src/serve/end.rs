//! The reasons for which a node stops, their exit codes, and the order in which its parts shut
//! down. The codes are defined in `leasehold_process::exit`.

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

/// A reason for an orderly shutdown. A storage fault is not among them, because it stops the node
/// at once.
pub(super) enum End {
    /// The process has received SIGTERM or SIGINT.
    Signal,
    /// The cluster requires authentication, but this node accepts peers without a key.
    Exposed,
    /// The node could not take its place in its cluster, or has stopped in favour of another
    /// cluster.
    NotAMember(StartError),
    /// The cluster at `--join` has refused this node's id for good.
    JoinRefused(leasehold_client::api::Error),
    /// The node was removed from its cluster.
    Removed(Removed),
    /// The cluster needs a newer release than this one.
    Outdated(Outdated),
    /// The named thread or task, without which the node cannot serve, has ended.
    Broken(&'static str),
}

impl End {
    /// Prints the reason for the operator, and returns the exit code.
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

/// Stops the parts in the reverse order of their start, and gives requests in flight up to `drain`
/// to finish. Returns `code`, or the code of a storage fault if one occurs meanwhile.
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
        // Fail the readiness probe, refuse new requests and end all waits, so that clients retry at
        // another node.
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

/// Logs a fault of the storage or the state, and returns its exit code.
///
/// Requests in flight get no time to finish, because what is in memory may not be on disk, and must
/// not be acknowledged. The next start reads what is durable.
pub(super) fn stopped_by(fault: &StorageFault) -> ExitCode {
    tracing::error!(
        error = %error_chain(fault),
        "the node is stopping at once because of a fault in its storage or state"
    );
    ExitCode::from(if fault.is_divergence() { exit::DIVERGED } else { exit::DISK })
}
