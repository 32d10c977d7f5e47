//! Generates the table of the performance page, and the list of its runs.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};

use super::results::Measurement;
use super::summary::Row;

/// Returns `page` with its generated parts replaced.
pub(super) fn update(page: &str, rows: &[Row]) -> Result<String> {
    let mut runs = Vec::new();
    for run in rows.iter().map(|row| row.measurement.run) {
        if !runs.contains(&run) {
            runs.push(run);
        }
    }
    let list: String =
        runs.iter().zip(1..).map(|(run, number)| format!("{number}. Wattle {run}.\n")).collect();
    replace(&replace(page, "table", &table(rows, &runs))?, "runs", &list)
}

fn table(rows: &[Row], runs: &[&str]) -> String {
    let mut text =
        String::from("| job | Wattle | peer | speed | [run](#runs) |\n|---|--:|---|--:|---|\n");
    for Row { label, peer, measurement, speed } in rows {
        let Measurement { ours, theirs, run, .. } = measurement;
        let peer = if peer.is_empty() { String::new() } else { format!("{peer}: {theirs}") };
        let speed = speed.map_or_else(String::new, |speed| format!("{speed:.2}×"));
        let run = runs.iter().take_while(|other| *other != run).count() + 1;
        let _ = writeln!(text, "| {label} | {ours} | {peer} | {speed} | {run} |");
    }
    text
}

/// Replaces the text between the two comments that mark `part`.
fn replace(page: &str, part: &str, text: &str) -> Result<String> {
    let start = format!("<!-- generated {part} -->");
    let end = format!("<!-- /{part} -->");
    let (before, after) = page
        .split_once(&start)
        .and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)))
        .with_context(|| format!("it needs the lines `{start}` and `{end}`"))?;
    Ok(format!("{before}{start}\n\n{text}\n{end}{after}"))
}
