//! `wattle deploy`.

mod flat;
mod plan;
mod receivers;
mod signing;
pub(super) mod urls;

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{AppName, OperatorKey, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_node_api::{Client, Names, NodesReply, OperatorsReply, PublishersReply};
use wattle_node_local::data_dir;
use wattle_project::Project;

pub(super) use self::plan::{CODE, ChangeKind, Plan, manifest_of};
pub(super) use self::receivers::lost_receivers;
pub(super) use self::signing::{SigningRules, is_unsigned, signed};
pub(super) use self::urls::Url;
use super::apply::{Declare, PlannedDrop, State, command_line, planned_drops, refused_migrations};
use super::output::{notes, print, print_json};
use super::plan::without_code;
use super::{NodeArgs, build, versions};
use crate::user_keys::UserKeys;

/// Build and sign a project's app, show the changes, and deploy it.
#[derive(Args)]
pub(super) struct Deploy {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    /// Don't ask before changing or removing settings, links or routes of a running app. Without a terminal, it never
    /// asks.
    #[arg(short, long)]
    yes: bool,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Skip the build, and deploy the existing files.
    #[arg(long)]
    no_build: bool,
    /// The private key that signs, instead of your own. It also signs the files that have a signature already, unless
    /// the publishers' rules need them unchanged.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    declare: Declare,
    #[command(flatten)]
    node: NodeArgs,
}

/// The output in JSON.
#[derive(Serialize)]
struct Deployed {
    app: AppName,
    /// Whether the changes were declared; false for a dry run, and if there are none.
    applied: bool,
    /// The promise of exit status 0; none for a dry run.
    state: Option<State>,
    #[serde(flatten)]
    plan: Plan,
    /// The tables and columns that its new migrations drop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    drops: Vec<PlannedDrop>,
    notes: Vec<String>,
    urls: Vec<Url>,
}

impl Deploy {
    pub(super) async fn run(self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        let client = self.node.client()?;
        let key = self.signing_key()?;
        // Check this before a build that may take minutes.
        if !self.dry_run {
            check_role(&self.node, &client).await?;
        }
        check_trust(&client, &key).await?;
        if !self.no_build {
            for part in &project.parts {
                build::build(part).await??;
            }
        }
        let rules = SigningRules::fetch(&client).await?;
        let app =
            rules.read(&project.manifest, &key, self.key.is_some())?.declared_by(self.command());
        let name = app.manifest().app.clone();
        let declared = versions::in_force(&client, &name).await?;
        let plan = Plan::new(declared.as_ref(), app.manifest(), &app.code());
        let asks = !self.dry_run && !plan.is_harmless() && !self.yes && is_interactive();
        let warnings = if self.dry_run || asks {
            lost_receivers(&client, declared.as_ref(), &without_code(app.manifest())).await?
        } else {
            Vec::new()
        };
        let drops = if app.manifest().providers.values().any(|one| one.migrations.is_some()) {
            planned_drops(&app, &versions::of(&client, &name).await?)?
        } else {
            Vec::new()
        };
        if !self.node.json {
            let dropped: Vec<String> = drops.iter().map(PlannedDrop::to_string).collect();
            print(&(summary(&name, &plan) + &notes(&dropped) + &notes(&warnings)))?;
        }
        if self.dry_run && !self.declare.has_new_stores() {
            let refusals = refused_migrations(&app, &versions::of(&client, &name).await?)?;
            ensure!(refusals.is_empty(), "this would be refused: {}", refusals.join("\n"));
        }
        if asks {
            confirm()?;
            ensure!(
                versions::in_force(&client, &name).await? == declared,
                "another operator has changed `{name}` meanwhile, so nothing was changed; to see \
                 what this would change: wattle deploy --dry-run"
            );
        }
        let applied = if self.dry_run {
            None
        } else {
            Some(self.declare.run(&self.node, &client, &app).await?)
        };
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let urls = urls::of_manifest(&nodes.nodes, app.manifest());
        if self.node.json {
            let (state, notes) = applied.map(|applied| (applied.state, applied.notes)).unzip();
            let applied = state.is_some() && !plan.changes.is_empty();
            let notes = notes.unwrap_or(warnings);
            return print_json(&Deployed { app: name, applied, state, plan, drops, notes, urls });
        }
        let Some(applied) = applied else { return Ok(()) };
        print(&applied.text())?;
        if applied.state == State::Declared || urls.is_empty() {
            return Ok(());
        }
        let names = nodes.names();
        let (urls, more) = urls::shortened(urls);
        let mut lines: String =
            urls.iter().map(|url| format!("  {}\n", line(url, &names))).collect();
        if more > 0 {
            lines +=
                &format!("  and on {more} more; all nodes are in: wattle status {name} --json\n");
        }
        if app.manifest().gateway.is_some() {
            lines += "  and at each site's URL; see: wattle site gateways --site NAME\n";
        }
        print(&format!("{name} answers at\n{lines}"))
    }

    fn command(&self) -> String {
        deploy_command(&self.node, &self.folder, self.key.as_deref())
    }

    fn signing_key(&self) -> Result<SigningKey> {
        match &self.key {
            Some(path) => data_dir::read_key(path),
            None => UserKeys::open()?.publisher_key_or_new(),
        }
    }
}

/// The command that deploys the project in `folder`.
pub(super) fn deploy_command(node: &NodeArgs, folder: &Path, key: Option<&Path>) -> String {
    let (folder, key) = (folder.display().to_string(), key.map(|key| key.display().to_string()));
    let mut args = vec!["deploy"];
    args.extend([folder.as_str()].into_iter().filter(|folder| !["", "."].contains(folder)));
    args.extend(key.iter().flat_map(|key| ["--key", key.as_str()]));
    command_line(node, &args)
}

/// Fails if the operator's role declares nothing. Being trusted as a publisher would not help them.
async fn check_role(node: &NodeArgs, client: &Client) -> Result<()> {
    let Some(path) = node.operator_key() else { return Ok(()) };
    let key = OperatorKey::from_bytes(data_dir::read_key(&path)?.public()).to_string();
    let known: OperatorsReply = client.get("/v1/operators").await?;

    let own: Vec<_> = known.operators.iter().filter(|one| one.key == key).collect();
    let is_limited =
        !own.is_empty() && own.iter().all(|one| one.site.is_some() || one.role == "viewer");
    ensure!(
        !known.only_operators || !is_limited,
        "this needs a deployer, but your key is that of a viewer or of one site's operator: ask a deployer or an admin \
         to run the command"
    );
    Ok(())
}

/// Fails unless the mesh trusts this key as a publisher.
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
        "this mesh does not trust you as a publisher, so nothing that you sign would run. An \
         admin can change that: wattle access publisher add {key} --name {name}"
    )
}

pub(super) fn summary(name: &AppName, plan: &Plan) -> String {
    match (plan.is_new, plan.changes.is_empty()) {
        (true, _) => format!("{name} is new in this mesh:\n{plan}"),
        (false, true) => format!("{name} is declared like this already\n"),
        (false, false) => format!("{name} changes:\n{plan}"),
    }
}

/// Whether the user can be prompted.
pub(super) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks the operator, and fails unless the answer is yes.
pub(super) fn confirm() -> Result<()> {
    eprint!("Continue? [y/N] ");
    std::io::stderr().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

pub(super) fn line(Url { node, url, host, local }: &Url, names: &Names) -> String {
    let host = host.as_ref().map(|host| format!(", for requests to {host}")).unwrap_or_default();
    let local = if *local { ", from that machine only" } else { "" };
    format!("{url}  (on {}{host}{local})", names.short(*node))
}
