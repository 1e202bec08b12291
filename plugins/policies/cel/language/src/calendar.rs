//! Arithmetic of the Gregorian calendar. A *day* here is the number of days since 1970-01-01.

/// The length of a day in seconds.
pub(crate) const DAY: i64 = 86_400;
const DAYS_IN_400_YEARS: i64 = 146_097;
const DAYS_BEFORE_MONTH: [i16; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];

/// The day on which a month from 1 to 12 begins. Month 13 is January of the next year.
pub(crate) fn first_day(year: i64, month: i64) -> i64 {
    let leap_days_through =
        |year: i64| year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let last_february = if month > 2 { year } else { year - 1 };
    let leap_days = leap_days_through(last_february) - leap_days_through(1969);
    (year - 1970) * 365 + leap_days + i64::from(DAYS_BEFORE_MONTH[month as usize - 1])
}

pub(crate) fn year(day: i64) -> i64 {
    // An estimate from the mean length of a year is off by at most one, so start one higher and
    // count down.
    let mut year = 1971 + (day * 400).div_euclid(DAYS_IN_400_YEARS);
    while first_day(year, 1) > day {
        year -= 1;
    }
    year
}

/// The year, the month and the day of the month. The last two count from 1.
pub(crate) fn date(day: i64) -> (i64, i64, i64) {
    let year = year(day);
    let earliest = (day - first_day(year, 1)) / 31 + 1;
    let month = earliest + i64::from(first_day(year, earliest + 1) <= day);
    (year, month, day - first_day(year, month) + 1)
}

/// The day of the week, where 0 is Sunday. 1970-01-01 was a Thursday.
pub(crate) fn weekday(day: i64) -> i64 {
    (day + 4).rem_euclid(7)
}
