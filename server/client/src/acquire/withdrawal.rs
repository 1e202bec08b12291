//! Cleans up after an acquire that was dropped, or whose outcome is unknown.
//!
//! Such an acquire may have left a ticket (a place in the lock's queue) or a grant in the service.
//! Nobody would use or release that grant, so the lock would be blocked until its lease ends. The
//! client therefore *withdraws* the request id in the background, which ends both, and makes the
//! service refuse a copy of the acquire that arrives later.

use super::Acquire;
use crate::call::{Call, Done};
use crate::client::Client;
use crate::error::Error;
use crate::failure::Failure;
use crate::sent::Sent;
use crate::shutdown::Pending;
use leasehold_wire::api::{Code, Withdraw, Withdrawn};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// The time limit of one withdrawal, retries included.
const CLEANUP_BUDGET: Duration = Duration::from_secs(10);

/// Lives as long as an acquire's future, and starts the clean-up when it is dropped.
pub(super) struct Cleanup<'a> {
    /// Cleared once the acquire has an outcome that leaves nothing to clean up.
    pub(super) armed: bool,
    /// Tells whether any attempt may have reached the service.
    pub(super) sent: Arc<Sent>,
    /// Makes `Client::close` wait for the clean-up.
    pub(super) pending: Pending,
    pub(super) acquire: &'a Acquire,
    pub(super) request_id: &'a str,
    pub(super) runtime: Handle,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        if !self.armed || !self.sent.is_any() {
            return;
        }
        let (acquire, request_id) = (self.acquire.clone(), self.request_id.to_owned());
        let (pending, end_of_batch) = (self.pending.clone(), self.sent.end_of_batch());
        drop(self.runtime.spawn(async move {
            // If the acquire is in a batch that is still in flight, this withdrawal may overtake
            // the batch, and the service may forget the withdrawal before the batch arrives. So we
            // withdraw again when the batch has ended.
            clean_up(acquire.clone(), request_id.clone()).await;
            if let Some(end_of_batch) = end_of_batch {
                end_of_batch.await;
                clean_up(acquire, request_id).await;
            }
            drop(pending);
        }));
    }
}

async fn clean_up(acquire: Acquire, request_id: String) {
    let client = acquire.client.with_budget(CLEANUP_BUDGET);
    let resource = acquire.resource.clone();
    if acquire.request_id.is_some() {
        // The caller chose the id, and may have received the grant through another request with
        // that id. So we cancel only the ticket, and never end a grant.
        if let Err(error) = client.cancel_wait(&request_id).await {
            client.inner.shutdown.release_failed(&resource, &error);
        }
        return;
    }
    let attempt =
        move |client: Client| Acquire { client, ..acquire.clone() }.withdraw(request_id.clone());
    match attempt(client.clone()).await {
        Ok(()) => {}
        // Every attempt so far has shown a wrong address or certificate, so there is nothing to
        // withdraw. Retries would only make `Client::close` wait in vain.
        Err(_) if !client.inner.servers.is_address_plausible() => {}
        Err(error) => client.free_later(&resource, &error, attempt),
    }
}

impl Acquire {
    /// Gives up a request that was sent with [`Acquire::request_id`]. The service ends its ticket
    /// or its grant, and refuses later requests with that id.
    ///
    /// Never call this once work has begun under the grant: the lock would pass to the next waiter
    /// while the application still uses it, and a job would run again.
    ///
    /// # Errors
    /// After any error, the ticket or the grant may still exist.
    pub async fn withdraw(self, request_id: impl Into<String>) -> Result<(), Error> {
        let request_id = request_id.into();
        let client = &self.client;
        let body = Withdraw::new(&self.resource, client.client_id(), &request_id);
        let mut call = Call::post("/v1/withdraw", &body)?;
        let status = Arc::clone(call.last_status.insert(Arc::default()));
        let read = |done: Done| {
            let answer = done.read::<Withdrawn>()?;
            if answer.request_id == request_id { Ok(()) } else { Err(Failure::of_other_request()) }
        };
        let outcome = client.run_until(&call, Instant::now() + client.budget, &read).await;
        match outcome {
            Err(error) if lacks_route(&error, status.load(Ordering::Relaxed)) => {
                self.cancel_or_release(&request_id).await
            }
            outcome => outcome,
        }
    }

    /// Withdraws the request without `/v1/withdraw`, for a gateway that blocks that route.
    ///
    /// If there is no ticket to cancel, it repeats the acquire to learn the token, and releases the
    /// grant. That repeat can itself create a grant, which is then released too. A job's
    /// grant is left to expire instead, because the repeat could use up the run.
    async fn cancel_or_release(&self, request_id: &str) -> Result<(), Error> {
        let client = &self.client;
        if self.job.is_some() || client.cancel_wait(request_id).await? {
            return Ok(());
        }
        // The service recognises the request id, and returns the first attempt's grant if there is
        // one.
        let find = self.call(request_id, Duration::ZERO, false)?;
        let deadline = Instant::now() + client.budget;
        match client.run_until(&find, deadline, &|done| self.read_grant(done)).await {
            Ok(granted) => client.release(&self.resource, granted.token).await.map(drop),
            Err(error) if self.leaves_something(&error) => Err(error),
            Err(_) => Ok(()),
        }
    }
}

/// Whether the answer shows that a gateway does not let the route pass.
fn lacks_route(error: &Error, status: u16) -> bool {
    match error {
        Error::Transport { .. } => matches!(status, 403..=405),
        _ => error.code() == Some(Code::NotFound),
    }
}
