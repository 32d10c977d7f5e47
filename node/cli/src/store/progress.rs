//! Shows the progress of moving or copying a store.

use std::collections::VecDeque;
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use wattle_node_local::store_report::StoreSize;

use super::bytes;
use crate::output::progress_bar;
use crate::transfers::time_left;

/// Interval between two progress lines, if the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The rate is the average over this many reports, a second or more apart. A resumed move begins with a leap.
const MAX_SAMPLES: usize = 10;

/// A transfer of at most this many bytes prints no line.
const QUIET_BYTES: u64 = 2 << 20;

/// Shows progress: in one updating line on a terminal, and otherwise in occasional lines.
pub(super) struct Progress {
    samples: VecDeque<(Instant, u64)>,
    is_terminal: bool,
    told: Option<Instant>,
}

impl Progress {
    pub(super) fn new() -> Self {
        let is_terminal = std::io::stderr().is_terminal();
        Self { samples: VecDeque::from([(Instant::now(), 0)]), is_terminal, told: None }
    }

    /// Shows the amount copied, and the total if it is known.
    pub(super) fn show(&mut self, done: StoreSize, of: Option<StoreSize>) {
        let rate = self.rate(done.bytes);
        let left = of.and_then(|of| of.bytes.checked_sub(done.bytes)?.checked_div(rate));
        let left = left.filter(|left| *left > 0).map(|left| format!(", {}", time_left(left)));
        let rate = format!("{}/s{}", bytes(rate), left.unwrap_or_default());
        self.tell(|| match of {
            // The entries in files are not counted.
            Some(of) if of.entries == 0 => {
                format!("{} of {}, {rate}", bytes(done.bytes), bytes(of.bytes))
            }
            Some(of) => format!(
                "{} of {} entries, {} of {}, {rate}",
                done.entries,
                of.entries,
                bytes(done.bytes),
                bytes(of.bytes)
            ),
            None => format!("{} entries, {}, {rate}", done.entries, bytes(done.bytes)),
        });
    }

    /// The recent rate in bytes per second, now that `done` bytes are copied.
    fn rate(&mut self, done: u64) -> u64 {
        let (since, before) = self.samples.front().copied().unwrap_or((Instant::now(), done));
        if self.samples.back().is_none_or(|(at, _)| at.elapsed().as_secs() > 0) {
            self.samples.push_back((Instant::now(), done));
        }
        if self.samples.len() > MAX_SAMPLES || (before == 0 && self.samples.len() > 1) {
            self.samples.pop_front();
        }
        let millis = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        done.saturating_sub(before).saturating_mul(1000) / millis
    }

    /// Prints a progress line, unless one was printed very recently.
    pub(super) fn tell(&mut self, line: impl FnOnce() -> String) {
        let pause = if self.is_terminal { Duration::from_millis(100) } else { LINE_INTERVAL };
        if self.told.is_some_and(|told| told.elapsed() < pause) {
            return;
        }
        self.told = Some(Instant::now());
        let (line, mut out) = (line(), std::io::stderr().lock());
        let _ = if self.is_terminal {
            write!(out, "\r{line}\x1b[K").and_then(|()| out.flush())
        } else {
            writeln!(out, "{line}")
        };
    }

    pub(super) fn end(&self) {
        if self.is_terminal && self.told.is_some() {
            eprintln!();
        }
    }
}

/// Shows the bytes of a file that travel to or from a node: as a bar on a terminal, and otherwise in occasional lines.
pub(super) struct TransferProgress {
    bar: ProgressBar,
    lines: Progress,
}

impl TransferProgress {
    /// The `verb` is `sent` or `received`.
    pub(super) fn new(verb: &str, total: Option<u64>) -> Self {
        Self { bar: progress_bar(verb.to_owned(), total), lines: Progress::new() }
    }

    pub(super) fn add(&mut self, count: usize) {
        let Self { bar, lines } = self;
        bar.inc(count as u64);
        if !lines.is_terminal && bar.position() > QUIET_BYTES {
            let total =
                bar.length().map(|total| format!(" of {}", bytes(total))).unwrap_or_default();
            lines.tell(|| format!("{}{total} {}", bytes(bar.position()), bar.message()));
        }
    }
}
