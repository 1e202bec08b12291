//! The subcommands and flags of `leasehold fence`, and the choice of the database that they act on.
//!
//! A fence is code in that database that refuses writes with a stale fencing token. The doc
//! comments on the argument types are the texts of `--help`.

use crate::duration::duration;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::{complain, exit, service};
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args, Command, CommandFactory as _, Parser, value_parser};
use leasehold_fences::{Race, postgres, redis};
use leasehold_wire::api::schema::EXACT_MAX;
use std::path::PathBuf;
use std::time::Duration;

const POSTGRES: &str = "LEASEHOLD_POSTGRES";
const REDIS: &str = "LEASEHOLD_REDIS";

const AFTER: &str = "\
A fence runs inside your database and refuses writes that carry a stale fencing token. If the URL
contains a password, set it in the environment, so that it does not appear in the process list.

PostgreSQL: a server on another machine must have TLS and a certificate that --ca-file or the system
trusts, unless the URL sets sslmode=prefer or sslmode=disable. install, status and remove work
through PgBouncer in every mode; test needs a direct connection or session mode.

Example:
  leasehold fence install --postgres postgres://owner@db/shop --grant-to app
  psql postgres://owner@db/shop -c 'GRANT CREATE ON DATABASE shop TO app'
  leasehold fence test --postgres postgres://app@db/shop
  psql postgres://owner@db/shop -c 'REVOKE CREATE ON DATABASE shop FROM app'
The GRANT lets the test create a temporary schema. It is not needed to test your own statements.";

const AFTER_TEST: &str = "\
Simulates stale and current lock holders that write concurrently, and reports whether the fence
stopped the stale writes. By default it creates temporary tables, tests each part of the installed
fence, and drops the tables. In PostgreSQL, the role needs CREATE on the database for this, and USAGE
on the schema leasehold.

A holder seals a resource by recording its token before it reads. The races (--race) are:
  equal-token       the holder writes three times with the same token
  once              three concurrent writes use a token that may write only once
  paused-holder     a paused holder writes after a newer one has sealed
  two-seals         two holders seal at once; the older seals again and writes
  token-widths      tokens cross sizes at which a wrong type breaks comparison
  paused-in-write   a holder is paused between two statements of its write
  on-the-wire       a stale write is in flight when the newer holder seals
  updates           three holders concurrently seal, read and increment a value
  read-before-seal  like updates, but in the wrong order (a control)

The parts (--only) in PostgreSQL are guard, passes, trigger, strict and conditional, which the
PostgreSQL guide describes, and one-transaction, which seals, reads and writes in one transaction.
In Redis they are set, hset, call and once. The part none has no fence, and is also a control.

A control is expected to lose writes, which proves that the test can detect a broken fence. After
each 10,000 rounds, it stops if it has lost 100 writes. token-widths crosses every power of ten up
to 16 digits, and 2^15, 2^16, 2^24, 2^31 and 2^32. It runs in Redis and for your own statements, but
not with --resource, because it would use up that resource's tokens.

The columns of the report are:
  REFUSED         writes that were refused, as stale writes must be
  RETRIED         transactions that the database asked to retry
  GOT THROUGH     stale writes that were accepted, plus lost writes (a failure)
  HOLDER REFUSED  refused writes of the current holder (a failure)

To test your own statements, give --read and --write, with the parameters :resource, :token and
:value. The value is an integer that counts accepted writes, and --setup must create it as 0.
--cleanup runs before and after the test. A write counts as refused if a statement raises an LH...
SQLSTATE or one given with --refusal, if it matches no row, or if it returns nil in Redis.

Repeat --seal, --write, --setup or --cleanup for several statements. In PostgreSQL, the statements
of one flag share a transaction, unless you set --autocommit. For a table in trigger mode, start
--setup, --write and --cleanup with `SET LOCAL leasehold.resource = :resource` and
`SET LOCAL leasehold.token = :token`.

Example, for a table invoice (name, total, last_token):
  current='name = :resource AND last_token <= :token'
  update='UPDATE invoice SET last_token = :token'
  leasehold fence test --postgres postgres://app@db/shop \\
    --setup   'INSERT INTO invoice VALUES (:resource, 0, 0)' \\
    --seal    \"$update WHERE $current\" \\
    --read    'SELECT total FROM invoice WHERE name = :resource' \\
    --write   \"$update, total = :value WHERE $current\" \\
    --cleanup 'DELETE FROM invoice WHERE name = :resource'

