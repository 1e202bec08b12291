//! `leasehold jobs`: lists the scheduled jobs, shows the runs of one, or forgets one. A *job* is a
//! lock whose last runs the service remembers.

use crate::duration::human;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, pages, when};
use leasehold_wire::api::{Job, JobState, Page, Run};

const AFTER: &str = "\
Overdue and failed jobs come first. RUNS has a sign for each of the last runs, with the newest on
the right:
  +  succeeded
  x  failed
  ?  lost: its grant ended without a release
  .  released without an outcome
  >  still running

To see a job that is itself named `forget`, run `leasehold jobs -- forget`.

Example:
  leasehold jobs --state overdue
  leasehold jobs billing/nightly";

const AFTER_FORGET: &str = "\
This clears the job's alerts, and lets any of its periods run again. It is refused during a run.
Remove the job from its scheduler first, because its next run would create it again.

Example:
  leasehold jobs forget billing/nightly --reason 'replaced by billing/reconcile'";

/// List the scheduled jobs and their last runs, or forget a job
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER, disable_help_subcommand = true)]
pub(crate) struct Args {
    /// Show the runs of this job
    #[arg(conflicts_with_all = ["prefix", "state", "limit", "cursor", "all"])]
    name: Option<String>,
    /// Show only jobs whose names start with this prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Show only jobs in this state: overdue, failed, running, unknown or ok
    #[arg(long, value_name = "STATE")]
    state: Option<JobState>,
    /// Allow a stale read from any node
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    paging: pages::Paging,
    #[command(subcommand)]
    pub(super) action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Forget a job with its runs and its alert
    #[command(after_help = AFTER_FORGET)]
    Forget {
        /// The name of the job
        name: String,
        #[command(flatten)]
        reason: args::Reason,
    },
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let query = [
        ("resource", given.name.as_deref()),
        ("prefix", given.prefix.as_deref()),
        ("state", given.state.map(JobState::as_str)),
        ("consistency", given.stale.then_some("stale")),
    ];
    let is_filtered = given.name.is_some() || given.prefix.is_some() || given.state.is_some();
    let empty = if is_filtered { "There is no such job." } else { "No job has run yet." };
    match &given.action {
        Some(_) if is_filtered => {
            Err(Failure::Usage("`jobs forget` takes one name after it, and no filter".to_owned()))
        }
        Some(Action::Forget { name, reason }) => {
            let done = service.client.forget_job(name, reason.text()).await?;
            service.output.show(&done.value, |_| "forgotten")
        }
        None if let Some(name) = &given.name => {
            let reply = service.get::<Page<'static, Job<'static>>>("/v1/jobs", &query).await?;
            let job = reply.value.items.first().ok_or_else(|| {
                let name = escape(name);
                Failure::Local(format!("no job is named `{name}`; `leasehold jobs` lists them"))
            })?;
            service.show(&reply, |_| render(job))
        }
        None => pages::show(service, &given.paging, "/v1/jobs", &query, empty, table).await,
    }
}

fn table(jobs: &[Job<'static>]) -> Table {
    Table::of(jobs.iter().map(|job| (job, job.runs.first())))
        .column("JOB", |(job, _)| &job.resource)
        .column("STATE", |(job, _)| job.state)
        .optional("LAST RUN", |(_, last)| Some(when::ago(last?.granted_at)))
        .optional("TOOK", |(_, last)| Some(human(last?.took_ms(when::now()))))
        .optional("BY", |(_, last)| Some(&last?.client_id))
        .optional("LAST SUCCESS", |(job, _)| job.last_success_at.map(when::ago))
        .column("RUNS", |(job, _)| String::from_iter(job.runs.iter().rev().map(Run::sign)))
        .table()
}

fn render(job: &Job<'_>) -> String {
    let [success, failure] = [job.last_success_at, job.last_failure_at]
        .map(|time| time.map_or_else(|| "none".to_owned(), when::both));
    let alert = match job.alert_after_ms.zip(job.overdue_at) {
        Some((ms, at)) => format!("after {} without a success, due {}", human(ms), when::both(at)),
        None => "none, so the job is never overdue".to_owned(),
    };
    let runs = Table::of(&job.runs)
        .column("TOKEN", |run| run.token)
        .column("BEGAN", |run| when::both(run.granted_at))
        .column("TOOK", |run| human(run.took_ms(when::now())))
        .column("BY", |run| &run.client_id)
        .optional("PERIOD", |run| run.period.as_deref())
        .optional("DUE", |run| run.due_at)
        .optional("AT LEAST", |run| (run.at_least_ms > 0).then(|| human(run.at_least_ms)))
        .column("RESULT", Run::result)
        .table();
    format!(
        "{}: {}\nLast success: {success}\nLast failure: {failure}\nAlert: {alert}\n\n{}",
        escape(&job.resource),
        job.state,
        runs.text_or("It has no runs.")
    )
}
