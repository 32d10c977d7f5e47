//! The tree of commands. Everyday commands are at the top, and all others below the noun that they act on.

pub(super) mod aliases;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use wattle_contracts::manifest::json_schema;

use crate::{
    add, alert, apply, apps, audit, backup, build, bundle, call, compile, completions, config,
    demo, deploy, dev, doctor, history, import, inspect, invite, keys, leave, links, logs, mesh,
    metrics, new, nodes, operator, outbox, output, plan, publish, publishers, pull, push, revert,
    revoke, rm, rotate_key, run, secret, sign, sim, site, status, store, test, token, ui, up, why,
};

/// Run signed WebAssembly apps on your own machines, without a broker.
#[derive(Parser)]
#[command(name = "wattle", version, about, propagate_version = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Subcommand)]
pub(super) enum Verb {
    /// Create a project for a new app, from a template.
    New(new::New),
    Add(add::Add),
    /// Serve a project's app, and reload it after each edit.
    Dev(dev::Dev),
    /// Run a project's tests against its app on a temporary node.
    Test(test::Test),
    /// Build a project's app, show the changes, and deploy it.
    Deploy(Box<deploy::Deploy>),
    Status(status::Status),
    /// Show the logs of components, from all nodes.
    Logs(logs::LogsVerb),
    /// List, apply, configure, call, roll back and remove apps.
    #[command(subcommand)]
    App(Box<AppVerb>),
    /// Build, sign, inspect, push and pull components.
    #[command(subcommand)]
    Component(ComponentVerb),
    /// Query, move, back up, repair and delete the data of stores.
    #[command(subcommand)]
    Store(store::StoreVerb),
    /// Publish messages, and manage those that wait for delivery.
    #[command(subcommand)]
    Message(MessageVerb),
    /// Manage the secrets of components.
    #[command(subcommand)]
    Secret(secret::SecretVerb),
    /// Run a node on this machine.
    Up(Box<up::Up>),
    /// Invite nodes or operators to a mesh.
    Invite(Box<invite::Invite>),
    /// Check the network, clock, certificates and disk for problems.
    Doctor(doctor::Doctor),
    /// List, stop, back up and restore nodes.
    #[command(subcommand)]
    Node(NodeVerb),
    /// Add, configure, rename, rebuild and close sites.
    #[command(subcommand)]
    Site(Box<site::SiteVerb>),
    /// Upgrade Wattle, manage certificates, see what the mesh survives.
    #[command(subcommand)]
    Mesh(mesh::MeshVerb),
    /// Manage operators, publishers and tokens; revoke keys; audit.
    #[command(subcommand)]
    Access(AccessVerb),
    /// Carry apps, data and logs across an air gap, on a stick.
    #[command(subcommand)]
    Bundle(bundle::BundleVerb),
    /// Send problems to webhooks, and silence them.
    #[command(subcommand)]
    Alert(alert::AlertVerb),
    Ui(ui::Ui),
    /// Simulate a mesh with partitions, crashes and bad disks.
    #[command(subcommand)]
    Sim(sim::SimVerb),
    /// Run three local nodes whose data survives a crash and a partition.
    Demo(demo::Demo),
    /// Print the completion script for a shell. The packages already install it.
    #[command(hide = true)]
    Completions(completions::Completions),
    /// Write the manual pages into a folder.
    #[command(hide = true)]
    Man(completions::Man),
    /// Compile a component for the node that started this process.
    #[command(hide = true)]
    Compile(compile::Compile),
    /// Remove the temporary node of the command that started this process, if that command is killed.
    #[command(hide = true)]
    CleanUp(dev::CleanUp),
}

impl Verb {
    pub(super) async fn run(self) -> Result<ExitCode> {
        match self {
            Self::New(verb) => done(verb.run()),
            Self::Add(verb) => done(verb.run()),
            Self::Dev(verb) => done(verb.run().await),
            Self::Test(verb) => done(verb.run().await),
            Self::Deploy(verb) => done(verb.run().await),
            Self::Status(verb) => done(verb.run().await),
            Self::Logs(verb) => done(verb.run().await),
            Self::App(verb) => verb.run().await,
            Self::Component(verb) => done(verb.run()),
            Self::Store(verb) => done(verb.run().await),
            Self::Message(verb) => done(verb.run().await),
            Self::Secret(verb) => done(verb.run().await),
            Self::Up(verb) => done(verb.run().await),
            Self::Invite(verb) => done(verb.run().await),
            Self::Doctor(verb) => done(verb.run().await),
            Self::Node(verb) => done(verb.run().await),
            Self::Site(verb) => done(verb.run().await),
            Self::Mesh(verb) => done(verb.run().await),
            Self::Access(verb) => verb.run().await,
            Self::Bundle(verb) => done(verb.run().await),
            Self::Alert(verb) => done(verb.run().await),
            Self::Ui(verb) => done(verb.run().await),
            Self::Sim(verb) => verb.run().await,
            Self::Demo(verb) => verb.run().await,
            Self::Completions(verb) => done(verb.run()),
            Self::Man(verb) => done(verb.run()),
            Self::Compile(verb) => Ok(verb.run()),
            Self::CleanUp(verb) => done(verb.run()),
        }
    }
}

