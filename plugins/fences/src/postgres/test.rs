//! `leasehold fence test` for PostgreSQL: prepares the database, runs the races, and cleans up.
//!
//! In a *race*, stale and current lock holders compete to write a counter. They use either the
//! *kit* (the fence's SQL functions) on tables that the test creates, or the user's own statements.
//! A set of statements is called a [`Schema`] here, which is not a PostgreSQL schema. Each schema
//! is raced at each isolation level, on several resources in parallel. A resource with its
//! connections is a [`Lane`].
//!
//! The kit never deletes a token, so every resource that the test uses leaves a row in
//! `leasehold.fence`. To keep those rows few, each test uses the same resource names, and starts
//! above the tokens that earlier tests have left. An advisory lock therefore allows only one test
//! at a time in a database.
//!
//! The cleanup also runs after an error or a cancellation, and the report lists whatever it could
//! not remove.

use super::connect::{
    Database, failure, pin_search_path, reset_search_path, rows, value, value_in_session,
};
use super::findings;
use super::schemas::{Schema, of_the_kit, of_the_user, row};
use super::session::Connection;
use super::statement::Statement;
use super::{integrity, kit, pooler};
use crate::advice::Remedies;
use crate::error::Error;
use crate::isolation::Isolation;
use crate::plan::TestPlan;
use crate::races::lane::Lane;
use crate::races::store::Holder;
use crate::races::widths::WidthsResource;
use crate::report::{Finding, Report, Severity};
use crate::stop::Stop;
use crate::tally::{self, OnRow, RaceSet};
use std::sync::Arc;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// The key of the advisory lock that allows one test at a time. It is "lh fence" in ASCII.
const LOCK: i64 = 0x6c68_2066_656e_6365;
const LOCK_TIMEOUT: &str = "5s";
/// The start of the name of the PostgreSQL schema that holds a test's tables.
const PREFIX: &str = "leasehold_fence_test_";
/// The start of the names of the test's own resources.
const RESOURCE: &str = "leasehold-fence-test";

const REMEDIES: Remedies = Remedies {
    guard: "call SELECT leasehold.guard(resource, token) as the first statement of the transaction \
            that writes, or add `AND last_token <= :token` to the UPDATE and set last_token in it",
    one_step: "put the call of leasehold.guard and the write into one transaction, with the call \
               first and as a statement of its own; a SELECT that compares the token locks \
               nothing, and a subquery on another table is not evaluated again after a wait",
    seal: "make SELECT leasehold.seal(resource, token) the first statement of a new lock holder, \
           before it reads; a seal of your own has to refuse a lower token: `WHERE last_token <= \
           :token`",
};

struct Test<'a> {
    database: Database,
    plan: &'a TestPlan,
    /// The session for setup and cleanup. It holds the advisory lock.
    admin: Client,
    /// The name of the PostgreSQL schema for the test's tables. It is also the `application_name`
    /// of the test's sessions, by which the cleanup finds them.
    place: String,
    schemas: Vec<Schema>,
    /// Each resource's name, and the highest token that has been used for it.
    resources: Vec<(String, u64)>,
    /// Whether the race `token-widths` can run. If so, the last of `resources` is reserved for it.
    runs_widths: bool,
    /// The highest token that the kit had for each resource before the test.
    seen: Vec<Option<u64>>,
    /// Whether a setup may have created something that the cleanup must remove.
    made: bool,
}

