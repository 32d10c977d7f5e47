//! `wattle deploy`.

mod flat;
mod plan;
pub(super) mod urls;

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::artifact;
use wattle_contracts::id::{AppName, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_project::Project;

pub(super) use self::plan::{CODE, Kind, Plan, manifest_of};
pub(super) use self::urls::{Url, urls};
use super::apply::{Changes, FirstCalls, SignedApp, until_running};
use super::output::{notes, print, print_json};
use super::{NodeArgs, build, compiling, versions};
use crate::api::{Client, Names, NodesReply, PublishersReply};
use crate::data_dir;
use crate::user_keys::UserKeys;

/// Builds the app of a project, signs it, shows what that changes in the mesh, and declares it.
#[derive(Args)]
pub(super) struct Deploy {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    /// Don't ask before settings, links or routes of an app that runs are changed or removed.
    /// Without a terminal, nothing is asked.
    #[arg(short, long)]
    yes: bool,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Deploy what is built already.
    #[arg(long)]
    no_build: bool,
    /// The private key that signs the components, in the place of your own.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// How long to wait until the components run, in seconds; 0 for not at all. If it is left out, 30 beside the time
    /// for which they are being compiled.
    #[arg(long, value_name = "SECONDS", value_parser = super::units::whole::<u64>(super::units::SECONDS))]
    wait: Option<u64>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    node: NodeArgs,
}

/// What it answers in JSON.
#[derive(Serialize)]
struct Deployed {
    app: AppName,
    /// Whether it was declared, too.
    applied: bool,
    #[serde(flatten)]
    plan: Plan,
    notes: Vec<String>,
    urls: Vec<Url>,
}

impl Deploy {
    pub(super) async fn run(self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        let client = self.node.client()?;
        let key = self.signing_key()?;
        // Before a build that may take minutes.
        check_trust(&client, &key).await?;
        if !self.no_build {
            for part in &project.parts {
                build::build(part).await??;
            }
        }
        let app =
            SignedApp::read(&project.manifest, |is_built, file| signed(is_built, file, &key))?;
        let name = app.manifest().app.clone();
        let declared = versions::in_force(&client, &name).await?;
        let plan = Plan::new(declared.as_ref(), app.manifest(), &app.code());
        if !self.node.json {
            print(&summary(&name, &plan))?;
        }
        let mut deployed =
            Deployed { app: name, applied: false, plan, notes: Vec::new(), urls: Vec::new() };
        if !self.dry_run && !deployed.plan.changes.is_empty() {
            if !deployed.plan.is_harmless() && !self.yes && is_interactive() {
                if !confirmed()? {
                    return print("nothing was changed\n");
                }
                if versions::in_force(&client, &deployed.app).await? != declared {
                    bail!(
                        "another operator has changed `{}` meanwhile, and nothing was changed now; to see what this would \
                         change: wattle deploy --dry-run",
                        deployed.app
                    );
                }
            }
            deployed.notes = self.apply(&client, &project, &app).await?;
            deployed.applied = true;
        }
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        deployed.urls = urls(&nodes.nodes, &app.manifest().http);
        if self.node.json {
            return print_json(&deployed);
        }
        match self.dry_run {
            true => Ok(()),
            false => print(&outcome(&deployed, &nodes.names())),
        }
    }

    fn signing_key(&self) -> Result<SigningKey> {
        match &self.key {
            Some(path) => data_dir::read_key(path),
            None => UserKeys::open()?.publisher_key_or_new(),
        }
    }

    /// Declares it, waits until it runs, and gives back what a developer should know.
    async fn apply(
        &self,
        client: &Client,
        project: &Project,
        app: &SignedApp,
    ) -> Result<Vec<String>> {
        let first_calls = match self.wait {
            Some(0) => None,
            _ => Some(FirstCalls::before(&self.node, &project.manifest).await?),
        };
        let mut sent = BTreeSet::new();
        let applied = app.apply(client, self.changes, &mut sent);
        let mut reply = compiling::told(client, None, applied).await?;
        if let Some(first_calls) = first_calls {
            let patience = self.wait.map(Duration::from_secs);
            let running = until_running(client, &reply.app, patience);
            compiling::told(client, Some(&reply.app), running).await?;
            reply.notes.extend(first_calls.failing(&reply.app, Duration::MAX).await?);
        }
        Ok(reply.notes)
    }
}

/// Signs a component. One that another publisher has made and signed stays as it is.
fn signed(is_built_here: bool, file: Vec<u8>, key: &SigningKey) -> Result<Vec<u8>> {
    match is_built_here || artifact::signers(&file)?.is_empty() {
        true => Ok(artifact::sign(&file, key)?),
        false => Ok(file),
    }
}

/// Whether the mesh runs what this key signs.
async fn check_trust(client: &Client, key: &SigningKey) -> Result<()> {
    let key = PublisherKey::from_bytes(key.public());
    let known: PublishersReply = client.get("/v1/publishers").await?;
    let is_known = known.own.contains(&key) || known.publishers.iter().any(|one| one.key == key);
    if is_known {
        return Ok(());
    }
    let name = std::env::var("USER").ok().and_then(|user| user.parse().ok());
    let name =
        name.map_or("me".to_owned(), |name: wattle_contracts::id::LocalName| name.to_string());
    bail!(
        "this mesh does not know you as a publisher, so that nothing that you sign would run. Who may declare \
         everything in it can say that it does: wattle publisher add {key} --name {name}"
    )
}

pub(super) fn summary(name: &AppName, plan: &Plan) -> String {
    match (plan.is_new, plan.changes.is_empty()) {
        (true, _) => format!("{name} is new in this mesh:\n{plan}"),
        (false, true) => format!("{name} is declared like this already\n"),
        (false, false) => format!("{name} changes:\n{plan}"),
    }
}

/// Whether a developer can be asked.
pub(super) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

pub(super) fn confirmed() -> Result<bool> {
    eprint!("Go on? [y/N] ");
    std::io::stderr().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn outcome(deployed: &Deployed, names: &Names) -> String {
    let Deployed { app, applied, notes: said, urls, .. } = deployed;
    let urls: String = urls.iter().map(|url| format!("  {}\n", line(url, names))).collect();
    let answers = match urls.is_empty() {
        true => String::new(),
        false => format!("{app} answers at\n{urls}"),
    };
    let applied = if *applied { format!("applied {app}\n") } else { String::new() };
    format!("{applied}{}{answers}", notes(said))
}

pub(super) fn line(Url { node, url, host, local }: &Url, names: &Names) -> String {
    let host = host.as_ref().map(|host| format!(", for requests to {host}")).unwrap_or_default();
    let local = if *local { ", from that machine only" } else { "" };
    format!("{url}  (on {}{host}{local})", names.short(*node))
}
