//! The error type of all commands. It maps each failure to a stable code, a message, a JSON
//! document and an exit code.
//!
//! A *problem* is the JSON body with which the service reports an error. A *store* is the
//! PostgreSQL or Redis server that holds a *fence*, the check that refuses writes with a stale
//! fencing token.

use crate::duration::human;
use crate::escape::escape;
use crate::{exit, holder, when};
use leasehold_client::Error;
use leasehold_wire::api::{Code, PolicyProblem, Problem, Run};
use serde_json::json;
use std::io;

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// The service refused or was unreachable.
    Service(Box<Error>),
    /// A store refused or was unreachable.
    Store(leasehold_fences::Error),
    /// The command line, or a file or variable that the user has supplied, is invalid.
    Usage(String),
    /// Standard output could not be written.
    Output(io::Error),
    /// `fence-proxy` cannot start, because another proxy uses its data directory, or stands in
    /// front of the same storage.
    Held(String),
    /// `fence-proxy` stopped while writes were in flight.
    Unclean(String),
    /// A policy that was run without a server failed instead of giving a verdict.
    Policy(String),
    /// The given servers belong to different clusters.
    DifferentClusters(String),
    /// `policy apply --check` found that the cluster differs from the file.
    Differs(String),
    /// Any other local failure.
    Local(String),
    /// Another failure, with extra lines for a human reader, such as a rule with a caret under its
    /// mistake. The lines are already escaped, and the JSON output omits them.
    WithExcerpt(Box<Failure>, String),
}

impl Failure {
    /// The stable code that starts the message: the service's own, if it sent one. If a policy
    /// allows a request only later, the service sends `shed`, its code for overload. That case is
    /// reported as `not_yet`.
    pub(crate) fn code(&self) -> &str {
        match self {
            Self::Service(error) => match error.code() {
                Some(_) if let Error::Shed(problem) = &**error => problem.outcome(),
                Some(code) => code.as_str(),
                None if matches!(**error, Error::Transport { .. }) => "protocol_error",
                None => "unavailable",
            },
            Self::Store(error) => error.code(),
            Self::Usage(_) => "usage",
            Self::Output(_) => "output_failed",
            Self::Held(_) => "held",
            Self::Unclean(_) => "unclean_stop",
            Self::Policy(_) => "policy_failed",
            Self::DifferentClusters(_) => "different_clusters",
            Self::Differs(_) => "differs",
            Self::Local(_) => "local_failure",
            Self::WithExcerpt(failure, _) => failure.code(),
        }
    }

    /// The human-readable message.
    pub fn detail(&self) -> String {
        match self {
            Self::Service(error) => match error.problem() {
                Some(problem) => with_fields(escape(&error.to_string()), problem),
                None => error.to_string(),
            },
            Self::Store(error) => error.to_string(),
            Self::Policy(detail) => escape(detail),
            Self::Usage(detail)
            | Self::Held(detail)
            | Self::Unclean(detail)
            | Self::DifferentClusters(detail)
            | Self::Differs(detail)
            | Self::Local(detail) => detail.clone(),
            Self::Output(error) => format!("standard output: {error}"),
            Self::WithExcerpt(failure, excerpt) => format!("{}{excerpt}", failure.detail()),
        }
    }

    /// The message, in which an API field such as `ttl_ms` is replaced by the flag that the user
    /// has typed for it, such as `--ttl`.
    pub(crate) fn in_typed_words(&self) -> String {
        if let Self::WithExcerpt(failure, excerpt) = self {
            return format!("{}{excerpt}", failure.in_typed_words());
        }
        let Self::Service(error) = self else { return self.detail() };
        let field = error.problem().and_then(|problem| problem.field.as_deref());
        let line: Vec<_> =
            std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        crate::typed::with_flag(self.detail(), field.unwrap_or_default(), &line)
    }

    /// The faults that were found in a policy or in its settings.
    pub(crate) fn policy_problems(&self) -> &[PolicyProblem] {
        match self {
            Self::Service(error) if let Some(problem) = error.problem() => &problem.problems,
            _ => &[],
        }
    }

    /// The failure as JSON: the service's problem if there is one, or else `code` and `detail`.
    pub(crate) fn json(&self) -> String {
        let problem = match self {
            Self::Service(error) => error.problem(),
            Self::WithExcerpt(failure, _) => return failure.json(),
            _ => None,
        };
        let theirs = problem.and_then(|problem| serde_json::to_string(problem).ok());
        theirs.unwrap_or_else(|| json!({"code": self.code(), "detail": self.detail()}).to_string())
    }

