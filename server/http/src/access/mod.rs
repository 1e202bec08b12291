//! Finds the caller of a request by what it shows: a bearer credential, a cookie or a certificate.
//!
//! | file | holds |
//! | --- | --- |
//! | `credentials` | the replicated credentials, and the admin's file |
//! | `tokens`, `claims` | the credential or the rule of a JSON web token |
//! | `jwt`, `jwk`, `key_set`, `issuer`, `fetch` | the check of a token, its keys, and where those come from |
//! | `session`, `cookie` | the dashboard's sessions |
//! | `sso`, `provider` | single sign-on with OIDC |
//! | `concerns` | what `attention` says |
//! | `visitors` | denials, and who still comes without a credential |
//! | `counts` | the statistics of a scope |
//!
//! The node of a client finds its credential. The leader looks that up again by its id, so that a
//! revocation holds at once for every change and every consistent read.

pub(crate) mod claims;
mod concerns;
mod cookie;
mod counts;
pub(crate) mod credentials;
mod fetch;
mod issuer;
mod jwk;
mod jwt;
mod key_set;
mod provider;
mod session;
mod settings;
pub(crate) mod sso;
mod tokens;
mod visitors;

pub use credentials::AdminCredential;
pub use issuer::Issuer;
pub use provider::Oidc;
pub use settings::AccessSettings;

use crate::caller::{Anchor, Basis, Caller, Denied, Identity, quoted, unauthenticated};
use crate::tls::{Channel, ClientCertificate, now_ms};
use crate::trace::TraceId;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, USER_AGENT};
use credentials::{Credentials, Proof};
use key_set::KeySet;
use leasehold_core::{Command, Principal};
use leasehold_node::{Failure, Node};
use leasehold_util::metrics::Maker;
use leasehold_util::secret;
use leasehold_wire::api::{self, AuthMode, Code, Problem, Time};
use parking_lot::RwLock;
use prometheus::{IntCounterVec, IntGaugeVec, Registry};
use ring::hmac;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The values of the label `reason`.
const REASONS: [&str; 11] = [
    "missing",
    "unknown",
    "expired",
    "jwt",
    "certificate",
    "session",
    "sso",
    "role",
    "scope",
    "other",
    "tls",
];
/// A node that is further behind may lack a new credential, so it calls none unknown.
const CURRENT_WITHIN: Duration = Duration::from_secs(5);
/// The denials of a source in a minute that are logged and answered at once.
const FREE_DENIALS: u64 = 20;
const GUESS_PAUSE: Duration = Duration::from_secs(1);
/// How soon a wait or a watch notices that a CA or a key is gone, or that its time is over.
const RECHECK_EVERY: Duration = Duration::from_secs(1);
/// What stands before the id of a credential where another node expects a role.
const BY_ID: &str = "credential:";
const BY_FILE: &str = "admin:";

pub(crate) struct Access {
    pub(crate) settings: AccessSettings,
    node: Node,
    credentials: RwLock<Arc<Credentials>>,
    /// When the node's state was last known to be current, in milliseconds after `started`.
    current_at: AtomicI64,
    started: Instant,
    has_level: AtomicBool,
    pub(crate) anonymous: Caller,
    key_sets: Vec<KeySet>,
    sso: Option<sso::Sso>,
    own_cookie_key: hmac::Key,
    visitors: visitors::Visitors,
    pub(crate) counts: counts::Counts,
    pub(crate) next_sign_out: tokio::sync::Mutex<tokio::time::Instant>,
    denied: IntCounterVec,
    straggled: IntCounterVec,
    certificate_end: IntGaugeVec,
}

impl Access {
    pub(crate) fn new(
        node: Node,
        settings: &AccessSettings,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let make = Maker(registry);
        let denied = make.counters(
            "leasehold_access_denied_total",
            "Requests that got 401 or 403, and failed TLS handshakes, by reason.",
            &["reason"],
        )?;
        let straggled = make.counters(
            "leasehold_access_transitional_total",
            "Requests that only --auth transitional lets in, by what they lack: credential or tls.",
            &["lacks"],
        )?;
        if settings.auth != AuthMode::Off || settings.tls.is_some() {
            REASONS.iter().for_each(|reason| drop(denied.with_label_values(&[reason])));
        }
        let open_keys =
            |issuer: &Issuer| KeySet::open(issuer.clone(), settings.data_dir.as_deref());
        Ok(Self {
            credentials: RwLock::default(),
            current_at: AtomicI64::new(i64::MIN / 2),
            started: Instant::now(),
            has_level: AtomicBool::new(false),
            anonymous: Caller::anonymous(),
            key_sets: settings.issuers.iter().map(open_keys).collect(),
            sso: settings.oidc.clone().map(sso::Sso::new),
            own_cookie_key: hmac::Key::new(hmac::HMAC_SHA256, &secret::random::<32>()),
            visitors: visitors::Visitors::new(node.id()),
            counts: counts::Counts::default(),
            next_sign_out: tokio::time::Instant::now().into(),
            certificate_end: make.gauges(
                "leasehold_tls_certificate_expiry_timestamp_seconds",
                "When the certificate of the API expires.",
                &[],
            )?,
            settings: settings.clone(),
            node,
            denied,
            straggled,
        })
    }

