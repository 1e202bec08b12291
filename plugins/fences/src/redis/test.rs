//! `leasehold fence test` for Redis: sets up the keys, runs the races, and cleans up.
//!
//! In a *race*, stale and current lock holders compete to write a counter. They use either
//! Leasehold's function library or the user's own commands. A set of commands is called a
//! [`Schema`]. Each schema is raced on several resources in parallel, and a resource with its
//! connections is a [`Lane`].
//!
//! Unless the user names the resources, their names have a random part, so that tests do not
//! collide. The cleanup also runs after an error or a cancellation, and the report lists whatever
//! it could not remove.

use super::command::Command;
use super::connect::{Server, failure, text};
use super::schemas::{Schema, of_the_library, of_the_user};
use super::session::Connection;
use super::{cluster, findings, library};
use crate::advice::Remedies;
use crate::error::Error;
use crate::plan::{Own, TestPlan};
use crate::races::lane::Lane;
use crate::races::store::Holder;
use crate::races::widths::WidthsResource;
use crate::report::{Finding, Report, Severity};
use crate::stop::Stop;
use crate::tally::{self, OnRow, RaceSet};
use ::redis::aio::MultiplexedConnection;
use ::redis::{Value, cmd};
use std::sync::Arc;

const REMEDIES: Remedies = Remedies {
    guard: "write with FCALL leasehold_set, leasehold_hset, leasehold_del or leasehold_call, which \
            compare the token",
    one_step: "compare and write in one function or script: another client can write between two \
         commands",
    seal: "make FCALL leasehold_seal 1 FENCE TOKEN the first command of a new lock holder, before \
           it reads; a seal of your own has to refuse a lower token",
};

struct Test<'a> {
    server: &'a Server,
    plan: &'a TestPlan,
    /// The connection for setup and cleanup.
    admin: MultiplexedConnection,
    schemas: Vec<Schema>,
    /// Each resource's name, and the highest token that has been used for it. The first `raced`
    /// entries get a lane each. They may be followed by one entry per schema, for the race
    /// `token-widths`.
    resources: Vec<(String, u64)>,
    /// The number of resources with a lane.
    raced: usize,
    /// Whether a setup has run, so that there is something to clean up.
    made: bool,
}

/// Races holders through the library or the user's commands. Fails only if the test cannot start;
/// later errors go into the report.
pub async fn test(
    server: &Server,
    plan: &TestPlan,
    stop: &Stop,
    on_row: OnRow<'_>,
) -> Result<Report, Error> {
    let mut test = Test::new(server, plan).await?;
    let version = library::version(&mut test.admin).await?;
    if version.is_none() && plan.own.is_none() {
        return Err(Error::Refused(
            "Leasehold's function library is not installed in this Redis server: run `leasehold \
             fence install`, or test commands of your own with --read and --write"
                .to_owned(),
        ));
    }
    let race_sets: Vec<_> = test.wanted_schemas().map(|schema| test.race_set(schema)).collect();
    let parts: Vec<&str> = test.schemas.iter().map(|schema| schema.name).collect();
    tally::check(&race_sets, &parts)?;
    tally::fits(plan.token_from, plan.rounds, test.wanted_schemas().count())?;
    test.refuse_resources_in_use(version).await?;
    let mut report = Report::new(library::store(&mut test.admin).await?, version);
    for finding in findings::of(&mut test.admin, version).await? {
        report.find(finding);
    }
    let races = Box::pin(test.run(&mut report, stop, on_row));
    let stopped = stop.supervise(races).await;
    report.stopped = stopped;
    report.left = test.tidy().await;
    if let Some(finding) = test.keys_stay().await {
        report.find(finding);
    }
    Ok(report.conclude())
}

/// The end of the name of a schema's resource for `token-widths`.
fn width_of(schema: &Schema) -> String {
    format!("/widths/{}", schema.name)
}

