//! `wattle app plan`.

mod offline;
mod placement;
mod step_lines;
mod windows;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{AppName, Digest, LocalName, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{App, ProviderKind};
use wattle_mesh_core::placement::Candidate;
use wattle_node_api::from_manifest::{self, ArtifactProperties};
use wattle_node_api::{
    AppsReply, Client, HistoryReply, MemberStatus, Names, NodesReply, UpdateState,
};
use wattle_node_backends::{
    can_share_data, check_site_settings, kind_named, kind_of, shared_data_warnings,
};
use wattle_node_local::data_dir;
use wattle_project::{MANIFEST, Project};

use self::placement::{Step, Unplaced};
use self::windows::SiteSwitch;
use super::apply::{PlannedDrop, SignedApp, command_line, planned_drops, refused_migrations};
use super::deploy::{self, Plan, SigningRules};
use super::output::{print, print_json, rfc3339, shown};
use super::sim::{MAX_SEEDS, Rehearsal, RehearsalOutcome, Rehearsed};
use super::{NodeArgs, versions};
use crate::user_keys::UserKeys;

/// The exit statuses: there are changes, the rehearsal went wrong, the new version failed in it, and the result is
/// unknown.
const CHANGES: u8 = 1;
const UNSAFE: u8 = 3;
const FAILS: u8 = 4;
const FAILED: u8 = 255;

/// Show what applying a manifest would change, and on which nodes.
///
/// Nothing is changed. Exits with status 0 if nothing would change, 1 if something would, 3 if a rehearsal went
/// wrong, 4 if the new version failed in the rehearsal, and 255 if the result is unknown. The output ends with the
/// app's version number: `wattle app apply --if NUMBER APP.toml` refuses if the app has changed since.
#[derive(Args)]
pub(super) struct PlanVerb {
    /// The manifest, or a folder in a project. Components are taken as last built, and signed as `wattle deploy`
    /// would sign them.
    #[arg(value_name = "APP.toml", default_value = ".")]
    manifest: PathBuf,
    /// The private key that would sign the components, instead of your own.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Rehearse the update in a simulated copy of this mesh, with the app's real components, and report whether it
    /// would be rolled back. Each rehearsal has a network partition and a node crash during the rollout; all nodes
    /// must run the same version afterwards. In JSON, `rehearsal.outcome` is `safe`, `goes-back` (rolled back),
    /// `stops`, `unsafe`, `skipped` or `inconclusive`. It is `inconclusive` if none of the app's code ran, if a
    /// timer or subscription never succeeded, or if a stub replaced a component that changes or uses SQL.
    #[arg(long)]
    rehearse: bool,
    /// Number of rehearsals. Default: 10, or fewer in a mesh of more than 10 nodes.
    #[arg(long, value_name = "NUMBER", requires = "rehearse", value_parser = clap::value_parser!(u64).range(1..=MAX_SEEDS))]
    seeds: Option<u64>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The output in JSON.
#[derive(Serialize)]
struct Planned {
    app: AppName,
    /// The app's current version; 0 if it is not declared, and none if versions are not counted.
    version: Option<u64>,
    #[serde(flatten)]
    plan: Plan,
    /// The actions that the nodes would take.
    steps: Vec<Step>,
    /// The components and stores that no node could take.
    unplaced: Vec<Unplaced>,
    /// The reasons why the manifest would be refused.
    refusals: Vec<String>,
    /// Messages that would lose their receiver, data that it would share with other apps, and parts that work differently
    /// at offline sites.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The tables and columns that its new migrations would drop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    drops: Vec<PlannedDrop>,
    /// The times at which the sites would switch, if the manifest has a maintenance window.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    switches: Vec<SiteSwitch>,
    /// The paused or stopped update that applying the same manifest would continue or retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    unfinished: Option<String>,
    /// The result of the rehearsals, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    rehearsal: Option<Rehearsed>,
}

impl PlanVerb {
    pub(super) async fn run(self) -> ExitCode {
        match self.show().await {
            Ok(status) => ExitCode::from(status),
            Err(error) => {
                super::output::print_error(&error);
                ExitCode::from(FAILED)
            }
        }
    }

