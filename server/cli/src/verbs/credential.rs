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
use leasehold_wire::{CreateCredential, Credential, CredentialCreated, Role};
use std::path::PathBuf;

const AFTER: &str = "\
A scope ends with a slash, or names one resource. Without one a credential is for everything.
Grants belong to the principal: to rotate a secret, create another with the same --principal,
replace the client's file, and revoke the old one.

Examples:
  leasehold credential create --role client --scope payments/ --principal worker > worker.secret
  leasehold credential create --role client --scope jobs/ --jwt-subject system:serviceaccount:jobs:cron";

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
        .arg(args::option("jwt-subject", "SUB", "It is for the JSON web tokens with this subject"))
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
        .group(ArgGroup::new("proof").args(["jwt-subject", "certificate-name", "secret-file"]))
        .arg(args::reason());
    args::group("credential", "Make, list and revoke credentials")
        .after_help(AFTER)
        .subcommand(create)
        .subcommand(
            Command::new("list")
                .about("List the credentials, without their secrets")
                .args(pages::flags()),
        )
        .subcommand(
            Command::new("revoke")
                .about("End a credential with its waits, watches and sessions")
                .arg(args::positional("id", "ID", "Its id, as `list` and `whoami` show it"))
                .arg(args::reason()),
        )
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    match given.subcommand() {
        Some(("create", given)) => create(given, service).await,
        Some(("list", given)) => {
            pages::show::<Credential>(
                service,
                given,
                "/v1/credentials",
                &[],
                "There are no stored credentials.",
                table,
            )
            .await
        }
        Some((_, given)) => {
            let id = args::text(given, "id").unwrap_or_default();
            let done = service.client.revoke_credential(id, args::text(given, "reason")).await?;
            for node in &done.missing_nodes {
                complain(&format!(
                    "node {node} has not confirmed it: see --credential-staleness-max-ms"
                ));
            }
            service.output.show(&done.value, |done| format!("{} is revoked", escape(&done.id)))
        }
        None => Err(Failure::Usage("create, list or revoke?".to_owned())),
    }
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
    let made = service.client.create_credential(&wanted).await?.value;
    let CredentialCreated {
        credential: Credential { id, principal, role, scopes, read_scopes, .. },
        secret,
    } = &made;
    let line = format!(
        "{} makes {} {role} of {}",
        escape(id),
        escape(principal),
        reach(scopes, read_scopes)
    );
    // Only the secret goes to standard output, so that it can be saved.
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
        .optional("SUBJECT", |one| one.subject.as_ref())
        .column("CREATED", |one| one.created_at)
        .optional("EXPIRES", |one| one.expires_at)
        .table()
}
