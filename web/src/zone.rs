//! The time zone in which a reader sees and types times. A cookie holds its name, and without that
//! cookie it is UTC.

use crate::format;
use crate::message::{Request, find};
use leasehold_wire::api::Time;
use std::fmt::{self, Display};
use std::ops::Deref;

const COOKIE: &str = "leasehold-zone=";

#[derive(Debug, Clone)]
pub(crate) struct Zone(leasehold_times::Zone);

impl Zone {
    pub(crate) const UTC: Self = Self(leasehold_times::Zone::UTC);

    pub(crate) fn of(request: &Request) -> Self {
        let mut cookies = find(&request.headers, "cookie").unwrap_or_default().split(';');
        cookies.find_map(|it| Self::named(it.trim().strip_prefix(COOKIE)?)).unwrap_or(Self::UTC)
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        leasehold_times::Zone::named(name).map(Self)
    }

    /// The `Set-Cookie` value that stores this zone for a year. It has no `Path`, so the browser
    /// uses the dashboard's own directory, whatever prefix a proxy has put before it.
    pub(crate) fn cookie(&self) -> String {
        format!("{COOKIE}{}; Max-Age=31536000; HttpOnly; SameSite=Lax", self.name())
    }

    /// A local time with milliseconds, as in `2026-05-04 03:02:01.000`. If the time of a grant were
    /// cut to the second, a search for that time could fall before the grant and miss it.
    pub(crate) fn exact(&self, at: Time) -> String {
        format!("{}.{:03}", format::time(self.local(at)), at.0 % 1_000)
    }

    /// The exact time with its UTC offset. Links use this form, because it means the same instant
    /// to every reader, in any zone and on any later day.
    pub(crate) fn pinned(&self, at: Time) -> String {
        let (exact, minutes) = (self.exact(at), self.offset_s(at) / 60);
        let sign = if minutes < 0 { '-' } else { '+' };
        match minutes.abs() {
            0 => format!("{exact} UTC"),
            minutes => format!("{exact} {sign}{:02}:{:02}", minutes / 60, minutes % 60),
        }
    }
}

/// The short name of the zone, such as `UTC` or `New York`.
impl Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `Etc/GMT+5` is five hours behind UTC, so the short name `GMT+5` would mislead.
        let city = self.name().rsplit('/').next().filter(|_| !self.name().starts_with("Etc/"));
        f.write_str(&city.unwrap_or(self.name()).replace('_', " "))
    }
}

impl Deref for Zone {
    type Target = leasehold_times::Zone;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
