//! `wattle app revert`.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{AppName, LabelSelector};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{App, StoreSite, UpdatePolicy, VersionHealth};
use wattle_mesh_core::app_versions::{Earlier, Timeline, is_same_version};
use wattle_mesh_core::rollout::site_label;
use wattle_node_api::{AppFiles, HistoryReply, VersionInfo};

use super::apply::{Declare, SignedApp, State, command_line};
use super::deploy::{self, Plan, confirm, is_interactive, manifest_of};
use super::output::{print, print_json, shown};
use super::versions::{self, NOT_COUNTED};
use super::{NodeArgs, output};

/// The effect of a revert to the version that a rollback has brought back.
const WITHDRAWAL: &str = "the nodes have rolled back to it already; this withdraws the failed version, so that it is not \
                          tried again\n";

/// Roll an app back to its last healthy version, or another.
///
/// This creates a new version, which is rolled out and probed like any update, but waits for no maintenance window,
/// except at the sites that `--now --site` leaves out.
/// Stores stay where they are, with their data; overrides and secrets are kept too.
#[derive(Args)]
pub(super) struct Revert {
    /// The app, which may have been removed.
    app: AppName,
    /// The version, as `wattle app history APP` numbers them. The default is the last healthy one that differs from the
    /// current declaration.
    #[arg(value_name = "VERSION")]
    to: Option<u64>,
    /// Don't ask before changing or removing settings, links or routes. Without a terminal, it never asks.
    #[arg(short, long)]
    yes: bool,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    declare: Declare,
    #[command(flatten)]
    node: NodeArgs,
}

/// The output in JSON.
#[derive(Serialize)]
struct Reverted {
    app: AppName,
    /// The version that is declared again.
    to: u64,
    /// Whether the changes were declared; false for a dry run, and if there are none.
    applied: bool,
    /// The promise of exit status 0; none for a dry run.
    state: Option<State>,
    #[serde(flatten)]
    plan: Plan,
    notes: Vec<String>,
}

/// A version of the history with its declaration, unless that was too large to keep.
type Version<'a> = (&'a VersionInfo, Option<App>);

impl Revert {
    pub(super) async fn run(self) -> Result<()> {
        let (client, name) = (self.node.client()?, self.app.clone());
        let history = versions::of(&client, &name).await?;
        ensure!(history.version.is_some(), "{NOT_COUNTED}, so there is no earlier one of `{name}`");
        let all = history.versions.iter().map(|info| Ok((info, versions::app_of(info)?)));
        let all: Vec<Version<'_>> = all.collect::<Result<_>>()?;
        let (version, app) = self.choose(&all)?;
        let to = version.number;
        let app = app
            .as_ref()
            .with_context(|| format!("version {to} of `{name}` was too large to be kept"))?;
        let declared = versions::in_force(&client, &name).await?;
        let plan = Plan::between(declared.as_ref(), app);
        let asks = !self.dry_run && !plan.is_harmless() && !self.yes && is_interactive();
        let withdrawal = Plan::between(versions::current(&history)?.as_ref(), app);
        let is_withdrawal = plan.changes.is_empty() && !withdrawal.changes.is_empty();
        let plan = if is_withdrawal { withdrawal } else { plan };
        let warnings = if self.dry_run || asks {
            deploy::lost_receivers(&client, declared.as_ref(), app).await?
        } else {
            Vec::new()
        };
        if !self.node.json {
            let (at, by) = (output::rfc3339(version.at_millis), shown(&version.by));
            let summary = deploy::summary(&name, &plan);
            let summary: String = summary.lines().map(|line| shown(line) + "\n").collect();
            let notes = output::notes(&warnings);
            let effect = if is_withdrawal { WITHDRAWAL } else { "" };
            print(&format!("back to version {to}, of {at} by {by}\n{effect}{summary}{notes}"))?;
        }
        let applied = if self.dry_run {
            None
        } else {
            if asks {
                confirm()?;
            }
            let update = policy(app, all.iter().filter_map(|(_, app)| app.as_ref()));
            let app = signed(&self.node, app, to, update);
            // The plan that was shown must still hold.
            let declare = self.declare.if_still(history.version).without_window();
            Some(declare.run(&self.node, &client, &app).await?)
        };
        if self.node.json {
            let (state, notes) = applied.map(|applied| (applied.state, applied.notes)).unzip();
            let applied = state.is_some() && !plan.changes.is_empty();
            let notes = notes.unwrap_or(warnings);
            return print_json(&Reverted { app: name, to, applied, state, plan, notes });
        }
        applied.map_or(Ok(()), |applied| print(&applied.text()))
    }

