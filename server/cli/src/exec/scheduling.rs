//! The flags that make the lock of `exec` a *scheduled job*: a lock whose last runs the service
//! remembers, so that it can refuse a second run.

use crate::args::ms;
use crate::exec_args::{OncePer, Scheduling};
use crate::failure::Failure;
use crate::when;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use leasehold_wire::api::{RunRequest, Time};
use std::time::Duration;

impl Scheduling {
    fn at_least(&self) -> Option<Duration> {
        self.hold_at_least.filter(|time| !time.is_zero())
    }

    /// The first of the flags that was given.
    fn flag(&self) -> Option<&'static str> {
        first_given(&[
            ("--once-per", self.once_per.is_some()),
            ("--hold-at-least", self.at_least().is_some()),
            ("--until-success", self.until_success),
            ("--alert-after", self.alert_after.is_some()),
        ])
    }

    /// The run that is due now, or `None` if the lock is no scheduled job. `conflicts` has the
    /// flags that such a job cannot have, and whether each was given.
    pub(super) fn run(
        &self,
        conflicts: &[(&'static str, bool)],
    ) -> Result<Option<RunRequest<'static>>, Failure> {
        let Some(flag) = self.flag() else { return Ok(None) };
        if let Some(other) = first_given(conflicts) {
            return Err(Failure::Usage(format!(
                "{flag} cannot be combined with {other}, because a scheduled job tries once for an \
                 exclusive lock; to keep another kind of lock for a minimum time, sleep inside the \
                 lock"
            )));
        }
        let now = when::now();
        let mut run = RunRequest::default();
        run.due_at = Some(now.to_string().into());
        run.at_least_ms = self.at_least().map(ms);
        run.until_success = self.until_success;
        run.alert_after_ms = self.alert_after.map(ms);
        if let Some(once_per) = self.once_per {
            run.period = Some(period(once_per, now, local_zone()?).into());
        }
        Ok(Some(run))
    }
}

fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    flags.iter().find(|(_, is_given)| *is_given).map(|(flag, _)| *flag)
}

/// A machine without a time zone uses UTC. A mistyped `TZ` is an error, because this machine would
/// silently name other periods than the rest.
fn local_zone() -> Result<TimeZone, Failure> {
    match TimeZone::try_system() {
        Err(_) if std::env::var_os("TZ").is_some() => Err(Failure::Usage(
            "--once-per needs the local date, but the variable TZ names no known time zone".into(),
        )),
        zone => Ok(zone.unwrap_or(TimeZone::UTC)),
    }
}

/// The name of the period that contains `at`. Hours are in UTC, because a local hour occurs twice
/// when daylight saving time ends.
fn period(once_per: OncePer, at: Time, local: TimeZone) -> String {
    let (format, zone) = match once_per {
        OncePer::Hour => ("%Y-%m-%dT%HZ", TimeZone::UTC),
        OncePer::Day => ("%Y-%m-%d", local),
        OncePer::Week => ("%G-W%V", local),
        OncePer::Month => ("%Y-%m", local),
    };
    let at = Timestamp::from_millisecond(at.0.cast_signed()).unwrap_or(Timestamp::MAX);
    at.to_zoned_datetime(zone).strftime(format).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(once_per: OncePer, at: &str) -> String {
        let zone = TimeZone::get("Europe/Berlin").expect("the zones are built in");
        period(once_per, Time::read(at).expect("it is a time"), zone)
    }

    #[test]
    fn a_period_is_named_by_the_local_date_and_an_hour_in_utc() {
        for (once_per, at, name) in [
            (OncePer::Hour, "2027-01-08T00:30:00+01:00", "2027-01-07T23Z"),
            (OncePer::Day, "2027-01-08T00:30:00+01:00", "2027-01-08"),
            (OncePer::Week, "2027-01-03T23:59:59+01:00", "2026-W53"),
            (OncePer::Week, "2027-01-04T00:00:00+01:00", "2027-W01"),
            (OncePer::Month, "2027-01-01T00:00:00+01:00", "2027-01"),
        ] {
            assert_eq!(in_berlin(once_per, at), name);
        }
    }

    #[test]
    fn the_short_and_the_long_day_of_daylight_saving_time_are_one_period_each() {
        for (at, name) in [
            ("2027-03-27T23:59:59+01:00", "2027-03-27"),
            ("2027-03-28T00:00:00+01:00", "2027-03-28"),
            ("2027-03-28T23:59:59+02:00", "2027-03-28"),
            ("2027-03-29T00:00:00+02:00", "2027-03-29"),
            ("2027-10-31T00:00:00+02:00", "2027-10-31"),
            ("2027-10-31T23:59:59+01:00", "2027-10-31"),
            ("2027-11-01T00:00:00+01:00", "2027-11-01"),
        ] {
            assert_eq!(in_berlin(OncePer::Day, at), name);
        }
        let twice = ["2027-10-31T02:30:00+02:00", "2027-10-31T02:30:00+01:00"];
        let hours = twice.map(|at| in_berlin(OncePer::Hour, at));
        assert_eq!(hours, ["2027-10-31T00Z", "2027-10-31T01Z"]);
    }
}
