//! Creates, replaces and revokes the credentials in the catalog, the cluster's replicated map from
//! keys to bytes.
//!
//! A credential's *proof* is what a caller must show to use it: a secret, a certificate name, a JWT
//! subject, or the claims of a *claim rule*, which admits many JWTs. No two credentials may have
//! the same proof. A replacement changes the rights of a credential, and keeps its id and its
//! proof.

use super::{Changed, validate};
use crate::caller::{Caller, quoted};
use crate::credentials::{Credentials, SIGN_OUT_KEYS, Stored};
use crate::{Access, AccessSettings};
use leasehold_convert::{ApiError, from_wire};
use leasehold_core::Scope;
use leasehold_node::{CREDENTIAL_KEYS, CatalogAudit, Operator};
use leasehold_util::secret::{sha256, to_hex};
use leasehold_wire::api::{
    Code, CreateCredential, Credential, CredentialCreated, CredentialKind, CredentialRevoked,
    Invalid, Problem,
};

/// The number is limited because every node indexes all credentials after each change of the
/// catalog.
const CREDENTIALS_MAX: usize = 4_096;

impl Access {
    /// Creates a credential, or replaces the one that `wanted.replace` names. `key` is the
    /// request's `Idempotency-Key`.
    ///
    /// If the request brings its own proof, such as a subject or the hash of a secret, a retry
    /// returns the credential that the first attempt has created. If the service generates the
    /// secret, a retry with the same `key` is refused instead, because the secret is not stored and
    /// cannot be returned again.
    pub async fn create_credential(
        &self,
        caller: &Caller,
        wanted: &CreateCredential,
        key: Option<&str>,
    ) -> Result<Changed<CredentialCreated>, ApiError> {
        self.own_credential(caller)?;
        let reason = from_wire::reason_or_none(wanted.reason.as_deref())?;
        let settings = &self.settings;
        let (mut stored, mut secret) = validate::read(wanted, &settings.issuers, caller)?;
        // The key is combined with the principal. Otherwise two admins could choose the same key,
        // and the second would be told to revoke the first one's credential.
        let own_key = key.map(|key| format!("{}\n{key}", caller.principal));
        stored.request = own_key.map(|key| to_hex(&sha256(key.as_bytes())));
        let mut action = "create_credential";
        if let Some(id) = &wanted.replace {
            // A replacement keeps the old proof, so a newly generated secret is discarded. If none
            // was generated, the request has named a proof, which must equal the old one.
            let names_proof = secret.take().is_none();
            stored = replacement(self.stored_as(id).await?, stored, wanted, names_proof)?;
            action = "replace_credential";
        }
        let mut credential = stored.credential.clone();
        // Record the `Credential`, and never `Stored`, which also has the hash of the secret.
        let operator = caller.operator(reason).with_settings(&serde_json::json!(credential));
        let audit = audit(operator, action, &credential);
        let changed = self.change(caller, Some(audit), |all| {
            if let Some(id) = &wanted.replace {
                all.by_id.get(id).ok_or_else(|| not_stored(id))?;
            } else if let Some(earlier) = check_new(all, &stored, wanted)? {
                credential = earlier.clone();
                return Ok(Vec::new());
            }
            let key = format!("{CREDENTIAL_KEYS}{}", credential.id);
            Ok(vec![(key, Some(stored.write()))])
        });
        let (revision, _) = changed.await?;
        let warnings = warnings(settings, &credential);
        Ok(Changed { value: CredentialCreated::new(credential, secret), revision, warnings })
    }

    /// Reads the credential with this id from the newest catalog.
    async fn stored_as(&self, id: &str) -> Result<Stored, ApiError> {
        let id = checked_id("replace", id)?;
        let catalog = self.node.read_catalog().await?.value;
        let bytes = catalog.get(&format!("{CREDENTIAL_KEYS}{id}"));
        let mut stored =
            bytes.and_then(|bytes| Stored::read(bytes)).ok_or_else(|| not_stored(&id))?;
        stored.default_issuer(self.credentials().first_issuer.as_deref());
        Ok(stored)
    }

    /// Deletes a credential and its count of sign-outs. `operator` validates the request's reason,
    /// and returns it with the caller's name for the audit record.
    pub async fn revoke_credential(
        &self,
        caller: &Caller,
        id: &str,
        operator: impl FnOnce() -> Result<Operator, Invalid>,
    ) -> Result<Changed<CredentialRevoked>, ApiError> {
        self.own_credential(caller)?;
        let id = checked_id("id", id)?;
        // The read brings this node's catalog up to date, so that `known` is not stale.
        self.node.read_catalog().await?;
        let known = self.credentials();
        let operator = operator()?;
        let (gone, _) = known.by_id.get(&id).ok_or_else(|| not_stored(&id))?;
        let audit = audit(operator, "revoke_credential", gone);
        let keys = [CREDENTIAL_KEYS, SIGN_OUT_KEYS].map(|kind| (format!("{kind}{id}"), None));
        let changed = self.change(caller, Some(audit), |all| {
            all.by_id.get(&id).map(|_| keys.into()).ok_or_else(|| not_stored(&id))
        });
        let (revision, missing_nodes) = changed.await?;
        let has_rules = known
            .by_id
            .values()
            .any(|(it, _)| it.id != id && !it.claims.is_empty() && it.issuer == gone.issuer);
        let warning = has_rules.then(|| {
            "JWTs that used the revoked credential may still be accepted through a claim rule of \
         their issuer: see `credential list`"
                .to_owned()
        });
        let warnings = Vec::from_iter(warning);
        Ok(Changed { value: CredentialRevoked { id, missing_nodes }, revision, warnings })
    }
}

