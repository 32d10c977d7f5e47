//! Timer schedules: intervals, or cron patterns in a time zone.
//!
//! Every node must compute the same times. Intervals therefore count from the Unix epoch, and time
//! zone rules come from the database built into Wattle, not from the machine.

pub mod crontab;

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};

use crate::trust::UnixMillis;

/// The moments at which a timer is due.
#[derive(Debug, Clone)]
pub struct Schedule(Kind);

#[derive(Debug, Clone)]
enum Kind {
    /// At each multiple of this many milliseconds since the Unix epoch.
    Every(u64),
    Cron {
        pattern: Box<Cron>,
        zone: TimeZone,
    },
}

/// An invalid or unsupported schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The interval is too short or too long.
    #[error("expected a time from 1 second to 366 days")]
    Interval,
    /// The cron pattern is invalid, with the parser's message.
    #[error(
        "this is not a valid cron pattern ({0}): expected minute, hour, day, month and weekday, \
         such as \"0 3 * * 1-5\""
    )]
    Pattern(String),
    /// The time zone is unknown.
    #[error("unknown time zone: expected a name such as \"Europe/Berlin\" or \"UTC\"")]
    Zone,
    /// This key of a timer has a value from a later version.
    #[error("this version of Wattle does not support its value of `{0}`")]
    UnknownValue(&'static str),
    /// The timer has a kind of schedule from a later version.
    #[error("this version of Wattle does not support its kind of schedule")]
    UnknownKind,
}

impl Schedule {
    /// The shortest interval.
    pub const MIN_INTERVAL: Duration = Duration::from_secs(1);
    /// The longest interval.
    pub const MAX_INTERVAL: Duration = Duration::from_secs(366 * 24 * 3600);
    /// The default time zone of a pattern.
    pub const DEFAULT_ZONE: &str = "UTC";

    /// At each multiple of `interval` since 1970, in UTC.
    pub fn every(interval: Duration) -> Result<Self, ScheduleError> {
        if (Self::MIN_INTERVAL..=Self::MAX_INTERVAL).contains(&interval) {
            Ok(Self(Kind::Every(u64::try_from(interval.as_millis()).unwrap_or(u64::MAX))))
        } else {
            Err(ScheduleError::Interval)
        }
    }

    /// A schedule from a five-field cron pattern in its [recorded form](crontab), in the time zone `zone`.
    ///
    /// When clocks go forward, a fixed time in the skipped hour fires at the end of the gap. When
    /// they go back, it fires once.
    pub fn cron(pattern: &str, zone: &str) -> Result<Self, ScheduleError> {
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let pattern = parser.parse(pattern).map_err(|error| {
            ScheduleError::Pattern(error.to_string().trim_end_matches('.').into())
        })?;
        Ok(Self(Kind::Cron { pattern: Box::new(pattern), zone: time_zone(zone)? }))
    }

    /// The first scheduled time after `after`, if any.
    pub fn next_after(&self, after: UnixMillis) -> Option<UnixMillis> {
        match &self.0 {
            Kind::Every(interval) => {
                let count = after.0.checked_div(*interval)?.checked_add(1)?;
                count.checked_mul(*interval).map(UnixMillis)
            }
            Kind::Cron { pattern, zone } => {
                millis(&pattern.find_next_occurrence(&zoned(after, zone)?, false).ok()?)
            }
        }
    }

    /// The last scheduled time at or before `at`, if any.
    pub fn latest(&self, at: UnixMillis) -> Option<UnixMillis> {
        match &self.0 {
            Kind::Every(interval) => {
                at.0.checked_div(*interval)?.checked_mul(*interval).map(UnixMillis)
            }
            Kind::Cron { pattern, zone } => {
                millis(&pattern.find_previous_occurrence(&zoned(at, zone)?, true).ok()?)
            }
        }
    }
}

