//! The sampling rate of traces.

use std::fmt;
use std::str::FromStr;

/// A share of all requests: `1%`, or `0.01` as OpenTelemetry's settings have it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SampledShare(f64);

impl SampledShare {
    pub(crate) const ALL: Self = Self(1.0);
    pub(crate) const NONE: Self = Self(0.0);

    /// Whether a request is sampled, given its random number between 0 and 1.
    pub(super) fn covers(self, drawn: f64) -> bool {
        drawn < self.0
    }
}

impl Default for SampledShare {
    /// Enough to see where time goes, at negligible cost.
    fn default() -> Self {
        Self(0.01)
    }
}

impl FromStr for SampledShare {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, whole) = match text.strip_suffix('%') {
            Some(percent) => (percent.trim_end(), 100.0),
            None => (text, 1.0),
        };
        let share = number.parse::<f64>().ok().map(|number| number / whole);
        share
            .filter(|share| (0.0..=1.0).contains(share))
            .map(Self)
            .ok_or_else(|| "expected a share of all requests, such as 1% or 0.01".into())
    }
}

impl fmt::Display for SampledShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Round to four decimals, since not every share is exact in binary.
        write!(f, "{}%", (self.0 * 1e6).round() / 1e4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_a_percentage_or_a_fraction() {
        for (text, share) in
            [("1%", 0.01), ("0.5 %", 0.005), ("100%", 1.0), ("0.25", 0.25), ("0", 0.0)]
        {
            assert_eq!(text.parse(), Ok(SampledShare(share)), "{text}");
        }
        for bad in ["", "%", "101%", "1.5", "-1%", "nan", "all"] {
            assert!(bad.parse::<SampledShare>().is_err(), "{bad}");
        }
        let [all, none] = ["100%", "0%"].map(|text| text.parse::<SampledShare>().unwrap());
        assert!(all.covers(0.999) && !none.covers(0.0));
        assert_eq!((all.to_string(), SampledShare(0.07).to_string()), ("100%".into(), "7%".into()));
    }
}
