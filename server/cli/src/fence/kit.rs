//! `leasehold fence install`, `status` and `remove`.
//!
//! They manage the *kit*: the SQL objects in PostgreSQL, or the library in Redis, that refuse
//! writes with a stale fencing token. The crate `leasehold_fences` does the work, and this file
//! words its results. A *finding* is something that it has noticed in the database's configuration,
//! and a *hole* is a finding that lets stale writes through.

use super::args::{InstallArgs, RemoveArgs, Store};
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::table::Table;
use crate::{complain, exit, notice};
use leasehold_fences::{Finding, Severity, postgres, redis};
use serde_json::json;
use std::process::ExitCode;

/// Prints the installation script instead of running it, for `install --print`.
pub(super) fn print(args: &InstallArgs) -> Result<(), Failure> {
    let roles = &args.grant_to;
    if args.kind != "redis" && args.store.redis.is_none() {
        return output::line(&postgres::install_script(roles).trim_end());
    }
    if !roles.is_empty() {
        complain("warning: --grant-to has no effect on Redis: use Redis ACLs");
    }
    output::line(&redis::INSTALL.trim_end())
}

/// Installs or upgrades the kit. `roles` are the PostgreSQL roles that may use it.
pub(super) async fn install(
    store: &Store,
    roles: &[String],
    format: Output,
) -> Result<(), Failure> {
    match store {
        Store::Postgres(database) => {
            let done = postgres::install(database, roles).await?;
            let may = match done.granted.as_slice() {
                [] => "; let a role use it with --grant-to".to_owned(),
                roles => format!("; {} may use it", escape(&roles.join(", "))),
            };
            let from = done.taken_over.map(|resources| {
                format!(", and continues from the highest tokens of {resources} resources")
            });
            let from = from.unwrap_or_default();
            format.show(&done, |_| format!("{}{from}{may}", installed(done.before, done.version)))
        }
        Store::Redis(_) if !roles.is_empty() => {
            Err(Failure::Usage("--grant-to is for PostgreSQL; in Redis, use ACLs".to_owned()))
        }
        Store::Redis(server) => {
            let scope = scope(server).await?;
            let done = redis::install(server).await?;
            for found in redis::status(server).await?.findings {
                // `scope` has already warned that the other primaries are not covered.
                if found.severity >= Severity::Warning && found.code != redis::ONE_NODE {
                    notice::warning(&format!("{}; {}", found.detail, found.advice));
                }
            }
            let text = format!("{scope}{}", installed(done.before, done.version));
            format.show_with(&done, json!({ "this_node_only": !scope.is_empty() }), text)
        }
    }
}

/// A command reaches only one primary of a Redis Cluster. If there are others, this warns of them
/// and returns a prefix for the result that says so. Otherwise it returns an empty string.
async fn scope(server: &redis::Server) -> Result<&'static str, Failure> {
    let Some(uncovered) = redis::uncovered(server).await? else { return Ok("") };
    notice::warning(&format!("{}; {}", uncovered.detail, uncovered.advice));
    Ok("on this node only: ")
}

fn installed(before: Option<i64>, now: i64) -> String {
    match before {
        None => format!("version {now} is installed"),
        Some(before) if before == now => format!("version {now} was installed already"),
        Some(before) => format!("version {now} is installed, replacing version {before}"),
    }
}

/// Prints the installed version and the findings. The exit code is non-zero if the fence is missing
/// or has a hole.
pub(super) async fn status(store: &Store, format: Output) -> Result<ExitCode, Failure> {
    match store {
        Store::Postgres(database) => {
            let status = postgres::status(database).await?;
            format.show(&status, |_| of_postgres(&status))?;
            Ok(code(status.version, &status.findings))
        }
        Store::Redis(server) => {
            let status = redis::status(server).await?;
            format.show(&status, |_| {
                let mut lines = vec![head(&status.store, status.version, status.shipped)];
                lines.extend(findings(&status.findings));
                lines.join("\n")
            })?;
            Ok(code(status.version, &status.findings))
        }
    }
}

