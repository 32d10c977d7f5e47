//! Development tasks of this repository: `cargo xtask --help`.

mod bench;
mod check;
mod combine;
mod command;
mod conda_package;
mod deny;
#[cfg(test)]
mod docs;
mod faults;
mod free_cores;
mod fuzz;
mod guests;
mod integrations;
#[cfg(test)]
mod layers;
mod manual;
mod models;
mod node_js;
mod package;
mod packages;
mod page_scripts;
mod parity;
mod paths;
mod processor_time;
mod programs;
mod python_package;
mod sdk;
mod seeded;
mod setup;
mod simulations;
mod skipped;
mod steps;
mod test;
mod threads;
mod tiers;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Development tasks of this repository.
#[derive(Parser)]
#[command(name = "cargo xtask", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Build the test guests and the examples into `target/guests`
    Guests(guests::Options),
    /// Install the Debian packages that tests and benchmarks use
    Setup,
    /// Run everything that must pass: setup, guests, tests, licences and the demo
    Test(test::Options),
    /// Lint, type-check and unit-test the SDKs and `examples/retail`
    Sdk,
    /// Run seeded sequences of updates, backups and faults on whole nodes; needs root
    Combine(combine::Options),
    /// Run 200 random faults and 100 schedules of administration on replicated stores; needs root
    Faults(faults::Options),
    /// Run seeded schedules of faults on whole nodes and in the simulator, and compare; needs root
    Parity(parity::Options),
    /// Run the simulator's library of scenarios at full size, with up to 2,000 nodes
    Library,
    /// Simulate 10,000 seeded schedules of faults for each mode of replicated stores
    Stores(simulations::Options),
    /// Simulate 10,000 seeded schedules of faults for the bundles of an offline site
    Bundles(simulations::Options),
    /// Simulate 2,000 seeded years of a chain, with its steps in random order and faults
    Chain(simulations::Options),
    /// Simulate 5,000 seeded schedules of faults, restores and changed subscriptions for durable messages
    Messages(simulations::Options),
    /// Simulate 200 bad updates, and 200 good ones during outages, at a low and a high rate of calls
    Updates(simulations::Options),
    /// Run the benchmarks
    Bench(bench::Options),
    /// Fuzz the parsers of untrusted input
    Fuzz(fuzz::Options),
    /// Build the manual into `target/manual`
    Manual,
    /// Build the Debian package, the archive for any Linux, and the container image
    Package(package::Options),
    /// Check the Helm chart, the Ansible role and the other integrations with their own tools; needs root
    Integrations(integrations::Options),
    /// Check formatting, lints and licences
    Check,
}

fn main() -> ExitCode {
    match run(&Cli::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: &Task) -> Result<()> {
    match task {
        Task::Guests(options) => guests::run(options),
        Task::Setup => setup::run(),
        Task::Test(options) => test::run(options),
        Task::Sdk => sdk::run(),
        Task::Combine(options) => combine::run(options),
        Task::Faults(options) => faults::run(options),
        Task::Parity(options) => parity::run(options),
        Task::Library => test::library(),
        Task::Stores(options) => simulations::run("stores::", "1-10000", options),
        Task::Bundles(options) => simulations::run("bundles::", "1-10000", options),
        Task::Chain(options) => simulations::run("chain::", "1-2000", options),
        Task::Messages(options) => simulations::run_messages(options),
        Task::Updates(options) => simulations::run_updates(options),
        Task::Bench(options) => bench::run(options),
        Task::Fuzz(options) => fuzz::run(options),
        Task::Manual => manual::run(),
        Task::Package(options) => package::run(options),
        Task::Integrations(options) => integrations::run(options),
        Task::Check => check::run(),
    }
}
