//! An HTTP response and the assertions on it.

use std::time::{Duration, Instant};

use serde_json::Value;

/// A raw response, with the instants from which a client counts validity.
#[derive(Debug, Clone)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Header names in lower case, with their values, in the order received.
    pub headers: Vec<(String, String)>,
    /// The body, undecoded.
    pub body: Vec<u8>,
    /// The instant before the first byte of the request was sent.
    pub sent: Instant,
    /// The instant after the last byte of the response arrived.
    pub received: Instant,
}

impl Response {
    /// An outcome that came inside a batch or through a client library, as its own route would answer it.
    pub fn of_outcome(status: u16, body: &Value, sent: Instant, received: Instant) -> Self {
        let mut headers = Vec::new();
        if body["mode"] == "exclusive" {
            headers.push(("fencing-token".to_owned(), body["token"].to_string()));
        }
        Self { status, headers, body: body.to_string().into_bytes(), sent, received }
    }

    /// The value of a header, by its lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_slice(&self.body) {
            Ok(value) => value,
            Err(error) => panic!("the body is not JSON ({error}): {self}"),
        }
    }

    /// Asserts status 200 and returns the body.
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self}");
        self.json()
    }

    /// Asserts a grant and returns its token.
    #[track_caller]
    pub fn token(&self) -> u64 {
        let grant = self.ok();
        let token = grant["token"].as_u64();
        let token = token.unwrap_or_else(|| panic!("no token in {self}"));
        let header = self.header("fencing-token").map(str::to_owned);
        // A shared grant does not fence, so it has no header.
        let expected = (grant["mode"] != "shared").then(|| token.to_string());
        assert_eq!(header, expected, "Fencing-Token of {self}");
        token
    }

    /// The value of a metric without labels.
    #[track_caller]
    pub fn metric(&self, name: &str) -> u64 {
        let text = String::from_utf8_lossy(&self.body);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("no metric {name} in {self}"))
    }

    /// The sum of a counter's series that have these labels.
    pub fn total(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let count = |line: &str| {
            let (own, count) = line.strip_prefix(name)?.strip_prefix('{')?.split_once("} ")?;
            let has = |(key, value): &(_, _)| own.contains(&format!("{key}=\"{value}\""));
            count.parse::<u64>().ok().filter(|_| labels.iter().all(has))
        };
        String::from_utf8_lossy(&self.body).lines().filter_map(count).sum()
    }

    /// The `Leasehold-Revision` header.
    #[track_caller]
    pub fn revision(&self) -> u64 {
        let revision = self.header("leasehold-revision").and_then(|text| text.parse().ok());
        revision.unwrap_or_else(|| panic!("no revision in {self}"))
    }

    /// The validity of this grant or renewal, counted from `sent`.
    #[track_caller]
    pub fn valid_for(&self) -> Duration {
        let ms = self.ok()["valid_for_ms"].as_u64();
        Duration::from_millis(ms.unwrap_or_else(|| panic!("no valid_for_ms in {self}")))
    }

    /// The time until the lease expires, counted from when the server wrote the response.
    #[track_caller]
    pub fn expires_in(&self) -> Duration {
        Duration::from_millis(self.ok()["expires_in_ms"].as_u64().expect("expires_in_ms"))
    }

    /// Asserts that the validity ends before the lease expires. Each has its own starting instant.
    #[track_caller]
    pub fn assert_validity_ends_first(&self) {
        assert!(self.sent + self.valid_for() <= self.received + self.expires_in(), "{self}");
    }

    /// Asserts a problem with this status and code, and returns its body.
    #[track_caller]
    pub fn problem(&self, status: u16, code: &str) -> Value {
        let body = self.problem_of_any_kind();
        assert_eq!((self.status, &body["code"]), (status, &Value::from(code)), "{self}");
        body
    }

    /// Asserts the shape that all problems share, and returns the body.
    #[track_caller]
    pub fn problem_of_any_kind(&self) -> Value {
        let kind = self.header("content-type").unwrap_or_default();
        assert!(kind.starts_with("application/problem+json"), "content type of {self}");
        let body = self.json();
        let text = |field: &str| body[field].as_str().unwrap_or_default().to_owned();
        assert_eq!(text("type"), format!("urn:leasehold:problem:{}", text("code")), "{self}");
        assert_eq!(body["status"].as_u64(), Some(u64::from(self.status)), "{self}");
        for field in ["code", "title", "detail", "trace_id"] {
            assert!(!text(field).is_empty(), "no {field} in {self}");
        }
        // Body and header must agree on whether to retry.
        let promised = body["retry_after_ms"].as_u64();
        assert_eq!(promised.is_some(), self.header("retry-after").is_some(), "{self}");
        body
    }
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let body = String::from_utf8_lossy(&self.body);
        write!(f, "{} {:?} {}", self.status, self.headers, body)
    }
}
