//! The error of the released calls: [`crate::api::Error`] with the old form of the problem.

pub(crate) mod current;

use current::preface;
use leasehold_wire::api;
use leasehold_wire::{Code, Problem};
use std::fmt;
use std::time::Duration;

/// Why a call failed. [`Error::problem`] has the service's full response.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another client holds the lock, and the call had no wait. Nothing changed.
    #[error("{}", .0.detail)]
    Held(Box<Problem<'static>>),
    /// The wait ended without a grant. The ticket is cancelled.
    #[error("{}", .0.detail)]
    WaitTimeout(Box<Problem<'static>>),
    /// The wait would never end; the problem names the cycle.
    #[error("{}", .0.detail)]
    WouldDeadlock(Box<Problem<'static>>),
    /// A policy, the caller's role, or a missing credential: trying again does not help.
    #[error("{}", .0.detail)]
    Denied(Box<Problem<'static>>),
    /// The grant or lease has ended, or is somebody else's.
    #[error("{}", .0.detail)]
    Ended(Box<Problem<'static>>),
    /// A quota is reached; see [`Error::retry_after`].
    #[error("{}", .0.detail)]
    Shed(Box<Problem<'static>>),
    /// No server could serve the call before its budget was over, or a policy failed on it.
    /// Nothing was done.
    #[error("{}{detail}", preface(.problem.as_ref().map(|it| it.code)))]
    Unavailable {
        /// The failure of the last attempt.
        detail: String,
        /// The last refusal, if a server answered at all.
        problem: Option<Box<Problem<'static>>>,
    },
    /// The call may or may not have taken effect, and the budget was over before this was settled.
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
    /// The response does not follow the protocol.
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

    /// When the service asks to be called again.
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

impl From<Problem<'static>> for Error {
    fn from(problem: Problem<'static>) -> Self {
        current::Error::from(api::Problem::from(problem)).into()
    }
}

impl From<current::Error> for Error {
    fn from(error: current::Error) -> Self {
        let convert = |problem: Box<api::Problem<'static>>| Box::new((*problem).into());
        match error {
            current::Error::Held(problem) => Self::Held(convert(problem)),
            current::Error::WaitTimeout(problem) => Self::WaitTimeout(convert(problem)),
            current::Error::WouldDeadlock(problem) => Self::WouldDeadlock(convert(problem)),
            current::Error::Denied(problem) => Self::Denied(convert(problem)),
            current::Error::Ended(problem) => Self::Ended(convert(problem)),
            current::Error::Shed(problem) => Self::Shed(convert(problem)),
            current::Error::Invalid(problem) => Self::Invalid(convert(problem)),
            current::Error::Problem(problem) => Self::Problem(convert(problem)),
            current::Error::Unavailable { detail, problem } => {
                Self::Unavailable { detail, problem: problem.map(convert) }
            }
            current::Error::OutcomeUnknown { detail, problem, request_id } => {
                Self::OutcomeUnknown { detail, problem: problem.map(convert), request_id }
            }
            current::Error::Transport { detail } => Self::Transport { detail },
        }
    }
}

impl From<Error> for current::Error {
    fn from(error: Error) -> Self {
        let convert = |problem: Box<Problem<'static>>| Box::new((*problem).into());
        match error {
            Error::Held(problem) => Self::Held(convert(problem)),
            Error::WaitTimeout(problem) => Self::WaitTimeout(convert(problem)),
            Error::WouldDeadlock(problem) => Self::WouldDeadlock(convert(problem)),
            Error::Denied(problem) => Self::Denied(convert(problem)),
            Error::Ended(problem) => Self::Ended(convert(problem)),
            Error::Shed(problem) => Self::Shed(convert(problem)),
            Error::Invalid(problem) => Self::Invalid(convert(problem)),
            Error::Problem(problem) => Self::Problem(convert(problem)),
            Error::Unavailable { detail, problem } => {
                Self::Unavailable { detail, problem: problem.map(convert) }
            }
            Error::OutcomeUnknown { detail, problem, request_id } => {
                Self::OutcomeUnknown { detail, problem: problem.map(convert), request_id }
            }
            Error::Transport { detail } => Self::Transport { detail },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_an_error_say_the_same() {
        for code in Code::ALL {
            let problem = api::Problem::new(400, *code, "detail").with_retry_after_ms(250);
            let current = current::Error::from(problem);
            let released = Error::from(current.clone());
            assert_eq!(released.code(), Some(*code));
            assert_eq!(released.retry_after(), Some(Duration::from_millis(250)));
            assert_eq!(released.to_string(), current.to_string());
            assert_eq!(current::Error::from(released), current);
        }
    }
}
