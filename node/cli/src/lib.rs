//! The command line: one file for each command.

mod add;
mod apply;
mod apps;
mod audit;
mod backup;
mod build;
mod bundle;
mod call;
mod call_stats;
mod compile;
mod compiling;
mod completions;
mod config;
mod dashboard;
mod data_access;
mod demo;
mod deploy;
mod dev;
mod doctor;
mod help;
mod history;
mod import;
mod inspect;
mod invite;
mod keys;
mod kv;
mod leave;
mod links;
mod logs;
mod mesh;
mod metrics;
mod new;
mod node_args;
mod node_process;
mod nodes;
mod operator;
mod outbox;
mod output;
mod plain_text;
mod plan;
mod publish;
mod publishers;
mod pull;
mod push;
mod questions;
mod registry;
mod revert;
mod revoke;
mod rm;
mod rotate_key;
mod rotate_mesh;
mod run;
mod secret;
mod settings;
mod sign;
mod sim;
mod site;
mod sql;
mod status;
mod store;
mod survive;
mod token;
mod transfers;
mod ui;
mod units;
mod up;
mod upgrade;
mod user_keys;
mod versions;
mod why;

use std::process::ExitCode;

use anyhow::Result;
use clap::{FromArgMatches as _, Parser, Subcommand};
use tokio::runtime::Builder;

use node_args::NodeArgs;
use wattle_node_api::Client;

