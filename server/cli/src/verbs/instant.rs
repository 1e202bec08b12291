//! The flags whose value is a point in time. They are read as the dashboard reads its fields.

use crate::escape::escape;
use crate::failure::Failure;
use crate::when::now;
use leasehold_times::{is_slip, read_end};
use leasehold_wire::api::Time;

/// Reads `--at`, and returns it as the API takes it.
pub(super) fn at(typed: Option<&str>) -> Result<Option<String>, Failure> {
    Ok(read("at", typed, None)?.map(|at| at.to_string()))
}

/// Reads `--from` and `--to`, and returns them as the API takes them.
pub(super) fn period(from: Option<&str>, to: Option<&str>) -> Result<[Option<String>; 2], Failure> {
    let from = read("from", from, None)?;
    let to = read("to", to, from)?;
    Ok([from, to].map(|time| time.map(|time| time.to_string())))
}

/// A time without a zone is in this machine's, so the reading is told.
fn read(flag: &str, typed: Option<&str>, start: Option<Time>) -> Result<Option<Time>, Failure> {
    let Some(typed) = typed else { return Ok(None) };
    if let Some(exact) = Time::read(typed) {
        return Ok(Some(exact));
    }
    let zone = jiff::tz::TimeZone::system().into();
    let shown = escape(&format!("--{flag} {typed:.64}"));
    if start.is_some_and(|start| is_slip(typed, start, now(), &zone)) {
        return Err(Failure::Usage(format!("{shown} is before --from")));
    }
    let at = read_end(typed, start, now(), &zone).ok_or_else(|| {
        Failure::Usage(format!(
            "{shown} is not one exact time: write it like 13:54, 'yesterday 13:54', '10 min ago' \
             or 2026-05-04T03:02:01Z"
        ))
    })?;
    crate::notice::plain("time_read", &format!("{shown} is {at}"));
    Ok(Some(at))
}
