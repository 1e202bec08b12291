//! Validates the field `job` of an acquire, and what a release says about the work.

use super::{name, number_within};
use leasehold_core::Period;
use leasehold_core::command::{Report, RunRequest, WorkOutcome};
use leasehold_wire::api::{self, Invalid, Time};

const MS_MAX: u64 = api::RunRequest::DURATION_MS_MAX;

/// The run that an acquire is for, if any.
pub(super) fn run_request(shape: &api::Acquire<'_>) -> Result<Option<Box<RunRequest>>, Invalid> {
    let Some(job) = &shape.job else { return Ok(None) };
    // A waiter would run the job again after its holder. A grant that is not claimed in time counts
    // as no run, although its work may have begun.
    let conflicts = [
        ("wait_ms", shape.wait_ms > 0),
        ("permits", shape.permits.is_some()),
        ("mode", shape.mode == api::Mode::Shared),
        ("lease_id", shape.lease_id.is_some()),
        ("claim_ms", shape.claim_ms.is_some()),
    ];
    if let Some((field, _)) = conflicts.into_iter().find(|(_, is_given)| *is_given) {
        let problem = "cannot be combined with `job`: a run tries once, for an exclusive lock \
                       with a TTL of its own";
        return Err(Invalid::field(field, problem, "its default"));
    }
    let due_at_ms = job.due_at.as_deref().map(|text| {
        let invalid = || Invalid::field("job.due_at", Time::explain(text), "a time in RFC 3339");
        Time::read(text).map(|time| time.0).ok_or_else(invalid)
    });
    let period = job.period.as_deref().map(|text| {
        Period::parse(text).map_err(|cause| name("job.period", cause, Period::MAX_BYTES))
    });
    let alert_after_ms =
        job.alert_after_ms.map(|ms| number_within("job.alert_after_ms", ms, 1, MS_MAX));
    Ok(Some(Box::new(RunRequest {
        due_at_ms: due_at_ms.transpose()?,
        at_least_ms: number_within("job.at_least_ms", job.at_least_ms.unwrap_or(0), 0, MS_MAX)?,
        period: period.transpose()?,
        until_success: job.until_success,
        alert_after_ms: alert_after_ms.transpose()?,
    })))
}

pub(super) fn report(shape: &api::Release<'_>) -> Result<Report, Invalid> {
    let exit_code = shape.exit_code.map(|code| number_within("exit_code", code, 0, 255));
    let exit_code = exit_code.transpose()?.map(|code| code as u8);
    if exit_code.is_some() && shape.outcome.is_none() {
        let allowed = "0 to 255, beside `outcome`";
        return Err(Invalid::field("exit_code", "needs `outcome` beside it", allowed));
    }
    let outcome = shape.outcome.map(|outcome| WorkOutcome {
        has_succeeded: outcome == api::WorkOutcome::Succeeded,
        exit_code,
    });
    let at_least_ms = shape.at_least_ms.map(|ms| number_within("at_least_ms", ms, 0, MS_MAX));
    Ok(Report { outcome, at_least_ms: at_least_ms.transpose()? })
}
