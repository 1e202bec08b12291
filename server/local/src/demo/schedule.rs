//! The scheduled jobs of the demo's fictional company, and the scenes in which one of them fails and
//! recovers. The demo takes the part of cron, and starts each run on one of three *machines*, which
//! are clients with different ids.
//!
//! The service dates each run itself, so a past cannot be made up. Each job gets one from a quick
//! series of real runs at the start.

use super::Failure;
use super::jobs::about;
use super::narrator::Narrator;
use leasehold_client::{Acquire, Client};
use leasehold_wire::api::Time;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The job that runs once a day, and fails today.
const DAILY: &str = "billing/reconcile";
/// The other jobs, each with the seconds between two runs.
const FREQUENT: [(&str, u64); 3] =
    [("cleanup/sessions", 10), ("exports/warehouse", 30), ("reports/sales", 20)];
/// How many runs make up the past of a job. They are over before the first scene is.
const PAST_RUNS: u32 = 14;
/// The average length of a run.
const WORK_SECONDS: f64 = 0.15;
const DAY: Duration = Duration::from_hours(24);

/// Starts the frequent jobs. They run until the demo ends.
pub(super) fn start(client: &Client, tasks: &mut JoinSet<()>) {
    for (job, pause_seconds) in FREQUENT {
        let client = client.clone();
        tasks.spawn(async move {
            for turn in 0..u32::MAX {
                if turn >= PAST_RUNS {
                    sleep(Duration::from_secs(pause_seconds)).await;
                }
                let request = machine(&client, turn).acquire(job);
                // If a run cannot start, the user has stopped the cluster, which others report.
                let _ = run(request.alert_after(Duration::from_mins(5)), true).await;
            }
        });
    }
}

/// The daily job, which reconciles the payments of one day in each run.
pub(super) struct Reconciliation {
    client: Client,
    /// The time when the demo began, so that midnight does not change the day between two scenes.
    today: SystemTime,
}

impl Reconciliation {
    pub(super) fn new(client: &Client) -> Self {
        Self { client: client.clone(), today: SystemTime::now() }
    }

    /// Runs the job for each of the past days.
    pub(super) async fn catch_up(&self) -> Result<(), Failure> {
        for days_ago in (1..=PAST_RUNS).rev() {
            run(self.request(days_ago, days_ago)?, true).await?;
        }
        Ok(())
    }

    pub(super) async fn play_failure(&self, narrator: &Narrator) -> Result<(), Failure> {
        narrator.heading("A scheduled job fails");
        if !run(self.request(0, 0)?, false).await? {
            return Err("the service refused the first run of the day".into());
        }
        narrator.event(&format!("app-1 runs {DAILY} for today, and reports that it has failed."));
        if run(self.request(1, 0)?, true).await? {
            return Err("the service let the job run twice for one day".into());
        }
        narrator.event("app-2 starts the job too. The service refuses: each day runs only once.");
        narrator.link(&format!("jobs?resource={DAILY}"));
        Ok(())
    }

    pub(super) async fn play_recovery(&self, narrator: &Narrator) -> Result<(), Failure> {
        narrator.heading("The failed job recovers");
        if !run(self.request(2, 0)?.until_success(), true).await? {
            return Err("the service refused to repeat the failed run".into());
        }
        narrator.event(&format!("app-3 asks to repeat {DAILY} until it succeeds, and it does."));
        narrator.link("jobs");
        Ok(())
    }

    fn request(&self, turn: u32, days_ago: u32) -> Result<Acquire, Failure> {
        let then = (self.today - DAY * days_ago).duration_since(UNIX_EPOCH)?;
        let date = format!("{:.10}", Time(then.as_secs() * 1_000).to_string());
        let request = machine(&self.client, turn).acquire(DAILY);
        Ok(request.period(date).alert_after(Duration::from_hours(26)))
    }
}

fn machine(client: &Client, turn: u32) -> Client {
    client.with_client_id(&format!("app-{}", turn % 3 + 1))
}

/// Makes one run, which sleeps instead of working. Returns false if the service refuses it.
async fn run(request: Acquire, succeeds: bool) -> Result<bool, Failure> {
    let ran = request.run_if_free(Duration::ZERO, async move |guard| {
        sleep(about(WORK_SECONDS)).await;
        if !succeeds {
            guard.fail();
        }
    });
    Ok(ran.await?.is_some())
}
