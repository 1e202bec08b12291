//! Classifies a failed attempt for the retry logic.

use crate::error::Error;
use crate::servers::Fault;
use hyper::StatusCode;
use hyper::header::{HeaderMap, RETRY_AFTER};
use leasehold_wire::api::{Code, Problem};
use std::time::Duration;

#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// Nothing left this machine.
    NotSent(String),
    /// Like `NotSent`, and the lookup of the server's name is still running.
    Unresolved(String),
    /// Like `NotSent`, and no retry helps: a certificate or a tunnel is refused, or the server has no TLS.
    Misconfigured(String),
    /// The request may have taken effect.
    Unanswered(String),
    /// Like `Unanswered`, and the server was silent for its whole timeout.
    Silent(String),
    /// A gateway could not serve, or the answer is to another request. Ours may have taken effect.
    Foreign {
        detail: String,
        retry_after: Option<Duration>,
    },
    Refused(Box<Problem<'static>>),
    /// The response does not follow the protocol.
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

    /// A server counts as silent only if no limit of the caller has cut its `attempt_limit` short.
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

    /// Neither a grant nor a place in the queue can have come of this refusal.
    pub(crate) fn leaves_nothing(&self) -> bool {
        matches!(self, Self::Refused(problem) if matches!(problem.status, 401 | 403 | 429))
    }

    pub(crate) fn was_not_sent(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Unresolved(_) | Self::Misconfigured(_))
    }

    /// Only another server can do better.
    pub(crate) fn is_misconfiguration(&self) -> bool {
        matches!(self, Self::Misconfigured(_) | Self::Malformed(_))
    }

    /// The attempt cannot have changed anything.
    pub(crate) fn nothing_was_done(&self) -> bool {
        match self {
            Self::Refused(problem) => problem.code != Code::OutcomeUnknown,
            other => other.was_not_sent(),
        }
    }

    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Refused(problem) => {
                matches!(problem.status, 408 | 503) && !policy_failed(problem)
            }
            Self::Malformed(_) => false,
            _ => true,
        }
    }

    pub(crate) fn is_shed(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.code == Code::Shed)
    }

    /// The server's fault, if another server might succeed right now.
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

    /// The final error of a call. `doubt` means that some attempt may have changed something.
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

/// Whether a gateway or a proxy that answers so may do better later.
pub(crate) fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500..)
}

/// A policy ran and failed on this request. Repeats would get the caller held back.
fn policy_failed(problem: &Problem<'_>) -> bool {
    problem.code == Code::PolicyUnavailable
        && matches!(
            problem.reason.as_deref(),
            Some("trap" | "cpu" | "memory" | "stack" | "bad_value" | "held_back")
        )
}
