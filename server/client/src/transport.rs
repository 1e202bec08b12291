//! HTTP connections and bodies.

use crate::credential::Credential;
use crate::failure::Failure;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap};
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::Client as Pool;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use leasehold_util::dns::Resolver;
use leasehold_util::tls;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// More than any page can have.
const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Shorter than servers keep idle connections, so that few requests meet one that just closed.
const IDLE_MAX: Duration = Duration::from_secs(20);

const PROBE_AFTER: Duration = Duration::from_secs(10);
const PROBE_EVERY: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;

/// How many different warnings one client reports.
const WARNINGS_MAX: usize = 16;

/// Receives the text of a `Leasehold-Warning` header.
pub(crate) type OnWarning = fn(&str);

/// Connections to all servers.
pub(crate) struct Transport {
    pool: Pool<tls::Connector, Full<Bytes>>,
    resolver: Resolver,
    credential: Option<Credential>,
    on_warning: OnWarning,
    warned: Mutex<Vec<String>>,
    served: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Transport {
    pub(crate) fn new(
        connect: Duration,
        tls: rustls::ClientConfig,
        credential: Option<Credential>,
        on_warning: OnWarning,
    ) -> Self {
        let resolver = Resolver::default();
        let connector = tls::connector_with(resolver.clone(), tls, connect, |connector| {
            // A queued request is silent for long, so TCP keep-alive detects a dead server.
            connector.set_keepalive(Some(PROBE_AFTER));
            connector.set_keepalive_interval(Some(PROBE_EVERY));
            connector.set_keepalive_retries(Some(PROBES));
        });
        let pool = Pool::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(connector);
        Self {
            pool,
            resolver,
            credential,
            on_warning,
            warned: Mutex::default(),
            served: false.into(),
        }
    }

    /// Replaces the time-out of an attempt that is still waiting for the server's first address.
    pub(crate) fn blame_dns(&self, base: &str, failure: Failure) -> Failure {
        let url = base.parse::<hyper::Uri>().unwrap_or_default();
        let unresolved = url.host().filter(|host| self.resolver.awaits_first_answer(host));
        match (unresolved, failure) {
            (Some(host), Failure::Silent(_) | Failure::Unanswered(_)) => {
                Failure::Unresolved(format!("the DNS lookup of {host} gets no answer"))
            }
            (_, failure) => failure,
        }
    }

    pub(crate) fn was_served(&self) -> bool {
        self.served.load(Ordering::Relaxed)
    }

    pub(crate) fn warn_once(&self, warning: &str) {
        let mut warned = self.warned.lock();
        if warned.len() < WARNINGS_MAX && !warned.iter().any(|known| known == warning) {
            warned.push(warning.to_owned());
            drop(warned);
            (self.on_warning)(warning);
        }
    }

    /// Sends a request and reads the head of the answer.
    async fn open(&self, mut request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Failure> {
        let Some(credential) = &self.credential else { return self.open_as_is(request).await };
        let sent = credential.header(false).await;
        request.headers_mut().insert(AUTHORIZATION, sent.clone());
        let answer = self.open_as_is(request.clone()).await?;
        if answer.status() != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        // Nothing was done, and the file may have a newer credential.
        let newest = credential.header(true).await;
        if newest == sent {
            return Ok(answer);
        }
        request.headers_mut().insert(AUTHORIZATION, newest);
        self.open_as_is(request).await
    }

    async fn open_as_is(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let answer = self.pool.request(request).await.map_err(|error| {
            let refusal = tls::error_in(&error).map(explain);
            let detail = format!("{server}: {}", refusal.unwrap_or_else(|| cause(&error)));
            // A server judges a client's certificate before it reads a request.
            if error.is_connect() || tls::error_in(&error).is_some_and(is_of_certificate) {
                Failure::NotSent(format!("cannot connect to {detail}"))
            } else {
                Failure::Unanswered(detail)
            }
        })?;
        if !answer.status().is_server_error() {
            self.served.store(true, Ordering::Relaxed);
        }
        for warning in answer.headers().get_all("leasehold-warning") {
            self.warn_once(&String::from_utf8_lossy(warning.as_bytes()));
        }
        Ok(answer)
    }

    /// Sends a request and reads the whole answer.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<FullResponse, Failure> {
        let (head, body) = self.open(request).await?.into_parts();
        let body = whole(body).await?;
        Ok(FullResponse { status: head.status, headers: head.headers, body })
    }

    /// Sends a request, and leaves the body of a success to be streamed.
    pub(crate) async fn stream(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<(HeaderMap, Incoming), Failure> {
        let (head, body) = self.open(request).await?.into_parts();
        if !head.status.is_success() {
            return Err(Failure::of_answer(head.status, &whole(body).await?));
        }
        Ok((head.headers, body))
    }
}

/// A whole body, within the bound.
async fn whole(body: Incoming) -> Result<Bytes, Failure> {
    let collected = Limited::new(body, BODY_BYTES_MAX).collect().await;
    Ok(collected.map_err(|error| Failure::Unanswered(error.to_string()))?.to_bytes())
}

/// A header of an answer, if it is text.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn is_of_certificate(error: &rustls::Error) -> bool {
    use rustls::AlertDescription::*;
    matches!(
        error,
        rustls::Error::AlertReceived(
            UnknownCA | BadCertificate | CertificateExpired | UnsupportedCertificate
        )
    )
}

/// Says what to do about a failed handshake.
fn explain(error: &rustls::Error) -> String {
    use rustls::CertificateError::{BadSignature, UnknownIssuer};
    match error {
        rustls::Error::InvalidMessage(_) => "it speaks no TLS: write http:// instead of https://".to_owned(),
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "its certificate is from an authority that is not trusted here: name the authority's file \
             (--server-ca, or `ca_file` in Rust)".to_owned()
        }
        _ if is_of_certificate(error) => format!("it refuses this client's certificate ({error}): check its --tls-client-ca"),
        _ => error.to_string(),
    }
}

/// The innermost cause; hyper's outer errors add nothing useful.
fn cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// A GET request without a body.
pub(crate) fn request(base: &str, target: &str) -> Result<Request<Full<Bytes>>, Failure> {
    let request = Request::get(format!("{base}{target}")).body(Full::default());
    request.map_err(|error| Failure::Malformed(format!("not an address: {error}")))
}

/// The next bytes of a streamed body; `None` at its end.
pub(crate) async fn next_chunk(
    body: &mut Incoming,
    silence: Duration,
) -> Result<Option<Bytes>, Failure> {
    let silent = |_| Failure::Silent(format!("nothing came for {silence:?}"));
    while let Some(frame) = timeout(silence, body.frame()).await.map_err(silent)? {
        let frame = frame.map_err(|error| Failure::Unanswered(error.to_string()))?;
        if let Ok(bytes) = frame.into_data() {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}
