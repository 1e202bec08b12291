//! The sets of SQL statements that `fence test` tries out in PostgreSQL.
//!
//! Such a set is called a *schema* here and in the report. It has nothing to do with a PostgreSQL
//! schema. It says how a lock holder *seals* (records its token), reads a counter and writes it.
//! There is one schema for each way of using the *kit* (the fence's SQL functions), one without any
//! fence, and one for the user's own statements.
//!
//! In the SQL below, `{t}` stands for the test's table. `:resource`, `:token` and `:value` are
//! filled in for each holder.

use super::session::{Script, Transactions};
use super::statement::Statement;
use crate::plan::Own;
use crate::races::Race;
use crate::report::Weight;
use crate::tally::judged;

/// A set of statements, and the races (the test's scenarios) that run through them.
#[derive(Debug, Clone)]
pub(crate) struct Schema {
    pub(crate) name: &'static str,
    pub(crate) setup: Vec<Statement>,
    pub(crate) cleanup: Vec<Statement>,
    pub(crate) script: Script,
    pub(crate) races: Vec<(Race, Weight)>,
}

const SETUP: &str = "INSERT INTO {t} VALUES (:resource, 0, 0)
     ON CONFLICT (resource) DO UPDATE SET value = 0, last_token = 0";
const READ: &str = "SELECT value FROM {t} WHERE resource = :resource";
const WRITE: &str = "UPDATE {t} SET value = :value WHERE resource = :resource";
// With the casts, the arguments match the kit's functions exactly, so no overload can be chosen.
const SEAL: &str = "SELECT leasehold.seal(:resource::text, :token::bigint)";
const GUARD: &str = "SELECT leasehold.guard(:resource::text, :token::bigint)";

/// The built-in schemas, on the test's own tables. `trigger_table` is protected by the kit's
/// triggers. The last schema has no fence, and must lose writes to show that the test can detect
/// that.
pub(crate) fn of_the_kit(table: &str, trigger_table: &str) -> Vec<Schema> {
    let parts = Transactions::Parts;
    let kit = |name, write: &[&str], transactions| {
        built(name, table, &[SEAL], write, transactions, &judged(false))
    };
    let trigger =
        ["SET LOCAL leasehold.resource = :resource", "SET LOCAL leasehold.token = :token", WRITE];
    let passes = "UPDATE {t} SET value = :value \
         WHERE resource = :resource AND leasehold.passes(:resource::text, :token::bigint)";
    let conditional_seal = "UPDATE {t} SET last_token = :token \
         WHERE resource = :resource AND last_token <= :token";
    let conditional = "UPDATE {t} SET value = :value, last_token = :token \
         WHERE resource = :resource AND last_token <= :token";
    let strict = ["SELECT leasehold.guard(:resource::text, :token::bigint, true)", WRITE];
    // A control is a race that must lose writes. A judged race must lose none. `judged(once)` lists
    // the usual races, where `once` says that each token may write only once.
    let control = [(Race::Paused, Weight::Control), (Race::Updates, Weight::Control)];
    let whole = [(Race::Updates, Weight::Judged)];
    let mut schemas = vec![
        kit("guard", &[GUARD, WRITE], parts),
        kit("passes", &[passes], parts),
        built("trigger", trigger_table, &[SEAL], &trigger, parts, &judged(false)),
        built("conditional", table, &[conditional_seal], &[conditional], parts, &judged(false)),
        built("strict", table, &[SEAL], &strict, parts, &judged(true)),
        built("one-transaction", table, &[SEAL], &[GUARD, WRITE], Transactions::Whole, &whole),
        built("none", table, &[], &[WRITE], parts, &control),
    ];
    if let Some(trigger) = schemas.iter_mut().find(|schema| schema.name == "trigger") {
        // The triggers would refuse the setup, which has no token. So the test inserts this table's
        // rows before it protects the table.
        trigger.setup.clear();
    }
    schemas
}

/// Inserts or resets a row of the test's table.
pub(crate) fn row(table: &str) -> Statement {
    Statement::new(&SETUP.replace("{t}", table))
}

/// A schema on `table` with the given statements for sealing and writing.
fn built(
    name: &'static str,
    table: &str,
    seal: &[&str],
    write: &[&str],
    transactions: Transactions,
    races: &[(Race, Weight)],
) -> Schema {
    let on = |sqls: &[&str]| {
        sqls.iter().map(|sql| Statement::new(&sql.replace("{t}", table))).collect::<Vec<_>>()
    };
    Schema {
        name,
        setup: on(&[SETUP]),
        cleanup: Vec::new(),
        script: Script {
            seal: on(seal),
            read: on(&[READ]),
            write: on(write),
            transactions,
            refusals: Vec::new(),
            own: false,
        },
        races: races.to_vec(),
    }
}

/// The schema for the statements that the user gave on the command line.
pub(crate) fn of_the_user(own: &Own) -> Schema {
    let all = |sqls: &[String]| sqls.iter().map(|sql| Statement::new(sql)).collect::<Vec<_>>();
    let transactions = if own.autocommit { Transactions::Statements } else { Transactions::Parts };
    Schema {
        name: "own",
        setup: all(&own.setup),
        cleanup: all(&own.cleanup),
        script: Script {
            seal: all(&own.seal),
            read: all(&own.read),
            write: all(&own.write),
            transactions,
            refusals: own.refusals.clone(),
            own: true,
        },
        races: own.races(),
    }
}
