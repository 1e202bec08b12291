//! The address of the collector, and the delivery of one batch to it.

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use leasehold_util::error_chain;
use percent_encoding::percent_decode_str;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const PATH: &str = "/v1/traces";
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
const BACKOFF: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
const ANSWER_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone)]
pub(crate) struct Collector {
    pub(crate) url: Uri,
    pub(crate) headers: HeaderMap,
}

/// Reads a URL, and appends the path for traces unless it is there.
pub(crate) fn parse_url(text: &str) -> Result<Uri, String> {
    if text.contains('@') {
        return Err("it has a user or password: give credentials in otlp_headers".to_owned());
    }
    let wrong = || format!("{text:?} is not one URL like http://localhost:4318");
    let mut url = Url::parse(text).map_err(|_| wrong())?;
    if !matches!(url.scheme(), "http" | "https") || text.contains([',', ' ', '\n']) {
        return Err(wrong());
    }
    url.set_path(&format!("{}{PATH}", url.path().trim_end_matches('/').trim_end_matches(PATH)));
    url.as_str().parse().map_err(|_| wrong())
}

/// Reads `NAME=VALUE`. The value may be percent-encoded, as in `OTEL_EXPORTER_OTLP_HEADERS`.
pub(crate) fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once('=')?;
    let value: Vec<u8> = percent_decode_str(value.trim()).collect();
    let mut value = HeaderValue::from_bytes(&value).ok()?;
    value.set_sensitive(true);
    let name: HeaderName = name.trim().parse().ok()?;
    let describes_body = name.as_str().starts_with("content-") || name == "transfer-encoding";
    (!describes_body).then_some((name, value))
}

/// Why spans did not arrive.
pub(super) struct Loss {
    pub(super) why: String,
    /// Their number, if the collector took the others.
    pub(super) rejected: Option<usize>,
    transient: bool,
}

impl Loss {
    fn transient(why: String) -> Self {
        Self { why, rejected: None, transient: true }
    }
}

pub(super) struct Sender {
    collector: Collector,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

impl Sender {
    pub(super) fn new(mut collector: Collector) -> io::Result<Self> {
        collector.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let mut roots = RootCertStore::empty();
        if collector.url.scheme_str() == Some("https") {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let https =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        Ok(Self { collector, client: Client::builder(TokioExecutor::new()).build(https.build()) })
    }

    /// Repeats after the failures that OTLP calls retryable.
    pub(super) async fn send(&self, body: Bytes) -> Result<(), Loss> {
        let mut pauses = BACKOFF.into_iter();
        loop {
            let late = |_| Err(Loss::transient(format!("no answer within {ATTEMPT_MAX:?}")));
            let result = tokio::time::timeout(ATTEMPT_MAX, self.post(body.clone())).await;
            match (result.unwrap_or_else(late), pauses.next()) {
                (Err(loss), Some(pause)) if loss.transient => tokio::time::sleep(pause).await,
                (result, _) => return result,
            }
        }
    }

    async fn post(&self, body: Bytes) -> Result<(), Loss> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.collector.url.clone();
        *request.headers_mut() = self.collector.headers.clone();
        let response = self.client.request(request).await;
        let response = response.map_err(|error| Loss::transient(error_chain(&error)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let rejected = count_rejected(&body);
        if status.is_success() && rejected.is_none() {
            return Ok(());
        }
        Err(Loss {
            why: format!(
                "the collector answered {status}: {:.200}",
                String::from_utf8_lossy(&body)
            ),
            rejected,
            transient: matches!(status.as_u16(), 429 | 502..=504),
        })
    }
}

/// The count may be a number or text.
fn count_rejected(answer: &[u8]) -> Option<usize> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let count = answer["partialSuccess"]["rejectedSpans"].to_string();
    count.trim_matches('"').parse().ok().filter(|count| *count > 0)
}
