//! The calls that change locks and leases.
//!
//! Most callers want [`Client::acquire`] and [`Client::open_lease`], which also renew.

use crate::acquire::Acquire;
use crate::answer::Answer;
use crate::call::{Call, Repeat};
use crate::client::Client;
use crate::encode::with_query;
use crate::error::Error;
use crate::lease::Lease;
use crate::wire::batch::{RawOperation, Verb};
use crate::wire::{
    Batch, BatchResults, CancelWait, Code, HexId, KeepAlive, KeptAlive, LeaseEnded, LeaseOpened,
    OpenLease, Operation, Release, Released, Renew, Renewed, WaitCancelled,
};
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

impl Client {
    /// Requests a lock; await it for a [`crate::Guard`]. Tries once unless [`Acquire::wait`] is
    /// set.
    pub fn acquire(&self, resource: impl Into<String>) -> Acquire {
        Acquire::new(self, resource.into())
    }

    /// An alias of [`Client::acquire`] for a call without a wait.
    pub fn try_acquire(&self, resource: impl Into<String>) -> Acquire {
        self.acquire(resource)
    }

    /// Opens a lease that can hold many grants, and renews it in the background.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the answer was lost: the lease may be open, with nothing on
    /// it, until its TTL is over. It is not asked for again, since that could open two.
    pub async fn open_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let body =
            OpenLease { client_id: self.client_id().into(), ttl_ms: ms(ttl), metadata: None };
        let opened = self.open_lease_raw(&body).await?;
        Lease::new(self, opened)
    }

    /// Opens a lease that the caller renews with [`Client::keep_alive`]. Fails like
    /// [`Client::open_lease`].
    pub async fn open_lease_raw(
        &self,
        request: &OpenLease<'_>,
    ) -> Result<Answer<LeaseOpened<'static>>, Error> {
        let call = Call::new(Method::POST, "/v1/leases".into(), Repeat::IfNothingWasDone);
        self.run(call.json(request)?).await
    }

    /// Renews a lease and everything on it.
    ///
    /// # Errors
    /// [`Error::Ended`] if it has ended.
    pub async fn keep_alive(&self, lease: HexId) -> Result<Answer<KeptAlive<'static>>, Error> {
        let body = KeepAlive { client_id: Some(self.client_id().into()) };
        self.post(&format!("/v1/leases/{lease}/keep-alive"), &body).await
    }

    /// Ends a lease with all its grants and tickets.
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
        let body = Renew {
            resource: resource.into(),
            token,
            client_id: Some(self.client_id().into()),
            ttl_ms: ttl.map(ms),
        };
        self.post("/v1/renew-lock", &body).await
    }

    /// Releases a grant.
    ///
    /// # Errors
    /// [`Error::Ended`] if it had ended otherwise before, or is somebody else's.
    pub async fn release(&self, resource: &str, token: u64) -> Result<Answer<Released>, Error> {
        let body =
            Release { resource: resource.into(), token, client_id: Some(self.client_id().into()) };
        self.post("/v1/release-lock", &body).await
    }

    /// Cancels a ticket. Returns false if the request was not queued; it may then have been
    /// granted.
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
        operations: Vec<Operation<'_>>,
    ) -> Result<Answer<BatchResults<'static>>, Error> {
        let operations = operations.into_iter().map(raw).collect::<Result<_, _>>()?;
        self.post("/v1/batch", &Batch { operations }).await
    }

    /// Any read that this version has no method for. `path` is encoded already, the values of the
    /// query are not.
    pub async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Answer<T>, Error> {
        let target = with_query(path, query.iter().copied());
        self.run(Call::new(Method::GET, target, Repeat::Reading)).await
    }

    /// Sends any POST, with retries. The request must be idempotent.
    pub async fn post<T: DeserializeOwned, B: Serialize + ?Sized>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<Answer<T>, Error> {
        self.run(Call::new(Method::POST, path.into(), Repeat::Freely).json(body)?).await
    }
}

/// Whole milliseconds, rounded up so that a short time does not become none.
pub(crate) fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// 128 random bits in hexadecimal, for [`Acquire::request_id`]. Fails with [`Error::Transport`] if
/// the system has no randomness.
pub fn new_request_id() -> Result<String, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::transport(format!("no randomness for a request id: {error}")))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

fn raw(operation: Operation<'_>) -> Result<RawOperation<'_>, Error> {
    if matches!(&operation, Operation::Acquire(request) if request.wait_ms > 0 || request.keep_place)
    {
        tracing::warn!("an acquire in a batch never waits: wait_ms and keep_place are ignored");
    }
    let bare = |op, resource| RawOperation {
        op,
        resource,
        client_id: None,
        token: None,
        ttl_ms: None,
        lease_id: None,
        mode: None,
        request_id: None,
        claim_ms: None,
        holding: None,
        metadata: None,
    };
    Ok(match operation {
        Operation::Acquire(request) => RawOperation {
            client_id: Some(request.client_id),
            ttl_ms: request.ttl_ms,
            lease_id: request.lease_id,
            mode: Some(request.mode),
            request_id: match request.request_id {
                Some(id) => Some(id),
                None => Some(new_request_id()?.into()),
            },
            claim_ms: request.claim_ms,
            holding: (!request.holding.is_empty()).then_some(request.holding),
            metadata: request.metadata,
            ..bare(Verb::Acquire, request.resource)
        },
        Operation::Renew(request) => RawOperation {
            client_id: request.client_id,
            token: Some(request.token),
            ttl_ms: request.ttl_ms,
            ..bare(Verb::Renew, request.resource)
        },
        Operation::Release(request) => RawOperation {
            client_id: request.client_id,
            token: Some(request.token),
            ..bare(Verb::Release, request.resource)
        },
    })
}
