//! Dates and times in the text of `wattle:sql`. The year 0 is 1 BC. The database validates parameters.

use jiff::civil;
use jiff::tz::Offset;

use super::connection::BadParameter;

/// Year, month and day.
pub(super) type Date = (i32, u8, u8);
/// Hour, minute, second and nanosecond.
pub(super) type Time = (u8, u8, u8, u32);

/// Writes a date, with `rest` between it and its era.
pub(super) fn write_date<N: Into<u32>>((year, month, day): (i32, N, N), rest: &str) -> String {
    let (year, era) = if year < 1 { (1 - i64::from(year), " BC") } else { (year.into(), "") };
    format!("{year:04}-{:02}-{:02}{rest}{era}", month.into(), day.into())
}

/// Truncates to microseconds: PostgreSQL would round.
pub(super) fn write_time<N: Into<u32>>(
    (hour, minute, second, nanos): (N, N, N, u32),
) -> Result<String, BadParameter> {
    if nanos >= 1_000_000_000 {
        return Err(BadParameter::Fraction);
    }
    Ok(format!("{:02}:{:02}:{:02}.{:06}", hour.into(), minute.into(), second.into(), nanos / 1000))
}

pub(super) fn write_unix_time(seconds: i64) -> Result<String, BadParameter> {
    let moment = jiff::Timestamp::from_second(seconds).map_err(|_| BadParameter::Timestamp)?;
    let moment = Offset::UTC.to_datetime(moment);
    Ok(write_date(parts(moment.date()), &format!("T{}Z", moment.time())))
}

pub(super) fn read_date(text: &str) -> Option<Date> {
    let (text, is_bc) = without_era(text);
    date_in_era(text, is_bc)
}

pub(super) fn read_time(text: &str) -> Option<Time> {
    // PostgreSQL's end of the day.
    if text == "24:00:00" {
        return Some((24, 0, 0, 0));
    }
    let time = civil::Time::strptime("%H:%M:%S%.f", text).ok()?;
    let [hour, minute, second] = [time.hour(), time.minute(), time.second()].map(i8::unsigned_abs);
    Some((hour, minute, second, time.subsec_nanosecond().unsigned_abs()))
}

/// Reads a timestamp that is in UTC or has no zone.
pub(super) fn read_datetime(text: &str) -> Option<(Date, Time)> {
    let (text, is_bc) = without_era(text);
    let (date, time) = text.strip_suffix('Z').unwrap_or(text).split_once(['T', ' '])?;
    Some((date_in_era(date, is_bc)?, read_time(time)?))
}

fn without_era(text: &str) -> (&str, bool) {
    text.strip_suffix(" BC").map_or((text, false), |text| (text, true))
}

fn date_in_era(text: &str, is_bc: bool) -> Option<Date> {
    let mut fields = jiff::fmt::strtime::parse("%Y-%m-%d", text).ok()?;
    if is_bc {
        fields.set_year(Some(1 - fields.year()?)).ok()?;
    }
    fields.to_date().ok().map(parts)
}

fn parts(date: civil::Date) -> Date {
    (date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
}
