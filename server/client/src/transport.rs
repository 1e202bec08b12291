//! Sends one HTTP request to one server, and reads the response. Timeouts and failover are the
//! caller's job.
//!
//! The transport keeps a pool of connections for each server, and adds the common headers: the
//! credential, the application's own headers, the trace context and a random correlation id. The
//! service echoes that id, so the client notices if a faulty proxy hands it the response to another
//! request. The only retry at this level is after a 401, if the credential has changed.

use crate::credential::Credential;
use crate::failure::Failure;
use crate::memory::Memory;
use crate::proxy::{Proxy, Route, TunnelRefused};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT,
};
use hyper::http::uri::Authority;
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use leasehold_util::dial::Dialer;
use leasehold_util::dns::Resolver;
use leasehold_util::tls;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// The limit of a response's body, which is more than any page of a list can have.
const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long an idle connection stays in the pool. Servers keep idle connections for longer, so few
/// requests meet a connection that the server has just closed.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// TCP keep-alive begins after this much silence. It sends a packet every `KEEPALIVE_EVERY`, and
/// breaks the connection after `KEEPALIVE_PROBES` unanswered packets.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 3;

/// How many different warnings one client reports.
const WARNINGS_MAX: usize = 16;

const CORRELATION_ID: HeaderName = HeaderName::from_static("leasehold-correlation-id");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The `User-Agent`.
const AGENT: &str = concat!("leasehold/", env!("CARGO_PKG_VERSION"));

type Pool = legacy::Client<tls::Connector<Route>, Full<Bytes>>;

/// Receives the text of a `Leasehold-Warning` header.
pub(crate) type OnWarning = fn(&str);

/// Returns the `traceparent` of the running task.
pub(crate) type TraceContext = fn() -> Option<String>;

