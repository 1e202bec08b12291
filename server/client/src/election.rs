//! Leader election among the instances of an application: the instance that holds the lock leads.
//!
//! Each candidate waits in the lock's queue without a time limit, as a *standby*. When it gets the
//! lock, it runs the application's task; that period is its *term*. If it loses the lock, it stops
//! the task and joins the queue again. A standby retries through outages and policy denials,
//! because an application whose standbys have given up would have no leader after the next crash.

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

/// The name of the metadata that marks a waiter as a standby. The service raises no alert for a
/// standby's long wait.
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
    /// The leader's client id.
    pub client_id: String,
    /// The fencing token of the leader's lock, which identifies its term.
    pub token: u64,
    /// The pairs that the leader gave to [`Lead::metadata`].
    pub metadata: BTreeMap<String, String>,
}

impl Client {
    /// Prepares a candidate for the election that uses the lock `resource`.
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
    /// Sets the lock's TTL, which is the longest time without a leader after the leader has
    /// crashed. Default 10 s.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { request: self.request.ttl(ttl), ..self }
    }

    /// Attaches a string pair for [`Client::leader`], such as an address.
    pub fn metadata(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name: String = name.into();
        if name == ELECTION {
            // `lead` has set this name already, and the service refuses a repeated name.
            return self;
        }
        Self { request: self.request.metadata(name, value), ..self }
    }

    /// Runs the task whenever this instance leads. If the lock is lost, this method drops the
    /// task's future, releases the lock and joins the queue again. It does not stop anything that
    /// the task has spawned.
    ///
    /// Returns the task's value if the task ends while this instance still leads, and `None` after
    /// [`Client::close`]. Dropping this future stops the task and then releases the lock.
    ///
    /// # Errors
    /// Only errors that a retry cannot cure, such as [`Error::Invalid`], [`Error::Denied`], and
    /// [`Error::Transport`] if the URL or certificate has been wrong from the start. A policy's
    /// denial is an error only at the start: before the first term, and within the client's budget
    /// (its time limit for a call). Later denials are retried.
    pub async fn run<T>(self, mut task: impl AsyncFnMut(&Guard) -> T) -> Result<Option<T>, Error> {
        let mut start_ends = Instant::now() + self.client.budget;
        loop {
            let mut guard = tokio::select! {
                biased;
                _ = self.client.inner.shutdown.begun() => return Ok(None),
                guard = self.elected(start_ends) => guard?,
            };
            // This instance has been elected once, so from now on every denial is retried.
            start_ends = Instant::now();
            guard.is_term = true;
            let value = tokio::select! {
                // After a pause of the process both branches can be ready. The loss must win, or
                // the task would take another step without the lock.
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

    /// Retries the acquire until it succeeds or fails for good. A policy's denial is retried once
    /// `start_ends` has passed, because such a late denial comes from a change freeze or a quota,
    /// and not from a mistake in the request.
    async fn elected(&self, start_ends: Instant) -> Result<Guard, Error> {
        let mut failures = 0_u32;
        loop {
            let error = match self.request.clone().await {
                Err(error) if is_denial(&error) && Instant::now() >= start_ends => error,
                Err(error) if !self.is_permanent(&error) => error,
                outcome => return outcome,
            };
            // An outage has its own warning, but that names only the first failure. Without this
            // warning, a denial or a wrong answer that comes later would stay hidden.
            if is_denial(&error) || matches!(error, Error::Transport { .. }) {
                tracing::warn!(%error, "standing for election again");
            } else {
                tracing::debug!(%error, "standing for election again");
            }
            failures = failures.saturating_add(1);
            sleep(backoff::pause(failures, error.retry_after().min(Some(SHED_PAUSE_MAX)))).await;
        }
    }

    /// Whether retrying after this error is pointless. A `Transport` error counts only if every
    /// attempt so far has shown a wrong address or certificate.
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
