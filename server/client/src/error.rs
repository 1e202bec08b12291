//! The errors of a call, grouped by how a caller reacts.

use leasehold_wire::api::{Code, Problem};
use std::fmt;
use std::time::Duration;

/// Why a call failed. [`Error::problem`] has the service's full response.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another client holds the lock, and the call had no wait. Nothing changed.
    #[error("{}", .0.detail)]
    Held(Box<Problem<'static>>),
    /// The wait ended without a grant. The request has left the lock's queue, unless it had
    /// [`crate::Acquire::keep_place`].
    #[error("{}", .0.detail)]
    WaitTimeout(Box<Problem<'static>>),
    /// The wait would close a cycle of clients that wait for each other. The problem lists the
    /// cycle.
    #[error("{}", .0.detail)]
    WouldDeadlock(Box<Problem<'static>>),
    /// A policy denied the request, the caller's role forbids it, or the credential is missing or
    /// not accepted. An immediate retry does not help.
    #[error("{}", .0.detail)]
    Denied(Box<Problem<'static>>),
    /// The grant or lease has ended, or is somebody else's.
    #[error("{}", .0.detail)]
    Ended(Box<Problem<'static>>),
    /// The request was refused because of load: a quota is reached, or the resource behind the lock
    /// is slow. It had no effect; see [`Error::retry_after`].
    #[error("{}", .0.detail)]
    Shed(Box<Problem<'static>>),
    /// No server could serve the call within its time limit, or a policy failed while evaluating
    /// it. The call had no effect.
    #[error("{}{detail}", preface(.problem.as_ref().map(|it| it.code)))]
    Unavailable {
        /// The failure of the last attempt.
        detail: String,
        /// The last refusal, if a server answered at all.
        problem: Option<Box<Problem<'static>>>,
    },
    /// The call may or may not have taken effect. Its time ran out before a retry could tell, or it
    /// is a call that must not be repeated.
    #[error("the request may or may not have taken effect: {detail}")]
    OutcomeUnknown {
        /// The failure of the last attempt.
        detail: String,
        /// The service's response, if there was one.
        problem: Option<Box<Problem<'static>>>,
        /// Repeat the acquire with this id ([`crate::Acquire::request_id`]) to learn the outcome.
        request_id: Option<String>,
    },
    /// The request is invalid; the problem names the field and what is allowed.
    #[error("{}", .0.detail)]
    Invalid(Box<Problem<'static>>),
    /// Any other refusal.
    #[error("{}", .0.detail)]
    Problem(Box<Problem<'static>>),
    /// A response does not follow the protocol, for example because the URL is not Leasehold's. A
    /// few local failures, such as a broken download of a backup, are reported this way too.
    #[error("{detail}")]
    Transport {
        /// What was wrong with the answer.
        detail: String,
    },
}

impl Error {
    /// The service's response, if there was one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem<'static>> {
        match self {
            Self::Held(problem)
            | Self::WaitTimeout(problem)
            | Self::WouldDeadlock(problem)
            | Self::Denied(problem)
            | Self::Ended(problem)
            | Self::Shed(problem)
            | Self::Invalid(problem)
            | Self::Problem(problem) => Some(problem),
            Self::Unavailable { problem, .. } | Self::OutcomeUnknown { problem, .. } => {
                problem.as_deref()
            }
            Self::Transport { .. } => None,
        }
    }

    /// The service's error code, if any. [`Error::OutcomeUnknown`] always has
    /// [`Code::OutcomeUnknown`], also when the client detected it.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::OutcomeUnknown { .. } => Some(Code::OutcomeUnknown),
            other => other.problem().map(|problem| problem.code),
        }
    }

    /// How long the service advises the caller to wait before a retry.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.problem()?.retry_after_ms.map(Duration::from_millis)
    }

    pub(crate) fn invalid(field: &'static str, detail: impl fmt::Display) -> Self {
        let mut problem = Problem::new(400, Code::InvalidRequest, detail.to_string());
        problem.field = Some(field.into());
        Self::Invalid(Box::new(problem))
    }

    pub(crate) fn transport(detail: impl fmt::Display) -> Self {
        Self::Transport { detail: detail.to_string() }
    }
}

/// The start of the message of `Error::Unavailable`. A failed policy gets none: the service's text
/// explains it, and the call may have ended at once instead of running out of time.
fn preface(code: Option<Code>) -> &'static str {
    match code {
        Some(Code::PolicyUnavailable) => "",
        _ => "no server could serve the call in time: ",
    }
}

impl From<Problem<'static>> for Error {
    fn from(problem: Problem<'static>) -> Self {
        let problem = Box::new(problem);
        match problem.code {
            Code::Held => Self::Held(problem),
            Code::WaitTimeout => Self::WaitTimeout(problem),
            Code::WouldDeadlock => Self::WouldDeadlock(problem),
            Code::PolicyDenied | Code::Forbidden | Code::Unauthenticated => Self::Denied(problem),
            Code::GrantEnded | Code::LeaseEnded | Code::NotHolder => Self::Ended(problem),
            Code::Shed => Self::Shed(problem),
            Code::Overloaded
            | Code::NoLeader
            | Code::NotReady
            | Code::PolicyUnavailable
            | Code::StorageFull
            | Code::ShuttingDown => {
                Self::Unavailable { detail: problem.detail.to_string(), problem: Some(problem) }
            }
            Code::OutcomeUnknown => Self::OutcomeUnknown {
                detail: problem.detail.to_string(),
                request_id: problem.request_id.as_deref().map(str::to_owned),
                problem: Some(problem),
            },
            Code::InvalidRequest
            | Code::TooLarge
            | Code::HeadersTooLarge
            | Code::UnsupportedMediaType
            | Code::MethodNotAllowed
            | Code::NotAcceptable
            | Code::InvalidPolicy
            | Code::RequestIdReused => Self::Invalid(problem),
            _ => Self::Problem(problem),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_keeps_its_problem() {
        for code in Code::ALL {
            let problem = Problem::new(400, *code, "detail");
            let error = Error::from(problem.clone());
            assert_eq!(error.code(), Some(*code));
            assert_eq!(error.problem(), Some(&problem));
            assert!(error.to_string().ends_with("detail"), "{error}");
        }
    }

    #[test]
    fn a_refusal_says_when_to_come_again() {
        let mut problem = Problem::new(429, Code::Shed, "full");
        problem.retry_after_ms = Some(250);
        assert_eq!(Error::from(problem).retry_after(), Some(Duration::from_millis(250)));
        assert_eq!(Error::Transport { detail: "garbage".to_owned() }.retry_after(), None);
    }
}
