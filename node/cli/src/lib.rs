//! The command line: one file for each command.

mod add;
mod age;
mod alert;
mod apply;
mod apps;
mod audit;
mod backup;
mod build;
mod bundle;
mod call;
mod call_stats;
mod commands;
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
mod harden;
mod help;
mod history;
mod https;
mod import;
mod inspect;
mod invite;
mod keep_address;
mod keys;
mod kv;
mod leave;
mod links;
mod logs;
mod manual;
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
mod recovery;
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
mod test;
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
use clap::{ArgMatches, FromArgMatches as _};
use tokio::runtime::Builder;

use commands::{Cli, ComponentVerb, Verb};
use node_args::NodeArgs;
use wattle_node_api::Client;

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
    if !matches!(
        cli.verb,
        Verb::Up(_) | Verb::Component(ComponentVerb::Inspect(_)) | Verb::Sim(_) | Verb::Demo(_)
    ) {
        let _ = wattle_node_local::system::disable_core_dumps();
    }
    let outcome = run(cli.verb, &matches);
    Client::notices().iter().for_each(|notice| eprintln!("wattle: note: {notice}"));
    match outcome {
        Ok(code) => code,
        Err(error) => {
            output::print_error(&error);
            ExitCode::FAILURE
        }
    }
}

fn run(mut verb: Verb, matches: &ArgMatches) -> Result<ExitCode> {
    if let Verb::Up(up) = &mut verb {
        up.complete()?;
    }
    output::start_log(&verb);
    let verb = match verb {
        Verb::Up(up) if up.is_node() => return up.run_node(),
        other => other,
    };
    let runtime =
        Builder::new_multi_thread().worker_threads(1).enable_all().thread_name("work").build()?;
    runtime.block_on(site::resolve_flags(matches))?;
    runtime.block_on(verb.run())
}
