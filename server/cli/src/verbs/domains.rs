//! `leasehold domains`: the settings of domains.

use crate::failure::Failure;
use crate::output::escape;
use crate::service::Service;
use crate::table::Table;
use crate::{args, pages};
use clap::{Arg, ArgMatches, Command, value_parser};
use leasehold_wire::{Code, DomainSettings, SetDomainSettings};

const AFTER: &str = "\
The domain of a lock is the part before the first slash of its name, or `default`.

Example:
  leasehold domains set payments --queue-max 500 --share 4";

pub(crate) fn command() -> Command {
    let name = || args::positional("domain", "DOMAIN", "The name of the domain");
    args::group("domains", "Show and set the settings of domains")
        .after_help(AFTER)
        .subcommand(
            Command::new("list").about("List the domains with settings").args(pages::flags()),
        )
        .subcommand(Command::new("get").about("Show the settings of a domain").arg(name()))
        .subcommand(
            Command::new("set")
                .about("Replace all settings of a domain; omitted ones take the service's defaults")
                .arg(name())
                .arg(
                    args::option("queue-max", "N", "Waiters for one of its locks")
                        .value_parser(value_parser!(u64).range(1..)),
                )
                .arg(
                    args::option(
                        "share",
                        "N",
                        "Its weight among the domains under overload [default: 1]",
                    )
                    .value_parser(value_parser!(u64).range(1..=SetDomainSettings::SHARE_MAX)),
                )
                .arg(args::switch(
                    "strict-latency",
                    "A flatter latency beside a flood, at the flood's cost",
                ))
                .arg(args::switch("long-waits", "Long waits are normal here, and raise no concern"))
                .arg(condition())
                .arg(args::reason()),
        )
        .subcommand(
            Command::new("reset")
                .about("Drop all settings of a domain: the service's defaults apply again")
                .arg(name())
                .arg(condition())
                .arg(args::reason()),
        )
}

fn condition() -> Arg {
    args::option(
        "if-version",
        "VERSION",
        "Only if this still is its version [default: the current version]",
    )
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    match given.subcommand() {
        Some(("list", given)) => {
            let empty = "No domain has settings of its own.";
            pages::show::<DomainSettings<'static>>(service, given, "/v1/domains", &[], empty, table)
                .await
        }
        Some(("set", given)) => set(given, service).await,
        Some(("reset", given)) => reset(given, service).await,
        Some((_, given)) => {
            let query = [("domain", args::text(given, "domain"))];
            service
                .show(&service.get::<DomainSettings<'static>>("/v1/domains", &query).await?, render)
        }
        None => Err(Failure::Usage("list, get, set or reset?".to_owned())),
    }
}

async fn set(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let domain = args::text(given, "domain").unwrap_or_default();
    let settings = SetDomainSettings {
        queue_max: given.get_one("queue-max").copied(),
        share: given.get_one("share").copied(),
        strict_latency: given.get_flag("strict-latency"),
        long_waits: given.get_flag("long-waits"),
    };
    let (version, reason) = (version(given, service, domain).await?, args::text(given, "reason"));
    let now =
        service.client.set_domain_settings(domain, &settings, version.as_deref(), reason).await?;
    service.output.show(&now.value, render)
}

async fn reset(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let domain = args::text(given, "domain").unwrap_or_default();
    let version = match args::text(given, "if-version") {
        Some(version) => version.to_owned(),
        None => service.client.domain(domain).await?.version.clone().into_owned(),
    };
    let done = service.client.reset_domain(domain, &version, args::text(given, "reason")).await?;
    service.output.show(&done.value, |_| "it is as the service has it again")
}

/// The expected version: `--if-version`, or else the current one.
async fn version(
    given: &ArgMatches,
    service: &Service,
    domain: &str,
) -> Result<Option<String>, Failure> {
    if let Some(version) = args::text(given, "if-version") {
        return Ok(Some(version.to_owned()));
    }
    match service.client.domain(domain).await {
        Ok(found) => Ok(Some(found.version.clone().into_owned())),
        Err(error) if error.code() == Some(Code::NotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn render(
    DomainSettings { domain, share, strict_latency, long_waits }: &DomainSettings<'_>,
) -> String {
    let queue_max = match domain.queue_max {
        Some(max) => format!("at most {max} waiters for one lock"),
        None => "as many waiters for one lock as the service allows".to_owned(),
    };
    let share = share.map(|share| format!(", a share of {share}")).unwrap_or_default();
    let strict = if *strict_latency { ", strict latency" } else { "" };
    let waits = if *long_waits { ", long waits" } else { "" };
    let (name, version) = (escape(&domain.domain), escape(&domain.version));
    format!("{name}: {queue_max}{share}{strict}{waits} (version {version})")
}

fn table(domains: &[DomainSettings<'static>]) -> Table {
    Table::of(domains)
        .column("DOMAIN", |one| &one.domain.domain)
        .optional("QUEUE MAX", |one| one.domain.queue_max)
        .column("VERSION", |one| &one.domain.version)
        .optional("SHARE", |one| one.share)
        .optional("LATENCY", |one| one.strict_latency.then_some("strict"))
        .optional("WAITS", |one| one.long_waits.then_some("long"))
        .table()
}
