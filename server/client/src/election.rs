//! Leader election among the instances of an application: whoever holds the lock leads.

use crate::acquire::{Acquire, SHED_PAUSE_MAX};
use crate::backoff;
use crate::call::{Call, Done};
use crate::client::{Client, SPAN_MAX};
use crate::error::Error;
use crate::failure::Failure;
use crate::guard::Guard;
use crate::nesting;
use leasehold_wire::api::{Code, Lock, Mode};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// By this metadata the service knows a standby, and raises no alert for its wait.
const ELECTION: &str = "leasehold.election";

/// A candidate in an election; see [`Lead::run`].
#[derive(Debug, Clone)]
#[must_use = "no request is sent until it is run"]
#[non_exhaustive]
pub struct Lead {
    client: Client,
    request: Acquire,
}

/// The instance that leads.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// Its label.
    pub client_id: String,
    /// Its term, which is the fencing token of its lock.
    pub token: u64,
    /// What it gave to [`Lead::metadata`].
    pub metadata: BTreeMap<String, String>,
}

impl Client {
    /// Prepares to stand for the election that has this lock.
    pub fn lead(&self, resource: impl Into<String>) -> Lead {
        let request = self.acquire(resource).wait(SPAN_MAX).metadata(ELECTION, "true").standby();
        Lead { client: self.clone(), request }
    }

    /// The exclusive holder of a lock, if it has one. Fails like [`Client::lock`].
    pub async fn leader(&self, resource: &str) -> Result<Option<Leader>, Error> {
        let call = Call::get("/v1/lock", &[("resource", resource)]);
        let deadline = Instant::now() + self.budget;
        self.run_until(&call, deadline, &|done| read_leader(done, resource)).await
    }
}

impl Lead {
    /// How long nobody leads after a leader's crash. Default 10 s.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { request: self.request.ttl(ttl), ..self }
    }

    /// Attaches a string pair for [`Client::leader`], such as an address.
    pub fn metadata(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name: String = name.into();
        if name == ELECTION {
            // It is there already, and the service refuses a repeated name.
            return self;
        }
        Self { request: self.request.metadata(name, value), ..self }
    }

    /// Runs the task whenever this instance leads. At a loss it drops the task's future, releases
    /// the lock and stands again. What the task has spawned is not stopped.
    ///
    /// Returns the task's value if it ends while it leads, and `None` after [`Client::close`].
    /// Dropping this future stops the task and then releases the lock.
    ///
    /// # Errors
    /// Only those that last, such as [`Error::Invalid`], [`Error::Denied`], and
    /// [`Error::Transport`] if the URL or certificate has been wrong from the start. A policy's denial
    /// counts only before the first term, and within the client's budget from the call.
    pub async fn run<T>(self, mut task: impl AsyncFnMut(&Guard) -> T) -> Result<Option<T>, Error> {
        let mut start_ends = Instant::now() + self.client.budget;
        loop {
            let guard = tokio::select! {
                biased;
                _ = self.client.inner.shutdown.begun() => return Ok(None),
                guard = self.elected(start_ends) => guard?,
            };
            start_ends = Instant::now();
            let value = tokio::select! {
                // After a pause both are ready, and the task must not take another step.
                biased;
                _ = guard.lost() => None,
                value = nesting::inside(self.client.clone(), &guard, task(&guard)) => Some(value),
            };
            let still_leads = guard.belief().lost_now().is_none();
            // A failed release is logged and repeated.
            let _ = guard.release().await;
            if still_leads {
                return Ok(value);
            }
        }
    }

    /// A policy that denies after `start_ends` is a freeze or a quota, and no mistake of the caller.
    async fn elected(&self, start_ends: Instant) -> Result<Guard, Error> {
        let mut failures = 0_u32;
        loop {
            let error = match self.request.clone().await {
                Err(error) if is_denial(&error) && Instant::now() >= start_ends => error,
                Err(error) if !self.is_permanent(&error) => error,
                outcome => return outcome,
            };
            // The warning about the server names only the first failure of an outage.
            if is_denial(&error) || matches!(error, Error::Transport { .. }) {
                tracing::warn!(%error, "standing for election again");
            } else {
                tracing::debug!(%error, "standing for election again");
            }
            failures = failures.saturating_add(1);
            sleep(backoff::pause(failures, error.retry_after().min(Some(SHED_PAUSE_MAX)))).await;
        }
    }

    fn is_permanent(&self, error: &Error) -> bool {
        match error {
            Error::Invalid(_) | Error::Denied(_) | Error::WouldDeadlock(_) => true,
            Error::Transport { .. } => !self.client.inner.servers.is_address_plausible(),
            other => other.code() == Some(Code::NotFound),
        }
    }
}

fn is_denial(error: &Error) -> bool {
    error.code() == Some(Code::PolicyDenied)
}

fn read_leader(done: Done, resource: &str) -> Result<Option<Leader>, Failure> {
    let lock = done.read::<Lock<'static>>()?.value;
    if lock.resource != resource {
        return Err(Failure::of_other_request());
    }
    let Some(holder) = lock.holders.into_iter().find(|it| it.mode == Mode::Exclusive) else {
        return Ok(None);
    };
    let pairs = holder.metadata.unwrap_or_default().0.into_iter();
    let mut metadata: BTreeMap<String, String> =
        pairs.map(|(name, value)| (name.into_owned(), value.into_owned())).collect();
    metadata.remove(ELECTION);
    Ok(Some(Leader { client_id: holder.client_id.into_owned(), token: holder.token, metadata }))
}
