//! The low-level calls that change locks and leases, such as renew and release, and the generic
//! `get` and `post`. Each makes one call with retries, and starts no renewals.
//!
//! Most applications want [`Client::acquire`] and [`Client::open_lease`], which also renew.

use crate::answer::Answer;
use crate::call::{Call, Done, LockCall, Repeat};
use crate::client::Client;
use crate::encode::{ms, now, with_query};
use crate::error::Error;
use crate::wire::{
    Batch, BatchResults, CancelWait, Code, HexId, KeepAlive, KeptAlive, LeaseEnded, LeaseOpened,
    OpenLease, Operation, Release, Released, Renew, Renewed, WaitCancelled, WorkOutcome,
};
use hyper::Method;
use hyper::header::HeaderValue;
use leasehold_wire::api::batch::Verb;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;

/// What a release says about the work under the lock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Report {
    /// Whether the grant is the run of a job. Any other grant reports only a failure.
    pub(crate) is_job: bool,
    pub(crate) has_failed: bool,
}

impl Client {
    /// Opens a lease that the caller renews with [`Client::keep_alive`]. Fails like
    /// [`Client::open_lease`].
    pub async fn open_lease_raw(
        &self,
        request: &OpenLease<'_>,
    ) -> Result<Answer<LeaseOpened<'static>>, Error> {
        self.post_once("/v1/leases", request).await
    }

    /// Renews a lease and everything on it.
    ///
    /// # Errors
    /// [`Error::Ended`] if it has ended.
    pub async fn keep_alive(&self, lease: HexId) -> Result<Answer<KeptAlive<'static>>, Error> {
        self.run(self.keep_alive_call(lease)?).await
    }

    pub(crate) fn keep_alive_call(&self, lease: HexId) -> Result<Call, Error> {
        let body = KeepAlive { client_id: Some(self.client_id().into()) };
        Call::post(&format!("/v1/leases/{lease}/keep-alive"), &body)
    }

    /// Ends a lease, with all its grants and its places in the queues of locks.
    ///
    /// # Errors
    /// [`Error::Ended`] if it has ended before.
    pub async fn end_lease(&self, lease: HexId) -> Result<Answer<LeaseEnded>, Error> {
        let path = format!("/v1/leases/{lease}");
        let target = with_query(&path, [("client_id", self.client_id())]);
        self.run(Call::new(Method::DELETE, target, Repeat::Freely)).await
    }

    /// Renews a grant, with a new TTL if one is given.
    ///
    /// # Errors
    /// [`Error::Ended`] if it has ended, or is somebody else's.
    pub async fn renew(
        &self,
        resource: &str,
        token: u64,
        ttl: Option<Duration>,
    ) -> Result<Answer<Renewed<'static>>, Error> {
        let call = self.renew_call(resource, token, ttl.map(ms))?;
        self.run_until(&call, Instant::now() + self.budget, &Done::read_renewal).await
    }

    pub(crate) fn renew_call(
        &self,
        name: &str,
        token: u64,
        ttl_ms: Option<u64>,
    ) -> Result<Call, Error> {
        let mut body = Renew::new(name, token);
        body.client_id = Some(self.client_id().into());
        body.ttl_ms = ttl_ms;
        Call::post("/v1/renew-lock", &body)
    }

    /// Releases a grant.
    ///
    /// # Errors
    /// [`Error::Ended`] if it had ended otherwise before, or is somebody else's.
    pub async fn release(&self, resource: &str, token: u64) -> Result<Answer<Released>, Error> {
        self.release_with(resource, token, Report::default()).await
    }

    pub(crate) async fn release_with(
        &self,
        resource: &str,
        token: u64,
        report: Report,
    ) -> Result<Answer<Released>, Error> {
        let mut body = Release::new(resource, token);
        body.client_id = Some(self.client_id().into());
        let success = report.is_job.then_some(WorkOutcome::Succeeded);
        body.outcome = if report.has_failed { Some(WorkOutcome::Failed) } else { success };
        self.run(release_call(body, report.is_job)?).await
    }

    /// Sends any release. `is_job` says that the grant is the run of a job. It is public for the
    /// command line, which also sends exit codes.
    #[doc(hidden)]
    pub async fn send_release(
        &self,
        body: Release<'_>,
        is_job: bool,
    ) -> Result<Answer<Released>, Error> {
        self.run(release_call(body, is_job)?).await
    }

    /// Releases a grant when no caller is there to receive an error. A failed release is retried in
    /// the background.
    pub(crate) async fn release_or_retry(&self, resource: &str, token: u64, report: Report) {
        let _pending = self.inner.shutdown.pending();
        if let Err(error) = self.release_with(resource, token, report).await {
            self.release_later(resource, token, report, &error);
        }
    }

    /// Retries in the background a release that has failed with `error`, unless that error is
    /// final.
    pub(crate) fn release_later(&self, resource: &str, token: u64, report: Report, error: &Error) {
        let name = resource.to_owned();
        self.free_later(resource, error, move |client| {
            let name = name.clone();
            async move { client.release_with(&name, token, report).await.map(drop) }
        });
    }

    /// Takes a waiting acquire out of its lock's queue. Returns false if the request was not in the
    /// queue, in which case it may have been granted.
    pub async fn cancel_wait(&self, request_id: &str) -> Result<bool, Error> {
        let body = CancelWait { client_id: self.client_id().into(), request_id: request_id.into() };
        match self.post::<WaitCancelled, _>("/v1/cancel-wait", &body).await {
            Ok(answer) => Ok(answer.cancelled),
            Err(error) if error.code() == Some(Code::NotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Runs up to 256 operations in order, each with its own result. Adds a `request_id` to
    /// acquires without one, so that the batch can be retried.
    pub async fn batch(
        &self,
        mut operations: Vec<Operation<'_>>,
    ) -> Result<Answer<BatchResults<'static>>, Error> {
        for operation in &mut operations {
            let Operation::Acquire(request) = operation else { continue };
            if request.wait_ms > 0 || request.keep_place {
                tracing::warn!(
                    "an acquire in a batch never waits: wait_ms and keep_place are ignored"
                );
            }
            if request.request_id.is_none() {
                request.request_id = Some(new_request_id()?.into());
            }
        }
        self.post("/v1/batch", &Batch::new(operations)).await
    }

    /// Sends any GET, with retries, for a route that has no method here. `path` must be
    /// percent-encoded already, and the values of `query` must not be.
    pub async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Answer<T>, Error> {
        self.run(Call::get(path, query)).await
    }

    /// Sends any POST, with retries. The request must be idempotent.
    pub async fn post<T: DeserializeOwned, B: Serialize + ?Sized>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<Answer<T>, Error> {
        self.run(Call::post(path, body)?).await
    }

    /// Sends a POST that is not repeated once it may have taken effect.
    pub(crate) async fn post_once<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Answer<T>, Error> {
        self.run(Call::change(Method::POST, path, []).json(body)?).await
    }
}

/// A job's outcome stays in the body, because a gateway may strip headers. Any other goes in
/// headers, because a node of release 0.8.0 ignores those, but would refuse the release for the
/// fields. A batch cannot carry the headers, so a release with an outcome goes alone.
fn release_call(mut body: Release<'_>, is_job: bool) -> Result<Call, Error> {
    let lock_call = LockCall::new(Verb::Release, &body.resource, body.outcome.is_none());
    let mut headers = Vec::new();
    if !is_job && let Some(outcome) = body.outcome.take() {
        headers.push((Release::OUTCOME_HEADER, HeaderValue::from_static(outcome.as_str())));
        headers.extend(body.exit_code.take().map(|code| (Release::EXIT_CODE_HEADER, code.into())));
    }
    let mut call = Call::post("/v1/release-lock", &body)?;
    call.headers = headers;
    call.lock_call = Some(lock_call);
    Ok(call)
}

/// A unique id of 23 letters and digits, for [`crate::Acquire::request_id`]. Fails with
/// [`Error::Transport`] if the system has no randomness.
pub fn new_request_id() -> Result<String, Error> {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let last_digits = |number: u64, count: u32| {
        (0..count).rev().map(move |place| DIGITS[(number / 62_u64.pow(place) % 62) as usize])
    };
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::transport(format!("cannot generate a random request id: {error}"))
    })?;
    let random = u128::from_ne_bytes(bytes);
    // The id has 4 digits of the time and 19 random digits. A node stores an id of that length
    // without an allocation, in a sorted map. Because of the time, consecutive ids land close
    // together, in a part of that map that is still in the processor's cache.
    let time = last_digits(now().0, 4);
    let unique = last_digits(random as u64, 10).chain(last_digits((random >> 64) as u64, 9));
    Ok(time.chain(unique).map(char::from).collect())
}
