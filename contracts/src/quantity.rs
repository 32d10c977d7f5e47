//! Durations, sizes and percentages in flags, manifests, settings and scenarios.
//!
//! All arithmetic is on integers, so a value is the same on every machine. Callers check the range.

use std::time::Duration;

/// A text that is not a quantity of the expected kind. The message never repeats the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// Not a duration.
    #[error("expected a time such as \"500ms\", \"30s\", \"15min\", \"1.5h\" or \"7d\"")]
    Duration,
    /// Not a size.
    #[error("expected a size such as \"500B\", \"64KiB\", \"64MiB\" or \"1.5GB\"")]
    Size,
    /// Not a percentage.
    #[error("expected a percentage from \"0%\" to \"100%\"")]
    Share,
}

/// 100%, in the parts per million that [`share`] returns.
pub const WHOLE_SHARE: u32 = 1_000_000;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Units of time in nanoseconds, each with its spellings. `M` is missing on purpose: it could be minutes or months.
const TIME_UNITS: [(&[&str], u128); 10] = [
    (&["ns", "nsec", "nanos"], 1),
    (&["us", "µs", "usec"], 1_000),
    (&["ms", "msec", "millis"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], NANOS_PER_SECOND),
    (&["min", "m", "mins", "minute", "minutes"], 60 * NANOS_PER_SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600 * NANOS_PER_SECOND),
    (&["d", "day", "days"], 86_400 * NANOS_PER_SECOND),
    (&["w", "wk", "wks", "week", "weeks"], 604_800 * NANOS_PER_SECOND),
    // 30.44 and 365.25 days, as in systemd.
    (&["month", "months"], 2_630_016 * NANOS_PER_SECOND),
    (&["y", "yr", "yrs", "year", "years"], 31_557_600 * NANOS_PER_SECOND),
];

/// Parses a duration: `5m`, `5 min`, `1.5h`, `1h30m`, or `0`.
pub fn duration(text: &str) -> Result<Duration, QuantityError> {
    duration_in(text, Duration::ZERO)
}

/// Like [`duration`], but a bare number counts in `unit`. If `unit` is zero, only `0` may be bare.
pub fn duration_in(text: &str, unit: Duration) -> Result<Duration, QuantityError> {
    let nanos = bare(text, unit.as_nanos()).or_else(|| sum_of_times(text));
    let from_nanos = |nanos: u128| {
        let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
        Some(Duration::new(seconds, u32::try_from(nanos % NANOS_PER_SECOND).ok()?))
    };
    nanos.and_then(from_nanos).ok_or(QuantityError::Duration)
}

/// Parses a size in bytes. `64MB` and `64M` are powers of 1000, `64MiB` and `64Mi` powers of 1024.
pub fn size(text: &str) -> Result<u64, QuantityError> {
    size_in(text, 0)
}

/// Like [`size`], but a bare number counts in `unit` bytes. If `unit` is zero, only `0` may be bare.
pub fn size_in(text: &str, unit: u64) -> Result<u64, QuantityError> {
    let with_unit = || {
        let (number, unit) = Decimal::split(text)?;
        number.times(size_unit(unit)?)
    };
    let bytes = bare(text, unit.into()).or_else(with_unit);
    bytes.and_then(|bytes| u64::try_from(bytes).ok()).ok_or(QuantityError::Size)
}

/// Parses a percentage from `0%` to `100%`, in parts per million.
pub fn share(text: &str) -> Result<u32, QuantityError> {
    let (number, _) =
        Decimal::split(text).filter(|(_, unit)| *unit == "%").ok_or(QuantityError::Share)?;
    let ppm = number.times((WHOLE_SHARE / 100).into()).and_then(|ppm| u32::try_from(ppm).ok());
    ppm.filter(|ppm| *ppm <= WHOLE_SHARE).ok_or(QuantityError::Share)
}

/// Formats whole milliseconds in the largest unit that is exact, up to days: `90min`.
pub fn format_millis(millis: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000)];
    in_largest_unit(millis, &units, "ms")
}

/// Formats a size in the largest binary unit that is exact: `64MiB`.
pub fn format_size(bytes: u64) -> String {
    in_largest_unit(bytes, &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)], "B")
}

fn in_largest_unit(amount: u64, units: &[(&str, u64)], smallest: &str) -> String {
    let exact = units.iter().find(|(_, factor)| amount > 0 && amount.is_multiple_of(*factor));
    let (unit, factor) = exact.copied().unwrap_or((smallest, 1));
    format!("{}{unit}", amount / factor)
}

/// A number without a unit, times `unit`.
fn bare(text: &str, unit: u128) -> Option<u128> {
    let (number, rest) = Decimal::split(text)?;
    (rest.is_empty() && (unit > 0 || number.digits == 0)).then(|| number.times(unit))?
}

