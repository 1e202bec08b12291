//! Acquires the locks, each under one request id, and withdraws a request if its wait is interrupted.

use super::args::ExecOptions;
use super::locks::{GRACE, Locks};
use super::signals::Signals;
use super::terminal;
use crate::duration::human;
use crate::service::FAIL_FAST;
use crate::{args, waiting};
use leasehold_client::{Acquire, Client, Error, new_request_id};
use leasehold_wire::api::{Code, Grant, Mode, Problem};
use rustix::process::{Signal, WaitOptions, wait};
use std::time::{Duration, Instant};

struct LockRequest<'a> {
    options: &'a ExecOptions,
    resource: &'a str,
    wait: Duration,
    request_id: String,
    holding: Vec<(String, u64)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    Granted,
    Interrupted,
}

/// Adds the locks to `locks` one by one. `outer` has the grants of the enclosing `exec` commands.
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
    if options.wait.is_zero() && options.mode == Mode::Exclusive {
        tokio::select! {
            biased;
            checked = refuse_if_run_meanwhile(options, client, locks, began.elapsed()) => checked?,
            () = signals.end() => return Ok(WaitOutcome::Interrupted),
        }
    }
    Ok(WaitOutcome::Granted)
}

async fn refuse_if_run_meanwhile(
    options: &ExecOptions,
    client: &Client,
    locks: &Locks,
    delay: Duration,
) -> Result<(), Error> {
    let Grant { resource, token, .. } = &locks.held[0].grant;
    if !client.has_run_meanwhile(resource, *token, options.hold_at_least, delay).await? {
        return Ok(());
    }
    let detail = format!(
        "{resource} was held by another run while this request was delayed by {}",
        human(args::ms(delay))
    );
    Err(Problem::new(409, Code::Held, detail).into())
}

impl LockRequest<'_> {
    /// Waits for the lock until its time is over, an earlier lock is lost, or a signal ends the wait.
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
                        self.withdraw(client).await;
                    }
                    locks.add(client, outcome?)?;
                    return Ok(WaitOutcome::Granted);
                }
            };
            if signal == Signal::TSTP {
                // The ticket belongs to the request id and outlives the connection.
                terminal::stop();
            }
            if signal == Signal::CHILD {
                // Process 1 inherits orphans before it has a job.
                while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            }
            if signals.is_end {
                // Do not poll `granted` again: it would retry and rejoin the queue.
                self.withdraw(&client.failing_fast(FAIL_FAST)).await;
                return Ok(WaitOutcome::Interrupted);
            }
        }
    }

    /// What to say if the wait takes long.
    async fn line(&self, client: &Client) -> Option<String> {
        match self.options.conflict_exit_code {
            None => Some(waiting::for_lock(client, self.resource, self.wait).await),
            Some(_) => None,
        }
    }

    /// Builds the request identically each time, so that the service recognises a repeat.
    fn request(&self, client: &Client) -> Acquire {
        let mut asked = client.acquire(self.resource).ttl(self.options.ttl).mode(self.options.mode);
        if let Some(permits) = self.options.permits {
            asked = asked.permits(permits);
        }
        for (name, value) in &self.options.metadata {
            asked = asked.metadata(name, value);
        }
        for (resource, token) in &self.holding {
            asked = asked.holding_token(resource, *token);
        }
        asked.request_id(&*self.request_id)
    }

    /// If this fails, the ticket or grant expires.
    async fn withdraw(&self, client: &Client) {
        let withdrawal = self.request(&client.with_budget(GRACE)).withdraw(&self.request_id);
        let _ = tokio::time::timeout(GRACE, withdrawal).await;
    }
}