    /// Prints the plan, and returns the exit status.
    async fn show(&self) -> Result<u8> {
        let path = if self.manifest.is_dir() {
            Project::find(&self.manifest)?.manifest
        } else {
            self.manifest.clone()
        };
        let (app, needs_signing) = self.read(&path)?;
        let needs_signing = needs_signing || (self.key.is_some() && path.ends_with(MANIFEST));
        ensure!(
            !needs_signing || path.ends_with(MANIFEST),
            "{} names a file that is not signed, and is not a project that wattle deploy would \
             sign: wattle component sign FILE",
            path.display()
        );
        let client = self.node.client()?;
        let history = versions::of(&client, &app.manifest().app).await?;
        let apps: AppsReply = client.get("/v1/apps").await?;
        let declared = versions::declared(&history, &apps)?;
        let plan_of = |app: &SignedApp| Plan::new(declared.as_ref(), app.manifest(), &app.code());
        // `deploy` adds a signature to what is built here even if it has one, which makes it another file.
        let rules = SigningRules::fetch(&client).await?;
        let deployed =
            self.signing_key().and_then(|key| rules.read(&path, &key, self.key.is_some()));
        let app = match deployed {
            deployed if needs_signing => deployed?,
            Ok(deployed) if plan_of(&deployed).changes.is_empty() => deployed,
            _ => app,
        };
        let (manifest, plan) = (app.manifest(), plan_of(&app));
        let update = apps.apps.iter().filter(|info| info.name == manifest.app);
        let mut update = update.flat_map(|info| &info.update);
        let unfinished = update.find(|update| {
            update.state == UpdateState::Paused
                || (update.state == UpdateState::Stopped && update.nodes > 0)
        });
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let alive =
            nodes.nodes.iter().filter(|node| node.is_self || node.status == MemberStatus::Alive);
        let alive = alive.map(|node| Candidate { node: node.id, labels: &node.labels });
        let alive: Vec<Candidate<'_>> = alive.collect();
        let (steps, unplaced) = placement::steps(declared.as_ref(), manifest, &plan, &alive);
        let outline = without_code(manifest);
        let (offline_refusals, offline_warnings) = offline::check(manifest, &outline, &nodes);
        let switches = if plan.is_new {
            Vec::new()
        } else if plan.changes.is_empty() {
            windows::pending(&apps, &manifest.app)
        } else {
            windows::switches(&client, manifest, &outline, &nodes).await?
        };
        let mut planned = Planned {
            app: manifest.app.clone(),
            version: history.version,
            plan,
            steps,
            unplaced,
            refusals: [
                taken_routes(manifest, &apps),
                invalid_settings(manifest),
                offline_refusals,
                refused_migrations(&app, &history)?,
            ]
            .concat(),
            warnings: [
                deploy::lost_receivers(&client, declared.as_ref(), &outline).await?,
                shared_data(&client, manifest, &apps).await?,
                offline_warnings,
            ]
            .concat(),
            drops: planned_drops(&app, &history)?,
            switches,
            unfinished: unfinished.map(|update| update.text.clone()),
            rehearsal: None,
        };
        let folder = path.parent().unwrap_or(Path::new(""));
        if !self.node.json {
            let condition = history.version.map(|version| version.to_string());
            let condition: Vec<&str> =
                condition.iter().flat_map(|at| ["--if", at.as_str()]).collect();
            let command = if needs_signing {
                let project = if self.manifest.is_dir() { &self.manifest } else { folder };
                let deploy = deploy::deploy_command(&self.node, project, self.key.as_deref());
                [&[deploy.as_str()], condition.as_slice()].concat().join(" ")
            } else {
                let file = path.display().to_string();
                command_line(
                    &self.node,
                    &[&["app", "apply"], condition.as_slice(), &[file.as_str()]].concat(),
                )
            };
            print(&text(&planned, &history, &nodes.names(), &command))?;
        }
        let has_changes = !planned.plan.changes.is_empty();
        if self.rehearse && has_changes {
            let rehearsal = Rehearsal {
                before: declared.as_ref(),
                after: manifest,
                folder,
                changed: changed(manifest, &planned.plan),
                recoded: recoded(manifest, &planned.plan),
            };
            let rehearsed = rehearsal.run(&client, &self.node.data, self.seeds).await?;
            if !self.node.json {
                print(&rehearsed.to_string())?;
            }
            planned.rehearsal = Some(rehearsed);
        }
        if self.node.json {
            print_json(&planned)?;
        }
        Ok(match planned.rehearsal.map(|rehearsed| rehearsed.outcome) {
            Some(RehearsalOutcome::Unsafe { .. }) => UNSAFE,
            Some(RehearsalOutcome::GoesBack { .. } | RehearsalOutcome::Stops { .. }) => FAILS,
            _ if has_changes || planned.unfinished.is_some() => CHANGES,
            _ => 0,
        })
    }

    /// Reads an app, and signs its unsigned files in memory. Also returns whether there were any.
    fn read(&self, path: &Path) -> Result<(SignedApp, bool)> {
        let has_signed = Cell::new(false);
        let app = SignedApp::read(path, |_, _, file| {
            if !deploy::is_unsigned(&file)? {
                return Ok(file);
            }
            has_signed.set(true);
            deploy::signed(&file, &self.signing_key()?)
        })?;
        Ok((app, has_signed.get()))
    }

