//! Builds the error responses that the catalog and the engine share. Each is a `Problem`: the JSON
//! body of an API error, with its HTTP status.

use leasehold_wire::api::{Code, Invalid, PolicyProblem, Problem};
use std::num::NonZeroU16;

/// The error response to a refused request. It is boxed because a `Problem` is large.
pub type Refusal = Box<Problem<'static>>;

/// The retry delay that a client is told when a policy is unavailable.
pub(crate) const RETRY_MS: u64 = 1000;

/// A 400 error about one field of the request. `allowed` describes the field's valid values.
pub(crate) fn invalid(field: &'static str, problem: &str, allowed: &'static str) -> Refusal {
    let mut problem =
        Problem::new(400, Code::InvalidRequest, format!("`{field}` {problem}")).with_field(field);
    problem.allowed = Some(allowed.into());
    Box::new(problem)
}

/// Converts a validation error of the wire types to a 400 error.
pub(crate) fn wrong(wrong: Invalid) -> Refusal {
    let mut problem = Problem::new(400, Code::InvalidRequest, wrong.to_string());
    problem.field = wrong.field;
    problem.allowed = wrong.allowed;
    Box::new(problem)
}

pub(crate) fn not_found(detail: String) -> Refusal {
    Box::new(Problem::new(404, Code::NotFound, detail))
}

pub(crate) fn conflict(detail: String) -> Refusal {
    Box::new(Problem::new(409, Code::Conflict, detail))
}

pub(crate) fn invalid_policy(detail: String) -> Refusal {
    Box::new(Problem::new(422, Code::InvalidPolicy, detail))
}

/// The error for refused settings. `problems` are the keys and messages that the policy's `check`
/// has returned.
#[must_use]
pub fn refused_settings(detail: String, problems: &[(String, String)]) -> Refusal {
    let mut refusal = invalid_policy(detail);
    for (key, message) in problems {
        let whole = || PolicyProblem { message: message.clone(), ..PolicyProblem::default() };
        let problem = with_position(message).unwrap_or_else(whole);
        refusal.problems.push(PolicyProblem { setting: Some(key.clone()), ..problem });
    }
    refusal
}

/// Reads a policy's message that begins with `line L, column C: ` or `rule N, line L, column C: `.
///
/// The released policy interface has no fields for a position, and clusters keep running the
/// policies that they have stored. So this prefix is a part of the interface, which
/// `docs/writing-policies.md` describes. No other code reads it.
fn with_position(message: &str) -> Option<PolicyProblem> {
    let number = |part: &str, label: &str| {
        let number: NonZeroU16 = part.strip_prefix(label)?.parse().ok()?;
        Some(usize::from(number.get()))
    };
    let (position, rest) = message.split_once(": ")?;
    let parts: Vec<&str> = position.split(", ").collect();
    let (rule, line, column) = match parts[..] {
        [line, column] => (None, line, column),
        [rule, line, column] => (Some(number(rule, "rule ")?), line, column),
        _ => return None,
    };
    Some(PolicyProblem {
        setting: None,
        rule,
        line: Some(number(line, "line ")?),
        column: Some(number(column, "column ")?),
        message: rest.to_owned(),
    })
}

pub(crate) fn unavailable(detail: String) -> Refusal {
    let problem = Problem::new(503, Code::PolicyUnavailable, detail);
    Box::new(problem.with_retry_after_ms(RETRY_MS))
}

/// Refuses a change with 409 if it would result in `count` of `what`, and that is above `max`.
pub(crate) fn at_most(count: usize, max: usize, what: &str, advice: &str) -> Result<(), Refusal> {
    if count <= max {
        return Ok(());
    }
    let mut refusal = conflict(format!(
        "this change would result in {count} {what}, and the limit is {max}: {advice}"
    ));
    refusal.max = Some(max as u64);
    Err(refusal)
}

/// Makes a client's text safe for a message: puts it in backticks, cuts it after 80 characters, and
/// replaces control characters.
pub(crate) fn quoted(text: &str) -> String {
    let shown: String = text.chars().take(80).collect();
    let more = if shown.len() < text.len() { "..." } else { "" };
    format!("`{}{more}`", shown.replace(char::is_control, "?"))
}

/// Joins items with commas.
pub(crate) fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(message: &str) -> PolicyProblem {
        refused_settings(String::new(), &[("key".into(), message.into())]).problems.remove(0)
    }

    #[test]
    fn a_position_at_the_start_of_a_message_becomes_fields() {
        for (message, rule) in
            [("rule 2, line 3, column 9: a: b; c", Some(2)), ("line 3, column 9: a: b; c", None)]
        {
            let found = problem(message);
            assert_eq!((found.rule, found.line, found.column), (rule, Some(3), Some(9)));
            assert_eq!((found.setting.as_deref(), &*found.message), (Some("key"), "a: b; c"));
        }
    }

    #[test]
    fn any_other_message_stays_whole() {
        for message in [
            "is too low",
            "line 1: no",
            "line 0, column 1: no",
            "line 1, column 99999999999: no",
            "item 1, line 1, column 1: no",
            "see line 1, column 1: no",
        ] {
            let found = problem(message);
            assert_eq!((found.rule, found.line, &*found.message), (None, None, message));
        }
    }
}
