//! Parses the results file that `tests/benches/mesh/report.rs` writes.

/// One row of the results file.
#[derive(Clone, Copy)]
pub(super) struct Measurement<'a> {
    pub(super) name: &'a str,
    pub(super) ours: &'a str,
    /// The peer's figure, or the reason why there is none.
    pub(super) theirs: &'a str,
    /// The version, build, date and machine of its run.
    pub(super) run: &'a str,
}

/// The table rows of all sections that begin with the description of a run.
pub(super) fn parse(text: &str) -> Vec<Measurement<'_>> {
    let mut measurements = Vec::new();
    for section in text.split("\n## ") {
        if let Some(run) = section.lines().find_map(|line| line.strip_prefix("Wattle ")) {
            let run = run.split_once("; load average").map_or(run, |(run, _)| run);
            let run = run.trim_end_matches('.');
            measurements.extend(section.lines().filter_map(|line| parse_row(line, run)));
        }
    }
    measurements
}

fn parse_row<'a>(line: &'a str, run: &'a str) -> Option<Measurement<'a>> {
    let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
    Some(Measurement { name: cells.next()?, ours: cells.next()?, theirs: cells.next()?, run })
}
