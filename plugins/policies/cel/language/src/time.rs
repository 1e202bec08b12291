//! Parses and prints CEL's timestamps and durations, and extracts parts such as the hour.
//!
//! A timestamp is seconds since 1970 plus nanoseconds, and a duration is a number of nanoseconds.

use std::ops::RangeInclusive;

use crate::calendar::{self, DAY};
use crate::meter::{Fault, Meter};
use crate::op::Op;
use crate::value::{OUT_OF_RANGE, Value, WRONG_TYPE};
use crate::zone;

/// One second in nanoseconds.
pub(crate) const SECOND: i64 = 1_000_000_000;
const MILLISECOND: i64 = 1_000_000;
/// The range of valid timestamps: the years 1 to 9999, in seconds since 1970.
pub(crate) const TIMESTAMPS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The cost of finding the local date, in the meter's steps.
const ACCESS_STEPS: usize = 80;

/// Builds a timestamp, and checks its range. `nanos` may be negative or above a second, and is
/// carried into the seconds.
pub(crate) fn timestamp(seconds: i64, nanos: i64) -> Result<Value<'static>, Fault> {
    let seconds = seconds.saturating_add(nanos.div_euclid(SECOND));
    let value = Value::Timestamp(seconds, nanos.rem_euclid(SECOND) as u32);
    if TIMESTAMPS.contains(&seconds) { Ok(value) } else { Err(OUT_OF_RANGE) }
}

/// Evaluates a method such as `getHours` on a duration or a timestamp. A time zone arrives as the
/// bytes that `zone::compile` has made.
pub(crate) fn access(op: Op, arguments: &[Value], meter: &mut Meter) -> Result<i64, Fault> {
    meter.charge(ACCESS_STEPS)?;
    match (op, arguments) {
        (Op::Hours, [Value::Duration(nanos)]) => Ok(nanos / (3_600 * SECOND)),
        (Op::Minutes, [Value::Duration(nanos)]) => Ok(nanos / (60 * SECOND)),
        (Op::Seconds, [Value::Duration(nanos)]) => Ok(nanos / SECOND),
        (Op::Milliseconds, [Value::Timestamp(_, nanos), ..]) => Ok(i64::from(*nanos) / MILLISECOND),
        (_, [Value::Timestamp(seconds, _)]) => Ok(part(op, *seconds)),
        (_, [Value::Timestamp(seconds, _), Value::Bytes(zone)]) => {
            Ok(part(op, seconds + zone::offset(zone, *seconds)?))
        }
        _ => Err(WRONG_TYPE),
    }
}

/// One part of a local time. As CEL specifies, `getMonth` and `getDayOfMonth` count from 0, but
/// `getDate` counts from 1.
fn part(op: Op, local_seconds: i64) -> i64 {
    let (day, second) = (local_seconds.div_euclid(DAY), local_seconds.rem_euclid(DAY));
    match op {
        Op::FullYear => calendar::year(day),
        Op::Month => calendar::date(day).1 - 1,
        Op::Date => calendar::date(day).2,
        Op::DayOfMonth => calendar::date(day).2 - 1,
        Op::DayOfWeek => calendar::weekday(day),
        Op::DayOfYear => day - calendar::first_day(calendar::year(day), 1),
        Op::Hours => second / 3_600,
        Op::Minutes => second / 60 % 60,
        _ => second % 60,
    }
}

/// Parses a time in the format of RFC 3339, such as `2026-12-24T18:00:00+01:00`.
pub(crate) fn parse_timestamp(mut text: &str) -> Option<Value<'static>> {
    let mut field = |width: usize, range: RangeInclusive<i64>, separator: &str| {
        let digits = take_digits(&mut text);
        text = text.strip_prefix(separator)?;
        digits.parse().ok().filter(|number| digits.len() == width && range.contains(number))
    };
    let year = field(4, 0..=9_999, "-")?;
    let month = field(2, 1..=12, "-")?;
    let first = calendar::first_day(year, month);
    let day = first + field(2, 1..=calendar::first_day(year, month + 1) - first, "T")? - 1;
    let second =
        field(2, 0..=23, ":")? * 3_600 + field(2, 0..=59, ":")? * 60 + field(2, 0..=59, "")?;
    let nanos = match take_fraction(&mut text) {
        Some("") => return None,
        digits => fraction_of(SECOND, digits.unwrap_or_default()),
    };
    let offset = match text.as_bytes() {
        b"Z" => 0,
        [b'+' | b'-', ..] => i64::from(zone::parse_offset(text)?) * 60,
        _ => return None,
    };
    timestamp(day * DAY + second - offset, nanos).ok()
}

/// Parses a duration such as `-1h2.5m` into nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 7] = [
        ("ns", 1),
        ("us", 1_000),
        ("µs", 1_000),
        ("ms", MILLISECOND),
        ("s", SECOND),
        ("m", 60 * SECOND),
        ("h", 3_600 * SECOND),
    ];
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total: i64 = 0;
    loop {
        let whole = take_digits(&mut rest);
        let fraction = take_fraction(&mut rest).unwrap_or_default();
        let whole: i64 =
            if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };
        let (name, unit) = UNITS.iter().find(|(name, _)| rest.starts_with(name))?;
        total = total.checked_add(whole.checked_mul(sign * unit)?)?;
        total = total.checked_add(sign * fraction_of(*unit, fraction))?;
        rest = &rest[name.len()..];
        if rest.is_empty() {
            return Some(total);
        }
    }
}

fn take_digits<'a>(text: &mut &'a str) -> &'a str {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    *text = rest;
    digits
}

fn take_fraction<'a>(text: &mut &'a str) -> Option<&'a str> {
    *text = text.strip_prefix('.')?;
    Some(take_digits(text))
}

/// `unit` times `0.digits`, rounded down.
fn fraction_of(unit: i64, digits: &str) -> i64 {
    digits.bytes().rev().fold(0, |sum, digit| (sum + i64::from(digit - b'0') * unit) / 10)
}

pub(crate) fn print_timestamp(seconds: i64, nanos: u32) -> String {
    let (year, month, day) = calendar::date(seconds.div_euclid(DAY));
    let [hour, minute, second] = [Op::Hours, Op::Minutes, Op::Seconds].map(|op| part(op, seconds));
    let fraction = print_fraction(nanos.into());
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
}

pub(crate) fn print_duration(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}{}s", (nanos / SECOND).abs(), print_fraction((nanos % SECOND).abs()))
}

fn print_fraction(nanos: i64) -> String {
    format!(".{nanos:09}").trim_end_matches(['0', '.']).into()
}
