//! `leasehold fence` against stores that are fenced, and against stores that are not.
//!
//! | file | holds |
//! | --- | --- |
//! | `kit`, `statements`, `widths` | the shipped kit, a user's statements, token widths |
//! | `interruptions`, `pooler`, `tls` | signals and dying stores, PgBouncer, certificates |
//! | `cluster` | the primaries of a Redis Cluster |
//! | `rights`, `triggers`, `damage`, `warnings` | the findings of `fence status` |

mod cluster;
mod damage;
mod interruptions;
mod kit;
mod pooler;
mod rights;
mod statements;
mod tls;
mod triggers;
mod warnings;
mod widths;

use std::process::Command;

use leasehold_harness::postgres::Postgres;
use leasehold_harness::process::{clean_command, text};
use leasehold_harness::redis::Redis;
use leasehold_harness::{Value, leasehold_bin};

const SETUP: &str = "INSERT INTO invoice (name, total) VALUES (:resource, 0)";
const CLEANUP: &str = "DELETE FROM invoice WHERE name = :resource";
const READ: &str = "SELECT total FROM invoice WHERE name = :resource";
const SEAL: &str = "SELECT leasehold.seal(:resource, :token)";

/// `leasehold fence`, without the settings of the person who runs the tests.
fn fence(args: &[&str]) -> Command {
    let mut command = clean_command(leasehold_bin());
    command.arg("fence").args(args);
    command
}

/// Runs a command, and returns its JSON and exit code.
#[track_caller]
fn run_json(args: &[&str]) -> (Value, Option<i32>) {
    let output = fence(args).args(["--output", "json"]).output().expect("the binary is there");
    let printed = text(&output.stdout);
    let document = serde_json::from_str(&printed);
    let document = document
        .unwrap_or_else(|_| panic!("{args:?} printed {printed:?}; {}", text(&output.stderr)));
    (document, output.status.code())
}

/// Runs a failing command, and returns its error code, detail and exit code.
#[track_caller]
fn refused(args: &[&str]) -> (String, String, Option<i32>) {
    let output = fence(args).args(["--output", "json"]).output().expect("the binary is there");
    let output_text = text(&output.stderr);
    let last = output_text.lines().last().unwrap_or_default();
    let problem: Value =
        serde_json::from_str(last).unwrap_or_else(|_| panic!("{args:?}: {output_text}"));
    let field = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
    (field("code"), field("detail"), output.status.code())
}

/// A Redis that does not sync, which makes races much faster.
fn volatile_redis() -> Redis {
    Redis::builder().setting("appendonly", "no").start()
}

fn with_kit() -> Postgres {
    let server = Postgres::start();
    let (installed, code) = run_json(&["install", "--postgres", &server.url()]);
    assert_eq!((code, &installed["before"]), (Some(0), &Value::Null), "{installed}");
    server
}

/// Runs SQL, and returns the first column of each row.
fn sql(server: &Postgres, statements: &str) -> Vec<String> {
    sql_at(&server.url(), statements)
}

fn sql_at(url: &str, statements: &str) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime can be made").block_on(async {
        let (client, connection) =
            tokio_postgres::connect(url, tokio_postgres::NoTls).await.expect("it listens");
        let _connection = tokio::spawn(connection);
        let messages = client.simple_query(statements).await.expect("the statements are right");
        let rows = messages.iter().filter_map(|message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        rows.collect()
    })
}

fn left_over(server: &Postgres) -> Vec<String> {
    sql(server, "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'leasehold_fence_test%'")
}

#[track_caller]
fn row<'a>(report: &'a Value, schema: &str, race: &str) -> &'a Value {
    let rows = report["races"].as_array().expect("a list of races");
    let found = rows.iter().find(|row| row["schema"] == schema && row["race"] == race);
    found.unwrap_or_else(|| panic!("no {race} of {schema}: {report}"))
}

fn codes(report: &Value) -> Vec<&str> {
    let findings = report["findings"].as_array().expect("a list of findings");
    findings.iter().filter_map(|finding| finding["code"].as_str()).collect()
}
