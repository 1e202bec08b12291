//! Sends requests to the upstream, the HTTP storage behind the proxy, over a pool of connections.
//!
//! A request is retried only if none of it was sent, because a write must not be executed twice. A
//! fenced write is sent only while the *gate* is open, which means that the proxy safely holds the
//! lock that makes it the only proxy of its upstream.

use crate::connection::UpstreamConnection;
use crate::exchange::Exchange;
use crate::problem::Problem;
use crate::request_body::RequestBody;
use crate::settings::Limits;
use crate::target::Target;
use hyper::body::Incoming;
use hyper::client::conn::http1::Builder;
use hyper::service::Service as _;
use hyper::{Request, Response};
use hyper_util::service::TowerToHyperService;
use leasehold_util::dial::Dialer;
use leasehold_util::dns::Resolver;
use leasehold_util::error_chain;
use leasehold_util::tls;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Idle connections beyond this are closed.
const IDLE_MAX: usize = 256;

pub(crate) struct Upstream {
    target: Target,
    connector: TowerToHyperService<tls::Connector>,
    resolver: Resolver,
    http: Builder,
    limits: Limits,
    idle: Mutex<Vec<UpstreamConnection>>,
    /// Signals when the gate closes. Each connection gets a clone, and then aborts the write that
    /// it carries.
    cut: watch::Receiver<()>,
}

/// Why there is no response.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing was sent, because no connection could be made.
    Unreachable(String),
    /// Nothing was sent, because the gate is closed.
    Closed(Problem),
    /// The connection failed after the upstream may have received the request.
    Broken(String),
    /// The upstream made no progress for the length of `upstream_timeout`.
    Silent,
}

impl std::fmt::Debug for Upstream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upstream").field("target", &self.target).finish_non_exhaustive()
    }
}

impl Upstream {
    pub(crate) fn new(
        target: Target,
        tls: rustls::ClientConfig,
        limits: &Limits,
        cut: watch::Receiver<()>,
    ) -> Self {
        let mut http = Builder::new();
        // hyper panics below its minimum buffer size.
        http.max_header_size(limits.head_max).max_buf_size(limits.head_max.max(8 * 1024));
        let resolver = Resolver::default();
        let connector =
            tls::connector_over(Dialer::new(resolver.clone(), limits.connect_timeout, |_| {}), tls);
        let connector = TowerToHyperService::new(connector);
        Self {
            target,
            connector,
            resolver,
            http,
            limits: limits.clone(),
            idle: Mutex::default(),
            cut,
        }
    }

    /// Sends a request, and returns the response's head together with the connection, on which the
    /// body is still to come. If a pooled connection closes before the request is sent, retries
    /// once on a new one.
    pub(crate) async fn send(
        &self,
        mut request: Request<RequestBody>,
        exchange: &Arc<Exchange>,
    ) -> Result<(Response<Incoming>, UpstreamConnection), Failure> {
        let may_begin = || exchange.check_gate().map_err(Failure::Closed);
        let mut idle = self.take_idle();
        loop {
            // Do not connect for a request that may not be sent.
            may_begin()?;
            let reused = idle.is_some();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            connection.carry(exchange);
            // Check again, because connecting took time. There must be no await between this check
            // and the send. If the gate closes later, the connection's own task aborts the write.
            may_begin()?;
            exchange.begin();
            let sending = connection.sender.try_send_request(request);
            tokio::select! {
                sent = sending => match sent {
                    Ok(answer) => return Ok((answer, connection)),
                    Err(mut error) => match error.take_message() {
                        Some(unsent) => {
                            exchange.unsent();
                            connection.unload();
                            if !reused {
                                let why = "the upstream closed a new connection before the \
                                    request could be sent";
                                return Err(Failure::Unreachable(why.to_owned()));
                            }
                            request = unsent;
                        }
                        None => return Err(Failure::Broken(error_chain(error.error()))),
                    },
                },
                () = exchange.upstream_silent(self.limits.upstream_timeout) => return Err(Failure::Silent),
            }
        }
    }

    /// Returns a connection to the pool.
    pub(crate) fn take_back(&self, mut connection: UpstreamConnection) {
        connection.unload();
        connection.idle_since = Instant::now();
        let mut idle = self.idle.lock();
        idle.retain(|connection| !connection.sender.is_closed());
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }

    /// Takes the most recently used connection, so that the others age out.
    fn take_idle(&self) -> Option<UpstreamConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|connection| {
            !connection.sender.is_closed()
                && connection.idle_since.elapsed() < self.limits.upstream_idle
        });
        let ready = idle.iter().rposition(|connection| connection.sender.is_ready())?;
        Some(idle.swap_remove(ready))
    }

    async fn connect(&self) -> Result<UpstreamConnection, Failure> {
        let made = timeout(self.limits.connect_timeout, async {
            let stream = self.connector.call(self.target.uri().clone()).await;
            let stream = stream.map_err(|error| error_chain(&*error))?;
            UpstreamConnection::open(stream, &self.http, self.cut.clone())
                .await
                .map_err(|error| error_chain(&error))
        });
        match made.await {
            Ok(made) => made.map_err(Failure::Unreachable),
            Err(_) => {
                let of_dns = self.target.uri().host().and_then(|host| self.resolver.fault(host));
                let of_dns = of_dns.map(|fault| format!(", and {fault}")).unwrap_or_default();
                Err(Failure::Unreachable(format!("the connection timed out{of_dns}")))
            }
        }
    }
}