Exit codes: 0 the fence works, 1 the fence failed or the test was inconclusive, 64 usage error,
69 the database is unreachable or the connection was lost.";

const AFTER_STATUS: &str = "\
Exit codes: 0 the fence is installed (possibly with warnings), 1 it is not installed or has a hole
that lets stale writes through, 64 usage error, 69 the database is unreachable.";

/// The database that holds the fence.
#[derive(Debug)]
pub(super) enum Store {
    Postgres(postgres::Database),
    Redis(redis::Server),
}

impl Store {
    /// Chooses the store from `--postgres` or `--redis`, or without those from the environment.
    pub(super) fn new(args: &StoreArgs, output: Output) -> Result<Self, Failure> {
        let ca_file = args.ca_file.as_deref();
        let named = (args.postgres.as_deref(), args.redis.as_deref());
        let known = match named {
            (None, None) => (service::variable(POSTGRES)?, service::variable(REDIS)?),
            (postgres, redis) => (postgres.map(str::to_owned), redis.map(str::to_owned)),
        };
        match known {
            (Some(address), None) => {
                let database = postgres::Database::new(&address, ca_file)?;
                // With JSON output, programs parse standard error, so it must not get a line of
                // text.
                if ca_file.is_some() && !database.requires_tls() && output == Output::Human {
                    complain(
                        "warning: --ca-file has no effect on a connection without TLS, which this \
                         PostgreSQL address allows: add sslmode=require to the address",
                    );
                }
                Ok(Self::Postgres(database))
            }
            (None, Some(address)) => Ok(Self::Redis(redis::Server::new(&address, ca_file)?)),
            (None, None) => Err(Failure::Usage(format!(
                "no database was specified: give --postgres or --redis, or set {POSTGRES} or \
                 {REDIS}"
            ))),
            (Some(_), Some(_)) => Err(Failure::Usage(format!(
                "both {POSTGRES} and {REDIS} are set: choose the database with --postgres or \
                 --redis"
            ))),
        }
    }
}

pub(crate) const NAME: &str = "fence";

pub(crate) fn command() -> Command {
    Fence::command().arg(output::flag())
}

/// Install, inspect, test or remove a fence in PostgreSQL or Redis
#[derive(Debug, Parser)]
#[command(name = NAME, after_help = format!("{AFTER}\n\n{}", exit::HELP))]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(super) enum Fence {
    /// Install or upgrade the fence
    Install(InstallArgs),
    /// Show the installed version, and any configuration that weakens the fence
    #[command(after_help = AFTER_STATUS)]
    Status(StoreArgs),
    /// Remove the fence
    Remove(RemoveArgs),
    /// Check that the fence refuses stale writes under concurrency
    #[command(after_help = AFTER_TEST)]
    Test(Box<TestArgs>),
}

#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// URL of the PostgreSQL database [env: LEASEHOLD_POSTGRES]
    #[arg(long, value_name = "URL", conflicts_with = "redis", help_heading = "Store")]
    postgres: Option<String>,
    /// URL of the Redis server, or of one primary of a Redis Cluster [env: LEASEHOLD_REDIS]
    #[arg(long, value_name = "URL", help_heading = "Store")]
    pub(super) redis: Option<String>,
    /// CA certificates for connecting to the database [default: the system's CAs]
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct InstallArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// PostgreSQL: allow this role to use the fence; may be repeated
    #[arg(long, value_name = "ROLE")]
    pub(super) grant_to: Vec<String>,
    /// Print the installation script instead of running it
    #[arg(long)]
    pub(super) print: bool,
    /// Database to print the script for
    #[arg(long, value_name = "postgres|redis", default_value = "postgres", requires = "print")]
    #[arg(value_parser = ["postgres", "redis"], hide_possible_values = true)]
    pub(super) kind: String,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// PostgreSQL: first remove the fence's triggers from protected tables
    #[arg(long)]
    pub(super) unprotect: bool,
    /// PostgreSQL: also delete the recorded tokens, which lets stale holders write again
    #[arg(long)]
    pub(super) forget_tokens: bool,
    /// PostgreSQL: print the removal script instead of running it
    #[arg(long, conflicts_with_all = ["redis", "unprotect", "forget_tokens"])]
    pub(super) print: bool,
}