impl<'a> Test<'a> {
    async fn new(server: &'a Server, plan: &'a TestPlan) -> Result<Self, Error> {
        let schemas = match &plan.own {
            Some(own) => vec![of_the_user(own)?],
            None => of_the_library()?,
        };
        let mut admin = server.connect().await?;
        let mut resources = plan.raced("");
        let raced = resources.len();
        if plan.resources.is_empty() {
            // The race `token-widths` raises a resource's token almost to the maximum, so it runs
            // only if the test chooses its own resources.
            resources.extend(schemas.iter().map(|schema| (width_of(schema), plan.token_before())));
            // So far, `resources` has only the suffixes of the names. Prefix each in such a way
            // that, in a cluster, this node serves its keys.
            let run = format!("leasehold-fence-test/{:08x}", fastrand::u32(..));
            for (name, _) in &mut resources {
                *name = cluster::served_name(&mut admin, &run, name.as_str()).await?;
            }
        }
        Ok(Self { server, plan, admin, schemas, resources, raced, made: false })
    }

    fn widths_resource(&self, schema: &Schema) -> WidthsResource {
        let own = width_of(schema);
        let mut behind = self.resources.iter().skip(self.raced);
        let found = behind.find(|(name, _)| name.ends_with(&own));
        found.map(|(name, token)| WidthsResource::new(name.clone(), *token)).unwrap_or_default()
    }

    fn wanted_schemas(&self) -> impl Iterator<Item = &Schema> {
        self.schemas.iter().filter(|schema| self.plan.has_part(schema.name))
    }

    fn race_set<'c>(&'c self, schema: &'c Schema) -> RaceSet<'c> {
        RaceSet {
            schema: schema.name,
            isolation: None,
            races: &schema.races,
            wanted: &self.plan.races,
            rounds: self.plan.rounds,
            has_seal: !schema.script.seal.is_empty(),
            remedies: &REMEDIES,
            steps: schema.script.write.len(),
            widths: self.widths_resource(schema).rounds(),
        }
    }

    /// Fails if a resource that the user has named already has a token or a value, unless
    /// `--overwrite` is set. The test would overwrite that value, and the fence would then refuse
    /// the resource's real holder.
    async fn refuse_resources_in_use(&mut self, version: Option<i64>) -> Result<(), Error> {
        if self.plan.may_overwrite() {
            return Ok(());
        }
        let seen = Command::new("FCALL leasehold_highest 1 fence:{:resource}")?;
        let reads = self.schemas.first().map(|schema| schema.script.read.clone());
        for (resource, token) in &self.resources {
            let holder = Holder { resource, token: *token };
            let mut asked: Vec<_> = reads
                .iter()
                .flatten()
                .map(|read| (read, "its key in Redis already has a value"))
                .collect();
            if version.is_some() {
                asked.push((&seen, "its fence has seen a token"));
            }
            for (command, why) in asked {
                // An error counts as no value. If the read is faulty, the races will report that.
                let reply = command.fill(holder, 0).query_async::<Value>(&mut self.admin).await;
                if reply.is_ok_and(|reply| text(&reply).is_some()) {
                    return Err(tally::in_use(resource, why));
                }
            }
        }
        Ok(())
    }

    async fn run(
        &mut self,
        report: &mut Report,
        stop: &Stop,
        on_row: OnRow<'_>,
    ) -> Result<(), Error> {
        let schemas: Vec<Schema> = self.wanted_schemas().cloned().collect();
        for schema in schemas {
            if !stop.asked() {
                self.race(&schema, report, stop, on_row).await?;
            }
        }
        Ok(())
    }

