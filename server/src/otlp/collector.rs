//! Parses the settings for an OpenTelemetry collector, and sends a batch of spans to it over HTTP,
//! with retries.

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use leasehold_util::{error_chain, tls};
use percent_encoding::percent_decode_str;
use rustls::RootCertStore;
use serde_json::Value;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;
use url::Url;

const PATH: &str = "/v1/traces";
/// The timeout of one attempt to send a batch.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// The pauses before the second and the third attempt, before jitter.
const BACKOFF: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The longest `Retry-After` that is honoured. During the pause, new spans fill the queue and are
/// then dropped.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Where spans are sent, and the headers to send with them.
#[derive(Debug, Clone)]
pub(crate) struct Collector {
    pub(crate) url: Uri,
    pub(crate) headers: HeaderMap,
}

/// Parses the collector's URL, and appends `/v1/traces` unless the path already ends with that.
pub(crate) fn parse_url(text: &str) -> Result<Uri, String> {
    if text.contains('@') {
        return Err(
            "the URL must not contain a user or password: give credentials in otlp_headers"
                .to_owned(),
        );
    }
    let wrong = || format!("{text:?} is not exactly one URL like http://localhost:4318");
    let mut url = Url::parse(text).map_err(|_| wrong())?;
    if !matches!(url.scheme(), "http" | "https") || text.contains([',', ' ', '\n']) {
        return Err(wrong());
    }
    url.set_path(&format!("{}{PATH}", url.path().trim_end_matches('/').trim_end_matches(PATH)));
    url.as_str().parse().map_err(|_| wrong())
}

/// Parses `NAME=VALUE`. The value may be percent-encoded, as in `OTEL_EXPORTER_OTLP_HEADERS`.
/// Headers that describe the body are refused, because the exporter sets them itself.
pub(crate) fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once('=')?;
    let value: Vec<u8> = percent_decode_str(value.trim()).collect();
    let mut value = HeaderValue::from_bytes(&value).ok()?;
    value.set_sensitive(true);
    let name: HeaderName = name.trim().parse().ok()?;
    let describes_body = name.as_str().starts_with("content-") || name == "transfer-encoding";
    (!describes_body).then_some((name, value))
}

/// A failure to deliver some or all spans of a batch.
pub(super) struct Loss {
    pub(super) why: String,
    /// How many spans the collector has rejected, if it has accepted the others. `None` means that
    /// the whole batch is lost.
    pub(super) rejected: Option<usize>,
    /// The pause that the collector has asked for with `Retry-After`.
    pub(super) retry_after: Duration,
    /// Whether another attempt may succeed.
    transient: bool,
}

impl Loss {
    fn transient(why: String) -> Self {
        Self { why, rejected: None, retry_after: Duration::ZERO, transient: true }
    }

    /// The pause before the next attempt: `retry_after`, plus 50 to 150 % of `backoff`. The jitter
    /// keeps the nodes from all returning to a busy collector at once.
    fn pause(&self, backoff: Duration) -> Duration {
        let percent = 50 + RandomState::new().hash_one(()) % 100;
        self.retry_after + backoff * percent as u32 / 100
    }
}

pub(super) struct Sender {
    collector: Collector,
    client: Client<tls::Connector, Full<Bytes>>,
}

impl Sender {
    pub(super) fn new(mut collector: Collector) -> Self {
        collector.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        // Plain HTTP needs no certificate authorities, so do not load the machine's.
        let is_plain = collector.url.scheme_str() != Some("https");
        let connector =
            tls::connector(tls::client(is_plain.then(RootCertStore::empty)), ATTEMPT_MAX, |_| {});
        Self { collector, client: Client::builder(TokioExecutor::new()).build(connector) }
    }

    /// Sends a batch, and retries after the failures that OTLP defines as retryable.
    pub(super) async fn send(&self, body: Bytes) -> Result<(), Loss> {
        let mut pauses = BACKOFF.into_iter();
        loop {
            let late =
                |_| Err(Loss::transient(format!("the export timed out after {ATTEMPT_MAX:?}")));
            let result = tokio::time::timeout(ATTEMPT_MAX, self.post(body.clone())).await;
            match (result.unwrap_or_else(late), pauses.next()) {
                (Err(loss), Some(pause)) if loss.transient => {
                    tokio::time::sleep(loss.pause(pause)).await
                }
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
        let transient = matches!(status.as_u16(), 429 | 502..=504);
        let asked = response.headers().get(RETRY_AFTER).filter(|_| transient);
        let retry_after = asked.map_or(Duration::ZERO, retry_after);
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let rejected = count_rejected(&body);
        if status.is_success() && rejected.is_none() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&body);
        let why = format!("the collector answered {status}: {text:.200}");
        Err(Loss { why, rejected, retry_after, transient })
    }
}

/// Reads a `Retry-After` header. If it has a date instead of seconds, the longest pause is used, so
/// that the result does not depend on the collector's clock.
fn retry_after(value: &HeaderValue) -> Duration {
    let seconds = value.to_str().ok().and_then(|text| text.parse().ok());
    seconds.map_or(RETRY_AFTER_MAX, Duration::from_secs).min(RETRY_AFTER_MAX)
}

/// Reads how many spans a partly successful export has lost. Collectors write that count as a JSON
/// number or as a string.
fn count_rejected(answer: &[u8]) -> Option<usize> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let count = answer["partialSuccess"]["rejectedSpans"].to_string();
    count.trim_matches('"').parse().ok().filter(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::io::{BufRead as _, BufReader, Write as _};

    /// The loss after a collector's answer with this status and these headers.
    async fn answered(head: &'static str) -> Loss {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = parse_url(&format!("http://{}", listener.local_addr().expect("it is bound")));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("an export");
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            write!(stream, "HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n").expect("it waits");
        });
        let collector = Collector { url: url.expect("a URL"), headers: HeaderMap::new() };
        let sender = Sender::new(collector);
        sender.post(Bytes::new()).await.expect_err("a refusal")
    }

    #[tokio::test]
    async fn a_pause_is_random_and_as_long_as_the_collector_asks_within_a_bound() {
        for (head, asked) in [
            ("503 Busy", 0),
            ("429 Busy\r\nretry-after: 8", 8),
            ("503 Busy\r\nretry-after: 86400", 30),
            ("503 Busy\r\nretry-after: Fri, 31 Dec 1999 23:59:59 GMT", 30),
            ("401 No\r\nretry-after: 8", 0),
        ] {
            let loss = answered(head).await;
            let pauses: BTreeSet<_> =
                (0..100).map(|_| loss.pause(BACKOFF[0]).as_millis()).collect();
            let expected = asked * 1_000 + 500..asked * 1_000 + 1_500;
            assert!(pauses.len() > 10 && pauses.iter().all(|ms| expected.contains(ms)), "{head}");
        }
    }
}
