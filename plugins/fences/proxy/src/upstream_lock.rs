//! Acquires and releases the proxy's own lock, which ensures that an upstream has only one proxy.
//!
//! The highest tokens are in one data directory, and the writes in flight are tracked by one
//! process. With two proxies, each would admit stale writes that the other refuses.
//!
//! A proxy that restarts after a crash should not have to wait for its old grant to expire. So it
//! saves each acquire request in its data directory ([`Home`]) before sending it. The next process
//! repeats that request with the same request id, which makes the service return the old grant. It
//! releases that grant, and acquires a new one.

use crate::home::{Home, LastRequest};
use crate::start_error::StartError;
use leasehold_client::api::{Code, Error};
use leasehold_client::{Client, Guard};
use std::time::Duration;

/// The lock's name is this prefix plus the upstream's name.
pub(crate) const LOCK_PREFIX: &str = "fence-proxy/";

/// The metadata key under which a grant announces its TTL to later proxies.
pub(crate) const TTL_MS: &str = "ttl_ms";
/// The metadata key under which a grant announces [`UpstreamLock::settle`] to later proxies.
pub(crate) const SETTLE_MS: &str = "settle_ms";
/// How long a release is retried, so that the proxy can stop while the lock service is down.
const RELEASE_BUDGET: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(crate) struct UpstreamLock {
    pub(crate) client: Client,
    pub(crate) home: Home,
    /// The name of the lock.
    pub(crate) resource: String,
    pub(crate) ttl: Duration,
    /// How long after the end of its grant a proxy with these settings may have a write in flight.
    pub(crate) settle: Duration,
}

impl UpstreamLock {
    /// Acquires the lock without waiting. Also returns the TTL of this directory's previous grant,
    /// if its process did not release it.
    pub(crate) async fn begin(&self) -> Result<(Guard, Option<Duration>), StartError> {
        self.check_home()?;
        let mut last_ttl = None;
        if let Some(last) = self.home.last_request().map_err(StartError::Home)? {
            // A release deletes the saved request. So if one is left, the last process did not
            // release its grant, even if that grant has expired since. The exception is a request
            // that is marked `unused`, because its process gave up on it and never served.
            last_ttl = self.end_last_grant(&last).await?.or((!last.unused).then_some(last.ttl));
        }
        Ok((self.acquire_anew(Duration::ZERO).await?, last_ttl))
    }

    /// Releases the grant that the request `last` got, if that grant is still live. Returns its TTL
    /// if a process served under it.
    ///
    /// The grant is never reused. This directory may be an exact copy of another, and the proxy on
    /// the original would then serve under the same grant.
    async fn end_last_grant(&self, last: &LastRequest) -> Result<Option<Duration>, StartError> {
        // If this client id holds no grant, repeating the request could create a new grant, which
        // would then be mistaken for the grant of a crashed process.
        if !self.is_held_by_us().await? {
            return Ok(None);
        }
        let grant = match self.acquire(last, Duration::ZERO).await {
            Ok(guard) => guard.into_grant(),
            // The grant has ended since.
            Err(Error::Ended(_)) => return Ok(None),
            // The service knows this request id with other arguments, so the grant is not ours.
            Err(error) if error.code() == Some(Code::RequestIdReused) => return Ok(None),
            Err(error) => return Err(self.start_error(error)),
        };
        match self.client.release(&self.resource, grant.token).await {
            Ok(_) | Err(Error::Ended(_)) => {}
            Err(error) => return Err(StartError::Service(Box::new(error))),
        }
        if last.unused {
            return Ok(None);
        }
        tracing::warn!(
            token = grant.token,
            lock = %self.resource,
            "the previous proxy process did not release the lock on the upstream: this process \
             has ended that grant and acquires the lock again"
        );
        Ok(Some(Duration::from_millis(grant.ttl_ms)))
    }

    async fn is_held_by_us(&self) -> Result<bool, StartError> {
        let seen = self.client.lock(&self.resource).await;
        let seen = seen.map_err(|error| StartError::Service(Box::new(error)))?;
        let us = self.client.client_id();
        Ok(seen.value.holders.iter().any(|holder| holder.client_id == us))
    }

    /// Fails if the data directory has been used for another upstream. Records this upstream in a
    /// directory that has not been used yet.
    fn check_home(&self) -> Result<(), StartError> {
        match self.home.lock().map_err(StartError::Home)? {
            Some(lock) if lock == self.resource => Ok(()),
            Some(lock) if !self.home.is_new() => Err(StartError::OtherUpstream {
                dir: self.home.dir().to_owned(),
                upstream: lock.strip_prefix(LOCK_PREFIX).unwrap_or(&lock).to_owned(),
            }),
            _ => self.home.set_lock(&self.resource).map_err(StartError::Home),
        }
    }

    /// Acquires the lock with a new request id, which it first saves in the data directory.
    pub(crate) async fn acquire_anew(&self, wait: Duration) -> Result<Guard, StartError> {
        let id = leasehold_client::new_request_id();
        let id = id.map_err(|error| StartError::Service(Box::new(error)))?;
        let request = LastRequest { id, ttl: self.ttl, settle: self.settle, unused: false };
        self.home.set_last_request(&request).map_err(StartError::Home)?;
        self.acquire(&request, wait).await.map_err(|error| {
            if !matches!(error, Error::Held(_)) {
                // The service may yet grant the request, but no process will serve under that
                // grant.
                self.home.disown(request);
            }
            self.start_error(error)
        })
    }

    async fn acquire(&self, request: &LastRequest, wait: Duration) -> Result<Guard, Error> {
        let guard = self
            .client
            .acquire(&self.resource)
            .ttl(request.ttl)
            .wait(wait)
            .metadata(TTL_MS, request.ttl.as_millis().to_string())
            .metadata(SETTLE_MS, request.settle.as_millis().to_string())
            .request_id(&request.id)
            .await;
        if let Err(Error::Held(_)) = &guard {
            // Delete the saved request, or the next start would take it for an abandoned grant.
            self.home.forget();
        }
        guard
    }

    /// Releases the lock after an orderly stop. Returns whether the service confirmed it.
    pub(crate) async fn release(&self, guard: Guard) -> bool {
        // The guard's own release retries for longer than a stop may take.
        let token = guard.into_grant().token;
        let released = self.client.with_budget(RELEASE_BUDGET).release(&self.resource, token).await;
        match &released {
            Ok(_) => self.home.forget(),
            Err(error) => {
                tracing::warn!(%error, "the proxy could not release its lock on the upstream: the \
                    lock will expire after its TTL")
            }
        }
        released.is_ok()
    }

    fn start_error(&self, error: Error) -> StartError {
        let Error::Held(problem) = &error else { return StartError::Service(Box::new(error)) };
        let holder = problem.holders.iter().flatten().next();
        let holder = holder.map_or("somebody", |holder| &*holder.client_id);
        let detail = format!(
            "another proxy already serves this upstream: {holder} holds {}. Send clients to that \
             proxy, or stop it and wait until its lock is released or expires",
            self.resource
        );
        StartError::Held { detail }
    }
}

#[cfg(test)]
#[path = "upstream_lock_tests.rs"]
mod tests;
