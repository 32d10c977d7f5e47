//! Benchmarks of Wattle and its baselines in one run: `cargo xtask bench`.
//!
//! Every comparison alternates between the two sides in rounds and takes medians, because a machine's
//! performance varies during a run. Slow results never fail the run. A full run writes its results into
//! `results.md`, from which `xtask` generates the manual's table and chart.

mod across;
mod adapters;
mod address;
mod blobs;
mod bodies;
mod bundles;
mod commands;
mod composed;
mod cost;
mod declared;
mod durable;
mod first_call;
mod first_steps;
mod framed;
mod guest_client;
mod hardened;
mod hello;
mod helper;
mod history;
mod idle;
mod idle_apps;
mod javascript;
mod jetstream;
mod jetstream_rally;
mod job;
mod later;
mod lines;
mod load;
mod machine;
mod messages;
mod native_till;
mod nats;
mod node;
mod outside;
mod page;
mod places;
mod plain_engine;
mod plain_http;
mod postgres_client;
mod quic;
mod redb_client;
mod redis_client;
mod replicas;
mod report;
mod sale;
mod same_node;
mod sites;
mod soak;
mod sql;
mod statistics;
mod stores;
mod streams;
mod syncs;
mod telemetry;
mod threads;
mod timed;
mod typescript;
mod update;
mod websockets;

use std::process::ExitCode;

use anyhow::Result;

use self::commands::{Command, Options};
use self::machine::Machine;
use self::report::Report;
use self::threads::Threads;

const RESULTS_FILE: &str = "tests/benches/mesh/results.md";

fn main() -> ExitCode {
    let outcome = Command::read(std::env::args().skip(1)).and_then(|command| match command {
        Command::Help => {
            println!("{}", commands::HELP);
            Ok(())
        }
        Command::Helper { role, threads, argument } => {
            threads.runtime()?.block_on(helper::play(&role, argument.as_deref()))
        }
        Command::Measure(options) => Threads::PerCore.runtime()?.block_on(measure(&options)),
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn measure(options: &Options) -> Result<()> {
    let machine = Machine::look();
    eprintln!("{machine}\n");
    let mut report = Report::default();
    if options.names("soak") {
        soak::measure(options, &mut report).await?;
    }
    let mut sales = Report::default();
    if options.wants("sale") {
        sale::measure(options, &mut sales).await?;
    }
    let mut hardening = Report::default();
    if options.wants("hardened") {
        hardened::measure(options, &mut hardening).await?;
    }
    if options.wants("across") {
        across::measure(options, &mut report).await?;
    }
    if options.wants("same-node") {
        same_node::measure(options, &mut report).await?;
    }
    if options.wants("http") {
        hello::measure(options, &mut report).await?;
    }
    if options.wants("websockets") {
        websockets::measure(options, &mut report).await?;
    }
    if options.wants("durable") {
        durable::measure(options, &mut report).await?;
    }
    if options.wants("blobs") {
        blobs::measure(options, &mut report).await?;
    }
    if options.wants("bodies") {
        bodies::measure(options, &mut report).await?;
    }
    if options.wants("stores") {
        stores::measure(options, &mut report).await?;
    }
    if options.wants("sql") {
        sql::measure(options, &mut report).await?;
    }
    let mut replicated = Report::default();
    replicas::measure(options, &mut replicated).await?;
    let mut followed = Report::default();
    history::measure(options, &mut followed).await?;
    let mut carried = Report::default();
    if options.wants("bundles") {
        bundles::measure(options, &mut carried).await?;
    }
    if options.wants("messages") {
        messages::measure(options, &mut report).await?;
    }
    if options.wants("later") {
        later::measure(options, &mut report).await?;
    }
    if options.wants("adapters") {
        adapters::measure(options, &mut report).await?;
    }
    if options.wants("declared") {
        declared::measure(options, &mut report).await?;
    }
    if options.wants("sites") {
        sites::measure(options, &mut report).await?;
    }
    if options.wants("telemetry") {
        telemetry::measure(options, &mut report).await?;
    }
    if options.wants("update") {
        update::measure(options, &mut report).await?;
    }
    if options.wants("page") {
        page::measure(options, &mut report).await?;
    }
    if options.wants("first-call") {
        first_call::measure(options, &mut report).await?;
    }
    if options.wants("javascript") {
        javascript::measure(options, &mut report).await?;
    }
    if options.wants("first-steps") {
        first_steps::measure(options, &mut report).await?;
    }
    if options.wants("idle-apps") {
        idle_apps::measure(options, &mut report).await?;
    }
    if options.wants("idle") {
        idle::measure(options, &mut report).await?;
    }
    let mut scripted = Report::default();
    // These depend on a registry or on root, so their failure waits until the other sections are written.
    let typescript = typescript::measure(options, &mut scripted).await;
    let mut floating = Report::default();
    let address = address::measure(options, &mut floating).await;
    let mut over_lines = Report::default();
    let lines = lines::measure(options, &mut over_lines);
    let path = places::root().join(RESULTS_FILE);
    for (section, report, is_complete) in [
        ("Results", report, options.measures_results()),
        ("Sales", sales, options.measures_all(&["sale"])),
        ("Replicated stores", replicated, options.measures_all(&replicas::ROWS)),
        ("Hardening", hardening, options.measures_all(&["hardened"])),
        ("Bundles", carried, options.measures_all(&["bundles"])),
        ("History and copies", followed, options.measures_all(&history::ROWS)),
        ("TypeScript", scripted, typescript.is_ok() && options.measures_all(&typescript::ROWS)),
        ("A site's URL", floating, address.is_ok() && options.measures_all(&["address"])),
        ("Lines", over_lines, lines.is_ok() && options.measures_all(&lines::ROWS)),
    ] {
        println!("\n{}", report.tables(true));
        if is_complete {
            report.write(&path, section, &machine)?;
            println!("written to \"{section}\" in {RESULTS_FILE}");
        }
    }
    typescript.and(address).and(lines)
}
