//! Durations, sizes and percentages in a manifest. None of them may be zero.

use std::time::Duration;

use super::position::{ManifestError, Text};
use super::spanned::Spanned;
use crate::quantity::{self, QuantityError, WHOLE_SHARE, format_millis};

/// A quantity that a manifest can't hold.
#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error(transparent)]
    Malformed(#[from] QuantityError),
    #[error("expected a time of at least 1ms, in whole milliseconds")]
    TooFine,
    #[error("expected a time of at most {}", format_millis(*.0))]
    TooLong(u64),
    #[error("expected a size of at least 1B")]
    Empty,
}

/// A duration of at most `max`, in milliseconds.
pub(super) fn parse_millis(text: &str, max: Duration) -> Result<u64, Invalid> {
    let time = quantity::duration(text)?;
    if time.is_zero() || !time.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(Invalid::TooFine);
    }
    let max = u64::try_from(max.as_millis()).unwrap_or(u64::MAX);
    let millis = u64::try_from(time.as_millis()).ok();
    millis.filter(|millis| *millis <= max).ok_or(Invalid::TooLong(max))
}

/// A size in bytes.
pub(super) fn parse_size(text: &str) -> Result<u64, Invalid> {
    Some(quantity::size(text)?).filter(|bytes| *bytes > 0).ok_or(Invalid::Empty)
}

/// A whole percentage from 1 to 100.
pub(super) fn parse_percent(text: &str) -> Option<u8> {
    let one = WHOLE_SHARE / 100;
    let ppm = quantity::share(text).ok().filter(|ppm| *ppm > 0 && ppm.is_multiple_of(one))?;
    u8::try_from(ppm / one).ok()
}

pub(super) fn millis(
    at: Text<'_>,
    text: &Spanned<String>,
    max: Duration,
) -> Result<u64, ManifestError> {
    parse_millis(text.get_ref(), max).map_err(|why| at.error(text.span(), why.to_string()))
}

pub(super) fn size(at: Text<'_>, text: &Spanned<String>) -> Result<u64, ManifestError> {
    parse_size(text.get_ref()).map_err(|why| at.error(text.span(), why.to_string()))
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    /// A manifest with this time, size and share in every place that takes one.
    fn written_back(time: &str, size: &str, share: &str) -> String {
        let text = format!(
            r#"app = "shop"
            [component.web]
            wasm = "web.wasm"
            replicas = "1..2"
            scaling = {{ cooldown = "{time}", target = "{share}" }}
            limits = {{ time = "{time}", memory = "{size}" }}
            [provider.carts]
            contract = "wasi:keyvalue"
            process = "carts.py"
            settings = {{ time = "{time}", memory = "{size}" }}
            [[link]]
            from = "web"
            contract = "shop:web/prices"
            to = "web"
            idempotent = ["get"]
            hedge = "{time}"
            bytes_per_call = "{size}"
            [[timer]]
            component = "web"
            every = "{time}"
            [update]
            healthy_after = "{time}"
            deadline = "1w"
            canary = "{share}"
            "#
        );
        Manifest::parse("app.toml", &text).unwrap().to_string()
    }

    #[test]
    fn every_field_accepts_every_spelling_and_writes_one_that_earlier_versions_read() {
        let released = written_back("30min", "512MiB", "60%");
        assert_eq!(written_back("0.5h", "512Mi", "60 %"), released);
        assert_eq!(written_back("30m", "0.5GiB", "60.0%"), released);
    }
}