/// Checks a new credential against the existing ones. Returns the existing credential if the
/// request is a retry of the one that created it, and `None` if the new credential can be stored.
fn check_new<'a>(
    all: &'a Credentials,
    stored: &Stored,
    wanted: &CreateCredential,
) -> Result<Option<&'a Credential>, ApiError> {
    let mut stored = stored.clone();
    stored.default_issuer(all.first_issuer.as_deref());
    let new = &stored.credential;
    let same =
        stored.proof().and_then(|proof| all.by_id.get(all.by_proof.get(&proof)?.credential()?));
    if let Some((old, _)) = same {
        let id = &old.id;
        let differs = || {
            conflict(format!(
                "the credential {id} already has this secret, subject or claims: change it with \
                 --replace {id}"
            ))
        };
        return is_repeat(old, new, wanted).then_some(Some(old)).ok_or_else(differs);
    }
    if let Some(id) = stored.request.as_ref().and_then(|request| all.by_request.get(request)) {
        let is_same = |old: &Credential| {
            (old.kind, &old.subject, &old.claims) == (new.kind, &new.subject, &new.claims)
                && is_repeat(old, new, wanted)
        };
        if !all.by_id.get(id).is_some_and(|(old, _)| is_same(old)) {
            return Err(conflict(format!(
                "this Idempotency-Key has already created a different credential, {id}: use a new key"
            )));
        }
        return Err(conflict(format!(
            "this request was sent before, and has created the credential {id}. A secret is shown \
             only once: if you lack it, revoke {id} and create another credential"
        )));
    }
    // Grants belong to a principal. So if the subjects of two issuers got the same principal by
    // default, each could release the other's locks.
    let is_namesake = |old: &Credential| {
        old.principal == new.principal
            && old.issuer.as_ref().zip(new.issuer.as_ref()).is_some_and(|(a, b)| a != b)
    };
    if wanted.principal.is_none()
        && let Some((old, _)) = all.by_id.values().find(|(old, _)| is_namesake(old))
    {
        let id = &old.id;
        let principal = quoted(&old.principal);
        return Err(conflict(format!(
            "the credential {id} of another issuer already has the principal {principal}: revoke \
             that credential, or choose another principal"
        )));
    }
    if all.by_id.len() >= CREDENTIALS_MAX {
        return Err(conflict(format!(
            "there are {CREDENTIALS_MAX} credentials, which is the limit: revoke one"
        )));
    }
    Ok(None)
}

/// Applies the rights of `new` to the credential `old`. The id and the proof stay, so open sessions
/// and waiting requests continue as far as the new rights allow.
///
/// `names_proof` says whether the request has named a proof. A request that omits the scopes of a
/// credential that has some is refused, so that an oversight does not change what the credential
/// covers.
fn replacement(
    mut old: Stored,
    new: Stored,
    wanted: &CreateCredential,
    names_proof: bool,
) -> Result<Stored, ApiError> {
    if names_proof && new.proof() != old.proof() {
        let id = &old.credential.id;
        return Err(conflict(format!(
            "the credential {id} has a different secret, subject or claims, and --replace cannot \
             change those: create a new credential, and then revoke {id}"
        )));
    }
    if wanted.principal.is_some() && !old.credential.claims.is_empty() {
        return Err(validate::principal_of_rule().into());
    }
    if wanted.scopes.is_empty() && !old.credential.scopes.is_empty() && !wanted.unscoped {
        let scopes = quoted(&old.credential.scopes.join(", "));
        let problem = format!(
            "is required, because the credential being replaced has the scopes {scopes}: repeat \
             them (--scope), or allow all resources with `unscoped` (--unscoped)"
        );
        return Err(Invalid::field("scopes", problem, "the whole new scope").into());
    }
    if wanted.read_scopes.is_empty() && !old.credential.read_scopes.is_empty() && !wanted.unscoped {
        let scopes = quoted(&old.credential.read_scopes.join(", "));
        let problem = format!(
            "is required, because the credential being replaced also reads {scopes}: repeat that \
             (--read-scope), or remove it by giving one of `scopes` as the only read scope"
        );
        return Err(Invalid::field("read_scopes", problem, "the whole new read scope").into());
    }
    // `created_at` stays too, because the older of two otherwise equal claim rules takes
    // precedence.
    let kept = &mut old.credential;
    kept.role = new.credential.role;
    kept.scopes = new.credential.scopes;
    kept.read_scopes = new.credential.read_scopes;
    kept.read_scopes.retain(|scope| !kept.scopes.contains(scope));
    kept.expires_at = new.credential.expires_at.or(kept.expires_at);
    kept.created_by = new.credential.created_by;
    if let Some(principal) = &wanted.principal {
        kept.principal.clone_from(principal);
    }
    Ok(old)
}

