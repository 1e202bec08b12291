//! `/v1/credentials`: who may do what.

use super::new_credential;
use super::policies::{checked_name, operator, page};
use crate::access::credentials::{Credentials, SIGN_OUT_KEYS, Stored};
use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::caller::{Basis, Caller, quoted, unauthenticated};
use crate::catalog;
use crate::request::Request;
use leasehold_convert::{ApiError, from_wire};
use leasehold_core::{Command, Scope};
use leasehold_node::{CREDENTIAL_KEYS, CatalogAudit, Operator, Topic};
use leasehold_wire::api::{
    self, AuthMode, Code, CreateCredential, Credential, CredentialKind, Invalid, Problem,
};
use std::time::{Duration, Instant};

const CREDENTIALS_MAX: usize = 4_096;
/// How long a change waits for members that answer and lag.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);

/// Keys of the catalog with their new values. `None` removes a key.
pub(super) type Writes = Vec<(String, Option<Vec<u8>>)>;

/// `GET /v1/credentials`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let revision = app.node.read_catalog().await?.revision;
    let all = app.access.credentials();
    let page = page(request, all.by_id.values().map(|(credential, _)| credential), |it| &it.id)?;
    Ok(Answer::json(&page).at(revision).no_store())
}

/// `POST /v1/credentials`. A repeat with the same subject or hash returns what the first has made.
pub(crate) async fn create(app: &App, request: &Request<'_>) -> Answered {
    let wanted: CreateCredential = api::parse(&request.body)?;
    own_credential(app, &request.caller)?;
    let reason = from_wire::reason_or_none(wanted.reason.as_deref())?;
    let settings = &app.settings.access;
    let (mut stored, mut secret) =
        new_credential::read(&wanted, &settings.issuers, &request.caller)?;
    let mut action = "create_credential";
    if let Some(id) = &wanted.replace {
        let names_proof = secret.take().is_none();
        stored = replacement(stored_as(app, id).await?, stored, &wanted, names_proof)?;
        action = "replace_credential";
    }
    let is_of_further_issuer =
        stored.credential.issuer.as_deref().is_some_and(|it| Some(it) != settings.jwt_issuer());
    if is_of_further_issuer || wanted.replace.is_some() || !wanted.claims.is_empty() {
        app.node.check_level(Command::FIFTH)?;
    }
    let mut credential = stored.credential.clone();
    let audit = audit(request.caller.operator(reason), action, &credential);
    let changed = change(app, &request.caller, Some(audit), |all| {
        if let Some(id) = &wanted.replace {
            all.by_id.get(id).ok_or_else(|| not_stored(id))?;
        } else if let Some(earlier) = check_new(all, &stored, &wanted)? {
            credential = earlier.clone();
            return Ok(Vec::new());
        }
        let key = format!("{CREDENTIAL_KEYS}{}", credential.id);
        Ok(vec![(key, Some(stored.write(settings.jwt_issuer())))])
    });
    let (revision, _) = changed.await?;
    let warnings = warnings(app, &credential);
    let created = api::CredentialCreated::new(credential, secret);
    answer::with_warnings(Ok(Answer::json(&created).at(revision).no_store()), warnings)
}

/// Returns the credential that an earlier, equal request has made.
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
    let is_namesake = |old: &Credential| {
        old.principal == new.principal
            && old.issuer.as_ref().zip(new.issuer.as_ref()).is_some_and(|(a, b)| a != b)
    };
    if wanted.principal.is_none()
        && let Some((old, _)) = all.by_id.values().find(|(old, _)| is_namesake(old))
    {
        let (id, principal) = (&old.id, quoted(&old.principal));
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

async fn stored_as(app: &App, id: &str) -> Result<Stored, ApiError> {
    let id = checked_id("replace", id)?;
    let catalog = app.node.read_catalog().await?.value;
    let bytes = catalog.get(&format!("{CREDENTIAL_KEYS}{id}"));
    let mut stored = bytes.and_then(|bytes| Stored::read(bytes)).ok_or_else(|| not_stored(&id))?;
    stored.default_issuer(app.access.credentials().first_issuer.as_deref());
    Ok(stored)
}

/// It keeps the id and the proof, so that sessions and waits go on as far as the new rights allow.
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
        return Err(new_credential::principal_of_rule().into());
    }
    if wanted.scopes.is_empty() && !old.credential.scopes.is_empty() && !wanted.unscoped {
        let scopes = quoted(&old.credential.scopes.join(", "));
        let problem = format!(
            "is required, because the credential being replaced has the scopes {scopes}: repeat \
             them, or allow all resources with `unscoped`"
        );
        return Err(Invalid::field("scopes", problem, "the whole new scope").into());
    }
    // Its age decides between equal rules, so `created_at` stays too.
    let kept = &mut old.credential;
    kept.role = new.credential.role;
    kept.scopes = new.credential.scopes;
    kept.read_scopes = new.credential.read_scopes;
    kept.expires_at = new.credential.expires_at;
    kept.created_by = new.credential.created_by;
    if let Some(principal) = &wanted.principal {
        kept.principal.clone_from(principal);
    }
    Ok(old)
}

fn checked_id(field: &'static str, text: &str) -> Result<String, Invalid> {
    if text.starts_with("lhs_") {
        return Err(Invalid::field(
            field,
            "must be a credential's id, but is a secret",
            "an id, as `whoami` shows it",
        ));
    }
    checked_name(field, text)
}

