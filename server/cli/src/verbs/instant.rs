//! Parses the flags `--at`, `--from` and `--to`, whose value is a point in time.
//!
//! They accept the same forms as the dashboard, such as `13:54` or `10 min ago`, and are converted
//! to the exact timestamps that the API takes.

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

/// Parses the value of `--flag`. Unless it is an exact timestamp, it depends on this machine's
/// clock or time zone, so a notice tells the user how it was understood.
///
/// `start` is the start of the period if this is its end. A bare time of day then means its first
/// occurrence after `start`.
fn read(flag: &str, typed: Option<&str>, start: Option<Time>) -> Result<Option<Time>, Failure> {
    let Some(typed) = typed else { return Ok(None) };
    if let Some(exact) = Time::read(typed) {
        return Ok(Some(exact));
    }
    let zone = jiff::tz::TimeZone::system().into();
    let shown = escape(&format!("--{flag} {typed:.64}"));
    // In `--from 14:00 --to 13:55`, the end would fall on the next day. If that is in the future,
    // the user has more likely mistyped it.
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
