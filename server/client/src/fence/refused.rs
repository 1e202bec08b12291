//! Why a fence refuses a write or a seal, and the JSON form of that refusal.
//!
//! T_max is the highest token that the fence has seen for a resource. A *seal* records a new
//! holder's token before that holder reads, without writing any data.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A refused write or seal. Its only possible effect is that T_max rose to its token.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// A newer token was seen, so this writer has lost the lock.
    ///
    /// If the tokens of fresh grants are refused too, the storage may remember higher tokens from
    /// an earlier lock service. Start the new service with `leasehold serve --token-floor N`, where
    /// N is at least the highest token of the old one.
    #[error("token {token} is stale: {resource} has seen token {highest}")]
    Stale {
        /// The resource of the write.
        resource: String,
        /// The token of the write.
        token: u64,
        /// T_max.
        highest: u64,
    },
    /// The token has written once already, and [`Usage::Once`](super::Usage::Once) was asked for.
    #[error("token {token} may write only once, and has written to {resource} already")]
    Used {
        /// The resource of the write.
        resource: String,
        /// The token of the write.
        token: u64,
        /// T_max. It equals `token`, because a lower token would be refused as stale.
        highest: u64,
    },
    /// The resource or the token is invalid.
    #[error("{detail}")]
    Invalid {
        /// Says which of the two is invalid, and why.
        detail: String,
    },
    /// A write with an older token is in flight, or may be, and did not end within
    /// [`Options::wait_max`](super::Options::wait_max). The new token has been recorded
    /// nevertheless, so older tokens are refused.
    #[error(
        "token {token} is refused for now, because writes to {resource} with an older token may \
         still be in flight: retry later"
    )]
    OlderInFlight {
        /// The resource of the write.
        resource: String,
        /// The token of the write.
        token: u64,
        /// When to ask again.
        retry_after: Duration,
    },
    /// More calls wait than [`Options::waiting_max`](super::Options::waiting_max) or
    /// [`Options::recording_max`](super::Options::recording_max) permits.
    #[error("{waiting_max} writes are already waiting at the fence, which is the limit")]
    Full {
        /// The bound that is reached.
        waiting_max: usize,
        /// When to ask again.
        retry_after: Duration,
    },
    /// The fence could not read T_max or write it to disk, or has been closed.
    #[error(transparent)]
    Storage(StorageFault),
}

/// A failure of the fence's own storage.
#[derive(Debug, Clone)]
pub struct StorageFault {
    doing: &'static str,
    cause: Option<Arc<dyn Error + Send + Sync>>,
}

impl Refused {
    /// The error code, such as `stale_token`. It is stable across releases, and the fences for
    /// PostgreSQL and Redis use the same codes for the same refusals.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Stale { .. } => "stale_token",
            Self::Used { .. } => "token_used",
            Self::Invalid { .. } => "invalid_request",
            Self::OlderInFlight { .. } => "older_in_flight",
            Self::Full { .. } => "fence_full",
            Self::Storage(_) => "fence_storage_failed",
        }
    }

    /// The refusal as a JSON object: `code`, and where they are known `resource`, `token`,
    /// `highest_token`, `retry_after_ms`, `detail`.
    #[must_use]
    pub fn json(&self) -> String {
        let mut document = Document { code: self.code(), ..Document::default() };
        match self {
            Self::Stale { resource, token, highest } | Self::Used { resource, token, highest } => {
                (document.resource, document.token) = (Some(resource.as_str()), Some(*token));
                document.highest_token = Some(*highest);
            }
            Self::OlderInFlight { resource, token, .. } => {
                (document.resource, document.token) = (Some(resource.as_str()), Some(*token));
            }
            Self::Full { .. } | Self::Invalid { .. } | Self::Storage(_) => {
                document.detail = Some(self.to_string());
            }
        }
        document.retry_after_ms = self.retry_after().map(millis);
        // Texts and numbers cannot fail to become JSON.
        serde_json::to_string(&document).unwrap_or_default()
    }

    /// How long to wait before a retry. Only [`Refused::OlderInFlight`] and [`Refused::Full`] have
    /// such a delay.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::OlderInFlight { retry_after, .. } | Self::Full { retry_after, .. } => {
                Some(*retry_after)
            }
            _ => None,
        }
    }
}

/// The JSON form of a refusal. Its fields are in the same order as in the errors of the fences for
/// PostgreSQL and Redis, so that the texts can be compared.
#[derive(Default, serde::Serialize)]
struct Document<'a> {
    code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    highest_token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl StorageFault {
    /// A fault with an underlying error. `doing` says what failed.
    #[cfg_attr(not(feature = "redb"), expect(dead_code, reason = "memory does not fail"))]
    pub(super) fn new(doing: &'static str, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { doing, cause: Some(Arc::from(cause.into())) }
    }

    /// A fault that consists only of a message.
    pub(super) const fn plain(doing: &'static str) -> Self {
        Self { doing, cause: None }
    }
}

/// Includes the cause, because this text goes to clients without the error chain.
impl fmt::Display for StorageFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "{}: {cause}", self.doing),
            None => f.write_str(self.doing),
        }
    }
}

impl Error for StorageFault {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        // Skip the cause, which `Display` already prints. An error chain would show it twice.
        self.cause.as_deref().and_then(Error::source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_both_tokens_in_one_line_of_json() {
        let stale = Refused::Stale { resource: "invoice/\"42\"".into(), token: 33, highest: 34 };
        let expected =
            r#"{"code":"stale_token","resource":"invoice/\"42\"","token":33,"highest_token":34}"#;
        assert_eq!(stale.json(), expected, "in the order of the other stores");
        assert!(stale.to_string().contains("33") && stale.to_string().contains("34"));
    }

    #[test]
    fn a_storage_fault_is_reported_with_its_cause() {
        let fault =
            StorageFault { doing: "could not sync", cause: Some(Arc::from(Box::from("no space"))) };
        let refused = Refused::Storage(fault);
        assert_eq!(refused.to_string(), "could not sync: no space");
        assert!(refused.json().contains("fence_storage_failed"));
        assert_eq!(refused.retry_after(), None);
    }
}
