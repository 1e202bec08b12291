//! Starts the HTTP listeners and their worker threads, and stops them gracefully.
//!
//! The start has three steps. [`Sockets::bind`] binds the addresses, [`Sockets::answer_probes`]
//! responds to liveness probes while the node reads its data, and [`start`] begins to serve the
//! API.
//!
//! One thread, named `http`, owns actix's workers and runs the watchdog, which detects stuck
//! threads. Each worker has a single-threaded runtime of its own. If the probes and the metrics
//! have a separate address, called the *ops* address, that address gets its own worker.
//!
//! To stop, the server first *drains*: `/readyz` fails and new acquires are refused, while the
//! requests in progress finish.

mod starting;
#[cfg(test)]
mod tests;

pub use starting::Starting;

use crate::app::{App, Parts};
use crate::bounds::{ConnectionLimit, OpenConnection, SHORT_TIMEOUT, SURPLUS_CONNECTIONS};
use crate::connection::listen::{self, Bound};
use crate::connection::{Connection, Timeouts};
use crate::handlers::status;
use crate::metrics::{RouteMetrics, UNREADABLE};
use crate::origins::peer::Peers;
use crate::origins::socket::Listener;
use crate::route_table::ROUTES;
use crate::router::Serves;
use crate::settings::Settings;
use actix_http::HttpService;
use actix_http::error::DispatchError;
use actix_service::{ServiceFactory, ServiceFactoryExt as _, fn_service};
use actix_web::dev::{Server as HttpServer, ServerHandle};
use actix_web::rt::{System, net::TcpStream};
use futures_util::future::try_join_all;
use leasehold_access::{Channel, Tls};
use leasehold_node::Topic;
use leasehold_util::metrics::GaugeGuard;
use leasehold_util::reload::Reloaded;
use starting::Backlog;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Why the listeners did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Binding or listening failed.
    #[error("cannot listen at {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// There is no address to listen at.
    #[error("no listen address is configured")]
    NoAddress,
    /// The metrics cannot be registered, because the registry already has metrics of those names.
    #[error("cannot register the metrics of the HTTP API")]
    Metrics(#[source] prometheus::Error),
    /// The workers cannot be started.
    #[error("cannot start the threads of the HTTP API")]
    Threads(#[source] io::Error),
}

/// How long a stop waits for the workers after the time to drain has run out and they were told to
/// abort.
const FORCED_MAX: Duration = Duration::from_secs(2);

/// The running listeners.
#[derive(Debug)]
pub struct Server {
    addresses: Vec<SocketAddr>,
    ops_address: Option<SocketAddr>,
    app: Arc<App>,
    handles: Vec<ServerHandle>,
    thread: JoinHandle<()>,
    /// Dropped to end the workers at once.
    force: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl Server {
    /// Where the API listens, in the order of the settings, with the real ports.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Where health and metrics listen, if they have an address of their own.
    #[must_use]
    pub fn ops_address(&self) -> Option<SocketAddr> {
        self.ops_address
    }

    /// Waits until each enforced policy has been compiled once. Call it once the node is a member
    /// of a cluster.
    pub async fn ready(&self) {
        self.app.policy_store.start().await;
    }

    /// The detail with which `/readyz` fails, if it does.
    #[must_use]
    pub fn why_unready(&self) -> Option<String> {
        self.app.check_ready().err().map(|error| error.problem.detail.to_string())
    }

    /// Whether `/livez` succeeds.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.app.watchdog.stuck().is_none()
    }

    /// Waits until a thread or task that the server needs has ended, and returns its name. Unless
    /// the server is being stopped, that is a failure.
    pub async fn broken(&self) -> &'static str {
        self.app.watchdog.ended().await
    }

    /// Fails readiness and refuses new acquires. This is the first step of [`Server::stop`].
    pub fn drain(&self) {
        self.app.bounds.drain();
    }

    /// Drains, and then ends the workers. Requests that take longer than `drain` are aborted.
    ///
    /// Acquires that wait for a lock end only when the node shuts down. So shut the node down
    /// concurrently, or between [`Server::drain`] and this call.
    pub async fn stop(mut self, drain: Duration) {
        self.drain();
        let deadline = Instant::now() + drain;
        tokio::time::sleep(self.app.settings.linger.min(drain)).await;
        // This only sends the command; `ended` reports completion.
        self.handles.iter().for_each(|handle| drop(handle.stop(true)));
        if timeout_at(deadline, &mut self.ended).await.is_err() {
            tracing::warn!(
                "requests were aborted at shutdown, because they did not finish in time"
            );
            drop(self.force);
            let _ = tokio::time::timeout(FORCED_MAX, &mut self.ended).await;
        }
        self.app.statistics.close().await;
        // The thread has nothing left to do but return.
        let _ = tokio::task::spawn_blocking(move || self.thread.join()).await;
    }
}

