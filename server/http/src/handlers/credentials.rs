//! `/v1/credentials`: who may do what.

use super::policies::{checked_name, operator, page};
use crate::access::credentials::{Credentials, SIGN_OUT_KEYS, Stored};
use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::caller::{Basis, Caller, Role, quoted, unauthenticated};
use crate::failure::Fault;
use crate::request::Request;
use crate::{catalog, from_wire, tls};
use leasehold_core::{Principal, Scope};
use leasehold_node::{CREDENTIAL_KEYS, CatalogAudit, Operator, Topic};
use leasehold_util::secret;
use leasehold_wire::{
    self as wire, AuthMode, Code, CreateCredential, Credential, CredentialKind, Invalid, Problem,
    Time,
};
use std::time::{Duration, Instant};

const CREDENTIALS_MAX: usize = 4_096;
/// A hundred years.
const LIFE_MAX_MS: u64 = 3_155_760_000_000;
/// How long a change waits for members that answer and lag.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);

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
    let wanted: CreateCredential = wire::parse(&request.body)?;
    own_credential(app, &request.caller)?;
    let operator = request.caller.operator(from_wire::reason_or_none(wanted.reason.as_deref())?);
    let (stored, secret) = read(&wanted, &request.caller)?;
    let (mut credential, proof) = (stored.credential.clone(), stored.proof());
    let audit = audit(operator, "create_credential", &credential);
    let changed = change(app, &request.caller, Some(audit), |all| {
        let same = proof.and_then(|proof| all.by_id.get(all.by_proof.get(&proof)?.credential()?));
        match same {
            Some((old, _)) if is_repeat(old, &stored.credential, &wanted) => {
                credential = old.clone();
                Ok(Vec::new())
            }
            Some((old, _)) => Err(conflict(format!(
                "the credential {} has the same proof: revoke it first",
                old.id
            ))),
            None if all.by_id.len() >= CREDENTIALS_MAX => Err(conflict(format!(
                "there are {CREDENTIALS_MAX} credentials, which is the limit: revoke one"
            ))),
            None => Ok(vec![(
                format!("{CREDENTIAL_KEYS}{}", credential.id),
                serde_json::to_vec(&stored).ok(),
            )]),
        }
    });
    let (revision, _) = changed.await?;
    let warnings = warnings(app, &credential);
    answer::with_warnings(
        Ok(Answer::json(&wire::CredentialCreated { credential, secret }).at(revision).no_store()),
        warnings,
    )
}

/// `DELETE /v1/credentials/{id}`
pub(crate) async fn revoke(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let id = match request.segment(0) {
        secret if secret.starts_with("lhs_") => {
            Err(Invalid::field("id", "is a secret", "an id, as `whoami` shows it"))
        }
        id => checked_name("id", id),
    }?;
    let unknown = || {
        let is_file = id.starts_with("file-");
        let advice = if is_file { ": change the node's --admin-credential-file" } else { "" };
        Fault::from(Problem::new(
            404,
            Code::NotFound,
            format!("there is no stored credential {id}{advice}"),
        ))
    };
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
    Ok(Answer::json(&wire::CredentialRevoked { id, missing_nodes }).at(revision).no_store())
}

