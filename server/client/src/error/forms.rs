//! What the released and the current error share. They differ only in the type of their problem.

/// Defines `Error` with the `Problem`, `Code`, `Duration` and `preface` of the calling module.
macro_rules! define_error {
    () => {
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
        }
    };
}

/// Converts one form of the error into the other. `$problem` is the problem of `$from`.
macro_rules! convert_error {
    ($from:ty, $problem:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(error: $from) -> Self {
                type Source = $from;
                let convert = |problem: Box<$problem>| Box::new((*problem).into());
                match error {
                    Source::Held(problem) => Self::Held(convert(problem)),
                    Source::WaitTimeout(problem) => Self::WaitTimeout(convert(problem)),
                    Source::WouldDeadlock(problem) => Self::WouldDeadlock(convert(problem)),
                    Source::Denied(problem) => Self::Denied(convert(problem)),
                    Source::Ended(problem) => Self::Ended(convert(problem)),
                    Source::Shed(problem) => Self::Shed(convert(problem)),
                    Source::Invalid(problem) => Self::Invalid(convert(problem)),
                    Source::Problem(problem) => Self::Problem(convert(problem)),
                    Source::Unavailable { detail, problem } => {
                        Self::Unavailable { detail, problem: problem.map(convert) }
                    }
                    Source::OutcomeUnknown { detail, problem, request_id } => {
                        Self::OutcomeUnknown { detail, problem: problem.map(convert), request_id }
                    }
                    Source::Transport { detail } => Self::Transport { detail },
                }
            }
        }
    };
}
