//! Timers, which call an app's components on a schedule.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::LocalName;
use crate::quantity::format_millis;
use crate::schedule::{Schedule, ScheduleError, crontab};

/// A timer of an app. Not part of the 0.1 record format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerSpec {
    /// The name, which is passed to the component.
    pub name: LocalName,
    /// The component that handles it.
    pub component: LocalName,
    /// The interval at which it is due, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_millis: Option<u64>,
    /// The cron pattern in its [recorded form](crate::schedule::crontab), if the timer has no interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the pattern, if it is not UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The behaviour during a network partition.
    #[serde(default)]
    pub during_partition: DuringPartition,
    /// The policy for runs that were missed because no node could make them.
    #[serde(default)]
    pub catch_up: CatchUp,
}

/// The policy for which side of a network partition runs a timer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum DuringPartition {
    /// Each side that has the component: it runs at least once.
    #[default]
    EachSide,
    /// Only the side with a majority of the members, if there is one: it runs at most once.
    Majority,
    /// A value from a later version.
    Unknown(String),
}

/// The policy for runs that were missed because no node could make them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum CatchUp {
    /// Run the most recent missed time.
    #[default]
    Last,
    /// Skip missed times.
    None,
    /// A value from a later version.
    Unknown(String),
}

impl TimerSpec {
    /// The maximum number of timers in one app.
    pub const MAX_PER_APP: usize = 32;

    /// Describes the schedule for an operator.
    pub fn when(&self) -> String {
        match (self.every_millis, &self.cron) {
            (Some(millis), None) => format!("every {}", format_millis(millis)),
            (None, Some(pattern)) => {
                format!("{pattern} {}", self.zone.as_deref().unwrap_or(Schedule::DEFAULT_ZONE))
            }
            _ => "?".into(),
        }
    }

    /// A note for the operator if this timer replaces one of version 0.2 that has the same pattern, but other days.
    pub fn change_from(&self, earlier: &Self) -> Option<String> {
        let (old, new) = (earlier.cron.as_deref()?, self.cron.as_deref()?);
        let is_same_pattern = crontab::to_recorded(old) == new;
        (self.name == earlier.name && old != new && is_same_pattern).then(|| {
            format!(
                "the schedule of timer `{}` changes: \"{old}\" now needs both day and weekday to match, as in crontab; \
                 to keep running when either matches, write cron = \"{}\"",
                self.name,
                crontab::from_recorded(old)
            )
        })
    }

    /// Parses the schedule. Fails if this version does not understand it.
    pub fn schedule(&self) -> Result<Schedule, ScheduleError> {
        for (key, unknown) in [
            ("during_partition", matches!(self.during_partition, DuringPartition::Unknown(_))),
            ("catch_up", matches!(self.catch_up, CatchUp::Unknown(_))),
        ] {
            if unknown {
                return Err(ScheduleError::UnknownValue(key));
            }
        }
        match (self.every_millis, &self.cron) {
            (Some(millis), None) => Schedule::every(std::time::Duration::from_millis(millis)),
            (None, Some(pattern)) => {
                Schedule::cron(pattern, self.zone.as_deref().unwrap_or(Schedule::DEFAULT_ZONE))
            }
            _ => Err(ScheduleError::UnknownKind),
        }
    }
}

impl From<String> for DuringPartition {
    fn from(text: String) -> Self {
        match text.as_str() {
            "each-side" => Self::EachSide,
            "majority" => Self::Majority,
            _ => Self::Unknown(text),
        }
    }
}

impl From<DuringPartition> for String {
    fn from(said: DuringPartition) -> Self {
        said.to_string()
    }
}

impl fmt::Display for DuringPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EachSide => "each-side",
            Self::Majority => "majority",
            Self::Unknown(text) => text,
        })
    }
}

impl From<String> for CatchUp {
    fn from(text: String) -> Self {
        match text.as_str() {
            "last" => Self::Last,
            "none" => Self::None,
            _ => Self::Unknown(text),
        }
    }
}

impl From<CatchUp> for String {
    fn from(said: CatchUp) -> Self {
        said.to_string()
    }
}

impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Last => "last",
            Self::None => "none",
            Self::Unknown(text) => text,
        })
    }
}