/// Connections to all servers.
pub(crate) struct Transport {
    connector: tls::Connector<Route>,
    /// One pool for each server, so that a server's failure drops only that server's connections.
    pools: Mutex<HashMap<Option<Authority>, Pool>>,
    proxy_authorization: Option<HeaderValue>,
    /// What the application adds to every request.
    pub(crate) headers: HeaderMap,
    /// The in-memory service of `testing::Fake`. If set, it answers in place of all servers.
    pub(crate) memory: Option<Arc<Memory>>,
    pub(crate) trace_context: Option<TraceContext>,
    resolver: Resolver,
    pub(crate) credential: Option<Credential>,
    on_warning: OnWarning,
    /// The warnings that have been reported already.
    warned: Mutex<Vec<String>>,
    /// Whether any response has had a status below 500.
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
        proxy: Option<Proxy>,
        credential: Option<Credential>,
        on_warning: OnWarning,
    ) -> Self {
        let resolver = Resolver::default();
        let dialer = Dialer::new(resolver.clone(), connect, |connector| {
            // A request that waits for a lock is silent for long. TCP keep-alive detects meanwhile
            // if the server's machine has died.
            connector.set_keepalive(Some(KEEPALIVE_AFTER));
            connector.set_keepalive_interval(Some(KEEPALIVE_EVERY));
            connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        });
        Self {
            proxy_authorization: proxy.as_ref().and_then(|proxy| proxy.authorization.clone()),
            connector: tls::connector_over(Route { dialer, proxy }, tls),
            pools: Mutex::default(),
            headers: HeaderMap::new(),
            memory: None,
            trace_context: None,
            resolver,
            credential,
            on_warning,
            warned: Mutex::default(),
            served: false.into(),
        }
    }

    /// Makes the next request to this server open a new connection. After one connection has
    /// failed, the idle ones may all lead to the same dead node.
    pub(crate) fn drop_idle_connections(&self, base: &str) {
        let url = base.parse::<hyper::Uri>().unwrap_or_default();
        self.pools.lock().remove(&url.authority().cloned());
    }

    pub(crate) fn drop_all_idle_connections(&self) {
        self.pools.lock().clear();
    }

    fn start(&self, mut request: Request<Full<Bytes>>) -> legacy::ResponseFuture {
        if let Some(login) = &self.proxy_authorization
            && request.uri().scheme_str() == Some("http")
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        let new_pool = || {
            legacy::Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_MAX)
                .build(self.connector.clone())
        };
        let server = request.uri().authority().cloned();
        self.pools.lock().entry(server).or_insert_with(new_pool).request(request)
    }

    /// Turns a timeout into a DNS failure if the server's name has never been resolved. The request
    /// cannot have been sent then, and the error names the real cause.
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

    /// The calling task's `traceparent`, if it has one. An invalid value is left out with a
    /// warning, because a fault in the tracing must not make a lock operation fail.
    pub(crate) fn traceparent(&self) -> Option<HeaderValue> {
        let text = self.trace_context.and_then(|current| current())?;
        let value = HeaderValue::from_str(&text);
        if value.is_err() {
            self.warn_once(&format!(
                "the trace context {text:?} is left out: no header can carry it"
            ));
        }
        value.ok()
    }

    /// Sends a request with the credential, and reads the response's status and headers. After a
    /// 401 it sends the request again if there is a newer credential.
    async fn open(&self, mut request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Failure> {
        let Some(credential) = &self.credential else { return self.open_as_is(request).await };
        let mut sent = credential.header().await;
        let mut is_repeat = false;
        loop {
            request.headers_mut().insert(AUTHORIZATION, sent.clone());
            let answer = self.open_as_is(request.clone()).await?;
            if answer.status() != StatusCode::UNAUTHORIZED {
                return Ok(answer);
            }
            // A request that got 401 had no effect, so it can be sent again. Force a refresh only
            // after the first 401: a command may print a new token at each run, and this loop would
            // never end. If a long wait outlasts the new token too, it goes on with the token from
            // the regular background refresh.
            let newest = match is_repeat {
                false => credential.instead_of(&sent).await,
                true => credential.header().await,
            };
            if newest == sent {
                return Ok(answer);
            }
            sent = newest;
            is_repeat = true;
        }
    }

    async fn open_as_is(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        for (name, value) in &self.headers {
            // The request's own headers win, because a stream needs its own `Accept`.
            request.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        // Use the system's randomness. A generator in this process would repeat its numbers after a
        // fork, or if the application seeds it.
        let id = HeaderValue::from(getrandom::u64().unwrap_or_else(|_| fastrand::u64(..)));
        request.headers_mut().insert(CORRELATION_ID, id.clone());
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        if let Some(traceparent) = self.traceparent() {
            request.headers_mut().insert(TRACEPARENT, traceparent);
        }
        let answer = self.start(request).await.map_err(|error| classify(&server, &error))?;
        // An answer without the id is accepted, because a gateway may drop the header.
        if answer.headers().get(CORRELATION_ID).is_some_and(|echo| echo != id) {
            return Err(Failure::of_other_request());
        }
        if !answer.status().is_server_error() {
            self.served.store(true, Ordering::Relaxed);
        }
        for warning in answer.headers().get_all("leasehold-warning") {
            let warning = String::from_utf8_lossy(warning.as_bytes());
            // The correlation id is our own header, so the application could do nothing about a
            // warning that concerns it.
            if !warning.contains(CORRELATION_ID.as_str()) {
                self.warn_once(&warning);
            }
        }
        Ok(answer)
    }

    /// Sends a request and reads the whole answer.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<FullResponse, Failure> {
        if let Some(memory) = &self.memory {
            return Ok(Box::pin(ask_memory(memory, request)).await);
        }
        let (head, body) = self.open(request).await?.into_parts();
        let body = whole(body).await?;
        Ok(FullResponse { status: head.status, headers: head.headers, body })
    }

    /// Sends a request, and leaves the body of a success to be streamed.
    pub(crate) async fn stream(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<(HeaderMap, Incoming), Failure> {
        if self.memory.is_some() {
            return Err(Failure::Malformed(
                "the in-memory fake service does not support watches or backups".to_owned(),
            ));
        }
        let (head, body) = self.open(request).await?.into_parts();
        if !head.status.is_success() {
            return Err(Failure::of_answer(head.status, &head.headers, &whole(body).await?));
        }
        Ok((head.headers, body))
    }
}

async fn ask_memory(memory: &Memory, request: Request<Full<Bytes>>) -> FullResponse {
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await;
    let answered = memory.answer(head.method.as_str(), &head.uri, &body.to_bytes()).await;
    let (status, body) = match answered {
        Ok(answer) => (StatusCode::OK, answer),
        Err(problem) => {
            (StatusCode::from_u16(problem.status).unwrap_or_default(), serde_json::json!(problem))
        }
    };
    FullResponse { status, headers: HeaderMap::new(), body: body.to_string().into() }
}

/// Decides from hyper's error whether the request may have been sent, and whether a retry can help.
fn classify(server: &str, error: &legacy::Error) -> Failure {
    let of_tls = tls::error_in(error);
    let detail = format!("{server}: {}", of_tls.map_or_else(|| cause(error), explain));
    let is_plain_port =
        error.is_connect() && matches!(of_tls, Some(rustls::Error::InvalidMessage(_)));
    // A server checks the client's certificate before it reads a request. So after a refused
    // certificate the request had no effect, even if the error came after connecting.
    let is_refused_certificate = of_tls.is_some_and(|it| {
        is_of_certificate(it) || matches!(it, rustls::Error::InvalidCertificate(_))
    });
    let tunnel = std::error::Error::source(error).and_then(|it| it.downcast_ref::<TunnelRefused>());
    if is_plain_port || is_refused_certificate || tunnel.is_some_and(TunnelRefused::is_permanent) {
        Failure::Misconfigured(format!("cannot connect to {detail}"))
    } else if error.is_connect() {
        Failure::NotSent(format!("cannot connect to {detail}"))
    } else {
        Failure::Unanswered(detail)
    }
}

/// Reads a whole body, up to `BODY_BYTES_MAX`.
async fn whole(body: Incoming) -> Result<Bytes, Failure> {
    let collected = Limited::new(body, BODY_BYTES_MAX).collect().await;
    Ok(collected.map_err(|error| Failure::Unanswered(error.to_string()))?.to_bytes())
}

/// A header of an answer, if it is text.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Whether the error is a TLS alert with which the server refuses this client's certificate.
fn is_of_certificate(error: &rustls::Error) -> bool {
    use rustls::AlertDescription::*;
    matches!(
        error,
        rustls::Error::AlertReceived(
            UnknownCA
                | BadCertificate
                | CertificateExpired
                | UnsupportedCertificate
                | CertificateRequired
                | CertificateRevoked
                | CertificateUnknown
                | DecryptError
        )
    )
}

/// Says what to do about a failed handshake.
fn explain(error: &rustls::Error) -> String {
    use rustls::CertificateError::{BadSignature, UnknownIssuer};
    match error {
        rustls::Error::InvalidMessage(_) => {
            "the server does not use TLS: start it with --tls-cert, or write http:// and give this \
             client no CA or certificate"
                .to_owned()
        }
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "the server's certificate is from a CA that is not trusted by this client: give the \
             CA certificate (--server-ca or --secrets-dir, or `ca_file` in Rust). If you have \
             given the right one, the server needs a certificate from that CA"
                .to_owned()
        }
        rustls::Error::InvalidCertificate(why) => tls::explain(why),
        _ if is_of_certificate(error) => format!(
            "the server refuses this client's certificate ({error}): check the server's \
             --tls-client-ca, and that the certificate is neither marked as a CA nor \
             signed by ECDSA with SHA-512"
        ),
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
    request.map_err(|error| Failure::Malformed(format!("invalid request URL: {error}")))
}

/// The next bytes of a streamed body, or `None` at its end. Fails if nothing arrives for `silence`.
pub(crate) async fn next_chunk(
    body: &mut Incoming,
    silence: Duration,
) -> Result<Option<Bytes>, Failure> {
    let silent = |_| Failure::Silent(format!("no data arrived from the server for {silence:?}"));
    while let Some(frame) = timeout(silence, body.frame()).await.map_err(silent)? {
        let frame = frame.map_err(|error| Failure::Unanswered(error.to_string()))?;
        if let Ok(bytes) = frame.into_data() {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}