fn not_stored(id: &str) -> ApiError {
    let is_file = id.starts_with("file-");
    let advice = if is_file { ": change the node's --admin-credential-file" } else { "" };
    Problem::new(404, Code::NotFound, format!("there is no stored credential {id}{advice}")).into()
}

/// `DELETE /v1/credentials/{id}`
pub(crate) async fn revoke(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let id = checked_id("id", request.segment(0))?;
    let unknown = || not_stored(&id);
    app.node.read_catalog().await?;
    let known = app.access.credentials();
    let audit = audit(
        operator(request)?.0,
        "revoke_credential",
        &known.by_id.get(&id).ok_or_else(unknown)?.0,
    );
    let keys = [CREDENTIAL_KEYS, SIGN_OUT_KEYS].map(|kind| (format!("{kind}{id}"), None));
    let changed = change(app, &request.caller, Some(audit), |all| {
        all.by_id.get(&id).map(|_| keys.into()).ok_or_else(unknown)
    });
    let (revision, missing_nodes) = changed.await?;
    let (gone, _) = &known.by_id[&id];
    let has_rules = known
        .by_id
        .values()
        .any(|(it, _)| it.id != id && !it.claims.is_empty() && it.issuer == gone.issuer);
    let warning = has_rules.then(|| {
        "JWTs that used the revoked credential may still be accepted through a claim rule of \
         their issuer: see `credential list`"
            .to_owned()
    });
    let answer = Answer::json(&api::CredentialRevoked { id, missing_nodes });
    answer::with_warnings(Ok(answer.at(revision).no_store()), Vec::from_iter(warning))
}

/// The id of the caller's credential. An anonymous caller must not make one that outlasts its mode.
pub(super) fn own_credential<'a>(app: &App, caller: &'a Caller) -> Result<&'a str, ApiError> {
    caller.credential().ok_or_else(|| {
        let detail = match app.access.mode() {
            AuthMode::Off => "this node checks no credentials: start it with --auth required or --auth transitional",
            _ => "this request needs a credential, such as the secret in the node's \
                --admin-credential-file",
        };
        unauthenticated("missing", detail).into()
    })
}

/// Writes what `rule` makes of the newest credentials, and waits until the members have it. Returns
/// the revision, and the members that have not confirmed it.
pub(super) async fn change(
    app: &App,
    caller: &Caller,
    audit: Option<CatalogAudit>,
    rule: impl FnOnce(&Credentials) -> Result<Writes, ApiError>,
) -> Result<(u64, Vec<u64>), ApiError> {
    app.access.check_level()?;
    let turn = app.policies.turn().await?;
    let mut revision = app.node.read_catalog().await?.revision;
    let all = app.access.credentials();
    // It may have been revoked while its request was on the way.
    if matches!(&caller.basis, Basis::Stored(id) if !all.by_id.contains_key(id)) {
        return Err(unauthenticated("unknown", "the credential is revoked").into());
    }
    if let Some((_, now)) = caller.credential().and_then(|id| all.by_id.get(id)) {
        now.has_rights_of(caller)?;
    }
    let writes: Vec<_> =
        rule(&all)?.into_iter().map(|(key, value)| (key.into(), value.map(Into::into))).collect();
    if !writes.is_empty() {
        revision = catalog::write(app.node.clone(), all.version, (Vec::new(), writes), audit, turn)
            .await?;
    }
    let (version, began) = (app.node.catalog_version(), Instant::now());
    loop {
        let reports = app.node.reports(Topic::Catalog, Vec::new()).await.into_iter();
        let versions = reports
            .map(|(id, bytes)| (id, bytes.and_then(|it| serde_json::from_slice::<u64>(&it).ok())));
        let behind: Vec<_> = versions.filter(|(_, theirs)| *theirs < Some(version)).collect();
        if behind.iter().all(|(_, theirs)| theirs.is_none()) || began.elapsed() > SETTLED_WITHIN {
            return Ok((revision, behind.into_iter().map(|(id, _)| id).collect()));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The audit outlives the credential, so it says what that permitted.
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

fn is_repeat(old: &Credential, new: &Credential, wanted: &CreateCredential) -> bool {
    let life = |it: &Credential| it.expires_at.map(|end| end.0.saturating_sub(it.created_at.0));
    (old.role, &old.scopes, &old.read_scopes, life(old))
        == (new.role, &new.scopes, &new.read_scopes, life(new))
        && wanted.principal.as_ref().is_none_or(|principal| *principal == old.principal)
        && old.expires_at.is_none_or(|end| end > new.created_at)
}

fn warnings(app: &App, credential: &Credential) -> Vec<String> {
    let settings = &app.settings.access;
    let lacks = match credential.kind {
        CredentialKind::Jwt if settings.issuers.is_empty() => Some("--jwt-issuer"),
        CredentialKind::Certificate
            if !settings.tls.as_ref().is_some_and(|tls| tls.get().has_client_ca()) =>
        {
            Some("--tls-client-ca")
        }
        _ => None,
    };
    let bare = credential
        .scopes
        .iter()
        .chain(&credential.read_scopes)
        .filter(|scope| !scope.contains('/'));
    let bare = bare.map(|scope| {
        format!(
            "the scope `{scope}` covers only the one resource with that name: `{scope}/` covers \
             everything below it"
        )
    });
    lacks
        .map(|flag| format!("the credential cannot be used until the nodes have {flag}"))
        .into_iter()
        .chain(bare)
        .collect()
}
