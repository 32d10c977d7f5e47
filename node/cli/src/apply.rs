//! `wattle app apply`, and the path by which `deploy` and `revert` declare an app as well.

mod backends;
mod drops;
mod first_calls;
mod migrations;
mod signed_app;
mod watch;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::AppName;
use wattle_mesh_core::roster::quoted;
use wattle_node_api::{ApplyReply, Client};

use self::backends::BackendWatch;
pub(crate) use self::drops::{PlannedDrop, planned_drops};
use self::first_calls::{CallsVerdict, FirstCalls};
use self::migrations::MigrationWatch;
pub(crate) use self::migrations::refused_migrations;
pub(crate) use self::signed_app::{SignedApp, as_declared};
use super::NodeArgs;
use super::compiling;
use super::output::{notes, print, print_json};
use super::site::flag::{self, SiteFlag};
use super::transfers::Arrivals;
use super::units::{SECONDS, duration};
use super::up::label;

#[derive(Args)]
pub(super) struct Apply {
    /// The manifest.
    #[arg(value_name = "APP.toml")]
    manifest: PathBuf,
    #[command(flatten)]
    declare: Declare,
    #[command(flatten)]
    node: NodeArgs,
}

/// The options of every command that declares an app.
#[derive(Args, Debug, Clone)]
pub(super) struct Declare {
    /// Time to wait until the app runs, in seconds or with a unit (5min). The default is 30, plus the time for
    /// compiling and for an update. With 0, exit status 0 only means that the app is declared.
    #[arg(long, value_name = "SECONDS", value_parser = duration(SECONDS, 0..=u32::MAX))]
    wait: Option<Duration>,
    #[command(flatten)]
    changes: Changes,
}

/// The permitted side effects and the preconditions of a declaration.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct Changes {
    /// Change nothing unless the app is still at this version, as listed by `wattle app history`; 0 if it must not be
    /// declared yet.
    #[arg(long = "if", value_name = "VERSION")]
    if_version: Option<u64>,
    /// Take over HTTP routes that belong to other apps.
    #[arg(long)]
    take_over: bool,
    /// Continue without the data of a store if its home is revoked, another store replaces it, or a removed app left
    /// it on an unreachable node.
    #[arg(long)]
    new_stores: bool,
    /// Switch all nodes to the new version at once, without checking that it works.
    #[arg(long, conflicts_with = "pause")]
    at_once: bool,
    /// Pause an update after its first nodes; exit status 0 then only means that it is healthy there. The same command
    /// without this flag continues it.
    #[arg(long)]
    pause: bool,
    /// Switch without waiting for the maintenance window, also to a version or a site's value that is waiting already.
    /// The audit log records this.
    #[arg(long, conflicts_with = "at_once")]
    now: bool,
    /// With --now, skip the window only at this site. The others go on as without --now: they get the version too, and
    /// switch in their windows unless an earlier --now covers them.
    #[arg(id = flag::SITE, long = "site", value_name = "NAME|LABEL=VALUE", value_parser = SiteFlag::site, requires = "now", conflicts_with_all = ["pause", "only"])]
    now_at: Option<SiteFlag>,
    /// Update only the sites or nodes with this label, or try a failed version there again; exit status 0 then only
    /// means that it runs there. The same command without this flag updates the others. Repeat it for more sites.
    #[arg(long, value_name = "LABEL=VALUE", value_parser = label, conflicts_with_all = ["pause", "at_once"])]
    only: Vec<(String, String)>,
}

impl Changes {
    /// No staged rollout, for a developer who wants to see an edit at once.
    pub(crate) const AT_ONCE: Self = Self {
        if_version: None,
        take_over: false,
        new_stores: true,
        at_once: true,
        pause: false,
        now: false,
        now_at: None,
        only: Vec::new(),
    };
}

/// The promise of a command that has declared an app and exits with status 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// The declared version runs.
    Running,
    /// It is healthy on the first nodes, and the others wait (`--pause`, `--only`).
    Paused,
    /// It is declared, and nothing else is known (`--wait 0`), or it waits for its machines, a maintenance window or
    /// the server of a backend, or its calls fail.
    Declared,
}

/// A declaration that may not run yet.
pub(super) struct Submitted {
    notes: Vec<String>,
    /// `None` if the command does not wait.
    first_calls: Option<FirstCalls>,
}

/// The result of declaring an app.
#[derive(Serialize)]
pub(super) struct Applied {
    app: AppName,
    pub(super) state: State,
    pub(super) notes: Vec<String>,
}

impl Applied {
    /// The result as text.
    pub(super) fn text(&self) -> String {
        let verb = match self.state {
            State::Running => "applied",
            State::Paused => "paused the update of",
            State::Declared => "declared",
        };
        format!("{verb} {}\n{}", self.app, notes(&self.notes))
    }
}

impl Apply {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let command =
            command_line(&self.node, &["app", "apply", &self.manifest.display().to_string()]);
        let app = SignedApp::read(&self.manifest, |_, _, file| Ok(file))?.declared_by(command);
        let applied = self.declare.run(&self.node, &client, &app).await?;
        if self.node.json { print_json(&applied) } else { print(&applied.text()) }
    }
}

impl Declare {
    /// The options for an update of the sites with the label `only`, or of all.
    pub(super) fn new(only: Option<(String, String)>, wait: Option<Duration>) -> Self {
        Self { wait, changes: Changes { only: Vec::from_iter(only), ..Changes::default() } }
    }

