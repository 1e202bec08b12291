//! Builds the error responses that the catalog and the engine share. Each is a `Problem`: the JSON
//! body of an API error, with its HTTP status.

use leasehold_wire::api::{Code, Invalid, Problem};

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
