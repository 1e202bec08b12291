//! `leasehold credential`: makes, lists and revokes credentials.

use super::whoami::reach;
use crate::duration::duration;
use crate::failure::Failure;
use crate::output::{Output, escape};
use crate::service::Service;
use crate::table::Table;
use crate::{args, complain, pages};
use clap::builder::PossibleValuesParser;
use clap::{ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use leasehold_util::{file, secret};
use leasehold_wire::{
    CreateCredential, Credential, CredentialCreated, CredentialRequest, Page, Role, WithRule,
};
use std::path::PathBuf;

const AFTER: &str = "\
A scope ends with a slash, or names one resource. Without one a credential is for everything.
Grants belong to the principal: to rotate a secret, create another with the same --principal,
replace the client's file, and revoke the old one.

Examples:
  leasehold credential create --role client --scope payments/ --principal worker > worker.secret
  leasehold credential create --role client --scope jobs/ --jwt-subject system:serviceaccount:jobs:cron
  leasehold credential create --role operator --scope payments/ --issuer sso --claim groups=payments
  leasehold credential create --role client --scope jobs/ --scope mail/ --replace cred-0123456789ab";

pub(crate) fn command() -> Command {
    let several = |name, help| args::option(name, "SCOPE", help).action(ArgAction::Append);
    let create = Command::new("create")
        .about("Make a credential; a new secret is printed once")
        .after_help(AFTER)
        .arg(
            args::option("role", "ROLE", "What it may do")
                .required(true)
                .value_parser(PossibleValuesParser::new(Role::WORDS)),
        )
        .arg(several("scope", "Where; may be given several times"))
        .arg(several("read-scope", "Where it may read and check tokens in addition"))
        .arg(args::option(
            "principal",
            "NAME",
            "Whose grants are its own [default: the subject, or else its id]",
        ))
        .arg(
            args::option(
                "expires-in",
                "TIME",
                "How long it is valid [default: until it is revoked]",
            )
            .value_parser(duration),
        )
        .arg(
            args::option("jwt-subject", "SUB", "It is for the JSON web tokens with this subject")
                .allow_hyphen_values(true),
        )
        .arg(
            args::option(
                "claim",
                "NAME=VALUE",
                "It is a rule for all tokens with this claim; repeat it to ask for more",
            )
            .action(ArgAction::Append),
        )
        .arg(args::option(
            "issuer",
            "NAME",
            "The issuer of those tokens: sso, jwt, or a name in --jwt-issuers-file",
        ))
        .arg(args::option(
            "replace",
            "ID",
            "Give this credential the new role, scope and expiry; it keeps its proof",
        ))
        .arg(args::option(
            "certificate-name",
            "NAME",
            "It is for the client certificates with this name",
        ))
        .arg(
            args::option(
                "secret-file",
                "FILE",
                "It is for the secret in this file; only its hash is sent",
            )
            .value_parser(value_parser!(PathBuf)),
        )
        .arg(
            clap::Arg::new("unscoped")
                .long("unscoped")
                .action(ArgAction::SetTrue)
                .conflicts_with("scope")
                .help("With --replace: take all its scopes away, so that it is for everything"),
        )
        .group(ArgGroup::new("proof").args([
            "jwt-subject",
            "claim",
            "certificate-name",
            "secret-file",
        ]))
        .arg(args::reason());
    args::group("credential", "Make, list and revoke credentials")
        .after_help(AFTER)
        .subcommand(create)
        .subcommand(
            Command::new("sign-out")
                .about("End the dashboard sessions that one person has under rules")
                .arg(args::positional(
                    "principal",
                    "PRINCIPAL",
                    "The person, such as sso:lead@example.com",
                ))
                .arg(args::reason()),
        )
        .subcommand(
            Command::new("list")
                .about("List the credentials, without their secrets")
                .args(pages::flags()),
        )
        .subcommand(
            Command::new("revoke")
                .about("End a credential with its waits, watches and sessions")
                .arg(
                    args::positional("id", "ID", "Its id, as `list` and `whoami` show it")
                        .required(false),
                )
                .arg(args::option("principal", "NAME", "Revoke all credentials of this principal"))
                .group(ArgGroup::new("which").args(["id", "principal"]).required(true))
                .arg(args::reason()),
        )
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    match given.subcommand() {
        Some(("create", given)) => create(given, service).await,
        Some(("list", given)) => {
            pages::show::<WithRule<Credential>>(
                service,
                given,
                "/v1/credentials",
                &[],
                "There are no stored credentials.",
                table,
            )
            .await
        }
        Some(("sign-out", given)) => {
            let principal = args::text(given, "principal").unwrap_or_default();
            let done = service.client.end_sessions(principal, args::text(given, "reason")).await?;
            service
                .output
                .show(&done.value, |_| format!("any session of {} has ended; check the name, since nodes keep no list of sessions", escape(principal)))
        }
        Some((_, given)) => revoke(given, service).await,
        None => Err(Failure::Usage("create, list, revoke or sign-out?".to_owned())),
    }
}

async fn revoke(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let ids = match args::text(given, "principal") {
        Some(principal) => ids_of(principal, service).await?,
        None => args::all(given, "id"),
    };
    for id in ids {
        let done = service.client.revoke_credential(&id, args::text(given, "reason")).await?;
        for node in &done.missing_nodes {
            complain(&format!(
                "node {node} has not confirmed it: see --credential-staleness-max-ms"
            ));
        }
        service.output.show(&done.value, |done| format!("{} is revoked", escape(&done.id)))?;
    }
    Ok(())
}

/// The caller's own credential comes last, so that it can revoke the others.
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
        let advice =
            "`credential list` shows them, and `credential sign-out` is for a person under a rule";
        return Err(Failure::Usage(format!(
            "no credential has the principal {principal:?}: {advice}"
        )));
    }
    let own =
        service.client.get::<leasehold_wire::Caller>("/v1/whoami", &[]).await?.value.credential;
    ids.sort_by_key(|id| Some(id) == own.as_ref());
    Ok(ids)
}