/// Sockets that are bound but not yet served.
#[derive(Debug)]
pub struct Sockets {
    api: Vec<Bound>,
    ops: Option<Bound>,
    tls: Option<Arc<Reloaded<Tls>>>,
    backlog: Option<Backlog>,
}

impl Sockets {
    /// Binds the configured addresses. They refuse connections until [`Sockets::answer_probes`] or
    /// [`start`].
    pub fn bind(settings: &Settings) -> Result<Self, StartError> {
        if settings.listen.is_empty() {
            return Err(StartError::NoAddress);
        }
        let api = settings.listen.iter().map(|address| bind(*address));
        let api = api.collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            api,
            ops: settings.ops_listen.map(bind).transpose()?,
            tls: settings.access.tls.clone(),
            backlog: None,
        })
    }

    /// Answers liveness probes, and `not_ready` to everything else, on the current runtime.
    pub fn answer_probes(&mut self) -> Result<Starting, StartError> {
        let mut starting = Starting::default();
        let backlog = self.backlog.insert(Backlog::new());
        let api = self.api.iter().map(|bound| (bound, self.ops.is_none()));
        for (bound, health) in api.chain(self.ops.iter().map(|bound| (bound, true))) {
            let added = starting.add(listen(bound)?, health, self.tls.clone(), backlog);
            added.map_err(StartError::Threads)?;
        }
        Ok(starting)
    }

    /// Where clients will be served.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.api.iter().map(|bound| bound.address).collect()
    }
}

fn bind(address: SocketAddr) -> Result<Bound, StartError> {
    Bound::to(address).map_err(|cause| StartError::Listen { address, cause })
}

fn listen(bound: &Bound) -> Result<TcpListener, StartError> {
    let address = bound.address;
    bound.listen().map_err(|cause| StartError::Listen { address, cause })
}

/// Starts serving. Until the node has joined a cluster, the API answers `not_ready`.
///
/// Call it on the node's runtime, which `/livez` then watches. The workers have their own runtimes.
pub fn start(mut sockets: Sockets, parts: Parts) -> Result<Server, StartError> {
    let app = Arc::new(App::new(parts, &ROUTES).map_err(StartError::Metrics)?);
    app.watchdog.watch_current("a thread of the node's runtime");
    if let Some(backlog) = sockets.backlog.take() {
        let app = Arc::clone(&app);
        tokio::spawn(async move { backlog.count(&app.statistics).await });
    }
    let server = serve(Arc::clone(&app), sockets)?;
    let weak = Arc::downgrade(&app);
    app.node.report_with(Topic::Policies, move |question| {
        let app = weak.upgrade()?;
        Some(app.policy_store.report(question, || app.check_ready().is_ok()))
    });
    status::report_attention(&app);
    app.statistics.report_to_members();
    app.access.report_to_members();
    app.node.answer_forwarded_with(Arc::new(Peers(Arc::downgrade(&app))));
    let shared = Arc::clone(&app);
    app.watchdog.spawn_needed("the task that follows the policies", async move {
        shared.policy_store.run().await;
    });
    tokio::spawn(async move {
        tokio::select! {
            () = app.statistics.run() => {}
            () = app.access.run() => {}
            () = status::export(&app) => {}
            () = app.bounds.draining() => {}
        }
    });
    Ok(server)
}

