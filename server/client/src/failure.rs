//! Classifies a failed attempt for the retry logic.

use crate::error::Error;
use crate::servers::Fault;
use crate::wire::{Code, Problem};
use hyper::StatusCode;
use std::time::Duration;

#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing left this machine.
    NotSent(String),
    /// Like `NotSent`, and the lookup of the server's name is still running.
    Unresolved(String),
    /// The request may have taken effect.
    Unanswered(String),
    /// Like `Unanswered`, and the server was silent for its whole timeout.
    Silent(String),
    Refused(Box<Problem<'static>>),
    /// The response does not follow the protocol.
    Malformed(String),
}

impl Failure {
    /// Parses an error response.
    pub(crate) fn of_answer(status: StatusCode, body: &[u8]) -> Self {
        match serde_json::from_slice(body) {
            Ok(problem) => Self::Refused(problem),
            // A proxy lost its upstream; the request may have gone through.
            Err(_) if matches!(status.as_u16(), 502..=504) => {
                Self::Unanswered(format!("a proxy answered {status} in place of the service"))
            }
            Err(_) => Self::Malformed(format!(
                "the answer, {status}, is not from Leasehold: check the server URL and any proxy"
            )),
        }
    }

    /// The attempt cannot have changed anything.
    pub(crate) fn nothing_was_done(&self) -> bool {
        match self {
            Self::NotSent(_) | Self::Unresolved(_) => true,
            Self::Refused(problem) => problem.code != Code::OutcomeUnknown,
            Self::Unanswered(_) | Self::Silent(_) | Self::Malformed(_) => false,
        }
    }

    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::NotSent(_) | Self::Unresolved(_) | Self::Unanswered(_) | Self::Silent(_) => true,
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
            Self::NotSent(_) | Self::Unresolved(_) | Self::Unanswered(_) => Some(Fault::Unable),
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
            Self::NotSent(_) | Self::Unresolved(_) | Self::Unanswered(_) | Self::Silent(_) => {
                earlier.unwrap_or(self)
            }
            Self::Refused(_) | Self::Malformed(_) => self,
        }
    }

    pub(crate) fn into_parts(self) -> (String, Option<Box<Problem<'static>>>) {
        match self {
            Self::NotSent(detail)
            | Self::Unresolved(detail)
            | Self::Unanswered(detail)
            | Self::Silent(detail)
            | Self::Malformed(detail) => (detail, None),
            Self::Refused(problem) => (problem.detail.to_string(), Some(problem)),
        }
    }

    /// The final error of a call. `doubt` means that some attempt may have changed something.
    pub(crate) fn into_error(self, request_id: Option<&str>, doubt: bool) -> Error {
        let (detail, problem) = match self {
            Self::Malformed(detail) => return Error::Transport { detail },
            Self::Refused(problem) if problem.status != 503 => return (*problem).into(),
            other => other.into_parts(),
        };
        if doubt {
            Error::OutcomeUnknown { detail, problem, request_id: request_id.map(str::to_owned) }
        } else {
            Error::Unavailable { detail, problem }
        }
    }
}

/// A policy ran and failed on this request. Repeats would get the caller held back.
fn policy_failed(problem: &Problem<'_>) -> bool {
    problem.code == Code::PolicyUnavailable
        && matches!(
            problem.reason.as_deref(),
            Some("trap" | "cpu" | "memory" | "stack" | "bad_value" | "held_back")
        )
}
