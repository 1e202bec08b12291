//! Formats numbers, durations and times as plain text.
//!
//! The functions for times know no time zone. Callers first shift a time with `Zone::local`.

use leasehold_wire::api::Time;

pub(crate) const DAY_MS: u64 = 86_400_000;
const MINUTE_US: f64 = 60e6;
const HOUR_US: f64 = 60.0 * MINUTE_US;
const DAY_US: f64 = 24.0 * HOUR_US;
/// The latency that a node reports for any request that took 130 s or more. It stands for the last
/// bucket of the histogram and is not a measurement, so `micros` prints it as "≥ 130 s".
const CAPPED_US: u64 = 132_120_576;

/// Separates thousands, as in `1,234`.
pub(crate) fn number(value: u64) -> String {
    match value / 1_000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1_000),
    }
}

/// A number with its noun in the right form: `1 lock`, `2 locks`, `2 policies`, `2 standbys`.
pub(crate) fn count(value: u64, noun: &str) -> String {
    // The `y` stays after `a`, `e` and `b`, as in `days`, `keys` and `standbys`.
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'b', 'e'])) {
        _ if value == 1 => format!("1 {noun}"),
        Some(stem) => format!("{} {stem}ies", number(value)),
        None => format!("{} {noun}s", number(value)),
    }
}

/// Puts the first letter in upper case, if it is an ASCII letter.
pub(crate) fn capital(text: &str) -> String {
    let (first, rest) = text.split_at_checked(1).unwrap_or(("", text));
    first.to_ascii_uppercase() + rest
}

/// A duration in at most two units: `250 ms`, `4 s`, `3 min 10 s`. From one second up, it is
/// rounded to the nearest second, so that two measurements of one TTL, such as 2,999 and 3,001 ms,
/// read the same.
pub(crate) fn duration(ms: u64) -> String {
    let two = |large: u64, unit: &str, small: u64, subunit: &str| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {subunit}"),
    };
    match ms.saturating_add(500) / 1_000 {
        _ if (1..1_000).contains(&ms) => format!("{ms} ms"),
        s @ ..60 => format!("{s} s"),
        s @ 60..3_600 => two(s / 60, "min", s % 60, "s"),
        s @ 3_600..86_400 => two(s / 3_600, "h", s / 60 % 60, "min"),
        s => two(s / 86_400, "d", s / 3_600 % 24, "h"),
    }
}

/// What a chart's values measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Micros,
    PerSecond,
    Plain,
}

impl Unit {
    fn scale(self, value: f64) -> (f64, &'static str) {
        match self {
            Self::Micros if value >= 999_500.0 => (value / 1e6, " s"),
            Self::Micros => (value / 1e3, " ms"),
            Self::PerSecond if value >= 999.5 => (value / 1e3, "k/s"),
            Self::PerSecond => (value, "/s"),
            Self::Plain => (value, ""),
        }
    }

    /// Writes a value with its unit. It has about three digits, so that columns line up.
    pub(crate) fn show(self, value: f64) -> String {
        let (value, unit) = match self {
            Self::Micros if value >= 2.0 * DAY_US => (value / DAY_US, " d"),
            Self::Micros if value >= 2.0 * HOUR_US => (value / HOUR_US, " h"),
            Self::Micros if value >= 2.0 * MINUTE_US => (value / MINUTE_US, " min"),
            _ => self.scale(value),
        };
        match value {
            ..=0.0 => format!("0{unit}"),
            _ if self == Self::Plain && value.fract() == 0.0 => number(value as u64),
            ..0.005 => format!("<0.01{unit}"),
            ..9.995 => format!("{value:.2}{unit}"),
            ..99.95 => format!("{value:.1}{unit}"),
            _ => format!("{value:.0}{unit}"),
        }
    }

    /// Writes the label of a tick on an axis, which is a round value, without trailing zeros.
    pub(crate) fn tick(self, value: f64) -> String {
        let (value, unit) = self.scale(value);
        format!("{}{}", value as f32, if value > 0.0 { unit } else { "" })
    }
}

/// A latency, as the charts write it.
pub(crate) fn micros(value: u64) -> String {
    if value == CAPPED_US { "≥ 130 s".to_owned() } else { Unit::Micros.show(value as f64) }
}

/// A size in binary units, as in `512 B` or `1.5 MiB`.
pub(crate) fn bytes(value: u64) -> String {
    match (value.max(1).ilog2() / 10).min(4) {
        0 => format!("{value} B"),
        power => {
            let unit = ["KiB", "MiB", "GiB", "TiB"][power as usize - 1];
            format!("{} {unit}", (value as f64 / 1024_f64.powf(power.into()) * 10.0).round() / 10.0)
        }
    }
}

/// Writes a share from 0 to 1 as a percentage. It never rounds to `0%` or `100%`, which would hide
/// that a few requests had another outcome.
pub(crate) fn percent(share: f64) -> String {
    match share * 100.0 {
        percent if percent.is_nan() => "0%".to_owned(),
        percent if percent > 0.0 && percent < 0.1 => "<0.1%".to_owned(),
        percent if percent > 99.9 && percent < 100.0 => ">99.9%".to_owned(),
        percent => format!("{}%", (percent * 10.0).round() / 10.0),
    }
}

/// The date and the time of day, as in `2026-05-04 03:02:01`.
pub(crate) fn time(at: Time) -> String {
    format!("{:.19}", at.to_string()).replace('T', " ")
}

/// The time of day, as in `03:02:01`.
pub(crate) fn clock(at: Time) -> String {
    time(at).split_off("2026-05-04 ".len())
}

/// The day and the month, as in `4 May`.
pub(crate) fn day(at: Time) -> String {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let text = at.to_string();
    let number = |digits: std::ops::Range<usize>| text[digits].parse::<usize>().unwrap_or(1);
    format!("{} {}", number(8..10), MONTHS[number(5..7) - 1])
}

/// `03:02:01` on the day of `now`, and `4 May 03:02:01` on any other.
pub(crate) fn when(at: Time, now: Time) -> String {
    if at.0 / DAY_MS == now.0 / DAY_MS { clock(at) } else { format!("{} {}", day(at), clock(at)) }
}