#[derive(Subcommand)]
pub(super) enum AppVerb {
    /// List apps with their placement, problems and calls.
    Ls(apps::Apps),
    Plan(plan::PlanVerb),
    /// Declare an app from its manifest, and wait until it runs.
    Apply(apply::Apply),
    /// Explain why each node runs a component or not.
    Why(why::Why),
    /// List the versions of an app, or the changes of a record.
    History(history::History),
    Revert(revert::Revert),
    /// Remove an app from the mesh; its stores keep their data.
    Rm(rm::Rm),
    /// Call a function of a component.
    Call(call::Call),
    Run(run::Run),
    /// List links, or override the target of an import.
    #[command(subcommand)]
    Link(links::LinkVerb),
    /// List and override the configuration of components.
    #[command(subcommand)]
    Config(config::ConfigVerb),
    Import(import::Import),
    /// Print the JSON Schema with which editors complete and check manifests.
    ///
    /// Save it beside the manifest, and make this the manifest's first line: #:schema ./app.schema.json
    Schema,
}

impl AppVerb {
    async fn run(self) -> Result<ExitCode> {
        match self {
            Self::Ls(verb) => done(verb.run().await),
            Self::Plan(verb) => Ok(verb.run().await),
            Self::Apply(verb) => done(verb.run().await),
            Self::Why(verb) => done(verb.run().await),
            Self::History(verb) => done(verb.run().await),
            Self::Revert(verb) => done(verb.run().await),
            Self::Rm(verb) => done(verb.run().await),
            Self::Call(verb) => done(verb.run().await),
            Self::Run(verb) => Ok(verb.run().await),
            Self::Link(verb) => done(verb.run().await),
            Self::Config(verb) => done(verb.run().await),
            Self::Import(verb) => done(verb.run()),
            Self::Schema => done(output::print(&json_schema())),
        }
    }
}

#[derive(Subcommand)]
pub(super) enum ComponentVerb {
    /// Build the components of a project.
    Build(build::Build),
    /// Sign a component.
    Sign(sign::Sign),
    /// Show a component's signers, imports and exports.
    Inspect(inspect::Inspect),
    Push(push::Push),
    Pull(pull::Pull),
}

impl ComponentVerb {
    fn run(self) -> Result<()> {
        match self {
            Self::Build(verb) => verb.run(),
            Self::Sign(verb) => verb.run(),
            Self::Inspect(verb) => verb.run(),
            Self::Push(verb) => verb.run(),
            Self::Pull(verb) => verb.run(),
        }
    }
}

#[derive(Subcommand)]
pub(super) enum MessageVerb {
    /// Publish a message to the subscribers of its subject.
    Publish(Box<publish::Publish>),
    Outbox(Box<outbox::OutboxArgs>),
}

impl MessageVerb {
    async fn run(self) -> Result<()> {
        match self {
            Self::Publish(verb) => verb.run().await,
            Self::Outbox(verb) => verb.run().await,
        }
    }
}

#[derive(Subcommand)]
pub(super) enum NodeVerb {
    /// List the nodes of the mesh and their connectivity.
    Ls(nodes::Nodes),
    /// Stop a node after its calls in progress finish.
    #[command(alias = "stop")]
    Leave(leave::Leave),
    /// Show the id of this machine's node; create it if needed.
    Id(keys::Id),
    /// Show a node's counters.
    Metrics(metrics::Metrics),
    Backup(backup::Backup),
    Restore(backup::Restore),
    /// Replace the key of a stopped node; its data and rights stay.
    RotateKey(rotate_key::RotateKey),
    KeepAddress(crate::keep_address::KeepAddress),
}

impl NodeVerb {
    async fn run(self) -> Result<()> {
        match self {
            Self::Ls(verb) => verb.run().await,
            Self::Leave(verb) => verb.run().await,
            Self::Id(verb) => verb.run(),
            Self::Metrics(verb) => verb.run().await,
            Self::Backup(verb) => verb.run().await,
            Self::Restore(verb) => verb.run(),
            Self::RotateKey(verb) => verb.run(),
            Self::KeepAddress(verb) => verb.run().await,
        }
    }
}

#[derive(Subcommand)]
pub(super) enum AccessVerb {
    /// Manage operators and what they may declare.
    #[command(subcommand)]
    Operator(operator::OperatorVerb),
    /// Manage the publishers whose components may run.
    #[command(subcommand)]
    Publisher(publishers::PublisherVerb),
    /// Generate a publisher key, or show its public key.
    #[command(subcommand)]
    Key(keys::KeyVerb),
    /// Create a token for the API of a remote node.
    Token(token::Token),
    /// Revoke the key of a node, invitation, publisher or operator.
    Revoke(revoke::Revoke),
    /// Query, verify and export a node's audit log.
    #[command(subcommand)]
    Audit(audit::AuditVerb),
}

impl AccessVerb {
    async fn run(self) -> Result<ExitCode> {
        match self {
            Self::Operator(verb) => done(verb.run().await),
            Self::Publisher(verb) => done(verb.run().await),
            Self::Key(verb) => done(verb.run()),
            Self::Token(verb) => done(verb.run()),
            Self::Revoke(verb) => done(verb.run().await),
            Self::Audit(verb) => verb.run().await,
        }
    }
}

/// The exit status of a command that either succeeds or fails with an error.
fn done(outcome: Result<()>) -> Result<ExitCode> {
    outcome.map(|()| ExitCode::SUCCESS)
}
