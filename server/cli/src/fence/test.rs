//! `leasehold fence test`: checks that a fence in PostgreSQL or Redis refuses stale writes.
//!
//! The crate `leasehold_fences` runs the test. This file builds its plan from the flags, stops it
//! at a signal or at the time limit, and prints its report.
//!
//! The test consists of *races*: scenarios in which stale and current lock holders write
//! concurrently. Each row of the report is one race against one set of statements. A row is either
//! *judged*, and must let no stale write through, or a *control*, which is deliberately unsafe. A
//! control should lose writes, because that proves that the test can detect a broken fence.

use super::args::{DEFAULT_LANES, Store, TestArgs};
use super::kit::findings;
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::Output;
use crate::table::Table;
use crate::{complain, exit};
use leasehold_fences::postgres::Isolation;
use leasehold_fences::{Own, Race, Report, Row, Stop, TestPlan, Verdict, Weight, postgres, redis};
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

pub(super) async fn run(
    store: &Store,
    args: TestArgs,
    format: Output,
) -> Result<ExitCode, Failure> {
    let stop = Stop::default();
    stop_on_signals(&stop)?;
    stop_in_time(&stop, args.time_limit);
    let tell = |row: &Row| complain(&progress(row));
    let plan = test_plan(store, args)?;
    let report = match store {
        Store::Postgres(database) => postgres::test(database, &plan, &stop, &tell).await?,
        Store::Redis(server) => redis::test(server, &plan, &stop, &tell).await?,
    };
    format.show(&report, human)?;
    Ok(ExitCode::from(code(&report)))
}

/// The exit code for a report. It is 0 only if the fence was shown to work.
fn code(report: &Report) -> u8 {
    match (report.verdict, report.stopped.as_ref().map(|stopped| stopped.code)) {
        (Verdict::Fenced, _) => 0,
        (Verdict::Unfinished, Some("store_unavailable")) => exit::UNAVAILABLE,
        (Verdict::Unfinished, Some("usage")) => exit::USAGE,
        _ => exit::REFUSED,
    }
}

/// Makes the first signal stop the test and let it clean up. A signal that arrives when the test is
/// already stopping exits at once.
fn stop_on_signals(stop: &Stop) -> Result<(), Failure> {
    let local = |error: std::io::Error| Failure::Local(error.to_string());
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let mut signals = signal(kind).map_err(local)?;
        let stop = stop.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                if stop.asked() {
                    complain(
                        "the test stopped without cleaning up: the next `fence test` removes the \
                         leftover tables",
                    );
                    std::process::exit(i32::from(exit::REFUSED));
                }
                complain("stopping; interrupt again to skip the cleanup");
                stop.ask("interrupted", "a signal was received");
            }
        });
    }
    Ok(())
}

fn stop_in_time(stop: &Stop, limit: Duration) {
    let stop = stop.clone();
    tokio::spawn(async move {
        tokio::time::sleep(limit).await;
        stop.ask("time_limit", "the test took longer than --time-limit");
    });
}

/// Builds the plan from the flags. Fails if a flag for PostgreSQL is used with Redis.
fn test_plan(store: &Store, args: TestArgs) -> Result<TestPlan, Failure> {
    let of_postgres = args.autocommit || !args.isolation.is_empty();
    if of_postgres && matches!(store, Store::Redis(_)) {
        return Err(Failure::Usage("--autocommit and --isolation are for PostgreSQL".to_owned()));
    }
    if args.lanes.is_some() && !args.resource.is_empty() {
        complain("warning: --lanes has no effect with --resource: each resource is one lane");
    }
    let has_statements = !args.write.is_empty();
    let own = has_statements.then_some(Own {
        setup: args.setup,
        cleanup: args.cleanup,
        seal: args.seal,
        read: args.read,
        write: args.write,
        autocommit: args.autocommit,
        once: args.once,
        refusals: args.refusal,
    });
    Ok(TestPlan {
        rounds: args.rounds,
        lanes: usize::from(args.lanes.unwrap_or(DEFAULT_LANES)),
        races: races(&args.race),
        parts: args.only,
        isolations: isolations(&args.isolation),
        own,
        resources: args.resource,
        overwrite: args.overwrite,
        token_from: args.token_from,
    })
}

fn races(named: &[String]) -> Vec<Race> {
    Race::ALL.into_iter().filter(|race| named.iter().any(|name| name == race.name())).collect()
}

