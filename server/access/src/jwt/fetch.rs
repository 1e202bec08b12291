//! Requests to an issuer. They are bounded in time and size, and follow no redirect.

use crate::caller::quoted;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioExecutor;
use leasehold_util::dial::Dialer;
use leasehold_util::dns::Resolver;
use leasehold_util::{error_chain, pem, tls};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// A person who signs in waits for it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest key sets have a fifth of it.
const BYTES_MAX: usize = 1 << 20;
/// Web application firewalls refuse a request without one.
const AGENT: &str = concat!("leasehold/", env!("CARGO_PKG_VERSION"));

/// The body of a 200.
pub(crate) async fn get(
    ca_file: Option<PathBuf>,
    url: &str,
    bearer: Option<&str>,
) -> Result<String, String> {
    let mut request =
        Request::get(https_url(url)?).header(ACCEPT, "application/jwk-set+json, application/json");
    if let Some(bearer) = bearer {
        request = request.header(AUTHORIZATION, format!("Bearer {bearer}"));
    }
    let response =
        send(ca_file, request.body(Vec::new()).map_err(|error| error.to_string())?).await?;
    let status = response.status();
    let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
    let advice = match (status.as_u16(), location) {
        (200, _) => return Ok(String::from_utf8_lossy(response.body()).into_owned()),
        (300..=399, Some(target)) => format!(" to {}; redirects are not followed", quoted(target)),
        (401 | 403, _) if bearer.is_some() => {
            "; the server refuses the credential that was sent".to_owned()
        }
        (401 | 403, _) => {
            "; the server wants a credential, or a firewall refuses this node".to_owned()
        }
        _ => String::new(),
    };
    Err(format!("{url}: {status}{advice}"))
}

pub(crate) async fn send(
    ca_file: Option<PathBuf>,
    mut request: Request<Vec<u8>>,
) -> Result<Response<Vec<u8>>, String> {
    let url = https_url(&request.uri().to_string())?;
    request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
    // The file is read each time, because it is rotated.
    let config = blocking(move || {
        Ok(tls::client(ca_file.as_deref().map(pem::ca_certificates).transpose()?))
    })
    .await?;
    let exchange = async {
        let response = start(config, request.map(Full::from)).await;
        let (head, body) = response.map_err(|error| error_chain(&error))?.into_parts();
        let body =
            Limited::new(body, BYTES_MAX).collect().await.map_err(|error| error.to_string())?;
        Ok(Response::from_parts(head, body.to_bytes().into()))
    };
    let answer = tokio::time::timeout(TIMEOUT, exchange).await;
    answer
        .unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")))
        .map_err(|why| format!("{url}: {why}"))
}

/// Obeys `HTTPS_PROXY` and `NO_PROXY`.
fn start(config: rustls::ClientConfig, request: Request<Full<Bytes>>) -> ResponseFuture {
    let client = Client::builder(TokioExecutor::new());
    let dialer = Dialer::new(Resolver::default(), TIMEOUT, |_| {});
    let url = request.uri();
    let Some(proxy) = Matcher::from_env().intercept(url).filter(|_| !is_local(url)) else {
        return client.build(tls::connector_over(dialer, config)).request(request);
    };
    let mut tunnel = Tunnel::new(proxy.uri().clone(), dialer);
    if let Some(login) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(login.clone());
    }
    client.build(tls::connector_over(tunnel, config)).request(request)
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Whoever can change the keys on their way can make any JWT, so they need TLS.
pub(crate) fn https_url(text: &str) -> Result<Uri, String> {
    let is_safe = |url: &Uri| match url.scheme_str() {
        Some("https") => true,
        Some("http") => is_local(url),
        _ => false,
    };
    text.parse().ok().filter(is_safe).ok_or_else(|| format!("{text:?} is not an https URL"))
}

fn is_local(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default();
    host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
