//! Acquires the lock under one request id, and cancels the request if the wait is interrupted.

use super::signals::{Signals, ends};
use super::terminal;
use crate::service::FAIL_FAST;
use leasehold_client::{Acquire, Answer, Client, Error};
use leasehold_wire::{Grant, Mode};
use rustix::process::{Signal, WaitOptions, wait};
use std::time::Duration;

/// The time limit for cleaning up.
const GRACE: Duration = Duration::from_secs(5);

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

#[derive(Debug)]
pub(crate) enum WaitOutcome {
    Lock(Box<Answer<Grant<'static>>>),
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
                // The ticket belongs to the request id and outlives the connection.
                terminal::stop();
            }
            if signal == Signal::CHILD {
                // Process 1 inherits orphans before it has a job.
                while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            }
            if ends(signal) {
                // Do not poll `granted` again: it would retry and rejoin the queue.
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

    /// Builds the request identically each time, so that the service recognises a repeat.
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

    /// Cancels the ticket and returns whether there was one. If this fails, the ticket expires.
    async fn leave(&self, client: &Client) -> bool {
        let left = client.with_budget(GRACE).cancel_wait(&self.request_id).await;
        matches!(left, Ok(true))
    }

    /// Cancels the ticket, or releases a grant whose response was lost.
    async fn undo(&self, client: &Client) {
        if self.leave(client).await {
            return;
        }
        if let Ok(grant) = self.request(&client.with_budget(GRACE)).grant().await {
            release(client, &grant).await;
        }
    }
}

/// Best effort: on failure the lock ends with its TTL.
pub(crate) async fn release(client: &Client, grant: &Grant<'_>) {
    let _ = client.with_budget(GRACE).release(&grant.resource, grant.token).await;
}
