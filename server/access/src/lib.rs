//! Authentication and authorisation: who calls, and what that caller may do.
//!
//! [`Access`] takes plain values, such as a secret or a cookie, and returns a [`Caller`]. It knows
//! nothing of routes or requests.
//!
//! | module | holds |
//! | --- | --- |
//! | `caller`, `principals` | roles and scopes, and what they permit |
//! | `identify`, `validity` | who shows a credential, and whether it still holds |
//! | `credentials` | the replicated credentials, and the admin's file |
//! | `manage` | creating and revoking credentials, sign-outs, and requiring authentication |
//! | `jwt`, `tls`, `x509`, `browser` | JWTs, certificates, and the dashboard's sessions |
//! | `denials`, `concerns` | what operators are told |
//!
//! These rules hold across nodes:
//!
//! - The client's own node finds the credential, and forwards its id in the place of the role. The
//!   leader looks that id up again, so that a revocation holds at once for every change and every
//!   consistent read. For a claim rule, the leader takes the follower's word for the principal.
//! - Only the client's own node has seen its certificate or JWT. So that node ends a wait or a
//!   session when the CA or the signing key is withdrawn.
//! - That the cluster requires authentication is a key of the catalog, so snapshots and backups
//!   carry it. It outranks `--auth`.

mod browser;
mod caller;
mod concerns;
mod credentials;
mod denials;
mod identify;
mod jwt;
mod jwt_callers;
mod manage;
mod principals;
mod settings;
mod tls;
mod validity;
mod x509;

pub use browser::Browser;
pub use browser::provider::Oidc;
pub use browser::sso::Onward;
pub use caller::{Caller, Denied, Identity, Permission, quoted};
pub use credentials::AdminCredential;
pub use jwt::issuer::Issuer;
pub use manage::{Changed, StoredCredentials};
pub use settings::AccessSettings;
pub use tls::{Channel, Tls};

use browser::sso::Sso;
use credentials::Credentials;
use denials::known::Revoked;
use denials::{REASONS, visitors};
use jwt::key_set::KeySet;
use leasehold_node::{Node, Topic};
use leasehold_util::metrics::Maker;
use leasehold_util::secret;
use leasehold_wire::api::{self, AuthMode};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use prometheus::{IntCounterVec, IntGaugeVec, Registry};
use ring::hmac;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Instant;

/// The credentials and the settings of one node.
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct Access {
    settings: AccessSettings,
    node: Node,
    credentials: RwLock<Arc<Credentials>>,
    revoked: RwLock<Revoked>,
    /// When the node's state was last known to be current, in milliseconds after `started`.
    current_at: AtomicI64,
    started: Instant,
    /// The caller without a credential, where none is required.
    pub anonymous: Caller,
    key_sets: Vec<KeySet>,
    sso: Option<Sso>,
    own_cookie_key: hmac::Key,
    visitors: visitors::Visitors,
    openers: parking_lot::Mutex<principals::Openers>,
    next_sign_out: tokio::sync::Mutex<tokio::time::Instant>,
    denied: IntCounterVec,
    straggled: IntCounterVec,
    certificate_end: IntGaugeVec,
}

impl Access {
    /// Registers its metrics. Call [`Access::run`] to keep it up to date.
    pub fn new(
        node: Node,
        settings: &AccessSettings,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let make = Maker(registry);
        let denied = make.counters(
            "leasehold_access_denied_total",
            "Requests that got 401 or 403, and failed TLS handshakes.",
            &["reason"],
        )?;
        let straggled = make.counters(
            "leasehold_access_transitional_total",
            "Requests that only --auth transitional lets in, by what they lack: credential or \
             tls; on first use.",
            &["lacks"],
        )?;
        if settings.auth != AuthMode::Off || settings.tls.is_some() {
            REASONS.iter().for_each(|reason| drop(denied.with_label_values(&[reason])));
        }
        let open_keys =
            |issuer: &Issuer| KeySet::open(issuer.clone(), settings.data_dir.as_deref());
        Ok(Self {
            credentials: RwLock::default(),
            revoked: RwLock::default(),
            current_at: AtomicI64::new(i64::MIN / 2),
            started: Instant::now(),
            anonymous: Caller::anonymous(),
            key_sets: settings.issuers.iter().map(open_keys).collect(),
            sso: settings.oidc.clone().map(Sso::new),
            own_cookie_key: hmac::Key::new(hmac::HMAC_SHA256, &secret::random::<32>()),
            visitors: visitors::Visitors::new(node.id()),
            openers: Default::default(),
            next_sign_out: tokio::time::Instant::now().into(),
            certificate_end: make.gauges(
                "leasehold_tls_certificate_expiry_timestamp_seconds",
                "Earliest expiry in the API's certificate chain, if the node has one.",
                &[],
            )?,
            settings: settings.clone(),
            node,
            denied,
            straggled,
        })
    }