/// Races holders through the kit or the user's statements. Fails only if the test cannot start;
/// later errors go into the report.
pub async fn test(
    database: &Database,
    plan: &TestPlan,
    stop: &Stop,
    on_row: OnRow<'_>,
) -> Result<Report, Error> {
    let mut test = Test::new(database, plan).await?;
    let version = match kit::version(&test.admin).await {
        // The user's statements need no access to the kit.
        Err(Error::Refused(_)) if plan.own.is_some() => None,
        reply => reply?,
    };
    let refusal = match kit::untrusted_owner(&test.admin).await? {
        Some(owner) => Some(not_ours(&owner)),
        None => integrity::refusal(&test.admin).await?,
    };
    let version = match refusal {
        Some(refusal) if version.is_some() && plan.own.is_none() => return Err(refusal),
        // The kit is not safe to call, but the user's statements can be tested as if it were
        // absent.
        Some(_) => None,
        None => version,
    };
    if version.is_none() && plan.own.is_none() {
        return Err(Error::Refused(
            "the fence kit (Leasehold's SQL functions and tables) is not installed in this \
             database: run `leasehold fence install`, or test statements of your own with --read \
             and --write"
                .to_owned(),
        ));
    }
    let race_sets: Vec<_> =
        test.wanted_schemas().map(|schema| test.race_set(schema, None)).collect();
    let parts: Vec<&str> = test.schemas.iter().map(|schema| schema.name).collect();
    tally::check(&race_sets, &parts)?;
    if version.is_some() {
        test.skip_used_tokens().await?;
    }
    let highest = test.resources.iter().map(|(_, token)| *token).max().unwrap_or_default();
    let times = test.wanted_schemas().count() * plan.isolations.len();
    tally::fits(highest, plan.rounds, times)?;
    test.refuse_resources_in_use().await?;
    let mut report = Report::new(kit::store(&test.admin).await?, version);
    // Pass no tables in trigger mode, because the state of their triggers does not affect this
    // test.
    for mut finding in findings::of(&test.admin, version, &[]).await? {
        if plan.own.is_some() {
            // The user's statements might not depend on the faulty part, so only the races may fail
            // the test.
            finding.severity = finding.severity.min(Severity::Warning);
        }
        report.find(finding);
    }
    let races = Box::pin(test.run(&mut report, stop, on_row));
    let stopped = stop.supervise(races).await;
    report.stopped = stopped;
    report.left = test.tidy(version).await;
    if version.is_some()
        && let Some(finding) = test.rows_stay().await
    {
        report.find(finding);
    }
    Ok(report.conclude())
}

/// The error for a superuser who tests a kit that the non-superuser `owner` could have changed.
fn not_ours(owner: &str) -> Error {
    Error::Refused(format!(
        "the fence kit (the schema leasehold) belongs to {owner}, who is not a superuser, and its \
         functions would run with this session's superuser privileges: test as {owner} or with \
         the role of the application"
    ))
}

/// Takes the advisory lock for the rest of the session. It waits briefly, because the session of a
/// test that has just finished may still hold the lock.
async fn lock_database(admin: &Client) -> Result<(), Error> {
    let lock = format!(
        "BEGIN; SET LOCAL lock_timeout = '{LOCK_TIMEOUT}'; SELECT pg_advisory_lock({LOCK}); COMMIT"
    );
    admin.batch_execute(&lock).await.map_err(|error| match error.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE) => Error::Refused(
            "another fence test runs in this database: try again when it has finished".to_owned(),
        ),
        _ => failure(&error),
    })
}

impl<'a> Test<'a> {
    async fn new(database: &Database, plan: &'a TestPlan) -> Result<Self, Error> {
        let place = format!("{PREFIX}{:08x}", fastrand::u32(..));
        let database = database.named(&place);
        pooler::require_sessions(&database).await?;
        let admin = database.session().await?;
        lock_database(&admin).await?;
        // The race `token-widths` raises a resource's token almost to the maximum, so it must not
        // run on resources that the user has named. It is skipped for the kit too, whose column
        // types are known to be right, and which would keep the used-up row for ever.
        let runs_widths = plan.resources.is_empty() && plan.own.is_some();
        let mut resources = plan.raced(RESOURCE);
        resources.extend(runs_widths.then(|| (format!("{RESOURCE}/widths"), plan.token_before())));
        let seen = vec![None; resources.len()];
        let schemas = match &plan.own {
            Some(own) => vec![of_the_user(own)],
            None => of_the_kit(&format!("{place}.tried"), &format!("{place}.protected")),
        };
        Ok(Self {
            database,
            plan,
            admin,
            place,
            schemas,
            resources,
            runs_widths,
            seen,
            made: false,
        })
    }

    fn widths_resource(&self) -> WidthsResource {
        let last = self.resources.last().filter(|_| self.runs_widths);
        last.map(|(name, token)| WidthsResource::new(name.clone(), *token)).unwrap_or_default()
    }

    fn wanted_schemas(&self) -> impl Iterator<Item = &Schema> {
        self.schemas.iter().filter(|schema| self.plan.has_part(schema.name))
    }

