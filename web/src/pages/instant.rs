//! Reads the times that people type into the two fields of a period, such as `03:12` or
//! `10 min ago`. The crate `leasehold_times` does the parsing, and this file adds the error
//! messages. A time that names no zone is in the reader's time zone.

use super::prelude::{Block, Context, Failure, Link};
use crate::format;
use crate::zone::Zone;
pub(super) use leasehold_times::read;
use leasehold_times::{is_slip, read_end};
use leasehold_wire::api::Time;

/// People mean a whole minute by `03:12`, and a whole second by `03:12:07`, and many grants begin
/// or end within such a span. So in the History a time without seconds stands for its whole minute,
/// and a time without milliseconds for its whole second.
const UNITS: [(u64, &str); 2] = [(60_000, "minute"), (1_000, "second")];

/// If `at` is a whole minute or second, the last instant of that unit, and the unit's name.
pub(super) fn span(at: Time) -> Option<(Time, &'static str)> {
    let (ms, unit) = UNITS.into_iter().find(|(ms, _)| at.0.is_multiple_of(*ms))?;
    Some((Time(at.0 + ms - 1), unit))
}

/// The two fields of a form that name the start and the end of a period.
#[derive(Clone, Copy)]
pub(super) struct Fields {
    pub(super) start: &'static str,
    pub(super) end: &'static str,
    /// Whether an end that is typed without milliseconds includes its whole minute or second.
    pub(super) has_whole_end: bool,
}

impl Fields {
    /// Reads the time in the field `key`, which is the start or the end. An empty field gives
    /// `None`. Only the end may lie in the future.
    ///
    /// An end that is a bare time of day means its first occurrence after the start, so that
    /// `22:00` to `06:00` is one night. If the end lies only a little before the start, it is
    /// refused as a typing mistake (`is_slip`), and not moved to the next day.
    pub(super) fn time(self, cx: &Context<'_>, key: &str) -> Block<Option<Time>> {
        let text = cx.value(key);
        let start = read(cx.value(self.start), cx.now, &cx.zone).filter(|_start| key == self.end);
        let fault = match read_end(text, start, cx.now, &cx.zone) {
            Some(at) if at > cx.now && key == self.start => format!(
                "is in the future. The current time is {} {}",
                format::time(cx.zone.local(cx.now)),
                cx.zone
            ),
            Some(_) if start.is_some_and(|start| is_slip(text, start, cx.now, &cx.zone)) => {
                "is before the start, so the period is reversed".to_owned()
            }
            None if read(text, cx.now, &Zone::UTC).is_some() => format!(
                "occurs twice or not at all in the time zone {}, because the clocks change then. \
                 Add a UTC offset, like `+01:00`",
                cx.zone
            ),
            None if !text.is_empty() => {
                "is not a valid time. Try `03:12`, `2026-05-04 03:12:07 +01:00` or `10 min ago`"
                    .to_owned()
            }
            Some(at) if key == self.end && self.has_whole_end && !text.contains(['.', ',']) => {
                return Ok(Some(span(at).map_or(at, |(last, _)| last)));
            }
            at => return Ok(at),
        };
        Err(Failure::invalid(key, format!("`{text:.64}` {fault}.")))
    }

    /// A link to this page with both times *pinned*, which means written out with their date and
    /// UTC offset. It is `None` if they already are. The page redirects there, because `10 min ago`
    /// would otherwise move with every refresh, and a shared link would mean another time to a
    /// reader in another zone.
    pub(super) fn pinned(self, cx: &Context<'_>) -> Option<Link> {
        let mut pinned = None;
        for key in [self.start, self.end] {
            let Ok(Some(time)) = self.time(cx, key) else { continue };
            let text = cx.zone.pinned(time);
            if text != cx.value(key) {
                pinned = Some(pinned.unwrap_or_else(|| cx.here()).with(key, text));
            }
        }
        pinned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_in(zone: &Zone, text: &str) -> Option<Time> {
        read(text, Time::parse("2026-05-04T10:00:00.000Z").expect("a time"), zone)
    }

    fn pinned(text: &str) -> Option<String> {
        read_in(&Zone::UTC, text).map(|at| Zone::UTC.exact(at))
    }

    #[test]
    fn a_time_is_in_the_readers_zone_and_is_pinned_for_every_reader() {
        let zone = Zone::named("america/new york").expect("a zone");
        for (text, expected) in [
            ("01:36", Some("2026-05-04 01:36:00.000 -04:00")),
            ("06:01", Some("2026-05-03 06:01:00.000 -04:00")),
            ("2026-01-05 1:36 am", Some("2026-01-05 01:36:00.000 -05:00")),
            ("9:00 UTC", Some("2026-05-04 05:00:00.000 -04:00")),
            ("2025-11-02 01:30", None),
            ("2026-03-08 02:30", None),
            ("2025-11-02 01:30 -05:00", Some("2025-11-02 01:30:00.000 -05:00")),
        ] {
            let at = read_in(&zone, text);
            assert_eq!(at.map(|at| zone.pinned(at)).as_deref(), expected, "{text}");
            assert_eq!(expected.and_then(|text| read_in(&Zone::UTC, text)), at);
        }
    }

    #[test]
    fn reads_times_as_people_type_them() {
        for (text, expected) in [
            ("03:12", "2026-05-04 03:12:00.000"),
            ("3:12:07,5 utc", "2026-05-04 03:12:07.500"),
            ("10:00", "2026-05-04 10:00:00.000"),
            ("10:01", "2026-05-03 10:01:00.000"),
            ("today 10:01", "2026-05-04 10:01:00.000"),
            ("Yesterday  3:12\u{202f}pm", "2026-05-03 15:12:00.000"),
            ("12am", "2026-05-04 00:00:00.000"),
            ("12:30 PM", "2026-05-03 12:30:00.000"),
            ("11:30 +02:00", "2026-05-04 09:30:00.000"),
            ("01:36 America/New_York", "2026-05-04 05:36:00.000"),
            ("3:12-05", "2026-05-04 08:12:00.000"),
            ("today 22:00 -11:00", "2026-05-04 09:00:00.000"),
            ("2026-02-28 3:12", "2026-02-28 03:12:00.000"),
            ("2026-05-04T03:12:07.123456+0100", "2026-05-04 02:12:07.123"),
            ("1h 30 min ago", "2026-05-04 08:30:00.000"),
            ("now", "2026-05-04 10:00:00.000"),
            ("1700000000", "2023-11-14 22:13:20.000"),
            ("1700000000123", "2023-11-14 22:13:20.123"),
        ] {
            assert_eq!(pinned(text).as_deref(), Some(expected), "{text}");
            assert_eq!(pinned(expected).as_deref(), Some(expected), "a redirect must not loop");
        }
    }

    #[test]
    fn refuses_what_it_would_have_to_guess() {
        let texts = "|3|0312|24:00|3:1|13:00 pm|03:12 07|03:12 CST|03:12 EST|03:12:0001|04/05/2026 03:12\
            |2026-05-04|2026-02-30 03:12|2026-05-0é|yesterday|ago|5 ms ago|99999999999999999 d ago";
        for text in texts.split('|') {
            assert_eq!(pinned(text), None, "{text}");
        }
    }
}
