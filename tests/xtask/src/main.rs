//! The chores of this repository: `cargo xtask --help`.

mod bench;
mod check;
mod combine;
mod command;
mod conda_package;
mod deny;
#[cfg(test)]
mod docs;
mod fuzz;
mod guests;
#[cfg(test)]
mod layers;
mod models;
mod package;
mod packages;
mod page_scripts;
mod parity;
mod paths;
mod programs;
mod python_package;
mod seeded;
mod setup;
mod skipped;
mod test;
mod threads;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// The chores of this repository.
#[derive(Parser)]
#[command(name = "cargo xtask", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Build the WebAssembly components that tests, benchmarks and examples use
    Guests(guests::Options),
    /// Install the Debian packages that tests and benchmarks use
    Setup,
    /// Everything that must pass: set-up, guests, tests, licences, and the demo
    Test(test::Options),
    /// Run seeded sequences of updates, backups and faults on whole nodes; needs root
    Combine(combine::Options),
    /// Run seeded schedules of faults on whole nodes and in the simulator, and compare; needs root
    Parity(parity::Options),
    /// Run the simulator's library of scenarios at full size, with up to 2,000 nodes
    Library,
    /// Measure, with the release profile
    Bench(bench::Options),
    /// Try any bytes on everything that reads what others wrote
    Fuzz(fuzz::Options),
    /// Make the packages: for Debian, for any Linux, for containers
    Package(package::Options),
    /// Formatting, lints and licences
    Check,
}

fn main() -> ExitCode {
    match run(&Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: &Verb) -> Result<()> {
    match verb {
        Verb::Guests(options) => guests::run(options),
        Verb::Setup => setup::run(),
        Verb::Test(options) => test::run(options),
        Verb::Combine(options) => combine::run(options),
        Verb::Parity(options) => parity::run(options),
        Verb::Library => test::library(),
        Verb::Bench(options) => bench::run(options),
        Verb::Fuzz(options) => fuzz::run(options),
        Verb::Package(options) => package::run(options),
        Verb::Check => check::run(),
    }
}
