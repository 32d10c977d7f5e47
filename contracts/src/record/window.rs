//! Maintenance windows: the recurring hours, in a site's local time, in which it may switch to a new version.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RolloutUnit;
use crate::schedule::{Schedule, ScheduleError};
use crate::trust::UnixMillis;

/// A maintenance window, as it is declared for all sites.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The cron pattern of its openings, in its [recorded form](crate::schedule::crontab).
    pub cron: String,
    /// The time for which it stays open, in seconds.
    pub open_seconds: u64,
    /// The time zone of all sites. Without one, each site uses its value [`super::SiteValues::ZONE`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The time for which a site waits for the window at most, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_seconds: Option<u64>,
}

impl Window {
    /// The shortest time for which a window stays open.
    pub const MIN_OPEN: Duration = Duration::from_secs(60);

    /// The longest time for which a window stays open.
    pub const MAX_OPEN: Duration = Duration::from_secs(7 * 24 * 3600);

    /// The maximum value of `latest`.
    pub const MAX_LATEST: Duration = Duration::from_secs(366 * 24 * 3600);

    /// The earliest time from `now` on at which a site may switch to a version that was declared at `declared`; `None` if
    /// there is none. `site_zone` is the site's own time zone.
    pub fn next_switch(
        &self,
        site_zone: Option<&str>,
        declared: UnixMillis,
        now: UnixMillis,
    ) -> Result<Option<UnixMillis>, ScheduleError> {
        let zone = self.zone.as_deref().or(site_zone).unwrap_or(Schedule::DEFAULT_ZONE);
        let schedule = Schedule::cron(&self.cron, zone)?;

        // A clock that is behind the declaration is wrong, and says nothing about the local hour.
        let from = now.max(declared);
        let open_for = Duration::from_secs(self.open_seconds);
        let is_open = schedule.latest(from).is_some_and(|opened| from < opened.plus(open_for));
        let opening = if is_open { Some(from) } else { schedule.next_after(from) };

        let latest = self.latest_seconds.map(|seconds| declared.plus(Duration::from_secs(seconds)));
        Ok(opening.into_iter().chain(latest.map(|latest| latest.max(from))).min())
    }
}

/// A node's wait for the window of an app, as it reports it in its verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowWait {
    /// The time since which only the window has held the node back.
    pub since: UnixMillis,
    /// The time zone of its site, if it has one; empty if the app requires one, and the site has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Whether the node has yet to fetch the file of a provider that it may serve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_provider_file: bool,
}

/// The units that an operator has told not to wait for their window, each with the time of that command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowOverrides {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    all: Option<UnixMillis>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    units: BTreeMap<RolloutUnit, UnixMillis>,
    /// The units for which `all` has ended.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    except: BTreeSet<RolloutUnit>,
}

impl WindowOverrides {
    /// An override for all units, by a command at the time `at`.
    pub fn everywhere(at: UnixMillis) -> Self {
        Self { all: Some(at), ..Self::default() }
    }

    /// Adds an override for `unit`, by a command at the time `at`.
    pub fn add(&mut self, unit: RolloutUnit, at: UnixMillis) {
        self.units.insert(unit, at);
    }

    /// Ends the override for `unit`. Those of the other units stay.
    pub fn end(&mut self, unit: &RolloutUnit) {
        self.units.remove(unit);
        if self.all.is_some() {
            self.except.insert(unit.clone());
        }
    }

    /// The time of the last override for `unit`, if there is one.
    pub fn at(&self, unit: &RolloutUnit) -> Option<UnixMillis> {
        let all = self.all.filter(|_| !self.except.contains(unit));
        self.units.get(unit).copied().max(all)
    }

    /// Whether `unit` has an override for a change at the time `changed`. An earlier command was not about that change.
    pub fn covers(&self, unit: &RolloutUnit, changed: UnixMillis) -> bool {
        self.at(unit).is_some_and(|at| at >= changed)
    }

    /// Whether every unit waits for its window.
    pub fn is_empty(&self) -> bool {
        self.all.is_none() && self.units.is_empty()
    }
}

/// Lists the units.
impl fmt::Display for WindowOverrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.all.is_some() {
            let waiting = self.except.iter().filter(|unit| !self.units.contains_key(*unit));
            let waiting: Vec<String> = waiting.map(ToString::to_string).collect();
            let except = if waiting.is_empty() { "" } else { " except " };
            return write!(f, "all{except}{}", waiting.join(", "));
        }
        let units: Vec<String> = self.units.keys().map(ToString::to_string).collect();
        f.write_str(&units.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> UnixMillis {
        UnixMillis(text.parse::<jiff::Timestamp>().unwrap().as_millisecond().try_into().unwrap())
    }

    #[test]
    fn ending_the_override_of_one_unit_keeps_those_of_the_others() {
        let [north, south] = ["north", "south"].map(RolloutUnit::of_site);
        let mut named = WindowOverrides::default();
        named.add(north.clone(), UnixMillis(5));
        named.add(south.clone(), UnixMillis(5));

        let cases =
            [(named, "south"), (WindowOverrides::everywhere(UnixMillis(5)), "all except north")];
        for (mut overrides, text) in cases {
            overrides.end(&north);
            assert_eq!((overrides.at(&north), overrides.at(&south)), (None, Some(UnixMillis(5))));
            assert_eq!(overrides.to_string(), text);

            overrides.add(north.clone(), UnixMillis(7));
            assert_eq!(overrides.at(&north), Some(UnixMillis(7)));
        }
    }

    fn nightly() -> Window {
        Window {
            cron: "0 2 * * *".into(),
            open_seconds: 3 * 3600,
            zone: None,
            latest_seconds: None,
        }
    }

    fn next(window: &Window, zone: &str, declared: &str, now: &str) -> UnixMillis {
        window.next_switch(Some(zone), at(declared), at(now)).unwrap().unwrap()
    }

    #[test]
    fn a_window_opens_and_closes_in_local_time() {
        let declared = "2027-01-10T12:00Z";
        for (zone, now, expected) in [
            ("Europe/Berlin", declared, "2027-01-11T01:00Z"),
            ("Asia/Tokyo", declared, "2027-01-10T17:00Z"),
            ("Europe/Berlin", "2027-01-11T03:59Z", "2027-01-11T03:59Z"),
            ("Europe/Berlin", "2027-01-11T04:00Z", "2027-01-12T01:00Z"),
        ] {
            assert_eq!(next(&nightly(), zone, declared, now), at(expected), "{zone} {now}");
        }
    }

    #[test]
    fn a_window_opens_in_the_night_that_skips_its_hour() {
        let noon = "2027-03-27T12:00Z";
        assert_eq!(next(&nightly(), "Europe/Berlin", noon, noon), at("2027-03-28T01:00Z"));
    }

    #[test]
    fn a_clock_in_1970_opens_no_window() {
        let next = next(&nightly(), "UTC", "2027-01-10T12:00Z", "1970-01-01T02:30Z");
        assert_eq!(next, at("2027-01-11T02:00Z"));
    }

    #[test]
    fn a_site_that_misses_its_windows_switches_at_the_latest_time() {
        let window = Window { latest_seconds: Some(7 * 24 * 3600), ..nightly() };
        let declared = "2027-01-10T12:00Z";
        assert_eq!(next(&window, "UTC", declared, "2027-01-17T09:00Z"), at("2027-01-17T12:00Z"));
        assert_eq!(next(&window, "UTC", declared, "2027-01-18T09:00Z"), at("2027-01-18T09:00Z"));
    }
}
