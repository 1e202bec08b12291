//! Parses times and durations as people type them into the dashboard and on the command line.
//!
//! An input that could mean two things is refused, and not guessed at. A time without a zone of its
//! own is read in the user's [`Zone`].

mod duration;
mod zone;

pub use duration::duration;
pub use zone::Zone;

use leasehold_wire::api::Time;

const DAY_MS: u64 = 86_400_000;

/// Parses a time such as `03:12`, `yesterday 3:12 pm`, `2026-05-04 03:12:07.5 +01:00`,
/// `10 min ago`, `now`, or Unix time in seconds or milliseconds. A clock time without a day means
/// its last occurrence up to `now`.
///
/// Returns `None` for anything else, and for ambiguous forms: `04/05`, `03:12 CST`, and a time in
/// the hour that occurs twice when the clocks go back.
#[must_use]
pub fn read(text: &str, now: Time, zone: &Zone) -> Option<Time> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_uppercase();
    if let Some(age) = text.strip_suffix("AGO") {
        return now.0.checked_sub(read_age(age)?).map(Time);
    }
    // Unix time has 10 digits in seconds, and 13 in milliseconds.
    match (text.parse::<u64>(), text.len()) {
        (Ok(seconds), 10) => return Some(Time(seconds * 1_000)),
        (Ok(ms), 13) => return Some(Time(ms)),
        _ if text == "NOW" => return Some(now),
        _ => {}
    }
    if text.get(4..5) == Some("-") && text.get(7..8) == Some("-") {
        let (date, clock) = text.split_at_checked(10)?;
        let (clock, zone) = read_clock(clock.strip_prefix(['T', ' '])?, zone)?;
        return zone.instant(Time::read(&format!("{date} {clock}Z"))?);
    }
    let (days_back, clock) = match text.split_once(' ') {
        Some(("TODAY", clock)) => (Some(0), clock),
        Some(("YESTERDAY", clock)) => (Some(1), clock),
        Some(("TOMORROW", clock)) => (Some(-1), clock),
        _ => (None, &*text),
    };
    let (clock, zone) = read_clock(clock, zone)?;
    let now = zone.local(now).0;
    let today = now - now % DAY_MS + Time::read(&format!("1970-01-01 {clock}Z"))?.0;
    let days_back: i64 = days_back.unwrap_or((today > now).into());
    zone.instant(Time(today.checked_add_signed(-days_back * DAY_MS.cast_signed())?))
}

/// Parses the end of a period, like [`read`]. But a bare clock time means its first occurrence from
/// `start` on, so that a period from `23:50` to `00:10` ends on the next day.
#[must_use]
pub fn read_end(text: &str, start: Option<Time>, now: Time, zone: &Zone) -> Option<Time> {
    let is_clock = text.chars().all(|c| c.is_ascii_digit() || ":.".contains(c));
    let start = start.filter(|_start| is_clock);
    // `read` finds the last occurrence up to the time that it is given. Up to just under a day
    // after `start`, that is also the first occurrence from `start` on.
    read(text, start.map_or(now, |start| Time(start.0 + DAY_MS - 1)), zone)
}

/// Whether the typed end of a period is probably a mistake, such as `13:50` for a period that
/// starts at `14:00` today. [`read_end`] would put that end on the next day, in the future.
#[must_use]
pub fn is_slip(text: &str, start: Time, now: Time, zone: &Zone) -> bool {
    /// An end counts as a mistake if its clock time is less than this before the start. A period of
    /// more than 18 hours that ends in the future is rarer than such a mistake.
    const BEFORE_START_MAX_MS: u64 = DAY_MS / 4;
    let end = read_end(text, Some(start), now, zone);
    let is_moved = end != read(text, now, zone);
    is_moved && end.is_some_and(|end| end > now && end.0 + BEFORE_START_MAX_MS > start.0 + DAY_MS)
}

/// Parses a clock time such as `3:12 PM EUROPE/BERLIN`, in upper case. Returns it as `HH:MM:SS`,
/// which [`Time::read`] must still validate, with its zone, or with `own` if it names none.
fn read_clock(text: &str, own: &Zone) -> Option<(String, Zone)> {
    let (clock, rest) = split_while(text, |c| c.is_ascii_digit() || ":.,".contains(c));
    let (hour, minutes) = clock.split_once(':').unwrap_or((clock, "00"));
    let (hour, zone) = match (
        hour.parse::<u8>().ok()?,
        // A zone such as `AMERICA/DENVER` begins with `AM`, but does not mean the morning.
        rest.split_at_checked(2).filter(|_| !rest.starts_with("AMERICA")),
    ) {
        (hour @ 1..=12, Some(("AM", zone))) => (hour % 12, zone),
        (hour @ 1..=12, Some(("PM", zone))) => (hour % 12 + 12, zone),
        (hour, _) if clock.contains(':') => (hour, rest),
        _ => return None,
    };
    let zone = match zone.trim() {
        "" => own.clone(),
        offset if offset.starts_with(['+', '-']) => {
            // Let `Time::read` parse the offset: compare the same midnight in UTC and in that zone.
            let midnight = |zone| Some(Time::read(&format!("2000-01-01 00:00:00{zone}"))?.0);
            Zone::fixed(midnight("Z")?.checked_signed_diff(midnight(offset)?)?)?
        }
        name => Zone::named(name)?,
    };
    let seconds = if minutes.contains(':') { "" } else { ":00" };
    Some((format!("{hour:02}:{minutes}{seconds}"), zone))
}

/// Converts an age such as `1 H 30 MIN`, in upper case, to milliseconds.
fn read_age(mut text: &str) -> Option<u64> {
    let mut total = 0_u64;
    loop {
        let (count, rest) = split_while(text, |c| c.is_ascii_digit());
        let (unit, rest) = split_while(rest, |c| c.is_ascii_alphabetic());
        let unit_ms = match unit {
            "S" | "SEC" | "SECOND" | "SECONDS" => 1_000,
            "M" | "MIN" | "MINS" | "MINUTE" | "MINUTES" => 60_000,
            "H" | "HOUR" | "HOURS" => 3_600_000,
            "D" | "DAY" | "DAYS" => DAY_MS,
            _ => return None,
        };
        total = total.checked_add(unit_ms.checked_mul(count.parse().ok()?)?)?;
        if rest.is_empty() {
            return Some(total);
        }
        text = rest;
    }
}

/// Splits off the leading characters that satisfy `keep`, and skips the white space after them.
fn split_while(text: &str, keep: fn(char) -> bool) -> (&str, &str) {
    let (head, rest) = text.split_at(text.find(|c| !keep(c)).unwrap_or(text.len()));
    (head, rest.trim_start())
}
