//! Getting the lock: one place in line, however many requests it takes, and leaving it again.

use super::signals::{Signals, ends};
use super::terminal;
use crate::service::FAIL_FAST;
use leasehold_client::{Acquire, Answer, Client, Error};
use leasehold_wire::{Grant, Mode};
use rustix::process::{Signal, WaitOptions, wait};
use std::time::Duration;

/// How long tidying up may take.
const GRACE: Duration = Duration::from_secs(5);

/// What is asked for.
#[derive(Debug, Clone)]
pub(crate) struct LockRequest {
    pub(crate) resource: String,
    pub(crate) mode: Mode,
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
    pub(crate) request_id: String,
    pub(crate) metadata: Vec<(String, String)>,
    /// The grants of the `exec` commands around this one.
    pub(crate) holding: Vec<(String, u64)>,
}

/// How an attempt to get the lock ended.
#[derive(Debug)]
pub(crate) enum WaitOutcome {
    /// Here it is.
    Lock(Box<Answer<Grant<'static>>>),
    /// A signal asked this process to end instead.
    Interrupted,
}

impl LockRequest {
    /// Waits for the lock until its time is over or a signal ends the wait.
    pub(crate) async fn get(
        &self,
        client: &Client,
        signals: &mut Signals,
    ) -> Result<WaitOutcome, Error> {
        let mut granted = Box::pin(self.request(client).wait(self.wait).grant());
        loop {
            let signal = tokio::select! {
                granted = &mut granted => return self.settle(client, granted).await,
                caught = signals.next() => caught.signal,
            };
            if signal == Signal::TSTP {
                // The place in line is that of the request, and outlives the connection.
                terminal::stop();
            }
            if signal == Signal::CHILD {
                // Process 1 inherits orphans before it has a job.
                while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            }
            if ends(signal) {
                // `granted` is not polled again: it would retry, and join the line anew.
                let client = client.failing_fast(FAIL_FAST);
                let _ = tokio::time::timeout(GRACE, self.undo(&client)).await;
                return Ok(WaitOutcome::Interrupted);
            }
        }
    }

    async fn settle(
        &self,
        client: &Client,
        granted: Result<Answer<Grant<'static>>, Error>,
    ) -> Result<WaitOutcome, Error> {
        if matches!(granted, Err(Error::OutcomeUnknown { .. })) {
            let _ = tokio::time::timeout(GRACE, self.undo(client)).await;
        }
        granted.map(|grant| WaitOutcome::Lock(Box::new(grant)))
    }

    /// The same request at every call, as far as the service compares it.
    fn request(&self, client: &Client) -> Acquire {
        let mut asked = client.acquire(&*self.resource).ttl(self.ttl).mode(self.mode);
        for (name, value) in &self.metadata {
            asked = asked.metadata(name, value);
        }
        for (resource, token) in &self.holding {
            asked = asked.holding_token(resource, *token);
        }
        asked.request_id(&*self.request_id)
    }

    /// Gives the place up. Whatever comes of it, the service forgets the place by itself soon.
    /// Says whether there was one.
    async fn leave(&self, client: &Client) -> bool {
        let left = client.with_budget(GRACE).cancel_wait(&self.request_id).await;
        matches!(left, Ok(true))
    }

    /// Gives the place up, or the lock that was granted without an answer that arrived.
    async fn undo(&self, client: &Client) {
        if self.leave(client).await {
            return;
        }
        if let Ok(grant) = self.request(&client.with_budget(GRACE)).grant().await {
            release(client, &grant).await;
        }
    }
}

/// A lock that nobody wants any more. If this fails it ends with its TTL.
pub(crate) async fn release(client: &Client, grant: &Grant<'_>) {
    let _ = client.with_budget(GRACE).release(&grant.resource, grant.token).await;
}
