//! Durations, sizes and percentages.

use std::time::Duration;

use wattle_contracts::quantity::{
    WHOLE_SHARE, duration, duration_in, format_millis, format_size, share, size, size_in,
};

/// A value with a unit means the same under any default unit, and is read back as it is formatted.
pub fn holds(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let (with_default, bytes_with_default) =
        (duration_in(text, Duration::MAX), size_in(text, u64::MAX));
    if let Ok(time) = duration(text) {
        assert_eq!(with_default, Ok(time));
        if let Ok(millis) = u64::try_from(time.as_millis()) {
            assert_eq!(duration(&format_millis(millis)), Ok(Duration::from_millis(millis)));
        }
    }
    if let Ok(bytes) = size(text) {
        assert_eq!((bytes_with_default, size(&format_size(bytes))), (Ok(bytes), Ok(bytes)));
    }
    if let Ok(ppm) = share(text) {
        assert!(ppm <= WHOLE_SHARE);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    ["1h 30min", "1.5d", "250us", "64MiB", "1.5 GB", "70%", "0"].map(Vec::from).to_vec()
}
