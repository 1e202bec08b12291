//! The background jobs of the demo's fictional company, which fill the dashboard with realistic
//! activity. Each is a real client that takes a lock, sleeps instead of working, releases the lock
//! and starts again.

use super::narrator::Narrator;
use super::{Failure, TIMEOUT};
use leasehold_client::Client;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The lock that the user is invited to take away.
pub(super) const NIGHTLY: &str = "backups/nightly";
const ELECTION: &str = "scheduler/leader";
/// The TTL of the jobs' locks. It is short enough that a force-released lock ends soon, and long
/// enough to keep renewals rare.
const TTL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
enum Sharing {
    Exclusive,
    Shared,
    Permits(u16),
}

/// A kind of job. One client runs for each entry of `locks`, so a lock that is listed several times
/// is used by several clients.
struct Job {
    name: &'static str,
    domain: &'static str,
    locks: &'static [&'static str],
    sharing: Sharing,
    /// The average seconds for which a client holds its lock, and for which it then rests.
    work_and_rest: [f64; 2],
}

const fn job(
    name: &'static str,
    domain: &'static str,
    locks: &'static [&'static str],
    work_and_rest: [f64; 2],
) -> Job {
    Job { name, domain, locks, sharing: Sharing::Exclusive, work_and_rest }
}

const SITES: &[&str] = &[
    "example.com",
    "example.net",
    "example.org",
    "blog.example.com",
    "docs.example.org",
    "news.example.net",
    "shop.example.com",
    "wiki.example.org",
];
const FEEDS: &[&str] = &["carriers", "currencies", "prices", "returns", "suppliers", "taxes"];
const WAREHOUSES: &[&str] = &["austin", "berlin", "lisbon", "osaka", "toronto"];
const SHARDS: &[&str] = &["shard/0", "shard/1", "shard/2", "shard/3", "shard/4", "shard/5"];

static JOBS: [Job; 8] = [
    job("crawler", "crawl", SITES, [12.0, 0.5]),
    job("importer", "imports", FEEDS, [35.0, 3.0]),
    job("stock-sync", "inventory", WAREHOUSES, [2.0, 0.5]),
    job("indexer", "search", SHARDS, [20.0, 1.0]),
    job("release-bot", "deploys", &["production"], [50.0, 30.0]),
    job("backup-job", "backups", &["nightly"], [1_800.0, 10.0]),
    Job { sharing: Sharing::Shared, ..job("storefront", "search", &["catalog"; 3], [9.0, 1.0]) },
    Job { sharing: Sharing::Permits(3), ..job("renderer", "render", &["gpus"; 6], [0.6, 0.5]) },
];

/// Starts all jobs, and three candidates of an election. They run until the demo ends.
pub(super) fn start(client: &Client, narrator: &Narrator, tasks: &mut JoinSet<()>) {
    for job in &JOBS {
        for (number, lock) in (1..).zip(job.locks) {
            let is_alone = job.locks.len() == 1;
            let name =
                if is_alone { job.name.to_owned() } else { format!("{}-{number}", job.name) };
            let resource = format!("{}/{lock}", job.domain);
            tasks.spawn(job.keep_running(client.with_client_id(&name), resource, narrator.clone()));
        }
    }
    for number in 1..=3 {
        tasks.spawn(keep_standing(client.with_client_id(&format!("scheduler-{number}"))));
    }
}

impl Job {
    /// Runs the job again and again. Of several failures in a row, it reports only the first.
    async fn keep_running(&self, client: Client, resource: String, narrator: Narrator) {
        let mut is_failing = false;
        loop {
            let outcome = self.run(&client, &resource).await;
            if !is_failing && let Err(error) = &outcome {
                narrator.event(&format!(
                    "{} stops its work on {resource}: {error}",
                    client.client_id()
                ));
            }
            is_failing = outcome.is_err();
            sleep(about(self.work_and_rest[1])).await;
        }
    }

    async fn run(&self, client: &Client, resource: &str) -> Result<(), Failure> {
        let request = client.acquire(resource).ttl(TTL).wait(TIMEOUT).metadata("ticket", "OPS-7");
        let guard = match self.sharing {
            Sharing::Exclusive => request.await?,
            Sharing::Shared => request.shared().await?,
            Sharing::Permits(permits) => request.permits(permits).await?,
        };
        tokio::select! {
            () = sleep(about(self.work_and_rest[0])) => {}
            why = guard.lost() => return Err(why.to_string().into()),
        }
        guard.release().await?;
        Ok(())
    }
}

/// A candidate in a leader election. Whenever it is elected, it leads for some minutes and then
/// stands again.
async fn keep_standing(client: Client) {
    loop {
        // If the election fails, the user has stopped the cluster, and the jobs report that.
        let _ = client.lead(ELECTION).ttl(TTL).run(async |_guard| sleep(about(240.0)).await).await;
        sleep(about(1.0)).await;
    }
}

/// A random time between half of `seconds` and one and a half times as much.
pub(super) fn about(seconds: f64) -> Duration {
    let thousandths = RandomState::new().hash_one(()) % 1_000;
    Duration::from_secs_f64(seconds * (0.5 + thousandths as f64 / 1_000.0))
}
