//! Finds the token floor and opens the node's data directory.

use super::access::first_admin;
use super::report::{complain, failed};
use crate::settings::Settings;
use crate::{join, token_floor};
use leasehold_node::{Metrics, Node, OpenError, StartError};
use leasehold_process::{exit, systemd};
use leasehold_util::error_chain;
use std::process::ExitCode;

/// The error is the exit code. Its cause has been printed.
pub(super) async fn open(settings: &mut Settings, metrics: Metrics) -> Result<Opened, ExitCode> {
    let (floor, unknown_floor) = token_floor::find(settings).await;
    settings.node.ask_url = join::ask_for_cluster;
    settings.node.find_readers = leasehold_evaluation::PolicyStore::find_readers;
    settings.node.token_floor = floor;
    settings.node.floor_unknown =
        unknown_floor.as_ref().map(|unknown_floor| unknown_floor.why.clone());
    let _ = systemd::set_status("opening the data directory");
    // On a full disk this waits for space.
    match Node::open(&settings.node, metrics).await {
        Ok(node) => Ok(Opened { node, unknown_floor }),
        Err(error @ StartError::Open(OpenError::Outdated { .. })) => {
            complain(&error_chain(&error));
            Err(ExitCode::from(exit::OUTDATED))
        }
        Err(error @ StartError::Open(OpenError::Barred { .. })) => {
            complain(&error_chain(&error));
            Err(ExitCode::from(exit::DIVERGED))
        }
        Err(error) => Err(failed(&error)),
    }
}

/// A node that does not serve yet.
pub(super) struct Opened {
    pub(super) node: Node,
    unknown_floor: Option<token_floor::UnknownFloor>,
}

impl Opened {
    /// Checks the token floor, and makes the first admin. The error is as for [`open`].
    pub(super) fn prepare(&self, settings: &mut Settings) -> Result<(), ExitCode> {
        if let Some(unknown_floor) = &self.unknown_floor {
            let would_start_cluster = self.node.is_empty() && settings.node.join.is_empty();
            if would_start_cluster {
                complain(&unknown_floor.why);
                return Err(ExitCode::from(unknown_floor.exit_code));
            }
            // Locks must come back after an outage even if the storage does not.
            tracing::warn!(
                why = unknown_floor.why,
                "the token floor may be too low; starting anyway because the cluster already exists"
            );
        }
        first_admin(settings).map_err(|why| {
            complain(&why);
            ExitCode::from(exit::FAILED)
        })
    }
}
