//! Parses and formats durations (`500ms`, `1.5s`, `1m30s`) and percentages (`20%`) as people write
//! them.

pub use leasehold_times::duration;
use std::time::Duration;

/// A duration in whole milliseconds, saturating at `u64::MAX`.
pub fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// A whole percentage of a duration, such as the part of the TTL that `exec --lease-margin`
/// reserves for stopping its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share(u32);

impl Share {
    /// This share of `whole`.
    #[must_use]
    pub fn of(self, whole: Duration) -> Duration {
        whole * self.0 / 100
    }
}

/// Parses a share from 5 to 50 percent.
pub fn share(text: &str) -> Result<Share, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<u32>().ok());
    match percent {
        Some(percent @ 5..=50) => Ok(Share(percent)),
        _ => Err("the value must be a whole percentage from 5% to 50%, like 20%".to_owned()),
    }
}

/// Formats milliseconds for people, like `1m30s`. It uses at most two units, and rounds down.
#[must_use]
pub fn human(ms: u64) -> String {
    let (s, m, h, d) = (ms / 1_000, ms / 60_000, ms / 3_600_000, ms / 86_400_000);
    let two = |large: u64, unit: &str, small: u64, small_unit: &str| {
        if small == 0 {
            format!("{large}{unit}")
        } else {
            format!("{large}{unit}{small}{small_unit}")
        }
    };
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..10_000 if !ms.is_multiple_of(1_000) => format!("{s}.{}s", ms % 1_000 / 100),
        1_000..60_000 => format!("{s}s"),
        60_000..3_600_000 => two(m, "m", s % 60, "s"),
        3_600_000..86_400_000 => two(h, "h", m % 60, "m"),
        _ => two(d, "d", h % 24, "h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_with_their_unit() {
        for (text, ms) in [
            ("500ms", 500),
            ("0s", 0),
            ("1m30s", 90_000),
            ("1.05s", 1_050),
            ("0.5h1ms", 1_800_001),
            ("10s", 10_000),
            ("5m", 300_000),
            ("2h", 7_200_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(duration("1d"), Ok(Duration::from_secs(86_400)));
    }

    #[test]
    fn anything_else_is_refused_with_a_hint() {
        let hint = duration("10").expect_err("no unit");
        assert!(hint.contains("10s") && hint.contains("10ms"), "{hint}");
        for text in [
            "",
            "s",
            "-1s",
            "1.5ms",
            "1..5s",
            "1,5s",
            "10 s",
            "10S",
            "1m30",
            "1m30m",
            "1s1m",
            "9999999999999999999s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
        assert!(duration("999999999999999999h").expect_err("too long").contains("too long"));
    }

    #[test]
    fn shares_leave_room_on_both_sides() {
        let ten = Duration::from_secs(10);
        assert_eq!(share("20%").map(|share| share.of(ten)), Ok(Duration::from_secs(2)));
        assert_eq!(share("50%").map(|share| share.of(ten)), Ok(Duration::from_secs(5)));
        for text in ["20", "%", "4%", "51%", "0.5%", "-5%"] {
            assert!(share(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_are_shown_in_two_units_at_most() {
        for (ms, text) in [
            (0, "0ms"),
            (999, "999ms"),
            (1_000, "1s"),
            (1_290, "1.2s"),
            (59_999, "59s"),
            (60_000, "1m"),
            (61_000, "1m1s"),
            (3_599_999, "59m59s"),
            (7_200_000, "2h"),
            (90_000_000, "1d1h"),
        ] {
            assert_eq!(human(ms), text);
            assert_eq!(duration(text).map(super::ms).map(human).as_deref(), Ok(text));
        }
    }
}