    /// Follows the keys of the issuers. It never returns.
    pub(crate) async fn run(&self) {
        futures_util::future::join_all(self.key_sets.iter().map(KeySet::follow)).await;
        std::future::pending().await
    }

    /// The mode in force. A closed cluster outranks the node's flag.
    pub(crate) fn mode(&self) -> AuthMode {
        let own = self.settings.auth;
        if own != AuthMode::Required && self.credentials().is_closed {
            AuthMode::Required
        } else {
            own
        }
    }

    /// Whether strangers get in from other machines.
    pub(crate) fn is_open(&self) -> bool {
        self.settings.is_open && self.mode() != AuthMode::Required
    }

    /// The credentials that this node has applied.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        let (version, known) = (self.node.catalog_version(), Arc::clone(&self.credentials.read()));
        if known.version >= version {
            return known;
        }
        let mut known = self.credentials.write();
        if known.version < version {
            *known = Arc::new(Credentials::read(&self.node.catalog(), self.settings.jwt_issuer()));
        }
        Arc::clone(&known)
    }

    /// The caller on a client's connection. Only a page takes a cookie.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        channel: &Channel,
        is_page: bool,
    ) -> Result<Caller, Denied> {
        let mode = self.mode();
        if mode == AuthMode::Off {
            return Ok(self.anonymous.clone());
        }
        if let Some(bearer) = bearer(headers) {
            // A client or a proxy may always have sent something, which the node has ignored.
            let is_ours =
                bearer.starts_with("lhs_") || bearer.starts_with("ey") && !self.key_sets.is_empty();
            let is_ignored = mode == AuthMode::Transitional && !is_ours;
            return self.by_bearer(bearer).or_else(|why| {
                if is_ignored && why.status == 401 { self.without_credential() } else { Err(why) }
            });
        }
        let session = is_page.then(|| self.session(headers)).flatten();
        match (session, &channel.certificate, &self.settings.tls) {
            (Some(Ok((_, caller))), ..) => Ok(caller),
            (_, Some(certificate), Some(tls)) => {
                certificate.check(tls)?;
                let caller = self.by_certificate(certificate)?.until(certificate.until_ms);
                Ok(Caller { anchor: Some(Anchor::Ca(certificate.anchor)), ..caller })
            }
            (Some(Err(why)), ..) if mode == AuthMode::Required => Err(why),
            _ => self.without_credential(),
        }
    }

    fn without_credential(&self) -> Result<Caller, Denied> {
        if self.mode() != AuthMode::Required {
            return Ok(self.anonymous.clone());
        }
        Err(unauthenticated(
            "missing",
            "this request needs a credential: send `Authorization: Bearer SECRET`, or pass \
             --credential-file on the command line",
        ))
    }

    pub(crate) fn by_bearer(&self, bearer: &str) -> Result<Caller, Denied> {
        // Hashes are compared, so the time that it takes says nothing of a secret.
        let hash = secret::sha256(bearer.as_bytes());
        if let Some(caller) = self.credentials().by_proof.get(&Proof::Secret(hash)) {
            return Ok(caller.clone());
        }
        if let Some(admin) =
            self.settings.admin.as_ref().map(|it| it.get()).filter(|it| it.sha256 == hash)
        {
            return Ok(admin.caller.clone());
        }
        if bearer.starts_with("ey") && bearer.matches('.').count() == 2 {
            return self.by_token(bearer, hash);
        }
        if bearer.starts_with("cred-") {
            return Err(unauthenticated(
                "unknown",
                "the id of a credential was sent instead of its secret: send its secret",
            ));
        }
        let mut detail =
            "no credential has this secret: it is mistyped, revoked or from another cluster"
                .to_owned();
        if self.settings.admin.is_none() {
            detail += ". The first admin's secret works only at a node with --auth required";
        }
        Err(self.unknown(detail))
    }

    fn by_certificate(&self, certificate: &ClientCertificate) -> Result<Caller, Denied> {
        self.credentials().of_certificate(certificate).cloned().ok_or_else(|| {
            let cure = "make one with `leasehold credential create --certificate-name`";
            self.unknown(format!(
                "no credential is for {} (from the client certificate): {cure}",
                quoted(&certificate.names.join(", "))
            ))
        })
    }

    /// A rule stands for many, so it needs the principal that the token gave.
    fn by_id(&self, id: &str, principal: Option<&Principal>) -> Result<Caller, Denied> {
        let found = match self.credentials().by_id.get(id) {
            Some((credential, caller)) if credential.claims.is_empty() => Some(caller.clone()),
            Some((_, rule)) => principal.map(|principal| rule.named(principal.clone())),
            None => {
                let admin = self.settings.admin.as_ref().map(|admin| admin.get().caller.clone());
                admin.filter(|admin| admin.credential() == Some(id))
            }
        };
        found.ok_or_else(|| self.unknown(format!("the credential {id} is revoked")))
    }

    fn unknown(&self, detail: impl Into<String>) -> Denied {
        if self.is_current(CURRENT_WITHIN) { unauthenticated("unknown", detail) } else { cut_off() }
    }

    /// The caller of a forwarded request. A node that checks no credentials calls every caller an
    /// anonymous admin, so this node's own mode decides on those.
    pub(crate) fn of_peer(&self, principal: &str, role: &str) -> Option<Result<Caller, Denied>> {
        let principal = Principal::parse(principal).ok()?;
        if let Some(id) = role.strip_prefix(BY_ID) {
            return Some(self.by_id(id, Some(&principal)));
        }
        if let Some(id) = role.strip_prefix(BY_FILE) {
            return Some(Ok(Identity::new(principal, Basis::File(id.to_owned())).into()));
        }
        let role = role.parse().ok()?;
        let allowed =
            if principal.is_anonymous() { self.without_credential().map(drop) } else { Ok(()) };
        Some(allowed.map(|()| Identity { role, ..Identity::new(principal, Basis::Trust) }.into()))
    }

    /// What [`Access::of_peer`] takes as the role.
    pub(crate) fn role_for_peer(caller: &Caller) -> String {
        match &caller.basis {
            Basis::Stored(id) => format!("{BY_ID}{id}"),
            // The leader may have another file.
            Basis::File(id) => format!("{BY_FILE}{id}"),
            _ => caller.role.to_string(),
        }
    }

    /// Whether a caller that was identified may be believed now. With `may_be_stale`, the last known
    /// credentials count however long the node has been cut off.
    pub(crate) fn check_valid(&self, caller: &Caller, may_be_stale: bool) -> Result<(), Denied> {
        self.check_proof(caller)?;
        let is_stale = || !may_be_stale && !self.is_current(self.settings.staleness_max);
        if matches!(caller.basis, Basis::Stored(_)) && is_stale() { Err(cut_off()) } else { Ok(()) }
    }

    fn check_proof(&self, caller: &Caller) -> Result<(), Denied> {
        if let Some(end) = caller.until_ms.filter(|end| *end <= now_ms()) {
            let detail =
                format!("the credential, or its JWT or certificate, expired at {}", Time(end));
            return Err(unauthenticated("expired", detail));
        }
        caller.anchor.map_or(Ok(()), |anchor| self.check_anchor(&anchor))
    }

    fn check_anchor(&self, anchor: &Anchor) -> Result<(), Denied> {
        match anchor {
            Anchor::Ca(ca)
                if !self.settings.tls.as_ref().is_some_and(|tls| tls.get().trusts(ca)) =>
            {
                Err(unauthenticated(
                    "certificate",
                    "the CA of the client certificate is no longer in --tls-client-ca",
                ))
            }
            Anchor::Key(key) if !self.key_sets.iter().any(|set| set.has(key)) => {
                Err(unauthenticated(
                    "jwt",
                    "the key that signed the JWT is no longer in the issuer's JWKS",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Members of an earlier release would refuse what a principal does with an anonymous grant.
    pub(crate) fn check_level(&self) -> Result<(), Failure> {
        if !self.has_level.load(Relaxed) {
            self.node.check_level(Command::FOURTH)?;
            self.has_level.store(true, Relaxed);
        }
        Ok(())
    }

    /// Asks the node only when the last answer is too old.
    fn is_current(&self, within: Duration) -> bool {
        let now = self.started.elapsed().as_millis() as i64;
        let is_current =
            || now - self.current_at.load(Relaxed) <= within.as_millis().min(1 << 50) as i64;
        if !is_current()
            && let Some(age) = self.node.age()
        {
            self.current_at.fetch_max(now - age.as_millis() as i64, Relaxed);
        }
        is_current()
    }

    /// Ends when the caller's credential no longer holds, or is replaced by one that does not `permit`.
    pub(crate) async fn ended(
        self: Arc<Self>,
        caller: Caller,
        permit: impl Fn(&Caller) -> Result<(), Denied>,
    ) -> Denied {
        let Some(id) = caller.credential() else { return std::future::pending().await };
        let check = || {
            let now = self.by_id(id, Some(&caller.principal))?;
            self.check_proof(&caller)?;
            self.check_valid(&now, false)?;
            if now.principal != caller.principal {
                return Err(unauthenticated(
                    "unknown",
                    format!(
                        "the credential {id} was changed to another principal while the request \
                         was open"
                    ),
                ));
            }
            permit(&now)
        };
        loop {
            let seen = self.node.catalog_version();
            if let Err(why) = check() {
                return why;
            }
            tokio::select! {
                Some(_) = self.node.catalog_changed(seen) => {}
                () = tokio::time::sleep(RECHECK_EVERY) => {}
            }
        }
    }

    /// Ends when this node no longer trusts a CA or a key.
    pub(crate) async fn withdrawn(&self, anchor: Anchor) -> Denied {
        loop {
            tokio::time::sleep(RECHECK_EVERY).await;
            if let Err(why) = self.check_anchor(&anchor) {
                return why;
            }
        }
    }

    /// Counts a denial. Returns how long its answer must wait, so that guessing is slow.
    pub(crate) fn denied(
        &self,
        source: Option<IpAddr>,
        reason: &str,
        detail: &str,
        trace: Option<TraceId>,
    ) -> Option<Duration> {
        let reason = REASONS.into_iter().find(|known| *known == reason).unwrap_or("other");
        self.denied.with_label_values(&[reason]).inc();
        let count = self.visitors.denied(source, reason, detail);
        if count <= FREE_DENIALS {
            let (source, trace) =
                (source.map(tracing::field::display), trace.map(tracing::field::display));
            tracing::info!(trace, source, reason, detail, count, "access denied");
        }
        (count > FREE_DENIALS && matches!(reason, "unknown" | "jwt")).then_some(GUESS_PAUSE)
    }

    /// Refuses a request without TLS where that is required, and notes what only the transitional
    /// mode lets in.
    pub(crate) fn check_channel(
        &self,
        channel: &Channel,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Result<(), Denied> {
        let (anonymous, plain) =
            (caller.principal.is_anonymous(), !channel.is_tls && self.settings.tls.is_some());
        if self.mode() != AuthMode::Transitional {
            let detail = "this port requires TLS: write https:// instead of http://";
            let problem = || Problem::new(403, Code::Forbidden, detail).with_reason("tls");
            return if plain { Err(Box::new(problem())) } else { Ok(()) };
        }
        if anonymous || plain {
            let user_agent =
                headers.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
            self.visitors.straggled(caller.address(), anonymous, plain, user_agent);
            self.straggled.with_label_values(&["credential"]).inc_by(anonymous.into());
            self.straggled.with_label_values(&["tls"]).inc_by(plain.into());
        }
        Ok(())
    }

    pub(crate) fn report(&self) -> api::Access {
        self.visitors.report()
    }

    pub(crate) fn as_member(&self) -> api::MemberAccess {
        let keys =
            self.settings.cluster_keys.as_ref().map(|keys| keys.get().fingerprints().to_vec());
        api::MemberAccess::new(self.node.id(), self.settings.auth, keys.unwrap_or_default())
    }
}

/// Another scheme may be for a proxy in front of the node.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, rest) =
        headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| str::from_utf8(rest).unwrap_or_default().trim())
}

fn cut_off() -> Denied {
    let detail = "this node has no contact with a leader, so it cannot tell whether the \
        credential is still valid; the credential in --admin-credential-file works without a \
        leader";
    let problem = Problem::new(503, Code::NoLeader, detail);
    Box::new(problem.with_reason("credentials").with_retry_after_ms(250))
}
