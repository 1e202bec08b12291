//! The locks that `exec` holds, the tasks that renew them, and the ways to give them up.
//!
//! `exec` acquires its locks one after the other. Each is renewed from its grant on, so that it
//! does not expire while `exec` waits for the next. A lock's *validity* is the time until which
//! this machine can be sure to hold it, and each confirmed renewal extends it.

use super::renewal::{self, News};
use crate::notice;
use leasehold_client::renewal::{Renewal, Renewer};
use leasehold_client::{Acquire, Answer, BootInstant, Client, Error};
use leasehold_wire::api::{Code, Grant, Problem, Release, WorkOutcome};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// The time limit for a request that only cleans up, such as the withdrawal of an acquire.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// The longest time for which a release is retried. It outlasts the restart of a node with much
/// data.
const RELEASE_MAX: Duration = Duration::from_secs(60);
/// The time limit for reporting a lost lock. It is short, because the usual cause of the loss is
/// that the service is down.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Lock {
    pub(crate) grant: Grant<'static>,
    /// The end of the lock's validity.
    pub(crate) until: BootInstant,
    /// `None` unless the lock is a scheduled job.
    run: Option<Run>,
}

/// The acquire of a scheduled job's lock. A release would count as a run, so `exec` withdraws this
/// request instead if the command has not started.
pub(crate) struct Run {
    pub(crate) request: Acquire,
    pub(crate) request_id: String,
}

pub(crate) struct Locks {
    pub(crate) held: Vec<Lock>,
    /// Set if the job's first process has ended without executing the command.
    pub(crate) is_unused: bool,
    /// The result of each attempt to renew a lock.
    pub(crate) news: mpsc::Receiver<News>,
    /// While this is true, no lock is renewed.
    pub(crate) paused: watch::Sender<bool>,
    /// The sending end of `news`, which each renewal task clones.
    reporter: mpsc::Sender<News>,
    renewals: JoinSet<()>,
}

impl Locks {
    pub(crate) fn new() -> Self {
        let (reporter, news) = mpsc::channel(1);
        let paused = watch::Sender::new(false);
        Self {
            held: Vec::new(),
            is_unused: false,
            news,
            paused,
            reporter,
            renewals: JoinSet::new(),
        }
    }

    /// Adds a lock that has just been granted, and starts to renew it.
    pub(crate) fn add(
        &mut self,
        client: &Client,
        granted: Answer<Grant<'static>>,
        run: Option<Run>,
    ) -> Result<(), Error> {
        let mut renewer = Renewer::for_grant(client, &granted)?;
        // Use the granted TTL, because a policy may have shortened the one that we asked for.
        renewer.timeout = renewal::timeout(Duration::from_millis(granted.ttl_ms));
        let index = self.held.len();
        self.renewals.spawn(renewal::run(
            index,
            renewer,
            self.paused.subscribe(),
            self.reporter.clone(),
        ));
        self.held.push(Lock { until: granted.valid_until(), grant: granted.value, run });
        Ok(())
    }

    /// Extends the validity of the lock at `index` after a confirmed renewal.
    pub(crate) fn confirm(&mut self, index: usize, until: BootInstant) {
        let lock = &mut self.held[index];
        lock.until = lock.until.max(until);
    }

    pub(crate) fn stop_renewing(&mut self) {
        self.renewals.abort_all();
    }

    /// The index of the lock whose validity ends first.
    pub(crate) fn first_to_end(&self) -> usize {
        let now = BootInstant::now();
        let first = (0..self.held.len()).min_by_key(|index| self.held[*index].until.as_of(now));
        first.expect("a lock is held")
    }

    /// The instant until which all locks are valid.
    pub(crate) fn until(&self) -> BootInstant {
        self.held[self.first_to_end()].until
    }

    pub(crate) fn shortest_ttl(&self) -> Duration {
        Duration::from_millis(self.held.iter().map(|it| it.grant.ttl_ms).min().unwrap_or_default())
    }

