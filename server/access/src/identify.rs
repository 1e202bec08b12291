//! Finds the caller of a request from what the request carries.
//!
//! A client's request is identified by its bearer token (a secret or a JWT), or else by its
//! dashboard session, or else by its client certificate. A request with none of these is anonymous,
//! which only `--auth required` refuses. A request that another node has forwarded carries a
//! principal and a role instead, which that node has written with [`Access::role_for_peer`].
//!
//! Whether the credential that is found has expired is checked separately, by
//! [`Access::check_valid`].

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

/// A node whose state may be older than this answers an unknown credential with 503 instead of 401.
/// The credential may have been created meanwhile, and clients retry a 503.
const CURRENT_WITHIN: Duration = Duration::from_secs(5);
/// In the role of a forwarded request, this prefix marks the id of a replicated credential.
const BY_ID: &str = "credential:";
/// In the role of a forwarded request, this prefix marks the id of the admin's secret in the
/// forwarding node's `--admin-credential-file`.
const BY_FILE: &str = "admin:";

impl Access {
    /// Finds the caller of a request on a client's connection. `browser` is given only for the
    /// pages of the dashboard, because the API accepts no cookies.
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
            // A client or a proxy may have been sending an unrelated token all along, which the
            // node ignored while authentication was off. The transitional mode must not break such
            // clients, so it ignores an invalid token unless that looks like one of our secrets
            // (`lhs_`), or like a JWT (`ey`) on a node that has JWT issuers.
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

    /// Finds the caller for a bearer token, which is a secret or a JWT.
    pub fn by_bearer(&self, bearer: &str) -> Result<Caller, Denied> {
        // Only hashes are compared, so the timing of a comparison reveals nothing about a secret.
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

    /// Finds the caller for a credential's id, as a session cookie or a forwarded request names it.
    /// `principal` is used only for a claim rule, which is one credential for many JWTs and so does
    /// not determine the principal.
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

    /// The error for a credential that this node does not know: a 401, or a 503 if the node's state
    /// may be too old to have the credential.
    pub(crate) fn unknown(&self, detail: impl Into<String>) -> Denied {
        if self.is_current(CURRENT_WITHIN) { unauthenticated("unknown", detail) } else { cut_off() }
    }

    /// Finds the caller of a request that another node has forwarded. Returns `None` if the
    /// principal or the role cannot be parsed.
    ///
    /// A node with `--auth off` forwards every request as that of an anonymous admin. So an
    /// anonymous caller is accepted only if this node's own mode allows that.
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

    /// The role to send with a forwarded request, which [`Access::of_peer`] reads. For a replicated
    /// credential it is the id, so that the leader notices a revocation that this node has not
    /// applied yet.
    pub fn role_for_peer(caller: &Caller) -> String {
        match &caller.basis {
            Basis::Stored(id) => format!("{BY_ID}{id}"),
            // The leader's file may have another secret, so the leader does not look this id up.
            Basis::File(id) => format!("{BY_FILE}{id}"),
            _ => caller.role.to_string(),
        }
    }
}
