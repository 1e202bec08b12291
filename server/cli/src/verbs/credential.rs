//! `leasehold credential`: creates, lists and revokes credentials, and ends dashboard sessions.
//!
//! A credential proves an identity, the *principal*, with a secret, a JWT or a client certificate.
//! Its *role* says what the caller may do, and its *scopes* say on which resources.

use super::whoami::reach;
use crate::duration::duration;
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::Output;
use crate::service::Service;
use crate::table::Table;
use crate::{args, complain, pages};
use clap::ArgGroup;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use leasehold_util::{file, secret};
use leasehold_wire::api::{Caller, CreateCredential, Credential, CredentialCreated, Page, Role};
use std::path::PathBuf;
use std::time::Duration;

const AFTER: &str = "\
A scope is a prefix that ends with a slash, or the name of one resource. A credential without a
scope may use every resource.

Locks belong to the principal, not to the credential. To rotate a secret, create another credential
with the same --principal, replace the client's file, and revoke the old credential.

Examples:
  leasehold credential create --role client --scope payments/ \\
    --principal worker > worker.secret
  leasehold credential create --role client --scope jobs/ \\
    --jwt-subject system:serviceaccount:jobs:cron
  leasehold credential create --role operator --scope payments/ \\
    --issuer sso --claim groups=payments
  leasehold credential create --role client --scope jobs/ --scope mail/ \\
    --replace cred-0123456789ab";

/// Create, list and revoke credentials
#[derive(Debug, clap::Subcommand)]
#[command(after_help = AFTER)]
pub(crate) enum Action {
    Create(Box<Create>),
    /// End the dashboard sessions of a person who signed in through a --claim rule
    SignOut {
        /// The person, such as sso:lead@example.com
        principal: String,
        #[command(flatten)]
        reason: args::Reason,
    },
    /// List the credentials, without their secrets
    List(pages::Paging),
    Revoke(Revoke),
}

/// Create a credential; a generated secret is printed only once
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Create {
    /// The RBAC role, which decides what the credential may do
    #[arg(long, value_name = "ROLE", value_parser = role_parser())]
    role: Role,
    /// A resource or prefix that the credential may use; can be repeated
    #[arg(long, value_name = "SCOPE")]
    scope: Vec<String>,
    /// A further resource or prefix where the credential may only read and check fencing tokens
    #[arg(long, value_name = "SCOPE")]
    read_scope: Vec<String>,
    /// The identity that owns locks acquired with this credential [default: the subject, or else
    /// the credential's ID]
    #[arg(long, value_name = "NAME")]
    principal: Option<String>,
    /// The lifetime of the credential [default: until it is revoked; --replace keeps the old expiry]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    expires_in: Option<Duration>,
    /// Authenticate with a JWT that has this subject
    #[arg(long, value_name = "SUB", group = "proof", allow_hyphen_values = true)]
    jwt_subject: Option<String>,
    /// Create a rule that accepts every JWT with this claim; repeat to require more claims
    #[arg(long, value_name = "NAME=VALUE", group = "proof")]
    claim: Vec<String>,
    /// The issuer of the JWTs: sso, jwt, or a name in --jwt-issuers-file
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// Replace the role and scopes of this credential, and its expiry if you give one; it
    /// authenticates as before. Repeat the scopes that it has, or give --unscoped
    #[arg(long, value_name = "ID")]
    replace: Option<String>,
    /// Authenticate with a client certificate (mTLS) that has this name
    #[arg(long, value_name = "NAME", group = "proof")]
    certificate_name: Option<String>,
    /// Use the secret in this file instead of generating one; only its hash is sent
    #[arg(long, value_name = "FILE", group = "proof")]
    secret_file: Option<PathBuf>,
    /// Remove all scopes in a --replace, so that the credential may use every resource
    #[arg(long, conflicts_with = "scope")]
    unscoped: bool,
    #[command(flatten)]
    reason: args::Reason,
}

/// Revoke a credential, and end its waits, watches and sessions
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("which").required(true)))]
pub(crate) struct Revoke {
    /// The credential's ID, as shown by `credential list` and `whoami`
    #[arg(group = "which")]
    id: Option<String>,
    /// Revoke all credentials of this principal
    #[arg(long, value_name = "NAME", group = "which")]
    principal: Option<String>,
    #[command(flatten)]
    reason: args::Reason,
}

fn role_parser() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(Role::WORDS).try_map(|word| word.parse::<Role>())
}

pub(crate) async fn run(action: &Action, service: &Service) -> Result<(), Failure> {
    match action {
        Action::Create(given) => create(given, service).await,
        Action::SignOut { principal, reason } => sign_out(principal, reason.text(), service).await,
        Action::List(paging) => {
            let empty = "There are no stored credentials.";
            pages::show(service, paging, "/v1/credentials", &[], empty, table).await
        }
        Action::Revoke(given) => revoke(given, service).await,
    }
}