    fn race_set<'c>(&'c self, schema: &'c Schema, isolation: Option<Isolation>) -> RaceSet<'c> {
        RaceSet {
            schema: schema.name,
            isolation: isolation.map(Isolation::name),
            races: &schema.races,
            wanted: &self.plan.races,
            rounds: self.plan.rounds,
            has_seal: !schema.script.seal.is_empty(),
            remedies: &REMEDIES,
            steps: schema.script.steps(),
            widths: self.widths_resource().rounds(),
        }
    }

    async fn run(
        &mut self,
        report: &mut Report,
        stop: &Stop,
        on_row: OnRow<'_>,
    ) -> Result<(), Error> {
        if self.plan.own.is_none() {
            self.prepare().await?;
        }
        let schemas: Vec<Schema> = self.wanted_schemas().cloned().collect();
        for schema in &schemas {
            for isolation in &self.plan.isolations {
                if !stop.asked() {
                    self.race(schema, *isolation, report, stop, on_row).await?;
                }
            }
        }
        Ok(())
    }

    /// Makes each resource start above the token that the kit already has for it, which would
    /// otherwise refuse the test's holders.
    async fn skip_used_tokens(&mut self) -> Result<(), Error> {
        self.seen = self.highest().await?;
        if let (true, Some(seen), Some((name, _))) =
            (self.runs_widths, self.seen.last_mut(), self.resources.last_mut())
            && seen.take().is_some()
        {
            // An earlier test has used up the tokens of the resource for `token-widths`, so take a
            // new name.
            *name = format!("{RESOURCE}/widths/{:08x}", fastrand::u32(..));
        }
        for ((_, token), seen) in self.resources.iter_mut().zip(&self.seen) {
            *token = seen.unwrap_or(0).max(*token);
        }
        Ok(())
    }

    /// Asks the kit for the highest token of each resource.
    async fn highest(&self) -> Result<Vec<Option<u64>>, Error> {
        let ask = Statement::new("SELECT leasehold.highest_token(:resource::text)");
        let mut seen = Vec::new();
        for (resource, _) in &self.resources {
            let sql = ask.fill(Holder { resource, token: 0 }, 0);
            seen.push(value(&self.admin, &sql).await?.and_then(|highest| highest.parse().ok()));
        }
        Ok(seen)
    }

    /// Fails if a resource that the user has named already has a token or a value, unless
    /// `--overwrite` is set. The test would overwrite that value, and the fence would then refuse
    /// the resource's real holder.
    async fn refuse_resources_in_use(&self) -> Result<(), Error> {
        if self.plan.may_overwrite() {
            return Ok(());
        }
        for ((resource, token), seen) in self.resources.iter().zip(&self.seen) {
            let why = match seen {
                Some(seen) => format!("the fence has seen its token {seen}"),
                None if self.finds_a_value(resource, *token).await? => {
                    "--read finds a value for this resource".to_owned()
                }
                None => continue,
            };
            return Err(tally::in_use(resource, &why));
        }
        Ok(())
    }

    /// Whether the user's `--read` finds a value for the resource. An error counts as no value,
    /// because the races will report it.
    async fn finds_a_value(&self, resource: &str, token: u64) -> Result<bool, Error> {
        let Some(own) = &self.plan.own else { return Ok(false) };
        reset_search_path(&self.admin).await?;
        let mut finds = false;
        for statement in of_the_user(own).script.read {
            let sql = statement.fill(Holder { resource, token: token.max(1) }, 0);
            finds |= value_in_session(&self.admin, &sql).await.is_ok_and(|found| found.is_some());
        }
        pin_search_path(&self.admin).await?;
        Ok(finds)
    }

    /// Creates the test's tables.
    async fn prepare(&self) -> Result<(), Error> {
        let (table, trigger_table) =
            (format!("{}.tried", self.place), format!("{}.protected", self.place));
        let made = self.execute(&format!("CREATE SCHEMA {}", self.place)).await;
        made.map_err(|error| {
            error.during(
                "the fence test could not create its temporary schema, for which its role needs \
                 CREATE on the database (GRANT CREATE ON DATABASE name TO role; or test your own \
                 statements with --read and --write)",
            )
        })?;
        for table in [&table, &trigger_table] {
            self.execute(&format!(
                "CREATE TABLE {table} \
                 (resource text PRIMARY KEY, value bigint NOT NULL, last_token bigint NOT NULL)"
            ))
            .await?;
        }
        for (resource, _) in &self.resources {
            let row = row(&trigger_table);
            self.execute(&row.fill(Holder { resource, token: 0 }, 0)).await?;
        }
        let protect = format!(
            "SELECT leasehold.protect('{trigger_table}'::regclass, 'resource'::name, false)"
        );
        self.execute(&protect).await
    }

