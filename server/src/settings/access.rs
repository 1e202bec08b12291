//! Reads the files of credentials, keys and certificates, and refuses what would leave a door open.

use super::resolve::{Reader, Settings};
use leasehold_access::{AdminCredential, Tls};
use leasehold_node::ClusterKeys;
use leasehold_wire::api::AuthMode;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Each setting, and the one without which it has no effect.
const NEEDS: [(&str, &str); 10] = [
    ("ca_file", "fence_url"),
    ("oidc_client_id", "oidc_issuer"),
    ("oidc_client_secret_file", "oidc_issuer"),
    ("oidc_redirect_url", "oidc_issuer"),
    ("oidc_ca_file", "oidc_issuer"),
    ("tls_key", "tls_cert"),
    ("tls_client_ca", "tls_cert"),
    ("jwt_keys", "jwt_issuer"),
    ("jwt_ca_file", "jwt_issuer"),
    ("jwt_bearer_file", "jwt_issuer"),
];
/// These have no effect while authentication is off.
const NEED_AUTH: [&str; 5] =
    ["admin_credential_file", "tls_client_ca", "jwt_issuer", "jwt_issuers_file", "oidc_issuer"];

impl Reader<'_> {
    pub(super) fn access(&mut self, Settings { node, http, .. }: &mut Settings) {
        let (access, word) = (&mut http.access, self.text("auth"));
        let auth = word
            .parse()
            .map_err(|_| format!("{word:?} is not one of {}", AuthMode::WORDS.join(", ")));
        let auth = self.check("auth", auth);
        access.auth = auth.unwrap_or_default();
        for (name, needed) in NEEDS {
            if self.optional(name).is_some() && self.optional(needed).is_none() {
                self.wrong(name, &format!("this setting requires {needed}, which is not set"));
            }
        }
        for name in NEED_AUTH {
            if auth == Some(AuthMode::Off) && self.optional(name).is_some() {
                let what = "this setting has no effect without --auth required: add that flag";
                self.wrong(name, what);
            }
        }
        let is_required = access.auth == AuthMode::Required;
        access.cluster_name = self.optional("cluster_name");
        access.admin = self.file("admin_credential_file", AdminCredential::follow);
        access.cluster_keys =
            self.file("cluster_key_file", |path| ClusterKeys::follow(&path, !is_required));
        node.keys.clone_from(&access.cluster_keys);
        let (key, client_ca) = (self.path("tls_key"), self.path("tls_client_ca"));
        access.tls =
            self.file("tls_cert", |path| Tls::follow(path.clone(), key.unwrap_or(path), client_ca));
        self.issuers(access);
        access.data_dir = Some(node.dir.clone());

        let has_keys = self.optional("cluster_key_file").is_some();
        if is_required && node.peers.is_some() && !has_keys {
            let what = "authentication is required, but without a cluster key peer traffic would \
                        still be unauthenticated: give each node the same --cluster-key-file; \
                        `leasehold generate cluster-key` makes one";
            self.wrong("auth", what);
        }
        if !has_keys && let Some(address) = node.join.iter().find(|item| !item.contains("://")) {
            let other = if node.has_auto_id() {
                "`leasehold generate cluster-key` makes one"
            } else {
                "without a cluster key, reach a member's API instead: give a URL like \
                 http://10.0.0.1:7070"
            };
            let what = format!("the peer address {address} needs --cluster-key-file; {other}");
            self.wrong("join", &what);
        }
        let peers_at = node
            .peers
            .as_ref()
            .filter(|_| access.cluster_keys.as_ref().is_none_or(|keys| keys.get().accepts_plain()))
            .map(|peers| peers.listen.replace("localhost:", "127.0.0.1:").parse().ok());
        let mut addresses = http.listen.iter().copied().map(Some).chain(peers_at);
        access.allows_anonymous = !is_required && addresses.any(|at| !at.is_some_and(is_local));
    }

    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        self.optional(name).map(PathBuf::from)
    }

    pub(super) fn file<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(PathBuf) -> Result<T, String>,
    ) -> Option<T> {
        let read = read(self.path(name)?);
        self.check(name, read)
    }

    pub(super) fn check<T>(&mut self, name: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|why| self.wrong(name, &why)).ok()
    }
}

/// Whether only this machine reaches an address.
pub(crate) fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}