async fn sign_out(principal: &str, reason: Option<&str>, service: &Service) -> Result<(), Failure> {
    let done = service.client.end_sessions(principal, reason).await?;
    let advice = "check the spelling of the name: nodes keep no list of sessions, \
                  so an unknown name is not reported";
    service
        .output
        .show(&done.value, |_| format!("any session of {} has ended; {advice}", escape(principal)))
}

async fn revoke(given: &Revoke, service: &Service) -> Result<(), Failure> {
    let ids = match given.principal.as_deref() {
        Some(principal) => ids_of(principal, service).await?,
        None => given.id.as_slice().to_vec(),
    };
    for id in ids {
        let done = service.client.revoke_credential(&id, given.reason.text()).await?;
        for node in &done.missing_nodes {
            complain(&format!(
                "node {node} has not confirmed the revocation, and may still accept the \
                 credential: see --credential-staleness-max-ms"
            ));
        }
        service.output.show(&done.value, |done| format!("{} is revoked", escape(&done.id)))?;
    }
    Ok(())
}

/// The ids of all credentials of `principal`. The caller's own comes last, because once that is
/// revoked, the caller could not revoke the others.
async fn ids_of(principal: &str, service: &Service) -> Result<Vec<String>, Failure> {
    let mut ids = Vec::new();
    let mut cursor = None;
    loop {
        let query = cursor.as_deref().map(|cursor| ("cursor", cursor));
        let page: Page<'_, Credential> =
            service.client.get("/v1/credentials", query.as_slice()).await?.value;
        ids.extend(page.items.into_iter().filter(|it| it.principal == principal).map(|it| it.id));
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    if ids.is_empty() {
        let advice = "`credential list` shows the stored credentials; \
                      for an SSO user, run `credential sign-out`";
        return Err(Failure::Usage(format!(
            "no credential has the principal {principal:?}: {advice}"
        )));
    }
    let own = service.client.get::<Caller>("/v1/whoami", &[]).await?.value.credential;
    ids.sort_by_key(|id| Some(id) == own.as_ref());
    Ok(ids)
}

async fn create(given: &Create, service: &Service) -> Result<(), Failure> {
    let own = given.secret_file.as_ref().map(|path| file::secret(path));
    let own = own.transpose().map_err(Failure::Usage)?;
    let mut wanted = CreateCredential::new(given.role);
    wanted.scopes = given.scope.clone();
    wanted.read_scopes = given.read_scope.clone();
    wanted.principal = given.principal.clone();
    wanted.expires_in_ms = given.expires_in.map(args::ms);
    wanted.jwt_subject = given.jwt_subject.clone();
    wanted.certificate_name = given.certificate_name.clone();
    wanted.sha256 = own.map(|text| secret::to_hex(&secret::sha256(text.as_bytes())));
    wanted.reason = given.reason.text().map(str::to_owned);
    wanted.issuer = given.issuer.clone();
    wanted.claims = given.claim.clone();
    wanted.unscoped = given.unscoped;
    wanted.replace = given.replace.clone();
    let made = service.client.create_credential(&wanted).await?.value;
    let CredentialCreated { credential, secret, .. } = &made;
    let Credential { id, principal, role, scopes, read_scopes, expires_at, .. } = credential;
    let who = credential
        .rule()
        .map_or_else(|| principal.clone(), |rule| format!("{principal} with {rule}"));
    let until = expires_at.map(|end| format!(" until {end}")).unwrap_or_default();
    let line = format!(
        "{} gives {} the role {role} on {}{until}",
        escape(id),
        escape(&who),
        reach(scopes, read_scopes)
    );
    // Only the secret goes to standard output, so that the user can redirect it into a file.
    if secret.is_some() && service.output == Output::Human {
        complain(&format!("{line}; its secret is shown only this once"));
    }
    service.output.show(&made, |_| secret.clone().unwrap_or(line))
}

fn table(all: &[Credential]) -> Table {
    Table::of(all)
        .column("ID", |one| &one.id)
        .column("PRINCIPAL", |one| &one.principal)
        .column("ROLE", |one| one.role)
        .column("SCOPE", |one| reach(&one.scopes, &one.read_scopes))
        .column("KIND", |one| one.kind)
        .optional("SUBJECT", |one| one.rule().or(one.subject.clone()))
        .column("CREATED", |one| one.created_at)
        .optional("EXPIRES", |one| one.expires_at)
        .optional("ISSUER", |one| one.issuer.as_ref())
        .table()
}
