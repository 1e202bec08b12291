//! Looks up a time zone by name, and gives its UTC offset at any time, including daylight saving
//! time. An *instant* here is in milliseconds since 1970-01-01 UTC.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::window::parse_offset;

// `build.rs` generates two tables. `ZONES` joins the entries `NAME RULE` of all zones, sorted by
// name, where the rule is a POSIX TZ string. Entry N is `ZONES[ENDS[N]..ENDS[N + 1]]`.
include!(concat!(env!("OUT_DIR"), "/zones.rs"));

pub(crate) struct Zone(TimeZone);

impl Zone {
    /// Parses a name such as `Europe/Berlin`, an offset such as `+05:30`, or a POSIX TZ string such
    /// as `CET-1CEST,M3.5.0,M10.5.0/3`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if let Some(offset) = parse_offset(text) {
            return Some(Self(TimeZone::fixed(
                Offset::from_seconds((offset / 1_000) as i32).ok()?,
            )));
        }
        // Accept a POSIX string only if it has dates, which follow a comma. Otherwise `UTC+1` would
        // be accepted, and in POSIX that means one hour behind UTC.
        let rule = rule_of(text).or(text.contains(',').then_some(text))?;
        TimeZone::posix(rule).ok().map(Self)
    }

    /// The milliseconds to add to `at` to get the local time, and the instant at which that offset
    /// next changes.
    pub(crate) fn offset(&self, at: i64) -> (i64, i64) {
        let at = Timestamp::from_millisecond(at).unwrap_or(Timestamp::MAX);
        let until = self
            .0
            .following(at)
            .next()
            .map_or(i64::MAX, |change| change.timestamp().as_millisecond());
        (i64::from(self.0.to_offset(at).seconds()) * 1_000, until)
    }
}

/// Finds a zone's rule by binary search, ignoring the case of its name.
fn rule_of(name: &str) -> Option<&'static str> {
    let zone = |at: usize| ZONES[ENDS[at].into()..ENDS[at + 1].into()].split_once(' ');
    let lower = |text: &'static str| text.bytes().map(|byte| byte.to_ascii_lowercase());
    let (name, mut range) = (name.to_ascii_lowercase(), 0..ENDS.len() - 1);
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        let (known, rule) = zone(middle)?;
        match lower(known).cmp(name.bytes()) {
            std::cmp::Ordering::Less => range.start = middle + 1,
            std::cmp::Ordering::Greater => range.end = middle,
            std::cmp::Ordering::Equal => return Some(rule),
        }
    }
    None
}

#[test]
fn every_zone_is_found_and_no_other_name() {
    for ends in ENDS.windows(2) {
        let (name, rule) = ZONES[ends[0].into()..ends[1].into()].split_once(' ').expect("both");
        assert_eq!(rule_of(&name.to_uppercase()), Some(rule));
    }
    assert!(ENDS.len() > 550);
    assert!(
        ["", "Berlin", "Europe/Berlin ", "UTC+1"].iter().all(|text| Zone::parse(text).is_none())
    );
}