/// The id of the caller's credential. An anonymous caller must not make one that outlasts its mode.
pub(super) fn own_credential<'a>(app: &App, caller: &'a Caller) -> Result<&'a str, Fault> {
    caller.credential().ok_or_else(|| {
        let detail = match app.settings.access.auth {
            AuthMode::Off => "this node checks no credentials: start it with --auth required or --auth transitional",
            _ => "this needs a credential, such as that in the node's --admin-credential-file",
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
    rule: impl FnOnce(&Credentials) -> Result<Vec<(String, Option<Vec<u8>>)>, Fault>,
) -> Result<(u64, Vec<u64>), Fault> {
    app.access.check_level()?;
    let turn = app.policies.turn().await?;
    let mut revision = app.node.read_catalog().await?.revision;
    let all = app.access.credentials();
    // It may have been revoked while its request was on the way.
    if matches!(&caller.basis, Basis::Stored(id) if !all.by_id.contains_key(id)) {
        return Err(unauthenticated("unknown", "the credential is revoked").into());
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
fn audit(
    operator: Operator,
    action: &str,
    Credential { id, principal, role, scopes, .. }: &Credential,
) -> CatalogAudit {
    let scope =
        if scopes.is_empty() { Scope::default() } else { Scope::of(scopes.iter().cloned()) };
    let target = format!("{id} ({principal}: {role} of {:.400})", scope.to_string());
    CatalogAudit { operator, action: action.into(), target: target.into() }
}

fn conflict(detail: String) -> Fault {
    Problem::new(409, Code::Conflict, detail).into()
}

fn is_repeat(old: &Credential, new: &Credential, wanted: &CreateCredential) -> bool {
    let life = |it: &Credential| it.expires_at.map(|end| end.0 - it.created_at.0);
    (old.role, &old.scopes, &old.read_scopes, life(old))
        == (new.role, &new.scopes, &new.read_scopes, life(new))
        && wanted.principal.as_ref().is_none_or(|principal| *principal == old.principal)
        && old.expires_at.is_none_or(|end| end > new.created_at)
}

fn warnings(app: &App, credential: &Credential) -> Vec<String> {
    let settings = &app.settings.access;
    let lacks = match credential.kind {
        CredentialKind::Jwt if settings.issuer.is_none() => Some("--jwt-issuer"),
        CredentialKind::Certificate if settings.tls.is_none() => Some("--tls-client-ca"),
        _ => None,
    };
    let bare = credential
        .scopes
        .iter()
        .chain(&credential.read_scopes)
        .filter(|scope| !scope.contains('/'));
    let bare = bare
        .map(|scope| format!("the scope `{scope}` is one resource: `{scope}/` has all below it"));
    lacks
        .map(|flag| format!("the credential is of no use until the nodes have {flag}"))
        .into_iter()
        .chain(bare)
        .collect()
}

/// The credential, and its secret if the service makes one.
fn read(wanted: &CreateCredential, by: &Caller) -> Result<(Stored, Option<String>), Invalid> {
    let CreateCredential { role, scopes, read_scopes, expires_in_ms, .. } = wanted;
    let (kind, subject, sha256) =
        match (&wanted.jwt_subject, &wanted.certificate_name, &wanted.sha256) {
            (None, None, sha256) => (CredentialKind::Secret, None, sha256.as_deref()),
            (Some(subject), None, None) => {
                (CredentialKind::Jwt, Some(name("jwt_subject", subject)?), None)
            }
            (None, Some(subject), None) => {
                (CredentialKind::Certificate, Some(name("certificate_name", subject)?), None)
            }
            (subject, ..) => {
                let field = if subject.is_some() { "jwt_subject" } else { "certificate_name" };
                let allowed = "at most one of jwt_subject, certificate_name and sha256";
                return Err(Invalid::field(field, "stands beside another proof", allowed));
            }
        };
    let secret = (kind == CredentialKind::Secret && sha256.is_none()).then(secret::new_bearer);
    let sha256 = sha256.map(|text| {
        // `sha256sum` of a variable that is not set.
        let hash = secret::from_hex::<32>(text).filter(|hash| *hash != secret::sha256(b""));
        hash.ok_or_else(|| {
            Invalid::field("sha256", "is not the hash of a secret", "64 hexadecimal digits")
        })
    });
    let sha256 = sha256.transpose()?.or(secret.as_ref().map(|it| secret::sha256(it.as_bytes())));
    if *role == Role::Admin && !scopes.is_empty() {
        let problem = "cannot limit an admin, who can make any credential: take the role operator";
        return Err(Invalid::field("scopes", problem, "none for the role admin"));
    }
    if scopes.is_empty() && !read_scopes.is_empty() {
        let problem = "adds to `scopes`, and without those the credential is for everything";
        return Err(Invalid::field("read_scopes", problem, "only beside scopes"));
    }
    let life = expires_in_ms
        .map(|ms| from_wire::number_within("expires_in_ms", ms, 1, LIFE_MAX_MS))
        .transpose()?;
    let (id, now) = (format!("cred-{}", secret::to_hex(&secret::random::<6>())), tls::now_ms());
    let credential = Credential {
        principal: name(
            "principal",
            wanted.principal.as_ref().or(subject.as_ref()).unwrap_or(&id),
        )?,
        id,
        role: *role,
        scopes: checked_scopes("scopes", scopes)?,
        read_scopes: checked_scopes("read_scopes", read_scopes)?,
        kind,
        subject,
        created_at: Time(now),
        created_by: by.principal.to_string(),
        expires_at: life.map(|ms| Time(now + ms)),
    };
    Ok((Stored { credential, sha256: sha256.map(|hash| secret::to_hex(&hash)) }, secret))
}

fn name(field: &'static str, text: &str) -> Result<String, Invalid> {
    let problem = match Principal::parse(text) {
        Err(cause) => cause.to_string(),
        Ok(name) if name.is_anonymous() || name == Principal::service() => {
            format!("is `{text}`, which the service uses itself")
        }
        Ok(_) if has_slip(text) || text.contains('*') => {
            format!(
                "is {}, and must be one whole name, without `*` or spaces around it",
                quoted(text)
            )
        }
        Ok(_) => return Ok(text.to_owned()),
    };
    Err(Invalid::field(field, problem, "1 to 256 bytes of UTF-8 without control characters"))
}

fn has_slip(text: &str) -> bool {
    text.trim() != text || text.contains('\u{feff}')
}

fn checked_scopes(field: &'static str, scopes: &[String]) -> Result<Vec<String>, Invalid> {
    const ALLOWED: &str =
        "up to 16 of: a prefix that ends with a slash, or the name of one resource";
    from_wire::bounded(field, scopes.len(), CreateCredential::SCOPES_MAX)?;
    for scope in scopes {
        let why = match from_wire::resource(scope) {
            Err(invalid) => invalid.problem,
            Ok(_) if scope == "/" || scope.trim_matches('*').is_empty() => {
                "is no way to say everything: give no scope".into()
            }
            Ok(_) if scope.contains('*') => {
                "is a pattern: end it at a slash, like `payments/`".into()
            }
            Ok(_) if scope.contains(',') => "has a comma: give each scope by itself".into(),
            Ok(_) if has_slip(scope) => "has a space or a byte order mark around it".into(),
            Ok(_) => continue,
        };
        return Err(Invalid::field(field, format!("has {}, which {why}", quoted(scope)), ALLOWED));
    }
    Ok(Scope::of(scopes.iter().cloned()).parts().map(str::to_owned).collect())
}
