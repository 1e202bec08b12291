//! The two steps of `serve` that concern authentication: it creates the secret of the first admin,
//! and it stops a node whose peer port would let unauthenticated callers into a secured cluster.

use super::report::say;
use crate::settings::Settings;
use leasehold_access::{AccessSettings, AdminCredential};
use leasehold_node::Node;
use leasehold_util::{file, secret};
use leasehold_wire::api::AuthMode;
use std::time::Duration;

/// How long a starting node may take to catch up with its cluster. After that, its own state
/// decides whether authentication is required, even if that state may be outdated. It is longer
/// than an election. The limit is needed because a member that the others refuse never catches up.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);

/// Returns once the cluster requires authentication while this node accepts peers that have no
/// cluster key. The node must then exit, because a peer can do everything.
///
/// Only the peer port needs this check. The API starts to require credentials by itself when the
/// cluster does.
pub(super) async fn peer_port_exposed(Settings { node: config, http, .. }: &Settings, node: &Node) {
    if http.access.auth == AuthMode::Required {
        return std::future::pending().await;
    }
    let began = std::time::Instant::now();
    let mut has_warned = false;
    loop {
        let is_exposed = match &http.access.cluster_keys {
            None => true,
            // The key file may allow peers without a key, with the line `none`. That counts only
            // once the node has caught up, because its own state may date from before an admin
            // turned authentication off with `cluster reopen`.
            Some(keys) => {
                keys.get().accepts_plain()
                    && (node.waits_for().is_none() || began.elapsed() > CATCH_UP_WITHIN)
            }
        };
        if requires_auth(node) && config.peers.is_some() && is_exposed {
            return;
        }
        if requires_auth(node) && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("{}. {}", AccessSettings::OVERRIDDEN, AccessSettings::OVERRIDDEN_ADVICE);
        }
        // Keep checking, because both the cluster's state and the key file can change at any time.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn requires_auth(node: &Node) -> bool {
    node.catalog().get(leasehold_node::AUTH_REQUIRED_KEY).is_some()
}

/// If authentication is on and `--admin-credential-file` is not set, uses the file
/// `admin-credential` in the data directory instead. A missing file is created with a new secret.
pub(super) fn first_admin(Settings { node, http, .. }: &mut Settings) -> Result<(), String> {
    if http.access.auth == AuthMode::Off || http.access.admin.is_some() {
        return Ok(());
    }
    let path = node.dir.join("admin-credential");
    match file::create_private(&path, &secret::new_bearer()) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            return Err(file::wrong(&path, error));
        }
        _ => say(&format!("the secret of this node's admin is in {}", path.display())),
    }
    http.access.admin = Some(AdminCredential::follow(path)?);
    Ok(())
}