async fn create(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let text = |name| args::text(given, name).map(str::to_owned);
    let own = given
        .get_one::<PathBuf>("secret-file")
        .map(|path| file::secret(path))
        .transpose()
        .map_err(Failure::Usage)?;
    let wanted = CreateCredential {
        role: text("role").and_then(|word| word.parse().ok()).unwrap_or(Role::Viewer),
        scopes: args::all(given, "scope"),
        read_scopes: args::all(given, "read-scope"),
        principal: text("principal"),
        expires_in_ms: given.get_one("expires-in").copied().map(args::ms),
        jwt_subject: text("jwt-subject"),
        certificate_name: text("certificate-name"),
        sha256: own.map(|text| secret::to_hex(&secret::sha256(text.as_bytes()))),
        reason: text("reason"),
    };
    let mut wanted = CredentialRequest::from(wanted);
    wanted.issuer = text("issuer");
    wanted.claims = args::all(given, "claim");
    wanted.unscoped = given.get_flag("unscoped");
    wanted.replace = text("replace");
    let made = service.client.request_credential(&wanted).await?.value;
    let CredentialCreated {
        credential: Credential { id, principal, role, scopes, read_scopes, .. },
        secret,
    } = &made.base;
    let who =
        made.rule().map_or_else(|| principal.clone(), |rule| format!("{principal} with {rule}"));
    let line =
        format!("{} makes {} {role} of {}", escape(id), escape(&who), reach(scopes, read_scopes));
    // Only the secret goes to standard output, so that it can be saved.
    if secret.is_some() && service.output == Output::Human {
        complain(&format!("{line}; its secret is shown only this once"));
    }
    service.output.show(&made, |_| secret.clone().unwrap_or(line))
}

fn table(all: &[WithRule<Credential>]) -> Table {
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
