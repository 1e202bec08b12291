//! The time zone in which a reader sees and types times. A cookie names it; without one it is UTC.

use crate::format;
use crate::message::{Request, find};
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use leasehold_wire::api::Time;
use std::fmt::{self, Display};

const COOKIE: &str = "leasehold-zone=";

#[derive(Debug, Clone)]
pub(crate) struct Zone(TimeZone);

impl Zone {
    pub(crate) const UTC: Self = Self(TimeZone::UTC);

    pub(crate) fn of(request: &Request) -> Self {
        let mut cookies = find(&request.headers, "cookie").unwrap_or_default().split(';');
        cookies.find_map(|it| Self::named(it.trim().strip_prefix(COOKIE)?)).unwrap_or(Self::UTC)
    }

    /// `UTC`, or a name like `Europe/Berlin`. `EST` is none: it would be wrong all summer.
    pub(crate) fn named(name: &str) -> Option<Self> {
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

    pub(crate) fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }

    /// It has no path, so it covers the dashboard below any prefix of a proxy.
    pub(crate) fn cookie(&self) -> String {
        format!("{COOKIE}{}; Max-Age=31536000; HttpOnly; SameSite=Lax", self.name())
    }

    fn offset_s(&self, at: Time) -> i64 {
        stamp(at).map_or(0, |at| self.0.to_offset(at).seconds().into())
    }

    /// What a clock on the wall shows at that instant.
    pub(crate) fn local(&self, at: Time) -> Time {
        Time(at.0.saturating_add_signed(self.offset_s(at) * 1_000))
    }

    /// `None` if a change of the clocks skips that time, or repeats it.
    pub(crate) fn instant(&self, local: Time) -> Option<Time> {
        let local = TimeZone::UTC.to_datetime(stamp(local)?);
        let at = self.0.to_ambiguous_timestamp(local).unambiguous().ok()?;
        u64::try_from(at.as_millisecond()).ok().map(Time)
    }

    /// `2026-05-04 03:02:01.000`. A time cut to the second may lie before the grant that it dates.
    pub(crate) fn exact(&self, at: Time) -> String {
        format!("{}.{:03}", format::time(self.local(at)), at.0 % 1_000)
    }

    /// With its offset, so that it means the same to every reader.
    pub(crate) fn pinned(&self, at: Time) -> String {
        let (exact, minutes) = (self.exact(at), self.offset_s(at) / 60);
        let sign = if minutes < 0 { '-' } else { '+' };
        match minutes.abs() {
            0 => format!("{exact} UTC"),
            minutes => format!("{exact} {sign}{:02}:{:02}", minutes / 60, minutes % 60),
        }
    }
}

/// `UTC`, `New York`
impl Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `Etc/GMT+5` is five hours behind, so it needs its whole name.
        let city = self.name().rsplit('/').next().filter(|_| !self.name().starts_with("Etc/"));
        f.write_str(&city.unwrap_or(self.name()).replace('_', " "))
    }
}

fn stamp(at: Time) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()
}
