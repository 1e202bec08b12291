//! Opens the client's TCP connections, directly or through an HTTP proxy.
//!
//! For an `https` URL, the client asks the proxy for a tunnel with `CONNECT`, and TLS runs inside
//! that tunnel. For an `http` URL, it sends its requests to the proxy, which forwards them.

use crate::error::Error;
use crate::failure::is_temporary;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join};
use futures_util::{FutureExt as _, TryFutureExt as _};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use leasehold_util::dial::Dialer;
use percent_encoding::percent_decode_str;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower_service::Service;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Stream = TokioIo<TcpStream>;

#[derive(Debug, Clone)]
pub(crate) struct Proxy {
    address: Uri,
    pub(crate) authorization: Option<HeaderValue>,
}

impl Proxy {
    pub(crate) fn parse(url: &str) -> Result<Self, Error> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("", url));
        let (login, host) = rest.rsplit_once('@').map_or((None, rest), |it| (Some(it.0), it.1));
        let address = format!("http://{host}").parse::<Uri>().ok().filter(is_host_and_port);
        match address {
            Some(address) if scheme.eq_ignore_ascii_case("http") => {
                Ok(Self { address, authorization: login.and_then(basic) })
            }
            _ => {
                // Keep the proxy's password out of the error.
                let shown = login.map_or_else(|| url.to_owned(), |it| url.replace(it, "..."));
                let detail =
                    format!("the proxy `{shown}` is not a URL like http://proxy.example:3128");
                Err(Error::invalid("proxy", detail))
            }
        }
    }
}

fn is_host_and_port(address: &Uri) -> bool {
    let has_no_port = address.authority().map(|it| it.as_str()) == address.host();
    (has_no_port || address.port().is_some()) && address.path() == "/" && address.query().is_none()
}

/// Builds the `Proxy-Authorization` header from the `USER:PASSWORD` of a URL.
fn basic(login: &str) -> Option<HeaderValue> {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let login: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    let mut value =
        HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(login))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Opens the socket for a URL, through the proxy if there is one.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) dialer: Dialer,
    pub(crate) proxy: Option<Proxy>,
}

impl Route {
    async fn open(mut self, url: Uri) -> Result<Socket, Failure> {
        let Some(proxy) = self.proxy else {
            return Ok(Socket { io: self.dialer.call(url).await?, is_forwarded: false });
        };
        let failed = |error| format!("the proxy {}: {error}", proxy.address);
        let io = self.dialer.call(proxy.address.clone()).await.map_err(failed)?;
        if url.scheme_str() == Some("http") {
            return Ok(Socket { io, is_forwarded: true });
        }
        Ok(Socket { io: proxy.tunnel(io, &url).await?, is_forwarded: false })
    }
}

impl Proxy {
    /// Opens a tunnel to the URL's host. We do not use hyper-util's tunnel, because it hides the
    /// status of a refusal, and the status tells whether a retry can help.
    async fn tunnel(self, io: Stream, url: &Uri) -> Result<Stream, Failure> {
        let host = url.host().ok_or("the URL has no host")?;
        let target = format!("{host}:{}", url.port_u16().unwrap_or(443));
        let mut request = Request::connect(&target).header(HOST, &target);
        if let Some(authorization) = self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new())?;
        let (mut sender, connection) = http1::handshake(io).await?;
        let answered = async {
            let status = sender.send_request(request).await?.status();
            match status.is_success() {
                true => Ok(()),
                false => Err(Failure::from(TunnelRefused { proxy: self.address, status })),
            }
        };
        let opened = connection.without_shutdown().map_err(Failure::from);
        let ((), parts) = try_join(answered, opened).await?;
        Ok(parts.io)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the proxy {proxy} refuses a tunnel with {status}")]
pub(crate) struct TunnelRefused {
    proxy: Uri,
    status: StatusCode,
}

impl TunnelRefused {
    pub(crate) fn is_permanent(&self) -> bool {
        !is_temporary(self.status)
    }
}

impl Service<Uri> for Route {
    type Response = Socket;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Socket, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        self.clone().open(url).boxed()
    }
}

/// A TCP connection that also tells hyper whether it leads to a forwarding proxy. If so, hyper puts
/// the whole URL into the request line.
#[derive(Debug)]
pub(crate) struct Socket {
    io: Stream,
    is_forwarded: bool,
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_forwarded)
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_decoded_and_never_shown() {
        let proxy = Proxy::parse("http://ann:s%40fe@proxy:3128/").expect("a URL");
        assert_eq!(proxy.address, "http://proxy:3128/");
        assert_eq!(proxy.authorization.expect("a login"), "Basic YW5uOnNAZmU=");
        for url in ["https://a:secret@proxy", "a:secret@proxy:1", "http://a:secret@proxy:99999"] {
            let error = Proxy::parse(url).expect_err(url).to_string();
            assert!(error.contains("...@proxy") && !error.contains("secret"), "{error}");
        }
    }
}