    /// Applies the results of renewals while `exec` waits for a further lock. Resolves with an
    /// error if one of the locks that it already holds is lost.
    pub(crate) async fn lost(&mut self) -> Error {
        if self.held.is_empty() {
            return std::future::pending().await;
        }
        let (index, why) = loop {
            let until = self.until();
            let news = tokio::select! {
                () = until.reached() => None,
                news = self.news.recv() => news,
            };
            let Some(News { index, renewal, .. }) = news.filter(|_| !until.has_passed()) else {
                break (self.first_to_end(), "no renewal was confirmed in time".to_owned());
            };
            match renewal {
                Renewal::Confirmed(reply) => self.confirm(index, reply.valid_until()),
                Renewal::Failed(_) => {}
                Renewal::Draining => {
                    break (
                        index,
                        "an operator requested its release with force-release".to_owned(),
                    );
                }
                Renewal::Ended(_, why) => break (index, why),
            }
        };
        let resource = &self.held[index].grant.resource;
        let detail = format!("the lock {resource} was lost while waiting for another lock: {why}");
        Problem::new(410, Code::GrantEnded, detail).into()
    }

    /// Releases the locks, and tells the service the exit code. Prints a message for each lock that
    /// could not be released.
    pub(crate) async fn release(self, client: &Client, code: u8) {
        let is_unused = self.is_unused;
        self.end_each(client, |client, Lock { grant, run, .. }| async move {
            let is_job = run.is_some();
            if let Some(run) = run.filter(|_| is_unused) {
                return run.withdraw(&grant.resource).await;
            }
            let mut body = Release::new(&*grant.resource, grant.token);
            body.client_id = Some(client.client_id().into());
            body.outcome =
                Some(if code == 0 { WorkOutcome::Succeeded } else { WorkOutcome::Failed });
            body.exit_code = Some(code.into());
            // If the service is down, retry for a time that grows with the TTL. After a restart the
            // service gives the lock its whole TTL again, and other clients would have to wait for
            // that long.
            let timeout = Duration::from_millis(grant.ttl_ms / 2).clamp(GRACE, RELEASE_MAX);
            if let Err(error) = client.with_budget(timeout).send_release(body, is_job).await {
                report_not_released(&grant.resource, &error.to_string());
            }
        })
        .await;
    }

    /// Gives up all locks of a job that did not start. If that fails, a lock expires after its TTL.
    pub(crate) async fn abandon(self, client: &Client) {
        self.end_each(client, |client, Lock { grant, run, .. }| async move {
            match run {
                Some(run) => run.withdraw(&grant.resource).await,
                None => drop(client.with_budget(GRACE).release(&grant.resource, grant.token).await),
            }
        })
        .await;
    }

    /// Asks the service to check each fencing token. For a grant that has ended, the service then
    /// records that its holder was still using it. It does not release the locks, because that
    /// could free one while writes of the killed job are still in flight.
    pub(crate) async fn report_loss(self, client: &Client) {
        self.end_each(client, |client, Lock { grant, .. }| async move {
            let check = client.fence_check(&grant.resource, grant.token);
            let _ = tokio::time::timeout(REPORT_WITHIN, check).await;
        })
        .await;
    }

    /// Stops the renewals, and runs `end` for all locks concurrently, so that an outage costs one
    /// timeout and not one for each lock.
    async fn end_each<F>(mut self, client: &Client, end: impl Fn(Client, Lock) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.stop_renewing();
        let tasks: JoinSet<()> =
            self.held.into_iter().map(|lock| end(client.clone(), lock)).collect();
        tasks.join_all().await;
    }
}

impl Run {
    async fn withdraw(self, resource: &str) {
        if let Err(error) = self.request.withdraw(self.request_id).await {
            let why = format!("{error}; the job was not started, but may count as a lost run");
            report_not_released(resource, &why);
        }
    }
}

pub(crate) fn report_not_released(resource: &str, why: &str) {
    let detail = format!("the lock {resource} could not be released and will expire: {why}");
    notice::plain("not_released", &detail);
}
