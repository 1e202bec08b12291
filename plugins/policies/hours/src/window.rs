//! Parses windows of time, such as `mon-fri 09:00-17:00` or `2026-12-24T18:00/2026-12-27T06:00`,
//! and finds their next occurrence.
//!
//! An *instant* here is in milliseconds since 1970-01-01, in local time. The caller applies the
//! time zone.

use std::ops::Range;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// The weekdays, indexed by a day's number modulo 7. Day 0, 1970-01-01, was a Thursday.
const WEEKDAYS: [&str; 7] = ["thu", "fri", "sat", "sun", "mon", "tue", "wed"];

pub(crate) enum Window {
    /// A window on certain weekdays, with `days` indexed like `WEEKDAYS`. `hours` is in
    /// milliseconds from the start of such a day, and may reach into the next day.
    Weekly {
        days: [bool; 7],
        hours: Range<i64>,
    },
    Once(Range<i64>),
}

impl Window {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if let Some((start, end)) = text.split_once('/') {
            let span = parse_instant(start)?..parse_instant(end)?;
            return (!span.is_empty()).then_some(Self::Once(span));
        }
        let (days, hours) = match text.split_once(' ') {
            Some((days, hours)) => (parse_days(days)?, hours),
            None => ([true; 7], text),
        };
        let (start, end) = hours.split_once('-')?;
        let (start, end) = (parse_time(start)?, parse_time(end)?);
        let hours = start..if end < start { end + DAY } else { end };
        (start < DAY && start != end).then_some(Self::Weekly { days, hours })
    }

    /// The first occurrence that is not over at `now`.
    pub(crate) fn next(&self, now: i64) -> Option<Range<i64>> {
        match self {
            Self::Once(span) => (now < span.end).then(|| span.clone()),
            Self::Weekly { days, hours } => {
                let first = (now - hours.end).div_euclid(DAY) + 1;
                let day = (first..first + 7).find(|day| days[day.rem_euclid(7) as usize])?;
                Some(day * DAY + hours.start..day * DAY + hours.end)
            }
        }
    }
}

/// Parses a UTC offset such as `+05:30` into milliseconds.
pub(crate) fn parse_offset(text: &str) -> Option<i64> {
    let offset = match text.split_at_checked(1)? {
        ("+", time) => parse_time(time)?,
        ("-", time) => -parse_time(time)?,
        _ => return None,
    };
    (offset.abs() <= 14 * HOUR).then_some(offset)
}

/// Parses weekdays such as `mon,wed,fri-sun`. A range may wrap around the end of the week.
fn parse_days(text: &str) -> Option<[bool; 7]> {
    let index = |name: &str| WEEKDAYS.iter().position(|day| day.eq_ignore_ascii_case(name));
    let mut days = [false; 7];
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (index(first)?, index(last)?);
        for step in 0..=(last + 7 - first) % 7 {
            days[(first + step) % 7] = true;
        }
    }
    Some(days)
}

/// Parses a time from `00:00` to `24:00` into milliseconds since midnight.
fn parse_time(text: &str) -> Option<i64> {
    let [h1, h2, b':', m1, m2] = *text.as_bytes() else { return None };
    let (hour, minute) = (number(&[h1, h2])?, number(&[m1, m2])?);
    Some(hour * HOUR + minute * MINUTE).filter(|&time| minute < 60 && time <= DAY)
}

/// Parses a date and time such as `2026-12-24T18:00`.
fn parse_instant(text: &str) -> Option<i64> {
    let (date, time) = text.split_once('T')?;
    let [y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2] = *date.as_bytes() else { return None };
    let (year, month, day) = (number(&[y1, y2, y3, y4])?, number(&[m1, m2])?, number(&[d1, d2])?);
    let leap_days_through = |year: i64| year / 4 - year / 100 + year / 400;
    let february = 28 + leap_days_through(year) - leap_days_through(year - 1);
    let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (length, earlier) = months.get(..month as usize)?.split_last()?;
    let new_year = (year - 1970) * 365 + leap_days_through(year - 1) - leap_days_through(1969);
    let days = new_year + earlier.iter().sum::<i64>() + day - 1;
    (1..=*length).contains(&day).then_some(days * DAY + parse_time(time)?)
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |sum, &digit| {
        digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dates_of_four_centuries_follow_each_other() {
        let mut days = 0;
        for year in 1970..2370 {
            for (month, day) in (0..=13).flat_map(|month| (0..=32).map(move |day| (month, day))) {
                if let Some(instant) = parse_instant(&format!("{year}-{month:02}-{day:02}T00:00")) {
                    assert_eq!(instant, days * DAY, "{year}-{month}-{day}");
                    days += 1;
                }
            }
        }
        assert_eq!(days, 146_097);
    }

    #[test]
    fn malformed_windows_and_offsets_are_refused() {
        for text in [
            "",
            "mon",
            "monday 09:00-17:00",
            "mon, 09:00-17:00",
            "09:00-09:00",
            "09:60-11:00",
            "09:00-24:01",
            "24:00-01:00",
            "é:00-10:00",
            "2026-01-02T00:00/2026-01-01T00:00",
            "2026-02-29T00:00/2026-03-02T00:00",
            "2026-01-01T00:00Z/2026-01-02T00:00Z",
        ] {
            assert!(Window::parse(text).is_none(), "{text}");
        }
        assert_eq!(["", "01:00", "+14:01", "−01:00"].map(parse_offset), [None; 4]);
    }
}