fn sum_of_times(mut text: &str) -> Option<u128> {
    let mut nanos = 0_u128;
    loop {
        let (number, rest) = Decimal::split(text)?;
        let end = rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len());
        let (unit, rest) = rest.split_at_checked(end)?;
        let (_, factor) = TIME_UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        nanos = nanos.checked_add(number.times(*factor)?)?;
        if rest.is_empty() {
            return Some(nanos);
        }
        text = rest;
    }
}

fn size_unit(unit: &str) -> Option<u128> {
    // `Mb` is the usual spelling of megabits.
    if matches!(unit, "Kb" | "Mb" | "Gb" | "Tb") {
        return None;
    }
    let unit = unit.to_ascii_lowercase();
    if matches!(unit.as_str(), "b" | "byte" | "bytes") {
        return Some(1);
    }
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    let (prefix, base) = prefix.strip_suffix('i').map_or((prefix, 1000_u128), |rest| (rest, 1024));
    let (_, power) = ["k", "m", "g", "t"].into_iter().zip(1..).find(|(name, _)| *name == prefix)?;
    Some(base.pow(power))
}

/// The number `digits / scale`.
#[derive(Clone, Copy)]
struct Decimal {
    digits: u128,
    scale: u128,
}

impl Decimal {
    /// Splits `text` into its leading number and the trimmed rest.
    fn split(text: &str) -> Option<(Self, &str)> {
        let text = text.trim();
        let text = text.strip_prefix('+').unwrap_or(text);
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, rest) = text.split_at_checked(end)?;
        if number.starts_with('.') || number.ends_with('.') {
            return None;
        }
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = format!("{whole}{fraction}").parse().ok()?;
        let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        Some((Self { digits, scale }, rest.trim_start()))
    }

    /// The product with `factor`, rounded down.
    fn times(self, factor: u128) -> Option<u128> {
        Some(self.digits.checked_mul(factor)? / self.scale)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_are_read_in_every_usual_spelling() {
        for (texts, millis) in [
            (&["5m", "5min", "5 min", " 5 minutes ", "5\u{a0}min", "300s", "+5m"][..], 300_000),
            (&["1.5h", "1h30m", "1h 30min", "90m", "1 hour 30 minutes"], 5_400_000),
            (&["500ms", "0.5s", "500000us"], 500),
            (&["1w", "7d", "7 days", "168h"], 604_800_000),
            (&["0", "0s", "0.0"], 0),
        ] {
            for text in texts {
                assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
            }
        }
    }

    #[test]
    fn an_ambiguous_or_incomplete_duration_is_refused() {
        for text in [
            "", "5", "s", "-1s", "1,5h", "1 2s", "1h30", "30M", "1..5s", "1.s", ".5s", "1.2.3s",
            "1e3s", "é",
        ] {
            assert_eq!(duration(text), Err(QuantityError::Duration), "{text}");
        }
        assert!(duration(&format!("{}d", u64::MAX)).is_err());
    }

    #[test]
    fn sizes_are_decimal_unless_the_unit_has_an_i() {
        for (texts, bytes) in [
            (&["64MB", "64M", "64 mb", "64000kB", "64000KB", "0.064GB"][..], 64_000_000),
            (&["64MiB", "64Mi", "64 mib", "65536KiB", "0.0625GiB"], 64 << 20),
            (&["500B", "500 bytes", "0.5k"], 500),
            (&["2TiB"], 2 << 40),
        ] {
            for text in texts {
                assert_eq!(size(text), Ok(bytes), "{text}");
            }
        }
        for text in ["", "64", "MB", "10Mb", "1,5GB", "1iB", "-1B", "1MB 2kB", "99999999TB"] {
            assert_eq!(size(text), Err(QuantityError::Size), "{text}");
        }
    }

    #[test]
    fn a_bare_number_counts_in_the_given_unit() {
        let hour = Duration::from_secs(3600);
        assert_eq!(duration_in("2", hour), Ok(2 * hour));
        assert_eq!(duration_in("0.5", hour), duration_in("30min", hour));
        assert_eq!(size_in("64", 1 << 20), size_in("64MiB", 1 << 20));
    }

    #[test]
    fn a_share_is_a_percentage_up_to_one_hundred() {
        assert_eq!(["70%", "0.05 %", "100%"].map(share), [Ok(700_000), Ok(500), Ok(WHOLE_SHARE)]);
        for text in ["101%", "5", "%", "1e1%", "-1%"] {
            assert_eq!(share(text), Err(QuantityError::Share), "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatted_values_are_read_back(amount in any::<u32>(), shift in 0_u32..32) {
            let (millis, bytes) = (u64::from(amount) * 10_u64.pow(shift / 4), u64::from(amount) << shift);
            prop_assert_eq!(duration(&format_millis(millis)), Ok(Duration::from_millis(millis)));
            prop_assert_eq!(size(&format_size(bytes)), Ok(bytes));
        }
    }
}
