//! The sessions of the dashboard.
//!
//! Nodes store no sessions. A signed cookie contains the whole session, so every node with the
//! cluster key can resume it. The cookie names the credential but not its role or scope. Those are
//! looked up for each request, so a revocation or a change of the credential also applies to its
//! sessions.

use super::Browser;
use super::cookie::Cookie;
use crate::Access;
use crate::caller::{Anchor, Caller, Denied, unauthenticated};
use crate::tls::now_ms;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use leasehold_core::Principal;
use leasehold_util::secret;
use leasehold_wire::api::CredentialKind;

/// The contents of a session cookie. Times are Unix milliseconds.
pub(crate) struct Session {
    /// The id of the credential with which the person has signed in.
    credential: String,
    /// The replicated state has a number for each caller, which every sign-out raises. This is its
    /// value when the session began, so the session ends once the replicated number is higher.
    sign_outs: u64,
    /// When the session was last used. The idle timeout counts from then.
    used_ms: u64,
    /// When the session ends even if it is in use.
    until_ms: u64,
    /// Whether the browser uses HTTPS, so that the cookie gets the attribute `Secure`.
    is_secure: bool,
    /// The CA or the JWT signing key that vouched for the person. Withdrawing it ends the session.
    anchor: Option<Anchor>,
    principal: Principal,
}

impl Access {
    /// The dashboard's cookie whose name ends in `suffix`. The session cookie has no suffix.
    pub(crate) fn cookie(&self, suffix: &str) -> Cookie<'_> {
        let shared = self.settings.cluster_keys.as_ref().map(|keys| keys.get());
        Cookie::new(self.node.cluster(), suffix, shared, &self.own_cookie_key)
    }

    /// Resumes the session in the browser's cookie. Returns `None` if there is no such cookie, and
    /// an error if the cookie is invalid or the session has ended.
    pub(crate) fn session(&self, browser: &Browser) -> Option<Result<(Session, Caller), Denied>> {
        let cookie = self.cookie("");
        let session =
            cookie.verify(cookie.find(browser)?).and_then(Session::read).ok_or_else(ended);
        Some(session.and_then(|session| self.resume(&session).map(|caller| (session, caller))))
    }

    /// Checks that the session has not timed out or been signed out, and looks up its caller.
    fn resume(&self, session: &Session) -> Result<Caller, Denied> {
        let idle_ms = self.settings.session_idle.as_millis() as u64;
        if now_ms() >= session.until_ms.min(session.used_ms.saturating_add(idle_ms)) {
            return Err(ended());
        }
        let caller = self.by_id(&session.credential, &session.principal)?;
        let all = self.credentials();
        if session.sign_outs < all.sign_outs(&caller) {
            return Err(ended());
        }
        match (all.by_id.get(&session.credential), session.anchor) {
            // A session for a certificate or a JWT must name its CA or signing key. Otherwise it
            // could not be ended by withdrawing that CA or key.
            (Some((credential, _)), None) if credential.kind != CredentialKind::Secret => {
                return Err(ended());
            }
            (Some((credential, _)), Some(Anchor::Key(key))) => {
                // The node that began the session may have fetched a new signing key that this node
                // lacks so far. So answer 503 until this node has fetched the keys again, instead
                // of ending the session.
                let issuer = credential.issuer.as_ref();
                let set = self.key_sets.iter().find(|set| Some(&set.issuer.url) == issuer);
                if let Some(set) = set.filter(|set| !set.has(&key)) {
                    set.confirm_missing(&set.keys(), key)?;
                }
            }
            _ => {}
        }
        Ok(Caller { anchor: session.anchor, ..caller.until(session.until_ms) })
    }

    /// Begins a session, and returns its `Set-Cookie` value. Fails if the caller has no credential.
    pub fn sign_in(&self, caller: &Caller, browser: &Browser) -> Result<String, Denied> {
        self.own_credential(caller)?;
        Ok(self.begin_session(caller, self.is_https(browser)))
    }

    /// Returns the `Set-Cookie` value of a new session, which does not outlast the caller's
    /// credential, JWT or certificate.
    pub(crate) fn begin_session(&self, caller: &Caller, is_secure: bool) -> String {
        let used_ms = now_ms();
        let until_ms = used_ms.saturating_add(self.settings.session_max.as_millis() as u64);
        let session = Session {
            credential: caller.credential().unwrap_or_default().to_owned(),
            sign_outs: self.credentials().sign_outs(caller),
            used_ms,
            until_ms: until_ms.min(caller.until_ms.unwrap_or(u64::MAX)),
            is_secure,
            anchor: caller.anchor,
            principal: caller.principal.clone(),
        };
        self.cookie("").set(&session.write(), is_secure)
    }

    /// Returns a `Set-Cookie` value that restarts the idle timeout, or `None` if the browser has no
    /// live session.
    pub fn use_session(&self, browser: &Browser) -> Option<String> {
        let session = Session { used_ms: now_ms(), ..self.session(browser)?.ok()?.0 };
        Some(self.cookie("").set(&session.write(), session.is_secure))
    }

    /// The `Set-Cookie` that removes the session from a browser.
    pub fn drop_cookie(&self) -> String {
        self.cookie("").remove()
    }

    /// Whether the browser uses HTTPS. A proxy's header takes precedence over this node's settings,
    /// because the proxy may terminate TLS.
    pub(crate) fn is_https(&self, browser: &Browser) -> bool {
        browser.is_https_by_proxy.unwrap_or(self.settings.tls.is_some())
    }
}

fn ended() -> Denied {
    unauthenticated("session", "the dashboard session has ended: sign in again")
}

impl Session {
    /// Joins the fields with dots. The principal is encoded in Base64, because it may contain dots
    /// and characters that a cookie cannot hold.
    fn write(&self) -> String {
        let Self { credential, sign_outs, used_ms, until_ms, is_secure, .. } = self;
        let anchor = match &self.anchor {
            Some(Anchor::Ca(hash)) => format!("ca-{}", secret::to_hex(hash)),
            Some(Anchor::Key(hash)) => format!("key-{}", secret::to_hex(hash)),
            None => String::new(),
        };
        let principal = BASE64.encode(self.principal.as_str());
        format!("{credential}.{sign_outs}.{used_ms}.{until_ms}.{is_secure}.{anchor}.{principal}")
    }

    fn read(text: &str) -> Option<Self> {
        let read_principal =
            |text| Principal::parse(str::from_utf8(&BASE64.decode(text).ok()?).ok()?).ok();
        let mut fields = text.split('.');
        Some(Self {
            credential: fields.next()?.to_owned(),
            sign_outs: fields.next()?.parse().ok()?,
            used_ms: fields.next()?.parse().ok()?,
            until_ms: fields.next()?.parse().ok()?,
            is_secure: fields.next()?.parse().ok()?,
            anchor: match fields.next()?.split_once('-') {
                Some(("ca", hash)) => Some(Anchor::Ca(secret::from_hex(hash)?)),
                Some((_, hash)) => Some(Anchor::Key(secret::from_hex(hash)?)),
                None => None,
            },
            principal: read_principal(fields.next()?)?,
        })
    }
}