fn isolations(named: &[String]) -> Vec<Isolation> {
    if named.is_empty() {
        return vec![Isolation::ReadCommitted];
    }
    let is_named = |level: &Isolation| {
        let name = level.name().replace(' ', "-");
        named.iter().any(|one| *one == name || one == "all")
    };
    Isolation::ALL.into_iter().filter(is_named).collect()
}

fn progress(row: &Row) -> String {
    let level = row.isolation.map(|level| format!(", {level}")).unwrap_or_default();
    format!(
        "{}{level}, {}: {} rounds, {} got through",
        row.schema, row.race, row.rounds, row.got_through
    )
}

fn human(report: &Report) -> String {
    let kit = match report.kit {
        Some(version) => format!("version {version} of the fence"),
        None => "no Leasehold fence".to_owned(),
    };
    let mut lines = vec![format!("{}, {kit} installed", escape(&report.store)), String::new()];
    lines.push(table(&report.races).to_string());
    lines.extend(findings(&report.findings));
    lines.push(String::new());
    if let Some(stopped) = &report.stopped {
        lines.push(format!("stopped early: {}: {}", stopped.code, escape(&stopped.detail)));
    }
    lines.extend(report.left.iter().map(|left| format!("left behind: {}", escape(left))));
    lines.push(format!("verdict: {}", verdict(report)));
    lines.join("\n")
}

fn table(rows: &[Row]) -> Table {
    Table::of(rows)
        .column("STATEMENTS", |row| &row.schema)
        .optional("ISOLATION", |row| row.isolation)
        .column("RACE", |row| row.race)
        .column("ROUNDS", |row| row.rounds)
        .column("WRITES", |row| row.writes)
        .column("REFUSED", |row| row.refused)
        .column("RETRIED", |row| row.retries)
        .column("GOT THROUGH", |row| row.got_through)
        .column("HOLDER REFUSED", |row| row.denied)
        .column("OUTCOME", remark)
        .table()
}

/// The text of a row's `OUTCOME` column.
fn remark(row: &Row) -> &'static str {
    let bad = match row.weight {
        Weight::Judged => row.got_through > 0 || row.denied > 0,
        // A control must show lost writes. Refusing the current holder is not one, so it does not
        // count here.
        Weight::Control => row.got_through > 0,
    };
    match (row.weight, bad) {
        (Weight::Judged, false) => "passed",
        (Weight::Judged, true) => "FAILED",
        (Weight::Control, true) => "control: lost writes, as expected",
        (Weight::Control, false) => "control: lost no writes",
    }
}

fn verdict(report: &Report) -> &'static str {
    let is_one_node = report.findings.iter().any(|finding| finding.code == redis::ONE_NODE);
    match report.verdict {
        Verdict::Fenced if is_one_node => {
            "fenced on this node; the other primaries were not tested"
        }
        Verdict::Fenced => "fenced: nothing got through",
        Verdict::NotFenced => "not fenced: see the findings",
        Verdict::Unproven => unproven(&report.races),
        Verdict::Unfinished => "inconclusive: the test did not finish",
    }
}

/// Explains why a run without a stale write still proves nothing.
fn unproven(rows: &[Row]) -> &'static str {
    let has = |weight| rows.iter().any(|row| row.weight == weight);
    match (has(Weight::Judged), has(Weight::Control)) {
        (false, _) => "inconclusive: only controls ran",
        (_, false) => {
            "inconclusive: no write was lost, but no control ran; \
             give --seal, or leave out --only and --race"
        }
        _ => "inconclusive: even the unfenced controls lost no writes",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_that_only_refuses_writes_has_lost_nothing() {
        let row = |weight, got_through, denied| Row {
            schema: "own".to_owned(),
            isolation: None,
            race: "updates",
            weight,
            rounds: 9,
            writes: 9,
            refused: 0,
            retries: 0,
            got_through,
            denied,
        };
        assert_eq!(remark(&row(Weight::Control, 0, 3)), "control: lost no writes");
        assert_eq!(remark(&row(Weight::Control, 1, 0)), "control: lost writes, as expected");
        assert_eq!(remark(&row(Weight::Judged, 0, 3)), "FAILED");
        assert_eq!(remark(&row(Weight::Judged, 0, 0)), "passed");
    }
}