/// The heading in `--help` for the flags that test the user's statements instead of the installed
/// fence.
const OWN: &str = "Your own statements";
/// The values of `--only`, which [`AFTER_TEST`] explains.
const PARTS: [&str; 11] = [
    "guard",
    "passes",
    "trigger",
    "conditional",
    "strict",
    "one-transaction",
    "none",
    "set",
    "hset",
    "call",
    "once",
];
/// The default of `--lanes`. clap does not fill it in, because the test warns if the flag is given
/// without effect, and so must know whether it was given.
pub(super) const DEFAULT_LANES: u8 = 4;

#[derive(Debug, Args)]
#[command(group = own_statements())]
pub(super) struct TestArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// Number of rounds per race
    #[arg(long, value_name = "N", default_value = "1000")]
    #[arg(value_parser = value_parser!(u64).range(1..=10_000_000))]
    pub(super) rounds: u64,
    #[arg(help = format!(
        "Number of resources to test in parallel, with four connections each \
         [default: {DEFAULT_LANES}]"
    ))]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=64))]
    pub(super) lanes: Option<u8>,
    /// Stop the test after this long
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub(super) time_limit: Duration,
    /// Run only this race and the control; may be repeated
    #[arg(long, value_parser = race_names())]
    pub(super) race: Vec<String>,
    /// Test only this part of the installed fence; may be repeated
    #[arg(long, value_name = "PART", value_parser = PARTS)]
    pub(super) only: Vec<String>,
    /// PostgreSQL: transaction isolation level to test [default: read-committed]
    #[arg(long, value_name = "LEVEL")]
    #[arg(value_parser = ["read-committed", "repeatable-read", "serializable", "all"])]
    pub(super) isolation: Vec<String>,
    /// Statement that records the holder's token before it reads [default: no seal]
    #[arg(long, value_name = "SQL", help_heading = OWN)]
    pub(super) seal: Vec<String>,
    /// Statement that reads the test counter of a resource
    #[arg(long, value_name = "SQL", requires = "write", help_heading = OWN)]
    pub(super) read: Vec<String>,
    /// Statement that writes the test counter unless the token is stale
    #[arg(long, value_name = "SQL", requires = "read", help_heading = OWN)]
    pub(super) write: Vec<String>,
    /// Statement that creates the test counter of a resource, set to 0
    #[arg(long, value_name = "SQL", help_heading = OWN)]
    pub(super) setup: Vec<String>,
    /// Statement that deletes what --setup created
    #[arg(long, value_name = "SQL", help_heading = OWN)]
    pub(super) cleanup: Vec<String>,
    /// PostgreSQL: run each statement in its own transaction
    #[arg(long, help_heading = OWN)]
    pub(super) autocommit: bool,
    /// Expect each token to be accepted for only one write
    #[arg(long, help_heading = OWN)]
    pub(super) once: bool,
    /// Additional SQLSTATE, error code or reply that means that a write was refused
    #[arg(long, value_name = "WORD", help_heading = OWN)]
    pub(super) refusal: Vec<String>,
    /// Test this resource instead of temporary ones. This is destructive: its value is overwritten
    /// and its token is raised, so its current holder can no longer write
    #[arg(long, value_name = "NAME", help_heading = OWN)]
    pub(super) resource: Vec<String>,
    /// Use --resource even if it is in use
    #[arg(long, requires = "resource", help_heading = OWN)]
    pub(super) overwrite: bool,
    /// Lowest fencing token to use
    #[arg(long, value_name = "N", default_value = "1", help_heading = OWN)]
    #[arg(value_parser = value_parser!(u64).range(1..=EXACT_MAX))]
    pub(super) token_from: u64,
}

fn race_names() -> PossibleValuesParser {
    PossibleValuesParser::new(Race::ALL.iter().map(|race| race.name()))
}

/// The flags that make sense only with `--read` and `--write`.
fn own_statements() -> ArgGroup {
    ArgGroup::new("own")
        .args(["seal", "setup", "cleanup", "autocommit", "once", "refusal"])
        .multiple(true)
        .requires_all(["read", "write"])
        .conflicts_with("only")
}
