//! `wattle apply`.

mod first_calls;
mod signed_app;
mod waves;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use wattle_contracts::id::AppName;

pub(super) use self::first_calls::FirstCalls;
pub(super) use self::signed_app::declare;
pub(crate) use self::signed_app::{SignedApp, as_declared};
use self::waves::Waves;
use super::NodeArgs;
use super::compiling;
use super::output::{notes, print, print_json};
use crate::api::{ApplyReply, AppsReply, Client};
use crate::apps::Status;

#[derive(Args)]
pub(super) struct Apply {
    /// The manifest.
    #[arg(value_name = "APP.toml")]
    manifest: PathBuf,
    /// How long to wait until its components run, in seconds; 0 not to wait. If it is left out, 30
    /// and the time for which they are being compiled.
    #[arg(long, value_name = "SECONDS", value_parser = super::units::whole::<u64>(super::units::SECONDS))]
    wait: Option<u64>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    node: NodeArgs,
}

/// What it may change beyond the app itself, and what must not have changed.
#[derive(Args, Debug, Clone, Copy, Default)]
pub(crate) struct Changes {
    /// Change nothing unless the app is still at this version, as `wattle history` numbers them; 0 for an app that is not
    /// declared.
    #[arg(long = "if", value_name = "VERSION")]
    if_version: Option<u64>,
    /// Take HTTP routes over that belong to other apps.
    #[arg(long)]
    take_over: bool,
    /// Make an empty store where the node that has the data of a removed app can't be reached.
    #[arg(long)]
    new_stores: bool,
    /// Have all nodes take the new version of an app that runs at once, whether it works or not.
    #[arg(long, conflicts_with = "pause")]
    at_once: bool,
    /// Stop an update before more nodes take the new version. Without this, the same command has it go on.
    #[arg(long)]
    pause: bool,
}

impl Changes {
    /// For who sees at once what an edit has done.
    pub(crate) const AT_ONCE: Self =
        Self { if_version: None, take_over: false, new_stores: false, at_once: true, pause: false };

    /// The same, and nothing if the app is not at this version any more, unless the operator has named another one.
    pub(super) fn if_still(self, version: Option<u64>) -> Self {
        Self { if_version: self.if_version.or(version), ..self }
    }
}

impl Apply {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let first_calls = match self.wait {
            Some(0) => None,
            _ => Some(FirstCalls::before(&self.node, &self.manifest).await?),
        };
        let sent = send(&client, &self.manifest, self.changes);
        let reply = applied(&client, sent, first_calls, self.wait).await?;
        if self.node.json {
            return print_json(&reply);
        }
        print(&format!("applied {}\n{}", reply.app, notes(&reply.notes)))
    }
}

/// Waits until an app is `sent`, and for so many seconds until it runs. The notes say so if its first calls fail.
pub(super) async fn applied(
    client: &Client,
    sent: impl Future<Output = Result<ApplyReply>>,
    first_calls: Option<FirstCalls>,
    wait: Option<u64>,
) -> Result<ApplyReply> {
    let mut reply = compiling::told(client, None, sent).await?;
    if let Some(first_calls) = first_calls {
        let (begun, patience) = (Instant::now(), wait.map(Duration::from_secs));
        let running = until_running(client, &reply.app, patience);
        compiling::told(client, Some(&reply.app), running).await?;
        let rest = patience.unwrap_or(START_TIMEOUT).saturating_sub(begun.elapsed());
        reply.notes.extend(first_calls.failing(&reply.app, rest).await?);
    }
    Ok(reply)
}

/// Waits until every component of `app` runs as often as it should, by what the nodes say. One that is updated has proven
/// itself then.
pub(super) async fn until_running(
    client: &Client,
    app: &AppName,
    patience: Option<Duration>,
) -> Result<()> {
    let (mut begun, mut waves) = (Instant::now(), Waves::new(patience));
    let mut compiled = begun;
    loop {
        let reply: AppsReply = client.get("/v1/apps").await?;
        if reply.compiling.iter().any(|info| info.component.app == *app) {
            compiled = Instant::now();
        }
        let declared = reply.apps.iter().find(|info| info.name == *app);
        let Some(declared) = declared else { bail!("`{app}` was removed while it was starting") };
        if let Some(update) = &declared.update {
            match waves.follow(app, update)? {
                ControlFlow::Continue(true) => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    (begun, compiled) = (Instant::now(), Instant::now());
                    continue;
                }
                ControlFlow::Continue(false) => {}
                ControlFlow::Break(()) => return Ok(()),
            }
        }
        let lacking: Vec<_> = declared
            .components
            .iter()
            .filter(|component| component.running.len() < component.replicas as usize)
            .collect();
        if lacking.is_empty() {
            return Ok(());
        }
        // A first try may fail for an artifact that is still on its way.
        let failing = lacking.iter().find_map(|component| {
            let (node, why) = component.failing.first_key_value()?;
            Some((&component.id, node, why))
        });
        if let Some((id, node, why)) = failing.filter(|_| begun.elapsed() > MEMBERSHIP_SETTLE_TIME)
        {
            bail!(
                "`{app}` is declared, and {id} can't start on {}: {why}",
                reply.names.short(*node)
            );
        }
        // Labels that nobody carries will not be carried by waiting.
        let hopeless = lacking.iter().find(|component| component.shortfall.is_some());
        if let Some(component) = hopeless.filter(|_| begun.elapsed() > MEMBERSHIP_SETTLE_TIME) {
            let why = component.shortfall.as_deref().unwrap_or_default();
            bail!(
                "`{app}` is declared, and {} can't run everywhere it should: {why}",
                component.id
            );
        }
        let is_over = match patience {
            Some(patience) => begun.elapsed() > patience,
            None => compiled.elapsed() > START_TIMEOUT || begun.elapsed() > MAX_START_TIMEOUT,
        };
        if is_over {
            let names: Vec<String> = lacking
                .iter()
                .map(|component| match &component.here {
                    Some(Status::Failed(why)) => format!("{} ({why})", component.id),
                    _ => component.id.to_string(),
                })
                .collect();
            bail!(
                "`{app}` is declared, and after {} s these do not run yet: {}; see: wattle apps",
                begun.elapsed().as_secs(),
                names.join(", ")
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long it waits where nothing else is said, beside the time for which something is compiled.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest that it waits even then: a node gives up compiling before, if it is not told otherwise.
const MAX_START_TIMEOUT: Duration = Duration::from_secs(600);

/// How long nodes may take to see each other before a lack of labels is taken for what it is.
const MEMBERSHIP_SETTLE_TIME: Duration = Duration::from_secs(3);

/// Sends a manifest and its components to a node. Nothing is sent of a manifest with an error.
pub(crate) async fn send(client: &Client, path: &Path, changes: Changes) -> Result<ApplyReply> {
    let app = SignedApp::read(path, |_, file| Ok(file))?;
    app.apply(client, changes, &mut BTreeSet::new()).await
}