/// Starts the `http` thread, and returns once its workers serve `sockets`.
pub(crate) fn serve(app: Arc<App>, sockets: Sockets) -> Result<Server, StartError> {
    let addresses = sockets.addresses();
    let ops_address = sockets.ops.as_ref().map(|bound| bound.address);
    let api_serves = if ops_address.is_some() { Serves::OnlyApi } else { Serves::Everything };
    let api = sockets.api.into_iter().map(|bound| (bound, api_serves));
    let ops = sockets.ops.map(|bound| (bound, Serves::OnlyOps));
    let listeners = api.chain(ops).map(|(bound, serves)| Ok((listen(&bound)?, serves)));
    let listeners = listeners.collect::<Result<Vec<_>, StartError>>()?;
    let (force, forced) = oneshot::channel();
    let (end, ended) = oneshot::channel();
    let (started, starting) = std::sync::mpsc::channel();
    let shared = Arc::clone(&app);
    let thread = std::thread::Builder::new()
        .name("http".to_owned())
        .spawn(move || run(&shared, listeners, &started, forced, end))
        .map_err(StartError::Threads)?;
    let handles = starting
        .recv()
        .unwrap_or_else(|_| Err(io::Error::other("the HTTP server's thread exited during startup")))
        .map_err(StartError::Threads)?;
    Ok(Server { addresses, ops_address, app, handles, thread, force, ended })
}

/// The thread that owns the workers and runs the watchdog.
fn run(
    app: &Arc<App>,
    listeners: Vec<(TcpListener, Serves)>,
    started: &std::sync::mpsc::Sender<io::Result<Vec<ServerHandle>>>,
    forced: oneshot::Receiver<()>,
    end: oneshot::Sender<()>,
) {
    System::new().block_on(async move {
        app.watchdog.spawn_needed("the thread that owns the HTTP workers", std::future::pending());
        match build(app, listeners) {
            Ok(servers) => {
                let _ = started.send(Ok(servers.iter().map(HttpServer::handle).collect()));
                // Dropping the server ends its workers without waiting for them.
                tokio::select! {
                    ended = try_join_all(servers) => if let Err(cause) = ended {
                        tracing::error!(%cause, "the HTTP server stopped with an error");
                    },
                    _ = forced => {}
                    () = app.watchdog.run(app.settings.stuck_after) => {}
                }
            }
            Err(cause) => drop(started.send(Err(cause))),
        }
    });
    let _ = end.send(());
}

/// The maximum number of open connections at the separate address for probes and metrics.
const OPS_CONNECTIONS_MAX: usize = 256;

/// Starts the workers. The address for probes and metrics has a worker of its own, so that it
/// responds even while the API's workers are stuck or have reached `connections_max`.
fn build(app: &Arc<App>, listeners: Vec<(TcpListener, Serves)>) -> io::Result<Vec<HttpServer>> {
    let settings = &app.settings;
    let (ops, api): (Vec<_>, Vec<_>) =
        listeners.into_iter().partition(|(_, serves)| *serves == Serves::OnlyOps);
    let mut servers =
        vec![pool(app, api, settings.workers.clamp(1, 512), settings.connections_max)?];
    if !ops.is_empty() {
        servers.push(pool(app, ops, 1, OPS_CONNECTIONS_MAX)?);
    }
    Ok(servers)
}

