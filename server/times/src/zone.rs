//! The time zone in which a user sees and types times.
//!
//! A `Time` normally counts milliseconds since 1970 in UTC. A *local* time here is a `Time` that is
//! shifted by the zone's offset, so that formatting it as UTC gives the user's wall clock.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use leasehold_wire::api::Time;

/// A named zone, or a fixed offset.
#[derive(Debug, Clone)]
pub struct Zone(TimeZone);

impl From<TimeZone> for Zone {
    fn from(zone: TimeZone) -> Self {
        Self(zone)
    }
}

impl Zone {
    /// The default zone, for users who have chosen none.
    pub const UTC: Self = Self(TimeZone::UTC);

    /// Looks up `UTC` or an IANA name such as `Europe/Berlin`. An abbreviation such as `EST` is
    /// refused, because its fixed offset would be wrong during daylight saving time.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_uppercase().as_str() {
            "Z" | "UTC" | "GMT" => Some(Self::UTC),
            _ if name.contains('/') => TimeZone::get(&name.replace(' ', "_")).ok().map(Self),
            _ => None,
        }
    }

    pub(crate) fn fixed(offset_ms: i64) -> Option<Self> {
        let offset = Offset::from_seconds(i32::try_from(offset_ms / 1_000).ok()?).ok()?;
        Some(Self(TimeZone::fixed(offset)))
    }

    /// The zone's name in the IANA database, or `UTC` if it has none.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }

    /// How far the zone is ahead of UTC at the instant `at`, in seconds.
    #[must_use]
    pub fn offset_s(&self, at: Time) -> i64 {
        stamp(at).map_or(0, |at| self.0.to_offset(at).seconds().into())
    }

    /// Converts an instant to the local time in this zone.
    #[must_use]
    pub fn local(&self, at: Time) -> Time {
        Time(at.0.saturating_add_signed(self.offset_s(at) * 1_000))
    }

    /// Converts a local time to an instant. `None` if a change of the clocks skips or repeats that
    /// local time.
    #[must_use]
    pub fn instant(&self, local: Time) -> Option<Time> {
        let local = TimeZone::UTC.to_datetime(stamp(local)?);
        let at = self.0.to_ambiguous_timestamp(local).unambiguous().ok()?;
        u64::try_from(at.as_millisecond()).ok().map(Time)
    }
}

fn stamp(at: Time) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()
}