/// Formats `at` as the clocks in `zone` show it: `Fri 2027-01-01 02:00 Europe/Berlin`. `None` if the zone is unknown.
pub fn local_time(at: UnixMillis, zone: &str) -> Option<String> {
    let local = zoned(at, &time_zone(zone).ok()?)?;
    Some(format!("{} {zone}", local.strftime("%a %Y-%m-%d %H:%M")))
}

fn time_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    TimeZoneDatabase::bundled().get(name).map_err(|_| ScheduleError::Zone)
}

/// Converts `at` to a zoned time, truncated to the second, the resolution of patterns.
fn zoned(at: UnixMillis, zone: &TimeZone) -> Option<ZonedDateTime> {
    let second = i64::try_from(at.0 / 1000).ok()?;
    Some(Timestamp::from_second(second).ok()?.to_zoned_datetime(zone.clone()))
}

fn millis(at: &ZonedDateTime) -> Option<UnixMillis> {
    u64::try_from(at.timestamp().as_millisecond()).ok().map(UnixMillis)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(text: &str) -> UnixMillis {
        let at: Timestamp = text.parse().unwrap();
        UnixMillis(at.as_millisecond().try_into().unwrap())
    }

    #[test]
    fn intervals_are_counted_from_1970_on_every_node() {
        let quarter = Schedule::every(Duration::from_secs(900)).unwrap();
        let now = at("2026-03-29T10:07:31.250Z");
        assert_eq!(quarter.latest(now), Some(at("2026-03-29T10:00:00Z")));
        assert_eq!(quarter.next_after(now), Some(at("2026-03-29T10:15:00Z")));
        let on_time = at("2026-03-29T10:15:00Z");
        assert_eq!(quarter.latest(on_time), Some(on_time));
        assert_eq!(quarter.next_after(on_time), Some(at("2026-03-29T10:30:00Z")));
        for wrong in [Duration::ZERO, Duration::from_millis(999), Duration::from_secs(367 * 86_400)]
        {
            Schedule::every(wrong).unwrap_err();
        }
    }

    #[test]
    fn a_fixed_time_comes_once_a_day_also_when_clocks_are_changed() {
        let night = Schedule::cron("30 2 * * *", "Europe/Berlin").unwrap();
        let mut due = at("2026-03-27T12:00:00Z");
        // 2:30 is skipped on the 29th: the clock jumps from 2 to 3.
        for expected in ["2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"] {
            due = night.next_after(due).unwrap();
            assert_eq!(due, at(expected));
            assert_eq!(night.latest(UnixMillis(due.0 + 999)), Some(due));
        }
        // It occurs twice on the 25th of October.
        due = at("2026-10-24T12:00:00Z");
        for expected in ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"] {
            due = night.next_after(due).unwrap();
            assert_eq!(due, at(expected));
        }
    }

    #[test]
    fn an_invalid_schedule_is_reported_with_an_example() {
        for (pattern, zone, part) in [
            ("soon", "UTC", "0 3 * * 1-5"),
            ("0 0 3 * * 1-5", "UTC", "0 3 * * 1-5"),
            ("61 3 * * *", "UTC", "0 3 * * 1-5"),
            ("0 3 * * *", "Europe/Bielefeld", "Europe/Berlin"),
        ] {
            let error = Schedule::cron(pattern, zone).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    proptest! {
        #[test]
        fn the_latest_and_the_next_occurrence_are_consistent(
            millis in 1_600_000_000_000u64..2_000_000_000_000,
            pattern in prop_oneof![
                Just("*/7 * * * *"), Just("0 3 * * 1-5"), Just("30 1,2,3 * * *"),
            ],
            zone in prop_oneof![Just("UTC"), Just("Europe/Berlin"), Just("Australia/Lord_Howe")],
        ) {
            let schedule = Schedule::cron(pattern, zone).unwrap();
            let now = UnixMillis(millis);
            let (latest, next) = (schedule.latest(now).unwrap(), schedule.next_after(now).unwrap());
            prop_assert!(latest <= now && now < next);
            prop_assert_eq!(schedule.next_after(latest), Some(next));
        }
    }
}