    /// Sets up one schema, and runs its races.
    async fn race(
        &mut self,
        schema: &Schema,
        report: &mut Report,
        stop: &Stop,
        on_row: OnRow<'_>,
    ) -> Result<(), Error> {
        let set_up = self.for_each_resource(&schema.setup).await;
        set_up.map_err(|error| self.with_rights(error).during("setup"))?;
        self.made = true;
        let script = Arc::new(schema.script.clone());
        let mut lanes = Vec::new();
        let mut widths_resource = self.widths_resource(schema);
        for (resource, token) in self.resources.iter().take(self.raced) {
            let open = async || {
                let connection = self.server.connect().await?;
                Ok::<_, Error>(Connection { connection, script: script.clone() })
            };
            lanes.push(Lane {
                resource: resource.clone(),
                token: *token,
                older: open().await?,
                newer: open().await?,
                third: open().await?,
                watcher: open().await?,
                widths_resource: std::mem::take(&mut widths_resource),
            });
        }
        let race_set = self.race_set(schema);
        let outcome = tally::run(race_set, &mut lanes, report, stop, on_row).await;
        tally::record_tokens(&mut self.resources, &lanes);
        outcome.map_err(|error| self.with_rights(error))
    }

    /// Adds the ACL selector that the test needs to a `NOPERM` error.
    fn with_rights(&self, error: Error) -> Error {
        match error {
            Error::Refused(why) if why.contains("NOPERM") && self.plan.own.is_none() => {
                Error::Refused(format!(
                    "{why}; the fence test uses keys of its own, for which the Redis user needs \
                     the ACL selector (+fcall +hmget +hset +hget +exists +persist +get +set \
                     +setex +del ~fence:{{leasehold-fence-test/* ~{{leasehold-fence-test/*)"
                ))
            }
            other => other,
        }
    }

    /// A note for the report if the user's cleanup has left keys `fence:{RESOURCE}`, in which the
    /// library keeps the highest tokens.
    async fn keys_stay(&mut self) -> Option<Finding> {
        self.plan.own.as_ref()?;
        let mut there = Vec::new();
        for (resource, _) in &self.resources {
            let fence = format!("fence:{{{resource}}}");
            let mut ask = cmd("EXISTS");
            ask.arg(&fence);
            if ask.query_async::<i64>(&mut self.admin).await.ok()? > 0 {
                there.push(fence);
            }
        }
        let detail = format!("this test left these fence keys: {}", there.join(", "));
        let advice = "add DEL fence:{:resource} to --cleanup: nobody holds a lock on the test's \
                      resources";
        (!there.is_empty()).then(|| Finding::new(Severity::Note, "fence_keys_stay", detail, advice))
    }

    async fn for_each_resource(&mut self, commands: &[Command]) -> Result<(), Error> {
        for (resource, token) in &self.resources {
            for command in commands {
                let command = command.fill(Holder { resource, token: *token }, 0);
                let done: Result<Value, _> = command.query_async(&mut self.admin).await;
                done.map_err(|error| failure(&error))?;
            }
        }
        Ok(())
    }

    /// Removes what the test created, and returns what remains.
    async fn tidy(&mut self) -> Vec<String> {
        let done = tally::tidy(async |is_repeat| self.try_to_tidy(is_repeat).await).await;
        let names = tally::names(&self.resources);
        let without = |own: &Own| own.cleanup.is_empty() && !own.setup.is_empty() && self.made;
        match done {
            Err(why) => vec![format!("perhaps the keys of {names} ({why})")],
            Ok(()) if self.plan.own.as_ref().is_some_and(without) => {
                vec![tally::left_by_setup(&self.resources)]
            }
            Ok(()) => Vec::new(),
        }
    }

    async fn try_to_tidy(&mut self, is_repeat: bool) -> Result<(), Error> {
        if is_repeat {
            self.admin = self.server.connect().await?;
        }
        // The first schema's cleanup is enough: the built-in schemas all have the same one, and the
        // user's commands are a single schema.
        let cleanup = self.schemas.first().map(|schema| schema.cleanup.clone());
        self.for_each_resource(&cleanup.unwrap_or_default()).await
    }
}
