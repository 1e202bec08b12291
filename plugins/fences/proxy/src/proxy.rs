//! Starts and stops the fence proxy.
//!
//! A start opens the fence (the file with the highest token of each resource), binds the ports, and
//! acquires the proxy's own lock, which makes it the only proxy of its upstream. It then decides
//! whether an earlier proxy may still have writes in flight (see [`Takeover`]), and only then
//! serves.
//!
//! A stop goes the other way. It releases the lock only if no write is in flight. Otherwise it
//! leaves the lock to expire and the fence marked as unclean, so that the next proxy makes newer
//! tokens wait for those writes.

use crate::checks::Checks;
use crate::gate::Gate;
use crate::handler::Handler;
use crate::home::Home;
use crate::metrics::Metrics;
use crate::settings::{Limits, Settings};
use crate::start_error::StartError;
use crate::takeover::Takeover;
use crate::upstream::Upstream;
use crate::upstream_lock::{LOCK_PREFIX, UpstreamLock};
use crate::{accept, keeper, ops};
use leasehold_client::fence::redb::{CloseError, OpenError};
use leasehold_client::fence::{Options, RedbFence, Usage};
use leasehold_client::{Client, Guard};
use leasehold_util::{error_chain, tls};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// The upstream's name becomes part of the name of the proxy's lock. This limit leaves room for
/// [`LOCK_PREFIX`] within the 512 bytes that a lock's name may have.
const UPSTREAM_NAME_BYTES_MAX: usize = 494;

/// The proxy aborts its writes when only a fifth of its lock's TTL is left (2 s of 10 s), so that
/// they have stopped before another proxy can get the lock.
const MARGIN_SHARE: u32 = 5;

/// A running proxy.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    lock: UpstreamLock,
    ops_address: Option<SocketAddr>,
    handler: Arc<Handler>,
    /// Tells the accept loop to stop accepting and to drain its connections.
    stop: watch::Sender<bool>,
    /// The accept loop. Its result says whether the connections were drained in time.
    accept: JoinHandle<bool>,
    /// The server for health checks and metrics.
    ops: Option<JoinHandle<()>>,
    /// Dropping this ends the `keeper` task.
    stop_keeper: oneshot::Sender<()>,
    /// The task that keeps the proxy's own lock. It returns the lock's guard, unless the lock is
    /// lost.
    keeper: JoinHandle<Option<Guard>>,
}

impl Proxy {
    /// Validates the settings. Call it before creating the data directory, so that a start with
    /// invalid settings leaves nothing behind.
    pub fn check(settings: &Settings) -> Result<(), StartError> {
        lock_of(settings)?;
        settings.limits.check().map_err(StartError::Setting)
    }

    /// Starts the proxy. `client` must use the client id of `home`. Fails with [`StartError::Held`]
    /// if another proxy serves the upstream.
    pub async fn start(settings: Settings, home: Home, client: Client) -> Result<Self, StartError> {
        let limits = settings.limits.clone();
        let lock = lock_of(&settings)?;
        let tls = tls::client(settings.upstream_ca.clone());
        let metrics = Metrics::new(&limits);
        let metrics = metrics.map_err(|error| StartError::Setting(error.to_string()))?;
        let fence = open(&home, &limits)?;
        home.record_fence_identity().map_err(StartError::Home)?;
        let lock = UpstreamLock {
            client: client.clone(),
            home: home.clone(),
            resource: lock,
            ttl: limits.lock_ttl,
            settle: limits.takeover_settle(),
        };
        let begun =
            async { Ok::<_, StartError>((listen_all(&settings).await?, lock.begin().await?)) }
                .await;
        let ((listener, ops), (guard, last_ttl)) = match begun {
            Ok(begun) => begun,
            Err(error) => {
                close_unused(&fence).await;
                return Err(error);
            }
        };
        warn_of(&settings);
        let checks = Checks::new(&client, settings.check_tokens, &limits, &metrics);
        checks.suspect_below(home.suspect_below().map_err(StartError::Home)?);
        let ttl = limits.lock_ttl.min(Duration::from_millis(guard.grant().ttl_ms));
        let gate = Arc::new(Gate::new(ttl / MARGIN_SHARE));
        let upstream = Upstream::new(settings.upstream.clone(), tls, &limits, gate.cuts());
        let handler = Arc::new(Handler {
            rules: settings.rules,
            usage: if settings.strict { Usage::Once } else { Usage::Many },
            fence,
            checks,
            gate,
            upstream: Arc::new(upstream),
            write_permits: Arc::new(Semaphore::new(limits.connections_max)),
            ignored_tokens: 0.into(),
            authority: settings.upstream.authority(),
            metrics,
            limits,
        });
        let in_order = handler.fence.was_closed_cleanly();
        let takeover = Takeover::assess(&lock, guard.token(), in_order, last_ttl).await;
        takeover.apply(&handler, &home).await;
        Ok(Self::run(handler, lock, guard, listener, ops))
    }

