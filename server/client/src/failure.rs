//! [`Failure`], the ways in which one attempt (one request) of a call can fail.
//!
//! The retry logic asks three things about a failure: whether the request may have taken effect,
//! whether a retry can succeed, and whether another server would do better. When a call gives up,
//! its last failure becomes the public `Error`.

use crate::error::Error;
use crate::servers::Fault;
use hyper::StatusCode;
use hyper::header::{HeaderMap, RETRY_AFTER};
use leasehold_wire::api::{Code, Problem};
use std::time::Duration;

#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// The request was not sent, for example because no connection could be opened.
    NotSent(String),
    /// The request was not sent, because DNS has not yet returned an address for the server.
    Unresolved(String),
    /// The request was not sent, and a retry would fail too: a certificate or a proxy tunnel is
    /// refused, or the server does not speak TLS.
    Misconfigured(String),
    /// The connection broke, or the call's deadline came first. The request may have taken effect.
    Unanswered(String),
    /// The server did not answer within its whole timeout, and so may be frozen. The request may
    /// have taken effect.
    Silent(String),
    /// A gateway has reported a temporary failure, or the response belongs to another request. Our
    /// request may have taken effect.
    Foreign { detail: String, retry_after: Option<Duration> },
    /// Leasehold itself has answered with an error.
    Refused(Box<Problem<'static>>),
    /// The response does not follow the protocol, and waiting will not change that.
    Malformed(String),
}

impl Failure {
    /// Parses an error response.
    pub(crate) fn of_answer(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        if let Ok(problem) = serde_json::from_slice::<Box<Problem<'static>>>(body)
            && problem.kind.starts_with("urn:leasehold:problem:")
        {
            return Self::Refused(problem);
        }
        let detail = format!(
            "the answer, {status}, is not from Leasehold: check the server URL and any proxy"
        );
        if !is_temporary(status) {
            return Self::Malformed(detail);
        }
        let seconds = headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        Self::Foreign { detail, retry_after: seconds.map(Duration::from_secs) }
    }

    /// The failure of an attempt that got no response `within` that time. The server counts as
    /// silent only if it had its whole `attempt_limit`. Otherwise a caller with a short deadline
    /// would make the client avoid a healthy server.
    pub(crate) fn timed_out(within: Duration, attempt_limit: Duration) -> Self {
        let detail = format!("no answer from the server within {within:.1?}");
        if within < attempt_limit { Self::Unanswered(detail) } else { Self::Silent(detail) }
    }

    pub(crate) fn of_other_request() -> Self {
        let detail = "the answer belongs to another request: check any proxy or cache between \
                      the client and the server"
            .to_owned();
        Self::Foreign { detail, retry_after: None }
    }

    /// Whether this is a refusal that cannot have created a grant or a place in a lock's queue.
    /// Unlike with `nothing_was_done`, only a 401, 403 or 429 counts.
    pub(crate) fn leaves_nothing(&self) -> bool {
        matches!(self, Self::Refused(problem) if matches!(problem.status, 401 | 403 | 429))
    }

    pub(crate) fn was_not_sent(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Unresolved(_) | Self::Misconfigured(_))
    }

    /// Whether the server's address or certificates seem to be wrong, so that a retry on the same
    /// server is pointless.
    pub(crate) fn is_misconfiguration(&self) -> bool {
        matches!(self, Self::Misconfigured(_) | Self::Malformed(_))
    }

    /// Whether the attempt certainly changed nothing in the service, so that even a call that is
    /// not idempotent may be repeated.
    pub(crate) fn nothing_was_done(&self) -> bool {
        match self {
            Self::Refused(problem) => problem.code != Code::OutcomeUnknown,
            other => other.was_not_sent(),
        }
    }

    /// Whether a later attempt may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Refused(problem) => {
                // A request that made a policy fail is not retried, because the service blocks a
                // caller that keeps doing so.
                matches!(problem.status, 408 | 503) && !policy_failed(problem)
            }
            Self::Malformed(_) => false,
            _ => true,
        }
    }

    /// Whether the service has refused the request because of load, or a policy has put it off
    /// until later.
    pub(crate) fn is_shed(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.code == Code::Shed)
    }

    /// How the server has failed, if another server might succeed right now. `None` for a refusal
    /// that every server would give.
    pub(crate) fn server_fault(&self) -> Option<Fault> {
        match self {
            Self::Silent(_) => Some(Fault::Silent),
            Self::Refused(problem) => matches!(
                problem.code,
                Code::NoLeader
                    | Code::OutcomeUnknown
                    | Code::ShuttingDown
                    | Code::NotReady
                    | Code::StorageFull
            )
            .then_some(Fault::Unable),
            other if other.was_not_sent() => Some(Fault::Absent),
            _ => Some(Fault::Unable),
        }
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused(problem) => problem.retry_after_ms.map(Duration::from_millis),
            Self::Foreign { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Prefers an earlier refusal to a connection failure, because it explains more.
    pub(crate) fn or_refusal(self, earlier: Option<Self>) -> Self {
        match self {
            Self::Refused(_) => self,
            _ => earlier.unwrap_or(self),
        }
    }

    pub(crate) fn detail(&self) -> &str {
        match self {
            Self::NotSent(detail)
            | Self::Unresolved(detail)
            | Self::Misconfigured(detail)
            | Self::Unanswered(detail)
            | Self::Silent(detail)
            | Self::Foreign { detail, .. }
            | Self::Malformed(detail) => detail,
            Self::Refused(problem) => &problem.detail,
        }
    }

    /// Converts the last failure of a call into its error. `doubt` says that some attempt may have
    /// taken effect.
    pub(crate) fn into_error(self, request_id: Option<&str>, doubt: bool) -> Error {
        let detail = self.detail().to_owned();
        let problem = match self {
            Self::Malformed(_) => return Error::Transport { detail },
            Self::Refused(problem) if problem.status != 503 => return (*problem).into(),
            Self::Refused(problem) => Some(problem),
            _ => None,
        };
        if doubt {
            Error::OutcomeUnknown { detail, problem, request_id: request_id.map(str::to_owned) }
        } else {
            Error::Unavailable { detail, problem }
        }
    }
}

/// Whether a gateway or proxy that answers with this status may let the request through later.
pub(crate) fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500..)
}

/// Whether a policy crashed or exceeded a limit on this request. The client does not retry then,
/// because the service blocks a caller whose requests keep making a policy fail. The reason
/// `held_back` means that the caller is blocked already.
fn policy_failed(problem: &Problem<'_>) -> bool {
    problem.code == Code::PolicyUnavailable
        && matches!(
            problem.reason.as_deref(),
            Some("trap" | "cpu" | "memory" | "stack" | "bad_value" | "held_back")
        )
}
