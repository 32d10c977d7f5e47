//! Progress on standard error, if that is a terminal. Each indicator disappears when it is dropped.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A count of bytes, with a bar if their total is known.
pub(crate) fn progress_bar(what: String, bytes: Option<u64>) -> ProgressBar {
    match bytes {
        Some(bytes) => start(
            ProgressBar::new(bytes),
            "{msg} {wide_bar} {bytes} of {total_bytes}, {eta} left",
            what,
        ),
        None => {
            start(ProgressBar::new_spinner(), "{spinner} {msg}: {bytes}, {bytes_per_sec}", what)
        }
    }
}

/// The time that a step has taken so far.
pub(crate) fn spinner(what: &str) -> ProgressBar {
    start(ProgressBar::new_spinner(), "{spinner} {msg}: {elapsed}", what.to_owned())
}

fn start(bar: ProgressBar, template: &str, what: String) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = bar.with_style(style).with_message(what).with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.enable_steady_tick(Duration::from_millis(200));
    }
    bar
}