    /// Spawns the proxy's tasks.
    fn run(
        handler: Arc<Handler>,
        lock: UpstreamLock,
        guard: Guard,
        listener: TcpListener,
        ops: Option<TcpListener>,
    ) -> Self {
        let (stop, stopping) = watch::channel(false);
        let (stop_keeper, keeper_stopping) = oneshot::channel();
        // The gate admits writes only while it knows that the lock is held. Open it here, and not
        // only in the keeper task, so that the first request is not refused.
        handler.gate.open(guard.belief());
        let bound = |listener: &TcpListener| listener.local_addr().ok();
        let keeper = keeper::keep(lock.clone(), guard, Arc::clone(&handler), keeper_stopping);
        Self {
            address: bound(&listener).unwrap_or(SocketAddr::from(([0; 4], 0))),
            lock,
            ops_address: ops.as_ref().and_then(bound),
            ops: ops
                .map(|ops_listener| tokio::spawn(ops::serve(ops_listener, Arc::clone(&handler)))),
            accept: tokio::spawn(accept::serve(listener, Arc::clone(&handler), stopping)),
            keeper: tokio::spawn(keeper),
            handler,
            stop,
            stop_keeper,
        }
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for health and metrics.
    #[must_use]
    pub fn ops_address(&self) -> Option<SocketAddr> {
        self.ops_address
    }

    /// The name of the lock that makes this the only proxy of its upstream.
    #[must_use]
    pub fn lock(&self) -> &str {
        &self.lock.resource
    }

    /// Stops accepting requests, waits for those in flight, and releases the proxy's lock. If they
    /// do not end within the limit `drain`, the lock is left to expire, and the next proxy makes
    /// newer tokens wait.
    pub async fn stop(self) -> Stopped {
        let ends = Instant::now() + self.handler.limits.drain;
        self.stop.send_replace(true);
        let drained = self.accept.await.unwrap_or(false);
        // A write goes on after its client has disconnected, so draining the connections is not
        // enough. If this times out, closing the fence below reports the remaining writes.
        let _ = timeout_at(ends, self.handler.drain_writes()).await;
        drop(self.stop_keeper);
        let guard = self.keeper.await.ok().flatten();
        if let Some(ops) = self.ops {
            ops.abort();
        }
        let closed = self.handler.fence.close().await;
        match (closed, guard) {
            (Ok(()), Some(guard)) if drained => {
                if self.lock.release(guard).await {
                    Stopped::Clean
                } else {
                    Stopped::Unreported
                }
            }
            (Ok(()), None) if drained => {
                tracing::warn!(
                    "the proxy's lock on the upstream was already lost, so a clean shutdown \
                     cannot be recorded"
                );
                Stopped::Unreported
            }
            (closed, guard) => {
                // Writes may still be in flight, so let the lock expire.
                drop(guard.map(Guard::into_grant));
                unclean(closed)
            }
        }
    }
}

/// Classifies a stop that cannot release the lock, by the result of closing the fence.
fn unclean(closed: Result<(), CloseError>) -> Stopped {
    match closed {
        Err(CloseError::Unclean { in_flight: 0 }) => Stopped::Settling,
        Err(CloseError::Storage(error)) => {
            tracing::error!(%error, "fence.redb, the proxy's file of the highest tokens, could \
                not be closed cleanly");
            Stopped::Unclean
        }
        _ => Stopped::Unclean,
    }
}

/// How a proxy has stopped. After any result but `Clean`, the next proxy makes requests with newer
/// tokens wait, in case older writes are still running in the upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// No write is in flight, and the proxy's lock was released.
    Clean,
    /// The proxy was itself still waiting for the writes of an earlier proxy.
    Settling,
    /// No write is in flight, but the proxy's lock was lost or could not be released.
    Unreported,
    /// Writes may still be in flight, or the fence's file could not be closed cleanly.
    Unclean,
}

/// Logs a warning for each setting that weakens the fence.
fn warn_of(settings: &Settings) {
    if !settings.check_tokens {
        tracing::warn!(
            "--check-tokens is off, so fencing tokens are not checked with the lock service: any \
             client can invent one"
        );
    }
    if settings.limits.upstream_settle.is_zero() {
        tracing::warn!(
            "--upstream-settle is 0s: the proxy treats a write whose connection broke as finished \
             at once, so the upstream may still apply that write after one with a newer token"
        );
    }
}

/// The name of the lock on the upstream.
fn lock_of(settings: &Settings) -> Result<String, StartError> {
    let address = settings.upstream.to_string();
    let name = settings.upstream_name.as_deref().unwrap_or(&address);
    let most = UPSTREAM_NAME_BYTES_MAX;
    if name.len() > most {
        let detail = format!(
            "the name of the upstream has {} bytes, and at most {most} fit into the name of the \
             proxy's lock: set a shorter name with --upstream-name",
            name.len()
        );
        return Err(StartError::Setting(detail));
    }
    Ok(format!("{LOCK_PREFIX}{name}"))
}

/// Opens the fence's file in the data directory.
fn open(home: &Home, limits: &Limits) -> Result<RedbFence, StartError> {
    let options = Options::new()
        .wait_max(limits.wait_max)
        .waiting_max(limits.waiting_max)
        // Each connection has one request at a time, so this limit is never reached.
        .recording_max(limits.connections_max)
        .resources_max(limits.resources_max);
    RedbFence::open(home.fence(), options).map_err(|error| match error {
        OpenError::InUse { .. } => StartError::in_use(Some(home.client_id()), home.dir()),
        error => StartError::Fence(error_chain(&error)),
    })
}

/// Closes the fence after a failed start. Opening the fence removed its record of a clean shutdown.
/// If it had one, this restores it, so that the next start does not make newer tokens wait
/// needlessly.
async fn close_unused(fence: &RedbFence) {
    if fence.was_closed_cleanly()
        && let Err(error) = fence.close().await
    {
        tracing::warn!(%error, "the fence file could not be closed cleanly, so the next start will delay \
                                writes with newer tokens");
    }
}

async fn listen_all(settings: &Settings) -> Result<(TcpListener, Option<TcpListener>), StartError> {
    let listener = listen(settings.listen).await?;
    let ops = match settings.ops_listen {
        Some(address) => Some(listen(address).await?),
        None => None,
    };
    Ok((listener, ops))
}

async fn listen(address: SocketAddr) -> Result<TcpListener, StartError> {
    TcpListener::bind(address).await.map_err(|error| StartError::Listen(address, error))
}
