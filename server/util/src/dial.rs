//! Opens a TCP connection to a host name that may have several addresses.
//!
//! It tries the addresses in order, but starts each attempt shortly after the one before, without
//! waiting for that one to fail, as in Happy Eyeballs (RFC 8305). So an address that does not
//! answer costs only `HEAD_START`, and not a whole connect timeout.

use crate::dns::Resolver;
use futures_util::FutureExt as _;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

/// The next attempt begins after this long, or as soon as an attempt fails.
const HEAD_START: Duration = Duration::from_millis(100);

/// Splits `HOST:PORT` for a DNS lookup. Returns `None` if the host is an IP address, which needs no
/// lookup, or if there is no valid port.
#[must_use]
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    if address.parse::<SocketAddr>().is_ok() {
        return None;
    }
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Starts the attempts one after the other, 100 ms apart or sooner after a failure, and lets them
/// run concurrently. Returns the first success, or all failures in the order of the attempts.
pub async fn race<T, E>(attempts: Vec<BoxFuture<'_, Result<T, E>>>) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        if let Some((nth, attempt)) = waiting.next() {
            running.push(async move { (nth, attempt.await) });
        }
        // `Some(None)` means that all attempts have failed, and `None` that the head start is over.
        match tokio::time::timeout(HEAD_START, running.next()).await.ok() {
            Some(Some((_, Ok(success)))) => return Ok(success),
            Some(Some((nth, Err(failure)))) => failures.push((nth, failure)),
            Some(None) => break,
            None => {}
        }
    }
    failures.sort_by_key(|(nth, _)| *nth);
    Err(failures.into_iter().map(|(_, failure)| failure).collect())
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connector for hyper that races the addresses of a URL's host. hyper's own connector waits for
/// each silent address to time out before it tries the next.
#[derive(Debug, Clone)]
pub struct Dialer {
    sockets: HttpConnector,
    resolver: Resolver,
}

impl Dialer {
    /// A dialer with this connect `timeout` for each address. `tune` can set further socket
    /// options.
    pub fn new(
        resolver: Resolver,
        timeout: Duration,
        tune: impl FnOnce(&mut HttpConnector),
    ) -> Self {
        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_nodelay(true);
        sockets.set_connect_timeout(Some(timeout));
        tune(&mut sockets);
        Self { sockets, resolver }
    }

    async fn dial(mut self, url: Uri) -> Result<TokioIo<TcpStream>, Failure> {
        let default_port = if url.scheme_str() == Some("https") { 443 } else { 80 };
        let port = url.port_u16().unwrap_or(default_port);
        let address = format!("{}:{port}", url.host().ok_or("the URL has no host")?);
        // An IP address needs no lookup and no race. A host in brackets is an IPv6 address.
        let Some((host, port)) = host_and_port(&address).filter(|_| !address.starts_with('['))
        else {
            return Ok(self.sockets.call(url).await?);
        };
        let mut attempts = Vec::new();
        for mut socket in self.resolver.resolve(host).await? {
            socket.set_port(port);
            attempts.push(self.sockets.call(format!("http://{socket}").parse()?).boxed());
        }
        match race(attempts).await {
            Ok(stream) => Ok(stream),
            Err(failures) => Err(failures
                .into_iter()
                .next()
                .ok_or("the host name resolves to no IP address")?
                .into()),
        }
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<TcpStream>;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Self::Response, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        self.clone().dial(url).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn neither_a_silent_address_nor_a_wrong_one_hides_the_next() {
        let attempts = vec![pending().boxed(), ready(Err(1)).boxed(), ready(Ok(2)).boxed()];
        assert_eq!(race(attempts).await, Ok(2));
        let late = tokio::time::sleep(2 * HEAD_START).map(|()| Err(1));
        assert_eq!(race::<(), _>(vec![late.boxed(), ready(Err(2)).boxed()]).await, Err(vec![1, 2]));
    }

    #[test]
    fn only_a_name_needs_dns() {
        assert_eq!(host_and_port("node-1.example:7171"), Some(("node-1.example", 7171)));
        for address in ["192.0.2.1:7171", "[::1]:7171", "unlisted-3"] {
            assert_eq!(host_and_port(address), None);
        }
    }
}