    /// Sets up one schema, runs its races at one isolation level, and runs its cleanup.
    async fn race(
        &mut self,
        schema: &Schema,
        isolation: Isolation,
        report: &mut Report,
        stop: &Stop,
        on_row: OnRow<'_>,
    ) -> Result<(), Error> {
        if self.plan.resources.is_empty() {
            // A test that was killed may have left rows with the same names.
            self.clean(schema).await?;
        }
        self.set_up(schema).await?;
        let mut lanes = self.lanes(schema, isolation).await?;
        let race_set = self.race_set(schema, Some(isolation));
        let outcome = tally::run(race_set, &mut lanes, report, stop, on_row).await;
        tally::record_tokens(&mut self.resources, &lanes);
        if let (true, Some((_, token)), Some(lane)) =
            (self.runs_widths, self.resources.last_mut(), lanes.first())
        {
            *token = lane.widths_resource.token;
        }
        outcome?;
        // Clean up now, because the next isolation level runs the setup again.
        self.clean(schema).await
    }

    async fn set_up(&mut self, schema: &Schema) -> Result<(), Error> {
        for at in 0..self.resources.len() {
            let done = self.execute_for(at, &schema.setup).await;
            // Under `--autocommit`, even a failed setup may have committed its earlier statements.
            self.made |= done.is_ok() || (self.each_commits() && schema.setup.len() > 1);
            done.map_err(|error| self.of_an_earlier_test(error).during("setup"))?;
        }
        Ok(())
    }

    /// Adds advice to a unique violation (23505) in the setup, which the rows of an earlier test
    /// may have caused.
    fn of_an_earlier_test(&self, error: Error) -> Error {
        match error {
            Error::Refused(why) if why.starts_with("23505") => Error::Refused(format!(
                "{why}; an earlier test may have left rows of {}: --cleanup removes them before \
                 and after a test",
                tally::names(&self.resources)
            )),
            other => other,
        }
    }

    async fn clean(&mut self, schema: &Schema) -> Result<(), Error> {
        for at in 0..self.resources.len() {
            let done = self.execute_for(at, &schema.cleanup).await;
            done.map_err(|error| error.during("cleanup"))?;
        }
        Ok(())
    }

    /// Opens the connections for each raced resource.
    async fn lanes(
        &self,
        schema: &Schema,
        isolation: Isolation,
    ) -> Result<Vec<Lane<Connection>>, Error> {
        let script = Arc::new(schema.script.clone());
        // The watcher only reads, so it must not begin a transaction that only a write would
        // commit.
        let mut apart = schema.script.clone();
        if apart.transactions == super::Transactions::Whole {
            apart.transactions = super::Transactions::Parts;
        }
        let apart = Arc::new(apart);
        let open = |script| Connection::open(&self.database, script, isolation);
        let mut lanes = Vec::new();
        let mut widths_resource = self.widths_resource();
        for (resource, token) in self.resources.iter().take(self.raced()) {
            lanes.push(Lane {
                resource: resource.clone(),
                token: *token,
                older: open(&script).await?,
                newer: open(&script).await?,
                third: open(&script).await?,
                watcher: open(&apart).await?,
                widths_resource: std::mem::take(&mut widths_resource),
            });
        }
        Ok(lanes)
    }

    /// The number of resources that get a lane, which is all but the one for `token-widths`.
    fn raced(&self) -> usize {
        self.resources.len() - usize::from(self.runs_widths)
    }

    /// Whether each of the user's statements commits by itself (`--autocommit`).
    fn each_commits(&self) -> bool {
        self.plan.own.as_ref().is_some_and(|own| own.autocommit)
    }

    /// Runs setup or cleanup statements for the resource at index `at`. The user's statements run
    /// with the role's own search path.
    async fn execute_for(&mut self, at: usize, statements: &[Statement]) -> Result<(), Error> {
        if self.plan.own.is_none() {
            return self.execute_in_turn(at, statements).await;
        }
        reset_search_path(&self.admin).await?;
        let done = self.execute_in_turn(at, statements).await;
        // Restore our search path even if the statements failed. If both fail, report the
        // statements' error.
        done.and(pin_search_path(&self.admin).await)
    }

