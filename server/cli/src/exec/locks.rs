//! The locks that `exec` holds. Each is renewed from its grant on, also while others are waited for.

use super::renewal::{self, News};
use crate::notice;
use leasehold_client::renewal::{Linger, Renewal, Renewer};
use leasehold_client::{Answer, BootInstant, Client, Error};
use leasehold_wire::api::{Code, Grant, Problem};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// The time limit for cleaning up.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// The longest that a release is tried. It outlasts the restart of a node with much data.
const RELEASE_MAX: Duration = Duration::from_secs(60);
/// The time limit for reporting a loss. It is short, because an outage is the usual cause.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Lock {
    pub(crate) grant: Grant<'static>,
    /// The end of its validity.
    pub(crate) until: BootInstant,
}

pub(crate) struct Locks {
    pub(crate) held: Vec<Lock>,
    pub(crate) news: mpsc::Receiver<News>,
    pub(crate) paused: watch::Sender<bool>,
    reporter: mpsc::Sender<News>,
    renewals: JoinSet<()>,
}

impl Locks {
    pub(crate) fn new() -> Self {
        let (reporter, news) = mpsc::channel(1);
        let paused = watch::Sender::new(false);
        Self { held: Vec::new(), news, paused, reporter, renewals: JoinSet::new() }
    }

    pub(crate) fn add(
        &mut self,
        client: &Client,
        granted: Answer<Grant<'static>>,
    ) -> Result<(), Error> {
        let mut renewer = Renewer::for_grant(client, &granted)?;
        // A policy may have shortened the TTL.
        renewer.timeout = renewal::timeout(Duration::from_millis(granted.ttl_ms));
        let index = self.held.len();
        self.renewals.spawn(renewal::run(
            index,
            renewer,
            self.paused.subscribe(),
            self.reporter.clone(),
        ));
        self.held.push(Lock { until: granted.valid_until(), grant: granted.value });
        Ok(())
    }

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

    /// Until when all are valid.
    pub(crate) fn until(&self) -> BootInstant {
        self.held[self.first_to_end()].until
    }

    pub(crate) fn shortest_ttl(&self) -> Duration {
        Duration::from_millis(self.held.iter().map(|it| it.grant.ttl_ms).min().unwrap_or_default())
    }

    /// Follows the renewals before the job starts, and resolves if a lock is lost.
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

    /// Keeps all until `end`, releases them, and names those for which either has failed.
    pub(crate) async fn release_at(self, client: &Client, end: BootInstant) {
        self.end_each(client, |client, Lock { grant, until }| async move {
            // The outage may be a restart, after which the lock has its whole TTL again.
            let timeout = Duration::from_millis(grant.ttl_ms / 2).clamp(GRACE, RELEASE_MAX);
            let releaser = client.with_budget(timeout);
            let resource = grant.resource.into_owned();
            let mut rest = Linger { client, resource, token: grant.token, until, end };
            let was_kept = rest.keep().await;
            let resource = &rest.resource;
            if !was_kept {
                let detail =
                    format!("the lock {resource} was lost before --hold-at-least was over");
                notice::coded("warning", &detail);
            } else if let Err(error) = releaser.release(resource, grant.token).await {
                report_not_released(resource, &error.to_string());
            }
        })
        .await;
    }

    /// Releases all in silence, for a job that did not start.
    pub(crate) async fn abandon(self, client: &Client) {
        self.end_each(client, |client, lock| async move { release(&client, &lock.grant).await })
            .await;
    }

    /// Has the tokens checked, so that the service lists those that have ended as stale holders.
    /// Unlike a release, a check cannot free a lock while writes of the job are still under way.
    pub(crate) async fn report_loss(self, client: &Client) {
        self.end_each(client, |client, Lock { grant, .. }| async move {
            let check = client.fence_check(&grant.resource, grant.token);
            let _ = tokio::time::timeout(REPORT_WITHIN, check).await;
        })
        .await;
    }

    /// Runs side by side, so that an outage costs the time limit only once.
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

/// Best effort: on failure the lock ends with its TTL.
async fn release(client: &Client, grant: &Grant<'static>) {
    let _ = client.with_budget(GRACE).release(&grant.resource, grant.token).await;
}

pub(crate) fn report_not_released(resource: &str, why: &str) {
    let detail = format!("the lock {resource} could not be released and will expire: {why}");
    notice::plain("not_released", &detail);
}
