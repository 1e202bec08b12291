//! Classifies a failed attempt for the retry logic.

use crate::call::Repeat;
use crate::error::Error;
use crate::servers::Fault;
use crate::transport::{FullResponse, whole};
use crate::wire::{Code, Problem};
use hyper::Response;
use hyper::body::Incoming;
use hyper::http::response::Parts;
use std::time::Duration;

#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing left this machine.
    NotSent(String),
    /// The request may have taken effect.
    Unanswered(String),
    /// Like `Unanswered`, and the server was silent for its whole timeout.
    Silent(String),
    Refused(Box<Problem<'static>>),
    /// The response does not follow the protocol.
    Malformed(String),
}

impl Failure {
    /// The attempt cannot have changed anything.
    pub(crate) fn nothing_was_done(&self) -> bool {
        match self {
            Self::NotSent(_) => true,
            Self::Refused(problem) => problem.code != Code::OutcomeUnknown,
            Self::Unanswered(_) | Self::Silent(_) | Self::Malformed(_) => false,
        }
    }

    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::NotSent(_) | Self::Unanswered(_) | Self::Silent(_) => true,
            Self::Refused(problem) => problem.status == 503 && !policy_failed(problem),
            Self::Malformed(_) => false,
        }
    }

    pub(crate) fn is_shed(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.code == Code::Shed)
    }

    /// The server's fault, if another server might succeed right now.
    pub(crate) fn server_fault(&self) -> Option<Fault> {
        match self {
            Self::Silent(_) => Some(Fault::Silent),
            Self::NotSent(_) | Self::Unanswered(_) => Some(Fault::Unable),
            Self::Refused(problem) => matches!(
                problem.code,
                Code::NoLeader
                    | Code::OutcomeUnknown
                    | Code::ShuttingDown
                    | Code::NotReady
                    | Code::StorageFull
            )
            .then_some(Fault::Unable),
            Self::Malformed(_) => None,
        }
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused(problem) => problem.retry_after_ms.map(Duration::from_millis),
            _ => None,
        }
    }

    /// Prefers an earlier refusal to a connection failure, because it explains more.
    pub(crate) fn or_refusal(self, earlier: Option<Self>) -> Self {
        match self {
            Self::NotSent(_) | Self::Unanswered(_) | Self::Silent(_) => earlier.unwrap_or(self),
            Self::Refused(_) | Self::Malformed(_) => self,
        }
    }

    pub(crate) fn into_parts(self) -> (String, Option<Box<Problem<'static>>>) {
        match self {
            Self::NotSent(detail)
            | Self::Unanswered(detail)
            | Self::Silent(detail)
            | Self::Malformed(detail) => (detail, None),
            Self::Refused(problem) => (problem.detail.to_string(), Some(problem)),
        }
    }

    pub(crate) fn into_read_error(self) -> Error {
        self.into_error(Repeat::Reading, None, false)
    }

    /// The final error of a call. `doubt` means that some attempt may have taken effect.
    pub(crate) fn into_error(self, repeat: Repeat, request_id: Option<&str>, doubt: bool) -> Error {
        match self {
            Self::Malformed(detail) => Error::Transport { detail },
            Self::Refused(problem) if problem.status != 503 => (*problem).into(),
            other if doubt && repeat != Repeat::Reading => {
                let (detail, problem) = other.into_parts();
                Error::OutcomeUnknown { detail, problem, request_id: request_id.map(str::to_owned) }
            }
            other => {
                let (detail, problem) = other.into_parts();
                Error::Unavailable { detail, problem }
            }
        }
    }
}

/// A policy ran and failed on this request. Repeats would get it quarantined for everybody.
fn policy_failed(problem: &Problem<'_>) -> bool {
    problem.code == Code::PolicyUnavailable
        && matches!(
            problem.reason.as_deref(),
            Some("trap" | "cpu" | "memory" | "stack" | "bad_value")
        )
}

/// Splits a successful streamed response, or reads the refusal.
pub(crate) async fn stream_of(answer: Response<Incoming>) -> Result<(Parts, Incoming), Failure> {
    let (head, body) = answer.into_parts();
    if head.status.is_success() {
        return Ok((head, body));
    }
    let body = whole(body).await.map_err(Failure::Unanswered)?;
    Err(refusal(&FullResponse { status: head.status, headers: head.headers, body }))
}

/// Parses an error response.
pub(crate) fn refusal(whole: &FullResponse) -> Failure {
    match serde_json::from_slice::<Problem<'static>>(&whole.body) {
        Ok(problem) => Failure::Refused(Box::new(problem)),
        // A proxy lost its upstream; the request may have gone through.
        Err(_) if matches!(whole.status.as_u16(), 502..=504) => Failure::Unanswered(format!(
            "a proxy answered {} in place of the service",
            whole.status
        )),
        Err(_) => Failure::Malformed(format!(
            "the answer, {}, is not from Leasehold: check the server URL and any proxy",
            whole.status
        )),
    }
}
