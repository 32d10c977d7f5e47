//! Slow, lossy, metered and filtered lines, between real nodes in network namespaces.

mod calls;
mod host;
mod idle;
mod joining;
mod transfer;

use std::thread;

use anyhow::{Result, anyhow};
use wattle_tests::requirement::{networks, programs};
use wattle_tests::seeds::block_on;

use crate::commands::Options;
use crate::report::Report;

/// The rows of this section.
pub(crate) const ROWS: [&str; 5] = ["tcp", "quiet", "quiet-30", "thin", "satellite"];

/// A measurement with the name of its row.
type Part = (&'static str, fn(&Options, &mut Report) -> Result<()>);

/// The measurements that mostly wait for their lines, and therefore run at the same time.
const WAITING: [Part; 7] = [
    ("quiet", |options, report| block_on(idle::cell_of_three(options, report))),
    ("quiet-30", |options, report| block_on(idle::cell_of_thirty(options, report))),
    ("quiet", |options, report| block_on(idle::metered_site(options, report))),
    ("quiet", |_, report| block_on(idle::metered_failure(report))),
    ("thin", |options, report| block_on(transfer::clean_line(options, report))),
    ("thin", |options, report| block_on(transfer::lossy_line(options, report))),
    ("satellite", |options, report| block_on(joining::measure(options, report))),
];

/// Measures the wanted rows. One that fails does not stop the others, and fails the section at the end.
pub(crate) fn measure(options: &Options, report: &mut Report) -> Result<()> {
    if !ROWS.iter().any(|row| options.wants(row)) {
        return Ok(());
    }
    eprintln!("lines");
    if !networks("lines") || !programs("lines", &["curl", "zstd"]) {
        report.print("lines", "not measured: it needs root, network namespaces, curl and zstd");
        return Ok(());
    }
    let alone: Part = ("tcp", |options, report| block_on(calls::measure(options, report)));
    let outcomes = [together(&[alone], options, report), together(&WAITING, options, report)];
    outcomes.into_iter().collect()
}

/// Runs each of `parts` on its own thread, since commands block it.
fn together(parts: &[Part], options: &Options, report: &mut Report) -> Result<()> {
    thread::scope(|scope| {
        let wanted = parts.iter().filter(|(row, _)| options.wants(row));
        let threads = wanted.map(|(row, measure)| {
            let thread = scope.spawn(move || {
                let mut report = Report::default();
                (measure(options, &mut report), report)
            });
            (row, thread)
        });
        let mut outcome = Ok(());
        for (row, thread) in threads.collect::<Vec<_>>() {
            let panicked = |_| (Err(anyhow!("it panicked")), Report::default());
            let (result, part) = thread.join().unwrap_or_else(panicked);
            report.append(part);
            if let Err(error) = result {
                eprintln!("  the row `{row}` failed: {error:#}");
                outcome = Err(error.context(format!("the row `{row}` failed")));
            }
        }
        outcome
    })
}