    /// The key that `wattle deploy` would use. A plan creates none.
    fn signing_key(&self) -> Result<SigningKey> {
        let path = match &self.key {
            Some(path) => path.clone(),
            None => UserKeys::open()?.publisher_key_path(),
        };
        data_dir::read_key(&path).context(
            "it is not signed, so no node would run it: sign it (wattle component sign FILE), or name the key of wattle deploy with --key",
        )
    }
}

/// The app of `manifest` without its code, for questions about its placement.
pub(super) fn without_code(manifest: &Manifest) -> App {
    let blank = || ArtifactProperties {
        digest: Digest::of(b""),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        adapters: Vec::new(),
    };
    let components = manifest.components.keys().map(|name| (name.clone(), blank()));
    from_manifest::app(manifest, components.collect(), &BTreeMap::new())
}

/// The components that change in more than placement or replica count. These are updated node by node.
fn changed(manifest: &Manifest, plan: &Plan) -> BTreeSet<LocalName> {
    let is_version = |setting: &String| setting != "replicas" && !setting.starts_with("on.");
    let is_changed =
        |name: &&LocalName| placement::changed_settings(plan, name).iter().any(is_version);
    manifest.components.keys().filter(is_changed).cloned().collect()
}

/// The components whose files would change.
fn recoded(manifest: &Manifest, plan: &Plan) -> BTreeSet<LocalName> {
    let is_recoded = |name: &&LocalName| {
        placement::changed_settings(plan, name).iter().any(|setting| setting == deploy::CODE)
    };
    manifest.components.keys().filter(is_recoded).cloned().collect()
}

/// Warnings about providers that would share their data with those of other apps.
async fn shared_data(
    client: &Client,
    manifest: &Manifest,
    apps: &AppsReply,
) -> Result<Vec<String>> {
    let providers = manifest.providers.iter().map(|(name, declared)| (name, &declared.kind));
    let providers: Vec<_> =
        providers.filter(|(name, kind)| can_share_data(&manifest.app, name, kind)).collect();
    let mut declared = Vec::new();
    for app in &apps.apps {
        let mut external = app.providers.iter().filter(|other| other.home.is_none());
        if external.any(|other| providers.iter().any(|(_, kind)| kind.contract() == other.contract))
        {
            declared.extend(versions::declared(&versions::of(client, &app.name).await?, apps)?);
        }
    }
    Ok(shared_data_warnings(&manifest.app, providers, &declared))
}

/// The backend settings that `apply` would refuse. A backend that this build lacks may exist on the node.
fn invalid_settings(manifest: &Manifest) -> Vec<String> {
    let invalid = manifest.providers.iter().filter_map(|(name, declared)| {
        let ProviderKind::Backend(backend) = &declared.kind else { return None };
        kind_named(backend)?;
        let checked = kind_of(backend)
            .and_then(|_| check_site_settings(&manifest.site, name, &declared.kind));
        Some(format!("provider `{name}`: {}", checked.err()?))
    });
    invalid.collect()
}

/// The new routes that belong to other apps.
fn taken_routes(manifest: &Manifest, apps: &AppsReply) -> Vec<String> {
    let own = apps.apps.iter().filter(|app| app.name == manifest.app);
    let own: Vec<_> = own.flat_map(|app| &app.http).collect();
    let new = manifest.http.iter().filter(|route| !own.iter().any(|had| had.is_same_as(route)));
    let taken = new.flat_map(|route| {
        let others = apps.apps.iter().filter(|app| app.name != manifest.app);
        let others = others.filter(|app| app.http.iter().any(|other| other.is_same_as(route)));
        others.map(|other| {
            let (host, path) = (route.host.as_deref().unwrap_or_default(), &route.path);
            format!("the route {host}{path} belongs to {}: --take-over takes it over", other.name)
        })
    });
    taken.collect()
}

fn text(planned: &Planned, history: &HistoryReply, names: &Names, command: &str) -> String {
    let Planned {
        app,
        version,
        plan,
        steps,
        unplaced,
        refusals,
        warnings,
        drops,
        switches,
        unfinished,
        rehearsal: _,
    } = planned;
    let mut text: String =
        deploy::summary(app, plan).lines().map(|line| shown(line) + "\n").collect();
    let mut section = |title: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            let lines: String = lines.iter().map(|line| format!("  {}\n", shown(line))).collect();
            text.push_str(&format!("{title}\n{lines}"));
        }
    };
    section("on the nodes:", step_lines::lines(steps, names));
    section("maintenance windows:", windows::lines(switches));
    let unplaced = unplaced.iter().map(|Unplaced { of, why }| format!("{of}: {why}"));
    section("can't be placed:", unplaced.collect());
    section("would be refused:", refusals.clone());
    section("would drop data:", drops.iter().map(PlannedDrop::to_string).collect());
    section("warnings:", warnings.clone());
    section("unfinished:", unfinished.iter().cloned().collect());
    if plan.changes.is_empty() && unfinished.is_none() {
        return text;
    }
    if let Some(current) = history.current.as_ref().filter(|current| !current.is_delete) {
        let version = version.map(|version| format!("version {version}, ")).unwrap_or_default();
        let (at, by) = (rfc3339(current.at_millis), shown(&current.by));
        text.push_str(&format!("declared now: {version}{at}, by {by}\n"));
    }
    text.push_str(&match version {
        Some(_) => format!("to apply this, unless {app} changes first: {command}\n"),
        None => format!("to apply this: {command}\n"),
    });
    text
}