    /// Adds the precondition that the app is still at `version`, unless `--if` names another.
    pub(super) fn if_still(mut self, version: Option<u64>) -> Self {
        self.changes.if_version = self.changes.if_version.or(version);
        self
    }

    /// Switches all nodes at once, so that nothing is rolled back.
    pub(super) fn at_once(mut self) -> Self {
        self.changes.at_once = true;
        self
    }

    /// Lets the sites switch without waiting for their maintenance window.
    pub(super) fn without_window(mut self) -> Self {
        self.changes.now = true;
        self
    }

    /// Whether the operator has asked for no trial of the new version.
    pub(super) fn is_at_once(&self) -> bool {
        self.changes.at_once
    }

    /// Whether the operator has said that the stores may lack their earlier data.
    pub(super) fn has_new_stores(&self) -> bool {
        self.changes.new_stores
    }

    /// Declares `app`, and waits until that very version runs. An app that is declared like this already is declared again:
    /// this continues a paused update, and retries a failed one.
    pub(super) async fn run(
        &self,
        node: &NodeArgs,
        client: &Client,
        app: &SignedApp,
    ) -> Result<Applied> {
        let submitted = self.submit(node, client, app).await?;
        self.watch(node, client, app, submitted).await
    }

    /// The first half of [`Self::run`]: declares `app`.
    pub(super) async fn submit(
        &self,
        node: &NodeArgs,
        client: &Client,
        app: &SignedApp,
    ) -> Result<Submitted> {
        let name = app.manifest().app.clone();
        migrations::check_new_files(client, app).await?;
        let first_calls = match self.wait {
            Some(wait) if wait.is_zero() => None,
            _ => Some(FirstCalls::before(node, &name).await?),
        };
        let mut sent = BTreeSet::new();
        let declared = app.apply(client, self.changes.clone(), &mut sent);
        let ApplyReply { notes, .. } = compiling::told(client, None, declared).await?;
        Ok(Submitted { notes, first_calls })
    }

    /// The second half: waits until it runs.
    pub(super) async fn watch(
        &self,
        node: &NodeArgs,
        client: &Client,
        app: &SignedApp,
        submitted: Submitted,
    ) -> Result<Applied> {
        let name = app.manifest().app.clone();
        let Submitted { mut notes, first_calls } = submitted;
        let Some(first_calls) = first_calls else {
            notes.push(format!(
                "the command did not wait, so this version may not run yet, or may fail; see: wattle status {name}"
            ));
            return Ok(Applied { app: name, state: State::Declared, notes });
        };
        let (begun, patience) = (Instant::now(), self.wait);
        let until = patience.map(|patience| begun + patience);
        let arrivals = &Arrivals::default();
        let migrations =
            |is_final| MigrationWatch { node, manifest: app.manifest(), until, arrivals, is_final };
        let running = async {
            // Components don't start before their migrations, whose time does not count against them.
            migrations(false).run().await?;
            let patience = until.map(|until| until.saturating_duration_since(Instant::now()));
            let (state, mut notes) =
                watch::until_running(client, app, patience, &self.changes, arrivals).await?;
            notes.extend(migrations(true).run().await?);
            anyhow::Ok((state, notes))
        };
        let running = arrivals.during(client, Some(&name), running);
        let (state, more) = match compiling::told(client, Some(&name), running).await {
            Ok(outcome) => outcome,
            Err(error) => {
                // The app is declared despite the error, with these effects on its stores.
                print_notes(&notes);
                return Err(error);
            }
        };
        notes.extend(more);
        let backends = BackendWatch { client, manifest: app.manifest(), declared: begun, patience };
        let mut state = backends.run(state, &mut notes).await?;

        let rest = || patience.map(|all| all.saturating_sub(begun.elapsed()));
        let (failing, verdict) = first_calls.watch(&name, rest().unwrap_or(Duration::MAX)).await?;
        if verdict == CallsVerdict::Withdrawn {
            // This gives the error, unless the version has returned because the previous one fails too.
            let again = watch::until_running(client, app, rest(), &self.changes, arrivals).await;
            again.inspect_err(|_| print_notes(notes.iter().chain(&failing)))?;
        }
        if verdict != CallsVerdict::Serving && state == State::Running {
            state = State::Declared;
        }
        notes.extend(failing);
        Ok(Applied { app: name, state, notes })
    }
}

/// Prints the notes of a command that fails.
fn print_notes<'a>(notes: impl IntoIterator<Item = &'a String>) {
    notes.into_iter().for_each(|note| eprintln!("wattle: note: {note}"));
}

/// A command with these arguments for the same node, as an operator types it.
pub(super) fn command_line(node: &NodeArgs, args: &[&str]) -> String {
    let flags = node.flags();
    let words = args.iter().copied().chain(flags.iter().map(String::as_str)).map(quoted);
    format!("wattle {}", words.collect::<Vec<_>>().join(" "))
}

/// Sends a manifest and its components to a node. Nothing is sent if the manifest is invalid.
pub(crate) async fn send(client: &Client, path: &Path, changes: Changes) -> Result<ApplyReply> {
    let app = SignedApp::read(path, |_, _, file| Ok(file))?;
    app.apply(client, changes, &mut BTreeSet::new()).await
}