    /// Lets the other members read this node's denials and mode, and see how far its catalog is.
    pub fn report_to_members(self: &Arc<Self>) {
        let report = |topic, make: fn(&Self) -> serde_json::Result<Vec<u8>>| {
            let access = Arc::downgrade(self);
            self.node.report_with(topic, move |_| make(&*access.upgrade()?).ok());
        };
        report(Topic::Auth, |access| serde_json::to_vec(&access.as_member()));
        report(Topic::Access, |access| serde_json::to_vec(&access.visitors.report()));
        report(Topic::Catalog, |access| serde_json::to_vec(&access.credentials().version));
    }

    /// Follows the keys of the issuers, and records that the cluster requires authentication. It
    /// never returns.
    pub async fn run(&self) {
        let following = futures_util::future::join_all(self.key_sets.iter().map(KeySet::follow));
        tokio::join!(following, self.keep_on_record());
    }

    /// The mode in force. A cluster that requires authentication outranks the node's flag.
    pub fn mode(&self) -> AuthMode {
        let own = self.settings.auth;
        if own != AuthMode::Required && self.read_credentials().requires_auth {
            AuthMode::Required
        } else {
            own
        }
    }

    /// Whether strangers get in from other machines.
    pub(crate) fn allows_anonymous(&self) -> bool {
        self.settings.allows_anonymous && self.mode() != AuthMode::Required
    }

    /// The credentials that this node has applied.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.read_credentials())
    }

    fn read_credentials(&self) -> RwLockReadGuard<'_, Arc<Credentials>> {
        let version = self.node.catalog_version();
        let known = self.credentials.read();
        if known.version >= version {
            return known;
        }
        drop(known);
        let mut known = self.credentials.write();
        if known.version < version {
            let before = Arc::clone(&known);
            *known = Arc::new(Credentials::read(&self.node.catalog(), self.settings.jwt_issuer()));
            self.revoked.write().update(&before, &known);
        }
        RwLockWriteGuard::downgrade(known)
    }

    /// What a caller is told about itself.
    pub fn describe(&self, caller: &Caller) -> api::Caller {
        let scopes: Vec<_> = caller.scope.parts().map(str::to_owned).collect();
        let more = caller.read_scope.parts().map(str::to_owned).filter(|it| !scopes.contains(it));
        let mut shape = api::Caller::new(caller.principal.to_string(), caller.role, self.mode());
        shape.read_scopes = more.collect();
        shape.scopes = scopes;
        shape.credential = caller.credential().map(str::to_owned);
        shape.expires_at = caller.until_ms.map(api::Time);
        shape.open = self.allows_anonymous();
        shape.cluster_name.clone_from(&self.settings.cluster_name);
        if let Some((credential, _)) =
            self.credentials().by_id.get(caller.credential().unwrap_or_default())
        {
            shape.issuer.clone_from(&credential.issuer);
            shape.claims.clone_from(&credential.claims);
        }
        shape
    }

    fn as_member(&self) -> api::MemberAccess {
        let keys =
            self.settings.cluster_keys.as_ref().map(|keys| keys.get().fingerprints().to_vec());
        api::MemberAccess::new(self.node.id(), self.settings.auth, keys.unwrap_or_default())
    }
}