/// Run signed WebAssembly apps on your own machines, without a broker.
#[derive(Parser)]
#[command(name = "wattle", version, about, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a project for a new app, from a template.
    New(new::New),
    Add(add::Add),
    /// Build the components of a project.
    Build(build::Build),
    Import(import::Import),
    /// Run a node on this machine.
    Up(Box<up::Up>),
    /// Create a mesh, admit nodes, renew their certificates.
    #[command(subcommand)]
    Mesh(mesh::MeshVerb),
    /// Invite nodes or operators to a mesh.
    Invite(Box<invite::Invite>),
    /// Revoke the key of a node, invitation, publisher or operator.
    Revoke(revoke::Revoke),
    /// Manage operators and what they may declare.
    #[command(subcommand)]
    Operator(operator::OperatorVerb),
    /// Create a token for the API of a remote node.
    Token(token::Token),
    /// Show the id of this machine's node; create it if needed.
    Id(keys::Id),
    /// Replace the key of a stopped node; its data and rights stay.
    RotateKey(rotate_key::RotateKey),
    /// Carry apps, data and logs across an air gap, on a stick.
    #[command(subcommand)]
    Bundle(bundle::BundleVerb),
    Backup(backup::Backup),
    Restore(backup::Restore),
    /// Generate a publisher key, or show its public key.
    #[command(subcommand)]
    Key(keys::KeyVerb),
    /// Manage the publishers whose components may run.
    #[command(subcommand)]
    Publisher(publishers::PublisherVerb),
    /// Sign a component.
    Sign(sign::Sign),
    /// Show a component's signers, imports and exports.
    Inspect(inspect::Inspect),
    Push(push::Push),
    Pull(pull::Pull),
    /// List the nodes of the mesh and their connectivity.
    Nodes(nodes::Nodes),
    /// Check the network, clock, certificates and disk for problems.
    Doctor(doctor::Doctor),
    /// Show which failures of machines and lines the apps survive.
    Survive(survive::Survive),
    /// Stop a node after its calls in progress finish.
    #[command(visible_alias = "stop", alias = "down")]
    Leave(leave::Leave),
    Upgrade(Box<upgrade::UpgradeArgs>),
    /// Serve a project's app, and reload it after each edit.
    Dev(dev::Dev),
    /// Build a project's app, show the changes, and deploy it.
    Deploy(Box<deploy::Deploy>),
    /// Declare an app from its manifest, and wait until it runs.
    Apply(apply::Apply),
    Plan(plan::PlanVerb),
    Revert(revert::Revert),
    /// List apps with their placement, problems and calls.
    #[command(visible_aliases = ["ps", "ls"])]
    Apps(apps::Apps),
    Status(status::Status),
    /// Explain why each node runs a component or not.
    Why(why::Why),
    /// List links, or override the target of an import.
    #[command(subcommand)]
    Link(links::LinkVerb),
    /// List and override the configuration of components.
    #[command(subcommand)]
    Config(config::ConfigVerb),
    /// Manage the secrets of components.
    #[command(subcommand)]
    Secret(secret::SecretVerb),
    /// List, move, check and delete the data of stores.
    #[command(subcommand)]
    Store(store::StoreVerb),
    Sql(sql::Sql),
    /// Read and change the keys of a key-value store.
    #[command(subcommand)]
    Kv(kv::KvVerb),
    /// Call a function of a component.
    Call(call::Call),
    Run(run::Run),
    /// Publish a message to the subscribers of its subject.
    Publish(publish::Publish),
    Outbox(Box<outbox::OutboxArgs>),
    /// Remove an app from the mesh; its stores keep their data.
    Rm(rm::Rm),
    /// List the versions of an app, or the changes of a record.
    History(history::History),
    /// Show the logs of components, from all nodes.
    Logs(logs::LogsVerb),
    /// Query, verify and export a node's audit log.
    #[command(subcommand)]
    Audit(audit::AuditVerb),
    Ui(ui::Ui),
    /// Show a node's counters.
    Metrics(metrics::Metrics),
    /// Print the completion script for a shell.
    Completions(completions::Completions),
    /// Write the manual pages into a folder.
    #[command(hide = true)]
    Man(completions::Man),
    /// Compile a component for the node that started this process.
    #[command(hide = true)]
    Compile(compile::Compile),
    /// Simulate a mesh with partitions, crashes and bad disks.
    #[command(subcommand)]
    Sim(sim::SimVerb),
    /// Run three local nodes whose data survives a crash and a partition.
    Demo(demo::Demo),
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let matches = help::parse_arguments();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| help::explain(error));
    // Before any thread starts, so that its limits apply to all of them.
    if let Verb::Compile(verb) = &cli.verb {
        return verb.run();
    }
    // Most commands handle keys and secrets, so disable core dumps. A node does that itself, and commands that only
    // run components hold no lasting key.
    if !matches!(cli.verb, Verb::Up(_) | Verb::Inspect(_) | Verb::Sim(_) | Verb::Demo(_)) {
        let _ = wattle_node_local::system::disable_core_dumps();
    }
    let outcome = run(cli.verb);
    Client::notices().iter().for_each(|notice| eprintln!("wattle: note: {notice}"));
    match outcome {
        Ok(code) => code,
        Err(error) => {
            output::print_error(&error);
            ExitCode::FAILURE
        }
    }
}

