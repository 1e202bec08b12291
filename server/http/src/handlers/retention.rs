//! `/v1/retention`: reads and changes how many ended grants the history keeps, and for how long.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::from_wire;
use leasehold_node::{AtRevision, Retention};
use leasehold_wire::api::schema::EXACT_MAX;
use leasehold_wire::api::{self, Invalid, Time};

/// The shortest retention time. The flag `--history-ms` has the same minimum.
const HISTORY_MS_MIN: u64 = 1_000;

/// `GET /v1/retention`
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    Ok(answer(&app.node.read_retention().await?))
}

/// `POST /v1/retention`
pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::SetRetention = api::parse(&request.body)?;
    let history_max = at_least("history_max", shape.history_max, 1)?;
    let history_ms = at_least("history_ms", shape.history_ms, HISTORY_MS_MIN)?;
    let operator = request.caller.operator(from_wire::reason_or_none(shape.reason.as_deref())?);
    if !shape.delete_history {
        let current = app.node.read_retention().await?.value;
        check_not_lower("history_max", history_max, current.history_max)?;
        check_not_lower("history_ms", history_ms, current.history_ms)?;
    }
    Ok(answer(&app.node.set_retention(operator, history_max, history_ms).await?))
}

/// Refuses to lower a limit. The caller must confirm that with `delete_history`, because a slip
/// such as `6m` (six minutes) for six months would wipe the history on every member.
fn check_not_lower(field: &'static str, given: Option<u64>, current: u64) -> Result<(), Invalid> {
    let Some(lower) = given.filter(|given| *given < current) else { return Ok(()) };
    let problem = format!(
        "would fall from {current} to {lower}, which permanently deletes ended grants from the \
         history: confirm with `delete_history` (--delete-history)"
    );
    Err(Invalid::field(field, problem, "a lower limit with `delete_history` (--delete-history)"))
}

fn at_least(field: &'static str, given: Option<u64>, min: u64) -> Result<Option<u64>, Invalid> {
    given.map(|number| from_wire::number_within(field, number, min, EXACT_MAX)).transpose()
}

fn answer(retention: &AtRevision<Retention>) -> Answer {
    let mut shape = api::Retention::default();
    shape.history_max = retention.value.history_max;
    shape.history_ms = retention.value.history_ms;
    shape.history_max_bytes = retention.value.max_bytes;
    shape.complete_since = retention.value.complete_since_ms.map(Time);
    Answer::json(&shape).at(retention.revision).no_store()
}