/// Starts a pool of workers that share `listeners` and one limit on connections.
fn pool(
    app: &Arc<App>,
    listeners: Vec<(TcpListener, Serves)>,
    workers: usize,
    connections_max: usize,
) -> io::Result<HttpServer> {
    let mut builder = HttpServer::build()
        .workers(workers)
        // Actix's own limit is set above ours. At its limit, actix stops accepting, so clients
        // would wait in the kernel's backlog instead of being refused.
        .max_concurrent_connections(
            connections_max.saturating_add(2 * SURPLUS_CONNECTIONS).div_ceil(workers),
        )
        .shutdown_timeout(u64::from(u32::MAX))
        .disable_signals();
    let unreadable = Arc::new(app.metrics.route(UNREADABLE));
    let slots = Arc::new(ConnectionLimit::new(connections_max));
    for (listener, serves) in listeners {
        app.watchdog.spawn_needed("the thread that accepts connections", listen::closed(&listener));
        let slots = Arc::clone(&slots);
        let app = Arc::clone(app);
        let unreadable = Arc::clone(&unreadable);
        let stopping = builder.graceful_shutdown_signal();
        builder = builder.listen("http", listener, move || {
            // Each worker runs this on its own thread.
            app.watchdog.watch_current("an HTTP worker thread");
            let (counted, unreadable) = (Arc::clone(&app), Arc::clone(&unreadable));
            let stopping = stopping.clone();
            let slots = Arc::clone(&slots);
            fn_service(move |socket: TcpStream| {
                let slot = slots.take();
                if serves != Serves::OnlyOps && slot.as_ref().is_none_or(|slot| slot.surplus) {
                    counted.bounds.connections_refused.count();
                }
                let (app, unreadable) = (Arc::clone(&counted), Arc::clone(&unreadable));
                // Boxed, or every connection would keep the memory of the large TLS handshake
                // future for its whole life.
                Box::pin(async move {
                    connect(socket, slot, &app, unreadable).await.map_err(DispatchError::Io)
                })
            })
            .and_then(http(&app, serves, move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            }))
        })?;
    }
    Ok(builder.run())
}

/// Prepares an accepted socket: sets its options, and makes the TLS handshake. Without a `slot` (a
/// permit from the limit on connections), the socket is closed at once.
async fn connect(
    socket: TcpStream,
    slot: Option<OpenConnection>,
    app: &App,
    unreadable: Arc<RouteMetrics>,
) -> io::Result<Accepted> {
    let slot = slot.ok_or(io::ErrorKind::ConnectionRefused)?;
    let peer = socket.peer_addr().ok();
    // This fails only if the client has already closed the socket.
    if let Err(cause) = listen::tune(&socket) {
        tracing::debug!(%cause, "cannot set the connection's TCP options");
    }
    let counted = GaugeGuard::new(&app.metrics.connections);
    let Settings { head_timeout: head, idle_timeout: idle, write_timeout: write, .. } =
        app.settings;
    let timeouts = match slot.surplus {
        true => Timeouts { head: SHORT_TIMEOUT, idle, write: SHORT_TIMEOUT },
        false => Timeouts { head, idle, write },
    };
    let handshake = Channel::accept(socket, app.settings.access.tls.as_deref());
    let stream = tokio::time::timeout(timeouts.head, handshake).await?.inspect_err(|error| {
        if let Some(why) = leasehold_util::tls::error_in(error) {
            let detail = format!("the TLS handshake failed: {why}");
            app.access.denied(peer.map(|it| it.ip().to_canonical()), "tls", &detail, None);
        }
    })?;
    Ok((Connection::new(stream, timeouts, unreadable, counted, slot), peer))
}

/// How long a connection that is being closed may take to read its last answer.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// The HTTP/1.1 service for one connection.
fn http<F, Fut>(
    app: &Arc<App>,
    serves: Serves,
    stopping: F,
) -> impl ServiceFactory<Accepted, Config = (), Response = (), Error = DispatchError, InitError = ()>
+ use<F, Fut>
where
    F: Fn() -> Fut + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let listener = Listener::new(app, serves);
    HttpService::build()
        // Actix's own timeouts for idleness and for the head are turned off, because `Connection`
        // enforces both.
        .keep_alive(actix_http::KeepAlive::Os)
        .client_request_timeout(Duration::ZERO)
        .client_disconnect_timeout(CLOSE_MAX)
        // A half-close counts as a hang-up, and drops the handler. It is noticed at once, because
        // the read side is always polled.
        .h1_allow_half_closed(false)
        .on_connect_ext(|connection: &Connection, shared| {
            drop(shared.insert(connection.progress()))
        })
        .graceful_shutdown_signal(stopping)
        .h1(fn_service(move |request| Rc::clone(&listener).serve(request)))
}

/// A connection with its peer address.
type Accepted = (Connection, Option<SocketAddr>);
