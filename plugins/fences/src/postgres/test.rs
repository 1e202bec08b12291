//! `fence test` for PostgreSQL: sets up, races, and always cleans up.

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

/// "lh fence" in ASCII: one test at a time in a database, as its resources have fixed names.
const LOCK: i64 = 0x6c68_2066_656e_6365;
const LOCK_TIMEOUT: &str = "5s";
const PREFIX: &str = "leasehold_fence_test_";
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
    admin: Client,
    /// The schema with the test's tables.
    place: String,
    schemas: Vec<Schema>,
    /// Names and highest used tokens. With `walks`, the last is for `token-widths`.
    resources: Vec<(String, u64)>,
    runs_widths: bool,
    /// Each resource's T_max before the test.
    seen: Vec<Option<u64>>,
    /// Whether the user's setup created anything.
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
        // The user's statements can run without our calling the kit.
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
    // Other protected tables are not under test.
    for mut finding in findings::of(&test.admin, version, &[]).await? {
        if plan.own.is_some() {
            // The statements may not use the affected part, so the races decide.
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

fn not_ours(owner: &str) -> Error {
    Error::Refused(format!(
        "the fence kit (the schema leasehold) belongs to {owner}, who is not a superuser, and its \
         functions would run with this session's superuser privileges: test as {owner} or with \
         the role of the application"
    ))
}

/// Waits briefly, since the session of a finished test may still hold the lock.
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
        // `token-widths` exhausts a resource's tokens, so skip it for named resources. Skip it for
        // the kit too: its column types are known, and its rows are permanent.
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

    /// Starts above the tokens that earlier tests left.
    async fn skip_used_tokens(&mut self) -> Result<(), Error> {
        self.seen = self.highest().await?;
        if let (true, Some(seen), Some((name, _))) =
            (self.runs_widths, self.seen.last_mut(), self.resources.last_mut())
            && seen.take().is_some()
        {
            // An earlier test exhausted its tokens.
            *name = format!("{RESOURCE}/widths/{:08x}", fastrand::u32(..));
        }
        for ((_, token), seen) in self.resources.iter_mut().zip(&self.seen) {
            *token = seen.unwrap_or(0).max(*token);
        }
        Ok(())
    }

    /// Each resource's T_max.
    async fn highest(&self) -> Result<Vec<Option<u64>>, Error> {
        let ask = Statement::new("SELECT leasehold.highest_token(:resource::text)");
        let mut seen = Vec::new();
        for (resource, _) in &self.resources {
            let sql = ask.fill(Holder { resource, token: 0 }, 0);
            seen.push(value(&self.admin, &sql).await?.and_then(|highest| highest.parse().ok()));
        }
        Ok(seen)
    }

    /// Refuses a named resource in use: the test would overwrite it and lock out its holder.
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

    /// Ignores errors of the read, which the races report.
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
        // The next isolation level sets up anew.
        self.clean(schema).await
    }

    async fn set_up(&mut self, schema: &Schema) -> Result<(), Error> {
        for at in 0..self.resources.len() {
            let done = self.execute_for(at, &schema.setup).await;
            self.made |= done.is_ok() || (self.each_commits() && schema.setup.len() > 1);
            done.map_err(|error| self.of_an_earlier_test(error).during("setup"))?;
        }
        Ok(())
    }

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

    async fn lanes(
        &self,
        schema: &Schema,
        isolation: Isolation,
    ) -> Result<Vec<Lane<Connection>>, Error> {
        let script = Arc::new(schema.script.clone());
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

    /// The number of resources with a lane.
    fn raced(&self) -> usize {
        self.resources.len() - usize::from(self.runs_widths)
    }

    fn each_commits(&self) -> bool {
        self.plan.own.as_ref().is_some_and(|own| own.autocommit)
    }

    /// Runs statements for one resource, in one transaction unless `--autocommit` is set. Uses a
    /// fresh token, which protected tables need.
    async fn execute_for(&mut self, at: usize, statements: &[Statement]) -> Result<(), Error> {
        if self.plan.own.is_none() {
            return self.execute_in_turn(at, statements).await;
        }
        reset_search_path(&self.admin).await?;
        let done = self.execute_in_turn(at, statements).await;
        // Prefer the statements' error.
        done.and(pin_search_path(&self.admin).await)
    }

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
                    // Report the first error.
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
                // Aborted races did not report their last tokens.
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
        // Includes the schemas of killed tests, since only one test runs at a time.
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

    /// Notes the rows that this test leaves in `leasehold.fence`.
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