/// Validates a credential's id. A secret that was given by mistake gets an error that does not
/// quote it.
fn checked_id(field: &'static str, text: &str) -> Result<String, Invalid> {
    if text.starts_with("lhs_") {
        return Err(Invalid::field(
            field,
            "must be a credential's id, but is a secret",
            "an id, as `whoami` shows it",
        ));
    }
    from_wire::catalog_name(field, text)
}

fn not_stored(id: &str) -> ApiError {
    let is_file = id.starts_with("file-");
    let advice = if is_file { ": change the node's --admin-credential-file" } else { "" };
    Problem::new(404, Code::NotFound, format!("there is no stored credential {id}{advice}")).into()
}

/// Builds the audit record. It names the principal, the role and the scope, because the record
/// outlives the credential, whose id alone then says nothing.
fn audit(operator: Operator, action: &str, credential: &Credential) -> CatalogAudit {
    let Credential { id, principal, role, scopes, .. } = credential;
    let who = match &credential.claims[..] {
        [] => principal.clone(),
        claims => format!("{principal} with {:.200}", claims.join(" and ")),
    };
    let scope =
        if scopes.is_empty() { Scope::default() } else { Scope::of(scopes.iter().cloned()) };
    let target = format!("{id} ({who}: {role} of {:.400})", scope.to_string());
    CatalogAudit { operator, action: action.into(), target: target.into() }
}

fn conflict(detail: String) -> ApiError {
    Problem::new(409, Code::Conflict, detail).into()
}

/// Whether `new` asks for the same rights, lifetime and principal as `old`, and `old` has not
/// expired.
fn is_repeat(old: &Credential, new: &Credential, wanted: &CreateCredential) -> bool {
    let life = |it: &Credential| it.expires_at.map(|end| end.0.saturating_sub(it.created_at.0));
    (old.role, &old.scopes, &old.read_scopes, life(old))
        == (new.role, &new.scopes, &new.read_scopes, life(new))
        && wanted.principal.as_ref().is_none_or(|principal| *principal == old.principal)
        && old.expires_at.is_none_or(|end| end > new.created_at)
}

/// Warns if the node lacks the setting that the credential needs, or if a scope looks like a
/// mistake.
fn warnings(settings: &AccessSettings, credential: &Credential) -> Vec<String> {
    let lacks = match credential.kind {
        CredentialKind::Jwt if settings.issuers.is_empty() => Some("--jwt-issuer"),
        CredentialKind::Certificate
            if !settings.tls.as_ref().is_some_and(|tls| tls.get().has_client_ca()) =>
        {
            Some("--tls-client-ca")
        }
        _ => None,
    };
    let unusable =
        lacks.map(|flag| format!("the credential cannot be used until the nodes have {flag}"));
    let scopes = credential.scopes.iter().chain(&credential.read_scopes);
    unusable.into_iter().chain(scopes.filter_map(|scope| scope_warning(scope))).collect()
}

/// Warns of a scope that is probably meant as several scopes, or as a prefix.
fn scope_warning(scope: &str) -> Option<String> {
    if let Some(found) = scope.chars().find(|it| it.is_whitespace() || *it == ';') {
        let sign = if found == ';' { "semicolon" } else { "space" };
        return Some(format!(
            "`{scope}` is a single scope, which covers only names with that {sign} in them: a \
             {sign} does not separate scopes"
        ));
    }
    // Only a slash makes a prefix. For a scope like `payments:`, the advice to add a slash would be
    // wrong, because `payments:/` does not cover `payments:7` either.
    let advice = if scope.ends_with([':', '.', '-', '_']) {
        "a prefix must end with a slash, so separate the parts of your lock names with slashes"
            .to_owned()
    } else if scope.contains('/') {
        return None;
    } else {
        format!("`{scope}/` covers everything below it")
    };
    Some(format!("the scope `{scope}` covers only the one resource with that name: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::scope_warning;

    #[test]
    fn a_slash_is_advised_only_where_it_would_help() {
        let warning = |scope: &str| scope_warning(scope).unwrap_or_default();
        assert!(warning("payments").ends_with("`payments/` covers everything below it"));
        for scope in ["payments:", "payments.", "eu/payments-"] {
            assert!(warning(scope).ends_with("your lock names with slashes"), "{scope}");
        }
        assert!(warning("a/ b/").starts_with("`a/ b/` is a single scope"));
        assert!(warning("a/;b/").ends_with("a semicolon does not separate scopes"));
        assert_eq!(scope_warning("payments/"), None);
        assert_eq!(scope_warning("jobs/nightly"), None);
    }
}
