//! `wattle revert`.

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::AppName;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::App;

use super::apply::{Changes, FirstCalls, applied, as_declared, declare};
use super::deploy::{self, Plan, confirmed, is_interactive, manifest_of};
use super::output::{notes, print, print_json, shown};
use super::versions::{self, NOT_COUNTED};
use super::{NodeArgs, output};
use crate::api::{Client, HistoryReply, VersionInfo};
use crate::deploy::AppFiles;

/// Declare an earlier version of an app again.
///
/// That makes a new version, which says what the old one said. Stores stay where they are, with what is in them; links,
/// settings and secrets that were put by themselves stay, too.
#[derive(Args)]
pub(super) struct Revert {
    /// The app; also one that was removed.
    app: AppName,
    /// The version, as `wattle history APP` numbers them. If it is left out, the one before.
    #[arg(value_name = "VERSION")]
    to: Option<u64>,
    /// Don't ask before settings, links or routes are changed or removed. Without a terminal, nothing is asked.
    #[arg(short, long)]
    yes: bool,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait until its components run, in seconds; 0 not to wait. If it is left out, 30
    /// and the time for which they are being compiled.
    #[arg(long, value_name = "SECONDS", value_parser = super::units::whole::<u64>(super::units::SECONDS))]
    wait: Option<u64>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    node: NodeArgs,
}

/// What it answers in JSON.
#[derive(Serialize)]
struct Reverted {
    app: AppName,
    /// The version that is declared again.
    to: u64,
    /// Whether it was.
    applied: bool,
    #[serde(flatten)]
    plan: Plan,
    notes: Vec<String>,
}

impl Revert {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let history = versions::of(&client, &self.app).await?;
        let version = self.chosen(&history)?;
        let app = versions::app_of(version)?.with_context(|| {
            format!("version {} of `{}` was too large to be kept", version.number, self.app)
        })?;
        let declared = versions::in_force(&client, &self.app).await?;
        let plan = Plan::between(declared.as_ref(), &app);
        if !self.node.json {
            let (at, by) = (output::rfc3339(version.at_millis), shown(&version.by));
            let summary = deploy::summary(&self.app, &plan);
            let summary: String = summary.lines().map(|line| shown(line) + "\n").collect();
            print(&format!("back to version {}, of {at} by {by}\n{summary}", version.number))?;
        }
        let (to, name) = (version.number, self.app.clone());
        let mut reverted = Reverted { app: name, to, applied: false, plan, notes: Vec::new() };
        if !self.dry_run && !reverted.plan.changes.is_empty() {
            let asks = !reverted.plan.is_harmless() && !self.yes && is_interactive();
            if asks && !confirmed()? {
                return print("nothing was changed\n");
            }
            // Of what was shown, nothing may have changed meanwhile.
            let changes = self.changes.if_still(history.version);
            reverted.notes = self.declare(&client, &app, to, changes).await?;
            reverted.applied = true;
        }
        if self.node.json {
            return print_json(&reverted);
        }
        match reverted.applied {
            true => print(&format!("applied {}\n{}", self.app, notes(&reverted.notes))),
            false => Ok(()),
        }
    }

    /// The version to go back to.
    fn chosen<'a>(&self, history: &'a HistoryReply) -> Result<&'a VersionInfo> {
        let Self { app, to: version, .. } = self;
        if history.version.is_none() {
            bail!("{NOT_COUNTED}, so there is no earlier one of `{app}`");
        }
        let chosen = history.versions.iter().find(|one| match version {
            Some(version) => one.number == *version,
            None => !one.is_current,
        });
        let kept: Vec<String> =
            history.versions.iter().map(|version| version.number.to_string()).collect();
        match (chosen, version) {
            (Some(chosen), _) => Ok(chosen),
            (None, _) if kept.is_empty() => bail!("no app `{app}` was declared in this mesh"),
            (None, Some(version)) => {
                bail!("version {version} of `{app}` is not kept; these are: {}", kept.join(", "))
            }
            (None, None) => bail!("`{app}` has only one version"),
        }
    }

    /// Declares `app` as it was, waits until it runs, and gives back what an operator should know.
    async fn declare(
        &self,
        client: &Client,
        app: &App,
        version: u64,
        changes: Changes,
    ) -> Result<Vec<String>> {
        let first_calls = match self.wait {
            Some(0) => None,
            _ => Some(FirstCalls::before_app(&self.node, Some(&self.app)).await?),
        };
        let (file, text) =
            (format!("version {version} of {}", self.app), as_declared(manifest_of(app)));
        let manifest = Manifest::parse(&file, &text)?;
        let sent = declare(client, file, manifest, text, AppFiles::of(app), changes);
        Ok(applied(client, sent, first_calls, self.wait).await?.notes)
    }
}