fn of_postgres(status: &postgres::Status) -> String {
    let mut lines = vec![head(&status.store, status.version, status.shipped)];
    if status.tokens_kept {
        lines.push("the highest tokens are kept for the next installation".to_owned());
    }
    if status.version.is_some() {
        lines.extend(status.owner.as_ref().map(|owner| format!("owner: {}", escape(owner))));
        let tables: Vec<String> = status.protected.iter().map(ToString::to_string).collect();
        lines.push(format!("tables in trigger mode: {}", listed(&tables)));
        lines.push(format!("roles that may use it: {}", listed(&status.granted)));
    }
    lines.extend(findings(&status.findings));
    lines.join("\n")
}

fn code(version: Option<i64>, found: &[Finding]) -> ExitCode {
    let hole = found.iter().any(|finding| finding.severity == Severity::Hole);
    if version.is_none() || hole { ExitCode::from(exit::REFUSED) } else { ExitCode::SUCCESS }
}

/// The first line of the status. `shipped` is the version that this binary would install.
fn head(store: &str, version: Option<i64>, shipped: i64) -> String {
    let store = escape(store);
    match version {
        None => format!("{store}: no part of Leasehold is installed"),
        Some(version) if version < shipped => {
            format!("{store}: version {version} is installed, {shipped} is current")
        }
        Some(version) => format!("{store}: version {version} is installed"),
    }
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { escape(&names.join(", ")) }
}

pub(super) async fn remove(
    store: &Store,
    args: &RemoveArgs,
    format: Output,
) -> Result<(), Failure> {
    let how = postgres::Removal { unprotect: args.unprotect, forget_tokens: args.forget_tokens };
    match store {
        Store::Postgres(database) => {
            let done = postgres::remove(database, how).await?;
            format.show(&done, |_| removed(&done))
        }
        Store::Redis(_) if how.forget_tokens || how.unprotect => Err(Failure::Usage(
            "--forget-tokens and --unprotect are for PostgreSQL only; in Redis, deleting a \
             fence's key forgets its highest token, and stale holders can then write again"
                .to_owned(),
        )),
        Store::Redis(server) => {
            let scope = scope(server).await?;
            let done = redis::remove(server).await?;
            let text = match done.before {
                Some(version) => {
                    format!("{scope}version {version} is removed; the keys of fences stay")
                }
                None => format!("{scope}nothing was installed"),
            };
            format.show_with(&done, json!({ "this_node_only": !scope.is_empty() }), text)
        }
    }
}

fn removed(done: &postgres::Removed) -> String {
    let what = match done.before {
        Some(version) => format!("version {version} is removed"),
        None if !done.tables_removed.is_empty() || !done.tables_left.is_empty() => {
            "the fence kit was removed before".to_owned()
        }
        None => return "nothing was installed".to_owned(),
    };
    let fate = if done.tokens_forgotten { "forgotten" } else { "kept for the next installation" };
    match done.tokens {
        Some(resources) => {
            format!("{what}; the highest tokens of {resources} resources are {fate}")
        }
        None if done.tokens_kept || done.tokens_forgotten => {
            format!("{what}; the highest tokens are {fate}")
        }
        None => format!(
            "{what}; no recorded tokens were left, so stale holders can write after a new \
             installation"
        ),
    }
}

/// The lines of a table of findings, followed by the advice for each. Empty if there are none.
pub(super) fn findings(found: &[Finding]) -> Vec<String> {
    if found.is_empty() {
        return Vec::new();
    }
    let table = Table::of(found)
        .column("", |one| one.severity.name())
        .column("FINDING", |one| one.code)
        .column("DETAIL", |one| &one.detail)
        .table();
    let mut lines = vec![String::new(), table.to_string(), String::new()];
    for one in found {
        let line = format!("{}: {}", one.code, escape(&one.advice));
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}
