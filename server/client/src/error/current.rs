//! The errors of a call, grouped by how a caller reacts.

use leasehold_wire::api::{Code, Problem};
use std::time::Duration;

define_error! {}

/// A policy's problem explains itself, and may end a call at once.
pub(super) fn preface(code: Option<Code>) -> &'static str {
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
            Code::NotFound
            | Code::RequestTimeout
            | Code::Conflict
            | Code::PreconditionFailed
            | Code::PreconditionRequired
            | Code::Internal => Self::Problem(problem),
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
