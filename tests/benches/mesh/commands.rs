//! The benchmark's command line.

use anyhow::{Context as _, Result, bail};

use crate::threads::Threads;
use crate::{history, lines, replicas, typescript};

pub(crate) const HELP: &str = "\
usage: cargo xtask bench -- -- [--quick] [ROW]...

Measures all rows, or the named ones:
  results    across same-node http websockets durable blobs bodies stores sql messages later
             adapters declared sites telemetry update page first-call javascript first-steps idle-apps idle
  history    copies history-sales restore import all-sites
  lines      tcp quiet quiet-30 thin satellite
             sale replicas merge idle-stores new-replica backlog bundles hardened login hono address
`results`, `history` and `lines` name their groups. `soak` takes an hour, and runs only if it is named.
--quick (or WATTLE_BENCH_QUICK=1) shortens every round, to see whether it works at all.
WATTLE_NATS_SERVER, WATTLE_ETCD and WATTLE_LITESTREAM name the programs to compare with; else they are the system's.
WATTLE_BENCH_PROGRAM names the wattle to measure; else it is the one built with the benchmark.
A run without --quick writes each section of tests/benches/mesh/results.md of which it has measured all rows.";

/// The rows of the section "Results".
const RESULTS: [&str; 22] = [
    "across",
    "same-node",
    "http",
    "websockets",
    "durable",
    "blobs",
    "bodies",
    "stores",
    "sql",
    "messages",
    "later",
    "adapters",
    "declared",
    "sites",
    "telemetry",
    "update",
    "page",
    "first-call",
    "javascript",
    "first-steps",
    "idle-apps",
    "idle",
];

const OTHER_ROWS: [&str; 5] = ["address", "bundles", "hardened", "sale", "soak"];

/// The mode of this process.
pub(crate) enum Command {
    Help,
    Measure(Options),
    /// This process plays the other side of a measurement.
    Helper {
        role: String,
        threads: Threads,
        argument: Option<String>,
    },
}

/// The selection and length of the measurements.
pub(crate) struct Options {
    quick: bool,
    rows: Vec<String>,
}

impl Command {
    pub(crate) fn read(mut words: impl Iterator<Item = String>) -> Result<Self> {
        let quick = std::env::var_os("WATTLE_BENCH_QUICK").is_some_and(|value| value == "1");
        let mut options = Options { quick, rows: Vec::new() };
        while let Some(word) = words.next() {
            match word.as_str() {
                // Cargo passes this to every benchmark.
                "--bench" => {}
                "--quick" => options.quick = true,
                "--help" | "-h" => return Ok(Self::Help),
                "--helper" => {
                    let role = words.next().context("--helper needs a role")?;
                    let threads = words.next().as_deref().and_then(Threads::from_word);
                    let threads = threads.context("--helper needs a number of threads")?;
                    return Ok(Self::Helper { role, threads, argument: words.next() });
                }
                "history" => options.rows.extend(history::ROWS.map(String::from)),
                "lines" => options.rows.extend(lines::ROWS.map(String::from)),
                "results" => options.rows.extend(RESULTS.map(String::from)),
                row if [
                    &RESULTS[..],
                    &replicas::ROWS,
                    &history::ROWS,
                    &lines::ROWS,
                    &typescript::ROWS,
                    &OTHER_ROWS,
                ]
                .concat()
                .contains(&row) =>
                {
                    options.rows.push(word)
                }
                _ => bail!("`{word}` is neither a row nor an option\n{HELP}"),
            }
        }
        Ok(Self::Measure(options))
    }
}

impl Options {
    pub(crate) fn wants(&self, row: &str) -> bool {
        self.rows.is_empty() || self.names(row)
    }

    pub(crate) fn names(&self, row: &str) -> bool {
        self.rows.iter().any(|wanted| wanted == row)
    }

    /// Whether the run produces the whole section "Results".
    pub(crate) fn measures_results(&self) -> bool {
        self.measures_all(&RESULTS)
    }

    /// Whether the run produces the results of all these `rows`.
    pub(crate) fn measures_all(&self, rows: &[&str]) -> bool {
        !self.quick && rows.iter().all(|row| self.wants(row))
    }

    /// Returns `full` in a full run, and `quick` in a quick one.
    pub(crate) fn pick<T>(&self, full: T, quick: T) -> T {
        if self.quick { quick } else { full }
    }
}
