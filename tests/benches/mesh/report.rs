//! Formats the results as tables.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::machine::{self, Machine};
use crate::places;

/// All results of one run.
#[derive(Default)]
pub(crate) struct Report {
    comparisons: Vec<Comparison>,
    figures: Vec<(String, String)>,
}

/// One operation, measured on Wattle and on a baseline.
pub(crate) struct Comparison {
    pub(crate) what: &'static str,
    pub(crate) ours: String,
    /// The baseline's result, or the reason why it could not be measured.
    pub(crate) theirs: String,
    /// The ratio of ours to theirs. For [`Target::MoreAtMost`], our extra microseconds; for
    /// [`Target::Within`], our total microseconds.
    pub(crate) found: Option<f64>,
    pub(crate) target: Target,
}

impl Comparison {
    /// A comparison that can't be made on this machine, with the reason.
    pub(crate) fn missing(what: &'static str, target: Target, why: &str) -> Self {
        Self { what, ours: "-".into(), theirs: why.into(), found: None, target }
    }
}

/// The target of a comparison.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
    /// In microseconds.
    MoreAtMost(f64),
    /// Ours alone, in microseconds.
    Within(f64),
    /// A maximum of ours alone, with its unit.
    Below(f64, &'static str),
    /// A minimum of ours alone, with its unit.
    Above(f64, &'static str),
}

impl Target {
    fn text(self) -> String {
        match self {
            Self::AtMost(limit) => format!("at most {limit}x"),
            Self::AtLeast(limit) => format!("at least {limit}x"),
            Self::MoreAtMost(limit) => format!("at most {limit} µs more"),
            Self::Within(limit) => format!("at most {limit} µs"),
            Self::Below(limit, unit) => format!("at most {limit} {unit}"),
            Self::Above(limit, unit) => format!("at least {limit} {unit}"),
        }
    }

    fn found(self, found: f64) -> String {
        match self {
            Self::AtMost(_) | Self::AtLeast(_) => format!("{found:.2}x"),
            Self::MoreAtMost(_) => format!("{found:+.1} µs"),
            Self::Within(_) => format!("{found:.1} µs"),
            Self::Below(_, unit) | Self::Above(_, unit) => format!("{found:.1} {unit}"),
        }
    }

    fn verdict(self, found: Option<f64>) -> &'static str {
        let reached = match (self, found) {
            (_, None) => return "not measured",
            (
                Self::AtMost(limit)
                | Self::MoreAtMost(limit)
                | Self::Within(limit)
                | Self::Below(limit, _),
                Some(found),
            ) => found <= limit,
            (Self::AtLeast(limit) | Self::Above(limit, _), Some(found)) => found >= limit,
        };
        if reached { "yes" } else { "**no**" }
    }
}

impl Report {
    /// Adds a comparison, and shows it.
    pub(crate) fn compare(&mut self, comparison: Comparison) {
        let Comparison { what, ours, theirs, found, target } = &comparison;
        let found = found.map_or_else(String::new, |found| format!(": {}", target.found(found)));
        eprintln!("  {what}: {ours}, against {theirs}{found} ({})", target.text());
        self.comparisons.push(comparison);
    }

    /// Adds a result that has a target and no baseline, and shows it.
    pub(crate) fn check(&mut self, what: &'static str, ours: String, found: f64, target: Target) {
        self.compare(Comparison { what, ours, theirs: "-".into(), found: Some(found), target });
    }

    /// Adds a figure without a target, and shows it.
    pub(crate) fn print(&mut self, what: impl Into<String>, figure: impl Into<String>) {
        let (what, figure) = (what.into(), figure.into());
        eprintln!("  {what}: {figure}");
        self.figures.push((what, figure));
    }

    /// Adds the results of `other`, which are shown already.
    pub(crate) fn append(&mut self, other: Self) {
        self.comparisons.extend(other.comparisons);
        self.figures.extend(other.figures);
    }

    /// Formats the results as Markdown tables. The terminal also shows each target; the results file does not.
    pub(crate) fn tables(&self, with_targets: bool) -> String {
        let mut text = String::new();
        if !self.comparisons.is_empty() {
            let (names, lines) =
                if with_targets { (" target | reached |", " --- | --- |") } else { ("", "") };
            let _ = writeln!(text, "| measurement (baseline) | Wattle | baseline | ratio |{names}");
            let _ = writeln!(text, "| --- | --- | --- | --- |{lines}");
        }
        for Comparison { what, ours, theirs, found, target } in &self.comparisons {
            let ratio = found.filter(|_| {
                !matches!(target, Target::Within(_) | Target::Below(..) | Target::Above(..))
            });
            let ratio = ratio.map_or_else(|| "-".into(), |ratio| target.found(ratio));
            let _ = write!(text, "| {what} | {ours} | {theirs} | {ratio} |");
            if with_targets {
                let _ = write!(text, " {} | {} |", target.text(), target.verdict(*found));
            }
            text.push('\n');
        }
        if !self.figures.is_empty() {
            text.push_str("\n| measurement | result |\n| --- | --- |\n");
        }
        for (what, figure) in &self.figures {
            let _ = writeln!(text, "| {what} | {figure} |");
        }
        text
    }

    /// Replaces the `section` of the results file at `path`. `tests/xtask/src/bench/results.rs` reads this format.
    pub(crate) fn write(&self, path: &Path, section: &str, machine: &Machine) -> Result<()> {
        let page =
            fs::read_to_string(path).with_context(|| format!("can't read {}", path.display()))?;
        let (before, after) = page
            .split_once(&format!("\n## {section}\n"))
            .and_then(|(before, rest)| Some((before, rest.split_once("\n## ")?.1)))
            .with_context(|| format!("{} has no section \"{section}\"", path.display()))?;
        let ended = machine::load_average().unwrap_or_else(|| "unknown".into());
        let text = format!(
            "{before}\n## {section}\n\nWattle {}, {} build, {}. {machine}, when it ended: {ended}.\n\n\
             {}\n## {after}",
            env!("CARGO_PKG_VERSION"),
            places::profile()?,
            machine.date,
            self.tables(false)
        );
        fs::write(path, text).with_context(|| format!("can't write {}", path.display()))
    }
}