    /// Runs the statements in one transaction, unless `--autocommit` is set. `:token` is a fresh
    /// token, because the user's table may have triggers that refuse any other.
    async fn execute_in_turn(&mut self, at: usize, statements: &[Statement]) -> Result<(), Error> {
        let Some((resource, token)) = self.resources.get_mut(at) else { return Ok(()) };
        *token += 1;
        let holder = Holder { resource, token: *token };
        let filled: Vec<_> =
            statements.iter().map(|statement| (statement, statement.fill(holder, 0))).collect();
        let together = filled.len() > 1 && !self.each_commits();
        if together {
            self.execute("BEGIN").await?;
        }
        for (statement, sql) in &filled {
            if let Err(error) = self.execute(sql).await {
                if together {
                    // The statement's error matters more than a failure of the rollback.
                    let _ = self.execute("ROLLBACK").await;
                }
                return Err(statement.explain(error));
            }
        }
        if together { self.execute("COMMIT").await } else { Ok(()) }
    }

    async fn execute(&self, sql: &str) -> Result<(), Error> {
        self.admin.batch_execute(sql).await.map_err(|error| failure(&error))
    }

    /// Removes what the test created, and returns what remains.
    async fn tidy(&mut self, version: Option<i64>) -> Vec<String> {
        let why = match tally::tidy(async |_| self.try_to_tidy(version).await).await {
            Ok(left) => return left,
            Err(why) => why,
        };
        vec![match &self.plan.own {
            None => format!("perhaps the schema {} ({why})", self.place),
            Some(_) => format!("what --setup made for {} ({why})", tally::names(&self.resources)),
        }]
    }

    async fn try_to_tidy(&mut self, version: Option<i64>) -> Result<Vec<String>, Error> {
        if self.admin.is_closed() {
            self.admin = self.database.session().await?;
        }
        // The session of an aborted round may still hold or await a lock.
        self.execute(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE application_name = '{}' AND pid <> pg_backend_pid()",
            self.place
        ))
        .await?;
        let mut left = Vec::new();
        if let Some(own) = &self.plan.own
            && (self.made || own.setup.is_empty())
        {
            if version.is_some() {
                // An aborted race has not reported its last token. Ask the kit, so that the cleanup
                // does not run with a stale token.
                let highest = self.highest().await?;
                for ((_, token), seen) in self.resources.iter_mut().zip(highest) {
                    *token = seen.unwrap_or(0).max(*token);
                }
            }
            self.clean(&of_the_user(own)).await?;
            if own.cleanup.is_empty() && self.made {
                left.push(tally::left_by_setup(&self.resources));
            }
        }
        // Also drop the PostgreSQL schemas that killed tests have left. None can be in use, because
        // only one test runs at a time.
        let like =
            format!("SELECT nspname FROM pg_namespace WHERE nspname ~ '^{PREFIX}[0-9a-f]{{8}}$'");
        for place in rows(&self.admin, &like).await?.into_iter().flatten().flatten() {
            if let Err(error) = self.execute(&format!("DROP SCHEMA {place} CASCADE")).await {
                if matches!(error, Error::Unreachable(_)) || place == self.place {
                    return Err(error);
                }
                left.push(format!("the schema {place} of an earlier test ({error})"));
            }
        }
        Ok(left)
    }

    /// A note for the report about the tokens that this test leaves in `leasehold.fence`.
    async fn rows_stay(&self) -> Option<Finding> {
        let highest = self.highest().await.ok()?;
        let risen = highest.iter().zip(&self.seen).filter(|(now, before)| now > before).count();
        let advice = if self.plan.resources.is_empty() {
            "a fence never forgets a token; the next test uses the same rows, and adds one for the \
             token-widths race if it tests your statements"
                .to_owned()
        } else {
            let most = highest.iter().flatten().max().copied().unwrap_or_default();
            format!(
                "a fence never forgets a token: a write to these resources now needs a token of \
                 {most} or above"
            )
        };
        let detail = format!("leasehold.fence keeps the tokens of this test in {risen} rows");
        (risen > 0).then(|| Finding::new(Severity::Note, "fence_rows_stay", detail, advice))
    }
}
