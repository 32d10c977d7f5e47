//! The current time, and timestamps as operators read them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use wattle_contracts::quantity::{self, QuantityError};
use wattle_contracts::trust::UnixMillis;

/// The first second of the year 10000, in milliseconds since the Unix epoch: RFC 3339 ends before it.
const END: u64 = 253_402_300_800_000;

/// Reads this machine's clock.
pub fn now() -> UnixMillis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Formats milliseconds since the Unix epoch as RFC 3339, in UTC.
pub fn rfc3339(millis: u64) -> String {
    match millis {
        0..END => humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(millis))
            .to_string(),
        // An absurd clock value is still shown.
        _ => format!("{millis} ms after 1970"),
    }
}

/// Parses an age. Earlier versions also took humantime's own spellings here, such as `3M` for months.
pub fn parse_age(text: &str) -> Result<Duration, QuantityError> {
    quantity::duration(text).or_else(|error| humantime::parse_duration(text).map_err(|_| error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_means_what_it_meant_in_earlier_versions() {
        for text in ["90s", "2h 37min", "1day", "1.5h", "2weeks", "3M", "1month", "1y", "5us", "0"]
        {
            assert_eq!(
                parse_age(text).unwrap(),
                humantime::parse_duration(text).unwrap(),
                "{text}"
            );
        }
    }

    #[test]
    fn a_timestamp_is_shown_as_a_date_or_as_a_number_if_out_of_range() {
        assert_eq!(rfc3339(951_782_400_999), "2000-02-29T00:00:00Z");
        assert_eq!(rfc3339(END - 1), "9999-12-31T23:59:59Z");
        assert_eq!(rfc3339(END), "253402300800000 ms after 1970");
        assert_eq!(rfc3339(u64::MAX), "18446744073709551615 ms after 1970");
    }
}