    /// The exit code for this failure.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Service(error) => match **error {
                Error::Held(_)
                | Error::WaitTimeout(_)
                | Error::WouldDeadlock(_)
                | Error::Shed(_) => exit::NOT_GOT,
                Error::Ended(_) => exit::LOST,
                Error::Invalid(_) => exit::USAGE,
                Error::Unavailable { .. }
                | Error::OutcomeUnknown { .. }
                | Error::Transport { .. } => exit::UNAVAILABLE,
                _ => exit::REFUSED,
            },
            Self::Store(leasehold_fences::Error::Unreachable(_)) => exit::UNAVAILABLE,
            Self::Store(leasehold_fences::Error::Refused(_)) => exit::REFUSED,
            Self::Usage(_) | Self::Store(leasehold_fences::Error::Usage(_)) => exit::USAGE,
            Self::Output(_) => exit::OUTPUT,
            Self::Held(_) => exit::NOT_GOT,
            Self::Unclean(_) => exit::UNCLEAN,
            Self::Differs(_) => exit::DIFFERS,
            Self::Policy(_) | Self::DifferentClusters(_) | Self::Local(_) => exit::REFUSED,
            Self::WithExcerpt(failure, _) => failure.exit_code(),
        }
    }
}

/// Appends the structured fields of a problem to its message.
fn with_fields(mut sentence: String, problem: &Problem<'_>) -> String {
    let mut more = Vec::new();
    for one in problem.holders.iter().flatten() {
        let name = holder::name(one);
        let facts = holder::facts(one);
        if sentence.ends_with(&format!("held by {name}")) {
            sentence = format!("{sentence} ({facts})");
        } else {
            more.push(format!("held by {name} ({facts})"));
        }
    }
    let named = problem.holders.as_ref().map_or(0, Vec::len);
    let unnamed = problem.holders_total.unwrap_or(0).saturating_sub(named);
    if named > 0 && unnamed > 0 {
        more.push(format!("and by {unnamed} more"));
    }
    more.extend(problem.queue_length.filter(|all| *all > 0).map(|all| match problem.position {
        Some(position) if position <= all => format!("position {position} of {all} in the queue"),
        _ => format!("{all} in the queue"),
    }));
    more.extend(problem.run.as_deref().and_then(end_of_run));
    for step in problem.cycle.iter().flatten() {
        more.push(holder::step(step));
    }
    more.extend(problem.reason_code.as_deref().map(|code| format!("code {}", escape(code))));
    let how = escape(problem.how.as_deref().unwrap_or("ended"));
    more.extend(problem.ended_at.map(|at| format!("{how} at {at}")));
    let allowed = problem.allowed.as_deref().filter(|allowed| !sentence.contains(allowed));
    more.extend(allowed.map(|allowed| format!("allowed: {}", escape(allowed))));
    // When a policy is unavailable, say when to try again only if it is quarantined, which means
    // that the node has stopped running it for a time after repeated failures. No other failure of
    // a policy has a known end.
    let ends =
        problem.code != Code::PolicyUnavailable || problem.reason.as_deref() == Some("quarantined");
    let retry_after_ms = problem.retry_after_ms.filter(|_| ends);
    more.extend(retry_after_ms.map(|ms| format!("try again in {}", human(ms))));
    let trace = problem.trace_id.as_deref().filter(|_| matches!(problem.status, 401 | 500));
    more.extend(trace.map(|id| format!("trace id {}", escape(id))));
    more.iter().fold(sentence, |all, one| format!("{all}; {one}"))
}

/// How the earlier run of a job has ended: `that run failed with exit code 3, 2h ago`.
fn end_of_run(run: &Run<'_>) -> Option<String> {
    Some(format!("that run {}, {}", run.result(), when::ago(run.ended_at?)))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Service(Box::new(error))
    }
}

impl From<leasehold_fences::Error> for Failure {
    fn from(error: leasehold_fences::Error) -> Self {
        Self::Store(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(code: Code) -> Failure {
        Error::from(Problem::new(400, code, "why")).into()
    }

    #[test]
    fn every_code_of_the_service_has_its_exit_code() {
        for (code, exit_code) in [
            (Code::Held, 75),
            (Code::WaitTimeout, 75),
            (Code::Shed, 75),
            (Code::WouldDeadlock, 75),
            (Code::GrantEnded, 76),
            (Code::LeaseEnded, 76),
            (Code::NotHolder, 76),
            (Code::InvalidRequest, 64),
            (Code::RequestIdReused, 64),
            (Code::NoLeader, 69),
            (Code::OutcomeUnknown, 69),
            (Code::PolicyDenied, 1),
            (Code::Forbidden, 1),
            (Code::Conflict, 1),
        ] {
            assert_eq!(of(code).exit_code(), exit_code, "{code}");
            assert_eq!(of(code).code(), code.as_str());
        }
    }

    #[test]
    fn programs_get_the_problem_of_the_service_or_one_of_the_same_kind() {
        let problem: serde_json::Value =
            serde_json::from_str(&of(Code::Held).json()).expect("it is JSON");
        assert_eq!((&problem["code"], &problem["detail"]), (&"held".into(), &"why".into()));
        let own = Failure::Usage("a \"quoted\" word".to_owned()).json();
        let problem: serde_json::Value = serde_json::from_str(&own).expect("it is JSON");
        assert_eq!(problem["detail"], "a \"quoted\" word");
    }
}
