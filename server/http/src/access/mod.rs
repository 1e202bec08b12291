//! Finds the caller of a request by what it shows: a bearer credential, a cookie or a certificate.
//!
//! | file | holds |
//! | --- | --- |
//! | `credentials` | the replicated credentials, and the admin's file |
//! | `jwt`, `jwk`, `issuer` | JSON web tokens, their keys, and where those come from |
//! | `session` | the dashboard's cookies |
//! | `visitors` | denials, and who still comes without a credential |
//! | `counts` | the statistics of a scope |
//!
//! The node of a client finds its credential. The leader looks that up again by its id, so that a
//! revocation holds at once for every change and every consistent read.

mod counts;
pub(crate) mod credentials;
mod issuer;
mod jwk;
mod jwt;
mod session;
mod settings;
mod visitors;

pub use credentials::AdminCredential;
pub use issuer::Issuer;
pub use settings::AccessSettings;

use crate::caller::{Basis, Caller, Denied, Identity, quoted, unauthenticated};
use crate::tls::{Channel, now_ms};
use crate::trace::TraceId;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderValue, USER_AGENT};
use credentials::{Credentials, Proof};
use leasehold_core::{Command, Principal};
use leasehold_node::{Failure, Node};
use leasehold_util::metrics::Maker;
use leasehold_util::secret;
use leasehold_wire::{
    self as wire, AuthMode, Code, Concern, CredentialKind, Problem, Severity, Time,
};
use parking_lot::RwLock;
use prometheus::{IntCounterVec, IntGaugeVec, Registry};
use ring::hmac;
use session::Session;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The values of the label `reason`.
const REASONS: [&str; 10] = [
    "missing",
    "unknown",
    "expired",
    "jwt",
    "certificate",
    "session",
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
    tokens: Option<jwt::Tokens>,
    own_cookie_key: [hmac::Key; 1],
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
        Ok(Self {
            credentials: RwLock::default(),
            current_at: AtomicI64::new(i64::MIN / 2),
            started: Instant::now(),
            has_level: AtomicBool::new(false),
            anonymous: Caller::anonymous(),
            tokens: settings.issuer.clone().map(jwt::Tokens::new),
            own_cookie_key: [hmac::Key::new(hmac::HMAC_SHA256, &secret::random::<32>())],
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

    /// Follows the keys of the issuer. It never returns.
    pub(crate) async fn run(&self) {
        match &self.tokens {
            Some(tokens) => tokens.follow().await,
            None => std::future::pending().await,
        }
    }

    /// The credentials that this node has applied.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        let (version, known) = (self.node.catalog_version(), Arc::clone(&self.credentials.read()));
        if known.version >= version {
            return known;
        }
        let mut known = self.credentials.write();
        if known.version < version {
            *known = Arc::new(Credentials::read(&self.node.catalog()));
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
        if self.settings.auth == AuthMode::Off {
            return Ok(self.anonymous.clone());
        }
        if let Some(bearer) = bearer(headers) {
            // A client or a proxy may always have sent something, which the node has ignored.
            let is_ours =
                bearer.starts_with("lhs_") || bearer.starts_with("ey") && self.tokens.is_some();
            let is_ignored = self.settings.auth == AuthMode::Transitional && !is_ours;
            return self.by_bearer(bearer).or_else(|why| {
                if is_ignored && why.status == 401 { self.without_credential() } else { Err(why) }
            });
        }
        let session = is_page.then(|| self.session(headers)).flatten();
        match (session, &channel.certificate, &self.settings.tls) {
            (Some(Ok((_, caller))), ..) => Ok(caller),
            (_, Some(certificate), Some(tls)) => {
                certificate.check(tls)?;
                Ok(self
                    .by_subject(CredentialKind::Certificate, &certificate.names)?
                    .until(certificate.until_ms))
            }
            (Some(Err(why)), ..) if self.settings.auth == AuthMode::Required => Err(why),
            _ => self.without_credential(),
        }
    }

    fn without_credential(&self) -> Result<Caller, Denied> {
        if self.settings.auth != AuthMode::Required {
            return Ok(self.anonymous.clone());
        }
        Err(unauthenticated(
            "missing",
            "this needs a credential: send `Authorization: Bearer SECRET`, or give a command --credential-file",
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
        match (&self.tokens, bearer.starts_with("ey") && bearer.matches('.').count() == 2) {
            (Some(tokens), true) => {
                let jwt::Claims { sub, exp } = tokens.verify(bearer, hash)?;
                Ok(self.by_subject(CredentialKind::Jwt, &[sub])?.until((exp * 1e3) as u64))
            }
            (None, true) => Err(unauthenticated(
                "jwt",
                "this is a JSON web token, and the node has no --jwt-issuer",
            )),
            _ if bearer.starts_with("cred-") => {
                Err(unauthenticated("unknown", "this is the id of a credential: send its secret"))
            }
            _ => Err(self.unknown(
                "no credential has this secret: it is mistyped, revoked or of another cluster",
            )),
        }
    }

    fn by_subject(&self, kind: CredentialKind, names: &[String]) -> Result<Caller, Denied> {
        let all = self.credentials();
        let found =
            names.iter().find_map(|name| all.by_proof.get(&Proof::Subject(kind, name.clone())));
        found.cloned().ok_or_else(|| {
            let flag =
                if kind == CredentialKind::Jwt { "--jwt-subject" } else { "--certificate-name" };
            let names = quoted(&names.join(", "));
            self.unknown(format!(
                "no credential is for {names}: make one with `leasehold credential create {flag}`"
            ))
        })
    }

    fn by_id(&self, id: &str) -> Result<Caller, Denied> {
        let admin = self.settings.admin.as_ref().map(|admin| admin.get().caller.clone());
        let stored = self.credentials().by_id.get(id).map(|(_, caller)| caller.clone());
        let found = stored.or(admin.filter(|admin| admin.credential() == Some(id)));
        found.ok_or_else(|| self.unknown(format!("the credential {id} is revoked")))
    }

    fn unknown(&self, detail: impl Into<String>) -> Denied {
        if self.is_current(CURRENT_WITHIN) { unauthenticated("unknown", detail) } else { cut_off() }
    }

    /// The caller of a forwarded request. A node that checks no credentials calls every caller an
    /// anonymous admin, so this node's own mode decides on those.
    pub(crate) fn of_peer(&self, principal: &str, role: &str) -> Option<Result<Caller, Denied>> {
        if let Some(id) = role.strip_prefix(BY_ID) {
            return Some(self.by_id(id));
        }
        let principal = Principal::parse(principal).ok()?;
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

    /// Whether a caller that was identified may be believed now. Metrics are served to the last
    /// known credentials: they are needed most when the node is cut off.
    pub(crate) fn check_valid(&self, caller: &Caller, is_ops: bool) -> Result<(), Denied> {
        if let Some(end) = caller.until_ms.filter(|end| *end <= now_ms()) {
            return Err(unauthenticated(
                "expired",
                format!("the credential or its proof expired at {}", Time(end)),
            ));
        }
        let is_stale = || !is_ops && !self.is_current(self.settings.staleness_max);
        if matches!(caller.basis, Basis::Stored(_)) && is_stale() { Err(cut_off()) } else { Ok(()) }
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

    /// Ends when the caller's credential no longer holds.
    pub(crate) async fn ended(self: Arc<Self>, caller: Caller) -> Denied {
        let Some(id) = caller.credential() else { return std::future::pending().await };
        loop {
            let seen = self.node.catalog_version();
            let found =
                self.by_id(id).map(|found| found.until(caller.until_ms.unwrap_or(u64::MAX)));
            if let Err(why) = found.and_then(|found| self.check_valid(&found, false)) {
                return why;
            }
            tokio::select! {
                Some(_) = self.node.catalog_changed(seen) => {}
                () = tokio::time::sleep(Duration::from_secs(1)) => {}
            }
        }
    }

    fn with_cookie_keys<T>(&self, work: impl FnOnce(&str, &[hmac::Key]) -> T) -> T {
        let shared = self.settings.cluster_keys.as_ref().map(|keys| keys.get());
        let keys = shared.as_ref().map_or(&self.own_cookie_key[..], |keys| keys.cookie_keys());
        work(&session::cookie_name(self.node.cluster()), keys)
    }

    /// `None` if there is no cookie.
    fn session(&self, headers: &HeaderMap) -> Option<Result<(Session, Caller), Denied>> {
        let read = self.with_cookie_keys(|name, keys| {
            Some(Session::read(name, session::find(headers, name)?, keys))
        })?;
        let (now, idle_ms) = (now_ms(), self.settings.session_idle.as_millis() as u64);
        let live = read.filter(|it| {
            now < it.until_ms.min(it.used_ms.saturating_add(idle_ms))
                && it.sign_outs >= self.credentials().sign_outs(&it.credential)
        });
        let live =
            live.ok_or_else(|| unauthenticated("session", "the session has ended: sign in again"));
        Some(live.and_then(|it| Ok((it.clone(), self.by_id(&it.credential)?.until(it.until_ms)))))
    }

    /// The `Set-Cookie` of a new session.
    pub(crate) fn begin_session(&self, caller: &Caller, id: &str, is_secure: bool) -> HeaderValue {
        let (used_ms, sign_outs) = (now_ms(), self.credentials().sign_outs(id));
        let until_ms = used_ms.saturating_add(self.settings.session_max.as_millis() as u64);
        let until_ms = until_ms.min(caller.until_ms.unwrap_or(u64::MAX));
        let session =
            Session { credential: id.to_owned(), sign_outs, used_ms, until_ms, is_secure };
        self.with_cookie_keys(|name, keys| session.write(name, &keys[0]))
    }

    /// The `Set-Cookie` that starts the idle time of a live session anew.
    pub(crate) fn use_session(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let session = Session { used_ms: now_ms(), ..self.session(headers)?.ok()?.0 };
        Some(self.with_cookie_keys(|name, keys| session.write(name, &keys[0])))
    }

    pub(crate) fn drop_cookie(&self) -> HeaderValue {
        self.with_cookie_keys(|name, _| session::set_cookie(name, "", "; Max-Age=0"))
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
        if self.settings.auth != AuthMode::Transitional {
            let detail = "this port speaks TLS: write https:// instead of http://";
            let problem = || Problem {
                reason: Some("tls".into()),
                ..Problem::new(403, Code::Forbidden, detail)
            };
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

    pub(crate) fn report(&self) -> wire::Access {
        self.visitors.report()
    }

    /// Also updates the gauge of the certificate.
    pub(crate) fn concerns(&self) -> Vec<Concern<'static>> {
        let AccessSettings { is_open, tls, admin, cluster_keys, .. } = &self.settings;
        let warning = |code: &'static str, message: String| {
            Concern::new(Severity::Warning, code, message, 1, 0)
        };
        let files = [
            tls.as_ref().and_then(|it| it.failure()),
            admin.as_ref().and_then(|it| it.failure()),
            cluster_keys.as_ref().and_then(|it| it.failure()),
        ];
        let reloads = files.into_iter().flatten().map(|why| {
            warning(
                "reload_failed",
                format!("A changed file is not used, and the next start would fail. {why}."),
            )
        });
        let issuer = self.tokens.as_ref().and_then(jwt::Tokens::failure).map(|why| {
            warning("issuer_unreachable", format!("The keys of the JWT issuer cannot be fetched; the last ones stay in use. {why}."))
        });
        let open = is_open.then(|| warning("node_open", format!("{}.", AccessSettings::OPEN)));
        let tls = tls.as_ref().map(|tls| tls.get());
        if let Some(tls) = &tls {
            self.certificate_end
                .with_label_values::<&str>(&[])
                .set((tls.validity.end / 1_000) as i64);
        }
        reloads.chain(issuer).chain(open).chain(tls.and_then(|tls| tls.concern())).collect()
    }
}

/// Another scheme may be for a proxy in front of the node.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, rest) =
        headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| str::from_utf8(rest).unwrap_or_default().trim())
}

fn cut_off() -> Denied {
    let detail = "this node has no contact with a leader, so it cannot tell whether the credential \
                  holds; that of --admin-credential-file works without one";
    let problem = Problem::new(503, Code::NoLeader, detail);
    Box::new(Problem { reason: Some("credentials".into()), retry_after_ms: Some(250), ..problem })
}