    /// Chooses the version to revert to, of `all`, which are listed newest first.
    fn choose<'a, 'v>(&self, all: &'a [Version<'v>]) -> Result<&'a Version<'v>> {
        let name = &self.app;
        ensure!(!all.is_empty(), "no app `{name}` was declared in this mesh");
        let current =
            all.iter().find(|(info, _)| info.is_current).and_then(|(_, app)| app.as_ref());
        let earlier = all.iter().filter(|(info, _)| !info.is_current).map(|(info, app)| Earlier {
            number: info.number,
            app: app.as_ref(),
            health: info.health,
        });
        let Some(number) = self.to.or_else(|| Timeline::new(current, earlier).revert_target())
        else {
            bail!(
                "`{name}` has no other version that was healthy, so nothing was changed; see: wattle app history {name}"
            );
        };
        let Some(chosen) = all.iter().find(|(info, _)| info.number == number) else {
            let kept: Vec<String> = all.iter().map(|(info, _)| info.number.to_string()).collect();
            bail!("version {number} of `{name}` is not kept; these are: {}", kept.join(", "));
        };
        ensure!(
            chosen.0.health != Some(VersionHealth::Failed) || self.declare.is_at_once(),
            "version {number} of `{name}` failed its update, so nothing was changed: apply its manifest to try it again, \
             or add --at-once to install it without a trial"
        );
        Ok(chosen)
    }
}

/// The declaration of version `to` of `history` at one `site` or at all, whose data is restored to fit it.
pub(super) fn with_data(
    node: &NodeArgs,
    history: &HistoryReply,
    to: u64,
    site: Option<&StoreSite>,
    waits: bool,
) -> Result<(Declare, SignedApp)> {
    let all = history.versions.iter().map(|info| Ok((info, versions::app_of(info)?)));
    let all: Vec<Version<'_>> = all.collect::<Result<_>>()?;
    let app = all.iter().find(|(info, _)| info.number == to).and_then(|(_, app)| app.as_ref());
    let app = app.with_context(|| format!("version {to} is not kept"))?;

    let mut update = policy(app, all.iter().filter_map(|(_, app)| app.as_ref()));
    // A pilot may wait for a confirmation, while the data of the other sites is restored.
    update.first = LabelSelector::new();
    let only = site.map(|site| (site.label.clone(), site.value.clone()));
    let declare = Declare::new(only, (!waits).then_some(Duration::ZERO));
    let declare = declare.if_still(history.version).without_window();
    // A site knows that it must not roll back to a withdrawn version. An app without sites would.
    let has_sites =
        versions::current(history)?.is_some_and(|current| site_label(&current).is_some());
    let declare = if has_sites { declare } else { declare.at_once() };
    Ok((declare, signed(node, app, to, update)))
}

/// The declaration that brings back `app`, which is version `to`.
fn signed(node: &NodeArgs, app: &App, to: u64, update: UpdatePolicy) -> SignedApp {
    let name = &app.name;
    let manifest = Manifest { update, ..manifest_of(app) };
    let file = format!("version {to} of {name}");
    let command = command_line(node, &["app", "revert", name.as_str(), &to.to_string()]);
    SignedApp::of_version(file, manifest, AppFiles::of(app)).declared_by(command)
}

/// The update policy for a revert to `app`: the one that it was rolled out with. A version that needed no update has none on
/// record, and takes the latest of `all`, without a probe for which it has no route.
fn policy<'a>(app: &'a App, all: impl Iterator<Item = &'a App> + Clone) -> UpdatePolicy {
    let same = all.clone().filter(|other| is_same_version(other, app));
    let latest = all.clone().find_map(|other| other.update.as_ref());
    let recorded = std::iter::once(app).chain(same).chain(all).find_map(|app| app.update.as_ref());
    let mut policy = recorded.map(|update| update.policy.clone()).unwrap_or_default();
    if policy.probed(&app.http).is_none() {
        policy.probe = None;
    }

    // The sites' quiet hours have not changed, and later changes of their values must still wait for them.
    let window = latest.and_then(|update| update.policy.window.clone());
    policy.window = window.filter(|_| site_label(&app.alone()).is_some());
    // The version has run before, and a revert is urgent.
    policy.without_pilot_run()
}
