//! Durations, sizes and shares in a scenario.

use std::time::Duration;

use toml::Spanned;
use wattle_contracts::manifest::Text;
use wattle_contracts::quantity;

use super::ScenarioError;

type Written = Spanned<String>;

/// Upper bounds that keep the simulator's arithmetic in microseconds and bytes from overflowing.
const MAX_TIME: Duration = Duration::from_secs(366 * 24 * 3600);
const MAX_SIZE_BYTES: u64 = 20_000_000_000_000;

/// Parses a duration such as `"500ms"` or `"2h"`.
pub(super) fn time(at: Text<'_>, text: &Written) -> Result<Duration, ScenarioError> {
    let time = quantity::duration(text.get_ref());
    let time = time.map_err(|why| at.error(text.span(), why.to_string()))?;
    if time > MAX_TIME {
        return Err(at.error(text.span(), "expected a time of at most 366d"));
    }
    // Virtual time has a resolution of one microsecond.
    Ok(Duration::new(time.as_secs(), time.subsec_micros() * 1000))
}

/// Parses an optional duration, with a default.
pub(super) fn time_or(
    at: Text<'_>,
    text: &Option<Written>,
    usual: Duration,
) -> Result<Duration, ScenarioError> {
    text.as_ref().map_or(Ok(usual), |text| time(at, text))
}

/// Parses a signed offset such as `"-1h"`, in milliseconds.
pub(super) fn offset(at: Text<'_>, text: &Written) -> Result<i64, ScenarioError> {
    let (sign, amount) = match text.get_ref().strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.get_ref().as_str()),
    };
    let time = quantity::duration(amount).ok().filter(|time| *time <= MAX_TIME);
    let millis = time.and_then(|time| i64::try_from(time.as_millis()).ok());
    millis.map(|millis| sign * millis).ok_or_else(|| {
        at.error(
            text.span(),
            "expected a time such as \"90s\" or, for a clock that is behind, \"-1h\"",
        )
    })
}

/// Parses a size such as `"200B"` or `"64KiB"`.
pub(super) fn size(at: Text<'_>, text: &Written) -> Result<u64, ScenarioError> {
    bytes(text.get_ref())
        .ok_or_else(|| at.error(text.span(), "expected a size such as \"200B\" or \"64KiB\""))
}

/// Parses a rate such as `"1MB/s"`.
pub(super) fn rate(at: Text<'_>, text: &Written) -> Result<u64, ScenarioError> {
    let amount = text.get_ref().strip_suffix("/s");
    amount
        .and_then(bytes)
        .filter(|rate| *rate > 0)
        .ok_or_else(|| at.error(text.span(), "expected a rate such as \"30kB/s\" or \"1MB/s\""))
}

/// Parses a percentage such as `"0.5%"`, in millionths.
pub(super) fn share(at: Text<'_>, text: &Written) -> Result<u32, ScenarioError> {
    quantity::share(text.get_ref()).map_err(|why| at.error(text.span(), why.to_string()))
}

/// Parses a clock drift such as `"200ppm"` or `"-50ppm"`.
pub(super) fn drift(at: Text<'_>, text: &Written) -> Result<i64, ScenarioError> {
    let amount = text.get_ref().strip_suffix("ppm").and_then(|text| text.trim().parse().ok());
    amount.filter(|ppm: &i64| ppm.unsigned_abs() <= 100_000).ok_or_else(|| {
        at.error(text.span(), "expected a drift from \"-100000ppm\" to \"100000ppm\"")
    })
}

fn bytes(text: &str) -> Option<u64> {
    quantity::size(text).ok().filter(|bytes| *bytes <= MAX_SIZE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Text<'static> = Text { file: "s.toml", text: "" };

    fn written(text: &str) -> Written {
        Spanned::new(0..0, text.into())
    }

    #[test]
    fn quantities_are_read_without_loss() {
        let read = |text| time(AT, &written(text)).ok();
        assert_eq!(read("1.5h"), Some(Duration::from_secs(5400)));
        assert_eq!(read("0s"), Some(Duration::ZERO));
        assert_eq!(read("250us"), Some(Duration::from_micros(250)));
        assert!(
            ["", "5", "s", "-1s", "1 fortnight", "1..5s", "1.s"].iter().all(|t| read(t).is_none())
        );
        assert_eq!(share(AT, &written("0.05%")).ok(), Some(500));
        assert_eq!(share(AT, &written("100%")).ok(), Some(1_000_000));
        assert!(["101%", "5", "1e1%", "-1%"].iter().all(|t| share(AT, &written(t)).is_err()));
        assert_eq!(rate(AT, &written("1.5MB/s")).ok(), Some(1_500_000));
        assert_eq!(offset(AT, &written("-1h")).ok(), Some(-3_600_000));
        assert_eq!(drift(AT, &written("-50ppm")).ok(), Some(-50));
        // `i64::MIN` has no positive counterpart.
        for wrong in ["-100001ppm", "100001ppm", "-9223372036854775808ppm"] {
            assert!(drift(AT, &written(wrong)).is_err(), "{wrong}");
        }
    }
}
