//! Finds the caller by what it shows: a bearer credential, a cookie, a certificate, or the word of
//! another node.

use crate::Access;
use crate::browser::Browser;
use crate::caller::{Anchor, Basis, Caller, Denied, Identity, quoted, unauthenticated};
use crate::credentials::Proof;
use crate::tls::{Channel, ClientCertificate};
use crate::validity::cut_off;
use leasehold_core::Principal;
use leasehold_util::secret;
use leasehold_wire::api::AuthMode;
use std::time::Duration;

/// A node that is further behind may lack a new credential, so it calls none unknown.
const CURRENT_WITHIN: Duration = Duration::from_secs(5);
/// What stands before the id of a credential where another node expects a role.
const BY_ID: &str = "credential:";
const BY_FILE: &str = "admin:";

impl Access {
    /// The caller on a client's connection. Only a page takes a cookie, so only it has a `browser`.
    pub fn identify(
        &self,
        bearer: Option<&str>,
        browser: Option<&Browser>,
        channel: &Channel,
    ) -> Result<Caller, Denied> {
        let mode = self.mode();
        if mode == AuthMode::Off {
            return Ok(self.anonymous.clone());
        }
        if let Some(bearer) = bearer {
            // A client or a proxy may always have sent something, which the node has ignored.
            let is_ours =
                bearer.starts_with("lhs_") || bearer.starts_with("ey") && !self.key_sets.is_empty();
            let is_ignored = mode == AuthMode::Transitional && !is_ours;
            return self.by_bearer(bearer).or_else(|why| {
                if is_ignored && why.status == 401 { self.without_credential() } else { Err(why) }
            });
        }
        let session = browser.and_then(|browser| self.session(browser));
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

    /// The caller that has this secret or JWT.
    pub fn by_bearer(&self, bearer: &str) -> Result<Caller, Denied> {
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
            return self.by_jwt(bearer, hash);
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

    /// A rule stands for many, so it needs the principal that the JWT gave.
    pub(crate) fn by_id(&self, id: &str, principal: &Principal) -> Result<Caller, Denied> {
        let found = match self.credentials().by_id.get(id) {
            Some((credential, caller)) if credential.claims.is_empty() => Some(caller.clone()),
            Some((_, rule)) => Some(rule.named(principal.clone())),
            None => {
                let admin = self.settings.admin.as_ref().map(|admin| admin.get().caller.clone());
                admin.filter(|admin| admin.credential() == Some(id))
            }
        };
        found.ok_or_else(|| self.unknown(format!("the credential {id} is revoked")))
    }

    pub(crate) fn unknown(&self, detail: impl Into<String>) -> Denied {
        if self.is_current(CURRENT_WITHIN) { unauthenticated("unknown", detail) } else { cut_off() }
    }

    /// The caller of a forwarded request. A node that checks no credentials calls every caller an
    /// anonymous admin, so this node's own mode decides on those.
    pub fn of_peer(&self, principal: &str, role: &str) -> Option<Result<Caller, Denied>> {
        let principal = Principal::parse(principal).ok()?;
        if let Some(id) = role.strip_prefix(BY_ID) {
            return Some(self.by_id(id, &principal));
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
    pub fn role_for_peer(caller: &Caller) -> String {
        match &caller.basis {
            Basis::Stored(id) => format!("{BY_ID}{id}"),
            // The leader may have another file.
            Basis::File(id) => format!("{BY_FILE}{id}"),
            _ => caller.role.to_string(),
        }
    }
}
