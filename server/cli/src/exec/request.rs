//! Acquires the locks of `exec`, one after the other.
//!
//! Each acquire keeps one request id through all its retries. If the wait ends early, for example
//! at a signal, `exec` withdraws the request by that id. Otherwise its place in the queue, or a
//! grant whose response never arrived, would block other clients until it expired.

use super::args::ExecOptions;
use super::locks::{GRACE, Locks, Run};
use super::signals::Signals;
use super::terminal;
use crate::service::FAIL_FAST;
use crate::waiting;
use leasehold_client::{Acquire, Client, Error, new_request_id};
use leasehold_wire::api::RunRequest;
use rustix::process::{Signal, WaitOptions, wait};
use std::time::{Duration, Instant};

/// The acquire of one lock.
struct LockRequest<'a> {
    options: &'a ExecOptions,
    resource: &'a str,
    wait: Duration,
    request_id: String,
    /// The resource and token of each lock that is already held, for the service's deadlock
    /// detection.
    holding: Vec<(String, u64)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    Granted,
    Interrupted,
}

/// Acquires the locks and adds each to `locks`. `--wait` limits the wait for all of them together.
///
/// This `exec` may run inside the command of another `exec`. `outer` then has the resource and
/// token of each lock that the enclosing ones hold.
pub(crate) async fn get_all(
    options: &ExecOptions,
    outer: &[(String, u64)],
    client: &Client,
    locks: &mut Locks,
    signals: &mut Signals,
) -> Result<WaitOutcome, Error> {
    let began = Instant::now();
    let mut left = options.wait;
    for resource in &options.resources {
        let earlier = locks.held.iter().map(|it| (it.grant.resource.to_string(), it.grant.token));
        let holding = outer.iter().cloned().chain(earlier).collect();
        let request =
            LockRequest { options, resource, wait: left, request_id: new_request_id()?, holding };
        let asking = request.get(client, locks, signals);
        if waiting::announce(asking, request.line(client)).await? == WaitOutcome::Interrupted {
            return Ok(WaitOutcome::Interrupted);
        }
        left = options.wait.saturating_sub(began.elapsed());
    }
    Ok(WaitOutcome::Granted)
}

impl LockRequest<'_> {
    /// Waits for the lock until `self.wait` is over, an earlier lock is lost, or a signal ends the
    /// wait.
    async fn get(
        &self,
        client: &Client,
        locks: &mut Locks,
        signals: &mut Signals,
    ) -> Result<WaitOutcome, Error> {
        let mut granted = Box::pin(self.request(client).wait(self.wait).grant());
        loop {
            let signal = tokio::select! {
                // A grant is of no use if an earlier lock is lost by then.
                biased;
                error = locks.lost() => {
                    self.withdraw(&client.failing_fast(FAIL_FAST)).await;
                    return Err(error);
                }
                caught = signals.next() => caught.signal,
                outcome = &mut granted => {
                    if matches!(outcome, Err(Error::OutcomeUnknown { .. })) {
                        // The service may have made a grant that we have not heard of.
                        self.withdraw(client).await;
                    }
                    let run = self.run().map(|_| Run {
                        request: self.request(&client.with_budget(GRACE)),
                        request_id: self.request_id.clone(),
                    });
                    locks.add(client, outcome?, run)?;
                    return Ok(WaitOutcome::Granted);
                }
            };
            if signal == Signal::TSTP {
                // Ctrl-Z suspends the process. Its place in the queue belongs to the request id,
                // and so outlives the connection.
                terminal::stop();
            }
            if signal == Signal::CHILD {
                // As PID 1 of a container, `exec` inherits orphans even before it has a job, and
                // must reap them.
                while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            }
            if signals.is_end {
                // Do not poll `granted` again: it would retry and rejoin the queue.
                self.withdraw(&client.failing_fast(FAIL_FAST)).await;
                return Ok(WaitOutcome::Interrupted);
            }
        }
    }

    /// The message to print if the wait takes long. `--conflict-exit-code` asks for silence.
    async fn line(&self, client: &Client) -> Option<String> {
        match self.options.conflict_exit_code {
            None => Some(waiting::for_lock(client, self.resource, self.wait).await),
            Some(_) => None,
        }
    }

    /// The run to ask for, if this lock is the scheduled job.
    fn run(&self) -> Option<&RunRequest<'static>> {
        self.options.run.as_ref().filter(|_| self.resource == self.options.named[0])
    }

    /// Builds the request identically each time, so that the service recognises a repeat.
    fn request(&self, client: &Client) -> Acquire {
        let mut asked = client.acquire(self.resource).ttl(self.options.ttl).mode(self.options.mode);
        if let Some(permits) = self.options.permits {
            asked = asked.permits(permits);
        }
        if let Some(hold_target) = self.options.hold_target {
            asked = asked.hold_target(hold_target);
        }
        if let Some(run) = self.run() {
            asked = asked.job(run.clone());
        }
        for (name, value) in &self.options.metadata {
            asked = asked.metadata(name, value);
        }
        for (resource, token) in &self.holding {
            asked = asked.holding_token(resource, *token);
        }
        asked.request_id(&*self.request_id)
    }

    /// Cancels the request, whether it is still queued or already granted. If that fails, the place
    /// in the queue or the grant expires by itself.
    async fn withdraw(&self, client: &Client) {
        let withdrawal = self.request(&client.with_budget(GRACE)).withdraw(&self.request_id);
        let _ = tokio::time::timeout(GRACE, withdrawal).await;
    }
}