fn run(mut verb: Verb) -> Result<ExitCode> {
    if let Verb::Up(up) = &mut verb {
        up.complete()?;
    }
    output::start_log(&verb);
    let done = |outcome: Result<()>| outcome.map(|()| ExitCode::SUCCESS);
    let verb = match verb {
        Verb::Up(up) if up.is_node() => return up.run_node(),
        other => other,
    };
    let runtime =
        Builder::new_multi_thread().worker_threads(1).enable_all().thread_name("work").build()?;
    runtime.block_on(async {
        match verb {
            Verb::New(verb) => done(verb.run()),
            Verb::Add(verb) => done(verb.run()),
            Verb::Build(verb) => done(verb.run()),
            Verb::Import(verb) => done(verb.run()),
            Verb::Up(verb) => done(verb.run().await),
            Verb::Mesh(verb) => done(verb.run().await),
            Verb::Invite(verb) => done(verb.run().await),
            Verb::Revoke(verb) => done(verb.run().await),
            Verb::Operator(verb) => done(verb.run().await),
            Verb::Token(verb) => done(verb.run()),
            Verb::Id(verb) => done(verb.run()),
            Verb::RotateKey(verb) => done(verb.run()),
            Verb::Bundle(verb) => done(verb.run().await),
            Verb::Backup(verb) => done(verb.run().await),
            Verb::Restore(verb) => done(verb.run()),
            Verb::Key(verb) => done(verb.run()),
            Verb::Publisher(verb) => done(verb.run().await),
            Verb::Sign(verb) => done(verb.run()),
            Verb::Inspect(verb) => done(verb.run()),
            Verb::Push(verb) => done(verb.run()),
            Verb::Pull(verb) => done(verb.run()),
            Verb::Doctor(verb) => done(verb.run().await),
            Verb::Nodes(verb) => done(verb.run().await),
            Verb::Survive(verb) => done(verb.run().await),
            Verb::Leave(verb) => done(verb.run().await),
            Verb::Upgrade(verb) => done(verb.run().await),
            Verb::Dev(verb) => done(verb.run().await),
            Verb::Deploy(verb) => done(verb.run().await),
            Verb::Apply(verb) => done(verb.run().await),
            Verb::Plan(verb) => Ok(verb.run().await),
            Verb::Revert(verb) => done(verb.run().await),
            Verb::Apps(verb) => done(verb.run().await),
            Verb::Status(verb) => done(verb.run().await),
            Verb::Why(verb) => done(verb.run().await),
            Verb::Link(verb) => done(verb.run().await),
            Verb::Config(verb) => done(verb.run().await),
            Verb::Secret(verb) => done(verb.run().await),
            Verb::Store(verb) => done(verb.run().await),
            Verb::Sql(verb) => done(verb.run().await),
            Verb::Kv(verb) => done(verb.run().await),
            Verb::Call(verb) => done(verb.run().await),
            Verb::Run(verb) => Ok(verb.run().await),
            Verb::Publish(verb) => done(verb.run().await),
            Verb::Outbox(verb) => done(verb.run().await),
            Verb::Rm(verb) => done(verb.run().await),
            Verb::History(verb) => done(verb.run().await),
            Verb::Logs(verb) => done(verb.run().await),
            Verb::Ui(verb) => done(verb.run().await),
            Verb::Metrics(verb) => done(verb.run().await),
            Verb::Audit(verb) => verb.run(),
            Verb::Completions(verb) => done(verb.run()),
            Verb::Man(verb) => done(verb.run()),
            Verb::Compile(verb) => Ok(verb.run()),
            Verb::Sim(verb) => verb.run().await,
            Verb::Demo(verb) => verb.run().await,
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        help::command().debug_assert();
    }

    /// Scripts depend on them: a command or flag may get a new name only in addition to the old one.
    #[test]
    fn every_released_verb_and_flag_exists() {
        let mut missing = Vec::new();
        let released = [include_str!("surface-0.1.txt"), include_str!("surface-0.2.txt")];
        for line in released.into_iter().flat_map(str::lines) {
            let (verb, flags) = line.split_once(':').unwrap();
            let wattle = Cli::command();
            let mut names = verb.split(' ').filter(|name| !name.is_empty());
            let Some(command) = names.try_fold(&wattle, |at, name| at.find_subcommand(name)) else {
                missing.push(verb.to_owned());
                continue;
            };
            for flag in flags.split_whitespace() {
                let has = |name: &str| {
                    command.get_arguments().any(|argument| match name.strip_prefix("--") {
                        Some(long) => argument
                            .get_long_and_visible_aliases()
                            .into_iter()
                            .flatten()
                            .chain(argument.get_all_aliases().into_iter().flatten())
                            .any(|known| known == long),
                        None => argument.get_short().is_some_and(|short| name.ends_with(short)),
                    })
                };
                if !flag.split(',').all(has) {
                    missing.push(format!("{verb} {flag}"));
                }
            }
        }
        assert!(missing.is_empty(), "{missing:#?}");
    }
}
