//! The times of `--at` and `--until`.

use std::str::FromStr;
use std::{env, fmt, fs};

use clap::Args;
use jiff::Timestamp;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, TimeZone};
use wattle_contracts::quantity;
use wattle_node_local::timestamp;

/// A time, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment(pub(crate) u64);

/// The flag of the commands that can read an earlier state.
#[derive(Args, Clone, Copy, Default)]
pub(crate) struct MomentArg {
    /// Read the store as it was at this time, from its `history`: '2026-12-28 14:00' in this machine's time zone,
    /// 2026-12-28T13:00Z, or '10min ago'.
    #[arg(long = "at", value_name = "TIME")]
    pub(crate) moment: Option<Moment>,
}

/// The reason why a text names no single time that fits.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MomentError {
    #[error(
        "expected a date with a time, such as '2026-12-28 14:00' or 2026-12-28T13:00Z, or an age, such as '10min ago'"
    )]
    Malformed,
    #[error(
        "that local time is ambiguous, since the clocks went back: add {0} for its first occurrence, or {1} for its second"
    )]
    Ambiguous(String, String),
    #[error("that local time did not exist, since the clocks went forward")]
    Skipped,
    #[error("the time zone is unknown: add an offset instead, such as +01:00 or Z")]
    UnknownZone,
    #[error("that is in the future: it is {0} now")]
    Future(Moment),
    #[error(
        "expected a date, such as 2027-02-01 or '2027-02-01 08:00', or a time from now, such as 3d"
    )]
    NoDeadline,
    #[error("that is not in the future: it is {0} now")]
    Past(Moment),
}

impl Moment {
    /// Parses a date, with or without a time, or a duration from now.
    pub(crate) fn in_future(text: &str) -> Result<Self, MomentError> {
        let text = text.trim();
        let now = timestamp::now();
        let date = if text.contains(':') { text.into() } else { format!("{text} 00:00") };
        let millis = match (quantity::duration(text), Self::of_date(&date, local_zone)) {
            (Ok(duration), _) => now.plus(duration).0,
            (_, Err(MomentError::Malformed)) => return Err(MomentError::NoDeadline),
            (_, moment) => moment?.0,
        };
        if millis > now.0 { Ok(Self(millis)) } else { Err(MomentError::Past(Self(now.0))) }
    }

    fn parse(
        text: &str,
        now: u64,
        local: impl FnOnce() -> Option<TimeZone>,
    ) -> Result<Self, MomentError> {
        let text = text.trim();
        if let Ok(age) = quantity::duration(text.strip_suffix("ago").unwrap_or(text).trim()) {
            return Ok(Self(
                now.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            ));
        }

        let moment = Self::of_date(text, local)?;
        if moment.0 > now { Err(MomentError::Future(Self(now))) } else { Ok(moment) }
    }

    fn of_date(text: &str, local: impl FnOnce() -> Option<TimeZone>) -> Result<Self, MomentError> {
        // Other commands print times with this suffix.
        let text = text.replace(" UTC", "Z");
        let pieces = Pieces::parse(&text).map_err(|_| MomentError::Malformed)?;
        let civil = pieces.date().to_datetime(pieces.time().ok_or(MomentError::Malformed)?);
        let zone = match pieces.to_numeric_offset() {
            Some(offset) => Some(TimeZone::fixed(offset)),
            None => pieces.to_time_zone().map_err(|_| MomentError::UnknownZone)?.or_else(local),
        };
        let offset =
            match zone.ok_or(MomentError::UnknownZone)?.to_ambiguous_timestamp(civil).offset() {
                AmbiguousOffset::Unambiguous { offset } => offset,
                AmbiguousOffset::Gap { .. } => return Err(MomentError::Skipped),
                AmbiguousOffset::Fold { before, after } => {
                    return Err(MomentError::Ambiguous(before.to_string(), after.to_string()));
                }
            };

        let millis =
            offset.to_timestamp(civil).map_err(|_| MomentError::Malformed)?.as_millisecond();
        Ok(Self(u64::try_from(millis).unwrap_or(0)))
    }
}

impl FromStr for Moment {
    type Err = MomentError;

    fn from_str(text: &str) -> Result<Self, MomentError> {
        Self::parse(text, timestamp::now().0, local_zone)
    }
}

/// RFC 3339 in UTC, which reads back as the same moment.
impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time =
            i64::try_from(self.0).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
        write!(f, "{}", time.unwrap_or(Timestamp::MAX))
    }
}

/// The zone that `TZ` names, or else that of the system.
fn local_zone() -> Option<TimeZone> {
    let from_file = |path: &str| fs::read(path).map(|bytes| TimeZone::tzif(path, &bytes).ok());
    let Ok(name) = env::var("TZ") else {
        return from_file("/etc/localtime").unwrap_or(Some(TimeZone::UTC));
    };
    match name.trim_start_matches(':') {
        "" => Some(TimeZone::UTC),
        path if path.starts_with('/') => from_file(path).ok()?,
        name => TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-01T00:00:00Z.
    const NOW: u64 = 1_798_761_600_000;

    fn in_berlin(text: &str) -> Result<String, MomentError> {
        Moment::parse(text, NOW, || TimeZone::get("Europe/Berlin").ok()).map(|it| it.to_string())
    }

    #[test]
    fn a_time_is_local_unless_it_names_its_offset_or_zone() {
        for (text, utc) in [
            ("2026-12-28 14:00", "2026-12-28T13:00:00Z"),
            ("2026-12-28 14:00 UTC", "2026-12-28T14:00:00Z"),
            ("2026-12-28T14:00:01.25Z", "2026-12-28T14:00:01.25Z"),
            ("2026-12-28 14:00[Asia/Tokyo]", "2026-12-28T05:00:00Z"),
            ("2026-10-25 02:30+02", "2026-10-25T00:30:00Z"),
            ("2h", "2026-12-31T22:00:00Z"),
            ("10min ago", "2026-12-31T23:50:00Z"),
        ] {
            assert_eq!(in_berlin(text).unwrap(), utc, "{text}");
        }
    }

    #[test]
    fn a_text_that_names_no_single_past_time_is_refused_with_the_cause() {
        for (text, why) in [
            ("2026-10-25 02:30", MomentError::Ambiguous("+02".into(), "+01".into())),
            ("2026-03-29 02:30", MomentError::Skipped),
            ("14:00", MomentError::Malformed),
            ("1400", MomentError::Malformed),
            ("2026-12-28", MomentError::Malformed),
            ("28.12.2026 14:00", MomentError::Malformed),
            ("2026-12-28 14:00[Mars/Base]", MomentError::UnknownZone),
            ("2027-01-01 01:01", MomentError::Future(Moment(NOW))),
        ] {
            assert_eq!(in_berlin(text), Err(why), "{text}");
        }
    }
}
