//! What `serve` does for access: it makes the first admin, and never exposes the peer port.

use super::report::say;
use crate::settings::Settings;
use leasehold_access::{AccessSettings, AdminCredential};
use leasehold_node::Node;
use leasehold_util::{file, secret};
use leasehold_wire::api::AuthMode;
use std::time::Duration;

/// Longer than an election. A member whom the others refuse never catches up.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);

/// Ends if the cluster requires authentication, and this member takes peers without a key. Its API
/// follows the cluster by itself.
pub(super) async fn peer_port_exposed(Settings { node: config, http, .. }: &Settings, node: &Node) {
    if http.access.auth == AuthMode::Required {
        return std::future::pending().await;
    }
    let began = std::time::Instant::now();
    let mut has_warned = false;
    loop {
        let is_exposed = match &http.access.cluster_keys {
            None => true,
            // Until the node has caught up, its state may be from before the cluster was reopened.
            Some(keys) => {
                keys.get().accepts_plain()
                    && (node.waits_for().is_none() || began.elapsed() > CATCH_UP_WITHIN)
            }
        };
        if requires_auth(node) && config.peers.is_some() && is_exposed {
            return;
        }
        if requires_auth(node) && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("{}", AccessSettings::OVERRIDDEN);
        }
        // The key file is reloaded at about this pace.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn requires_auth(node: &Node) -> bool {
    node.catalog().get(leasehold_node::AUTH_REQUIRED_KEY).is_some()
}

/// Without a file of the operator's, the node keeps the secret of an admin in its directory.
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
