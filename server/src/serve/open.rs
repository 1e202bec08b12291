//! Opens the node's data directory, after finding the *token floor*: the number that all new
//! fencing tokens must exceed, so that storage which has seen earlier tokens accepts them.

use super::access::first_admin;
use super::report::exit_with;
use crate::join;
use crate::settings::Settings;
use crate::token_floor::{self, UnknownFloor};
use leasehold_node::{Metrics, Node, OpenError, StartError};
use leasehold_process::{exit, systemd};
use leasehold_util::error_chain;
use std::process::ExitCode;

/// Opens the node. After a failure it prints the cause, and returns the exit code as the error.
pub(super) async fn open(settings: &mut Settings, metrics: Metrics) -> Result<Node, ExitCode> {
    let (floor, unknown_floor) = token_floor::find(settings).await;
    settings.node.ask_url = join::ask_for_cluster;
    settings.node.find_readers = leasehold_evaluation::PolicyStore::find_readers;
    settings.node.token_floor = floor;
    settings.node.floor_unknown = unknown_floor.as_ref().map(|it| it.why.clone());
    let _ = systemd::set_status("opening the data directory");
    // On a full disk, this waits until there is free space.
    let node = Node::open(&settings.node, metrics).await.map_err(|error| {
        let code = match error {
            StartError::Open(OpenError::Outdated { .. }) => exit::OUTDATED,
            // `--command-version-max` would keep old data below the lowest command version that
            // this release serves.
            StartError::Open(OpenError::HeldBack { .. }) => exit::USAGE,
            StartError::Open(OpenError::Barred { .. }) => exit::DIVERGED,
            _ => exit::FAILED,
        };
        exit_with(code, &error_chain(&error))
    })?;
    if let Err(code) = prepare(settings, &node, unknown_floor) {
        node.shutdown().await;
        return Err(code);
    }
    Ok(node)
}

/// Refuses to start a new cluster with a token floor that may be too low, and creates the first
/// admin's secret. After a failure it prints the cause, and returns the exit code as the error.
fn prepare(
    settings: &mut Settings,
    node: &Node,
    floor: Option<UnknownFloor>,
) -> Result<(), ExitCode> {
    if let Some(UnknownFloor { why, exit_code }) = floor {
        let would_start_cluster = node.is_empty() && settings.node.join.is_empty();
        if would_start_cluster {
            return Err(exit_with(exit_code, &why));
        }
        // An existing cluster starts anyway. After an outage, its locks must come back even if the
        // storage at `--fence-url` is still down.
        tracing::warn!(
            why,
            "the token floor may be too low; starting anyway because the cluster already exists"
        );
    }
    first_admin(settings).map_err(|why| exit_with(exit::FAILED, &why))
}
