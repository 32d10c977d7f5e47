//! The maintenance window of an upgrade: its flags, and `--now`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{Window, WindowWaiver};
use wattle_contracts::schedule::{Schedule, crontab};
use wattle_mesh_net::WallClock;
use wattle_node_api::UpgradeReply;

use super::describe;
use crate::units::lifetime;

/// The flags that declare a window.
#[derive(Args)]
pub(super) struct WindowArgs {
    /// Switch only from the times of this cron pattern on, such as '0 2 * * *'. Each site reads it in the time zone
    /// of its value `zone`, and waits if it has none.
    #[arg(long, value_name = "CRON", requires = "open_for")]
    window: Option<String>,
    /// The time for which the window stays open, such as 3h.
    #[arg(long = "for", value_name = "TIME", requires = "window", value_parser = lifetime)]
    open_for: Option<Duration>,
    /// The time after which nodes stop waiting for the window, such as 7d.
    #[arg(long, value_name = "TIME", requires = "window", value_parser = lifetime)]
    latest: Option<Duration>,
}

impl WindowArgs {
    /// The window, if the flags declare one.
    pub(super) fn window(&self) -> Result<Option<Window>> {
        let Some(pattern) = &self.window else { return Ok(None) };
        let Some(open_for) = self.open_for else { return Ok(None) };
        ensure!(
            (Window::MIN_OPEN..=Window::MAX_OPEN).contains(&open_for),
            "can't use --for: a window stays open for 1min to 7d"
        );
        ensure!(
            self.latest.is_none_or(|latest| latest <= Window::MAX_LATEST),
            "can't use --latest: expected at most 366d"
        );

        let cron = crontab::to_recorded(pattern);
        let schedule =
            Schedule::cron(&cron, Schedule::DEFAULT_ZONE).context("can't use --window")?;
        ensure!(
            schedule.next_after(WallClock::default().now()).is_some(),
            "can't use --window: no date matches this pattern"
        );
        Ok(Some(Window {
            cron,
            open_seconds: open_for.as_secs(),
            zone: None,
            latest_seconds: self.latest.map(|latest| latest.as_secs()),
        }))
    }
}

/// The waiver that adds `sites`, or all if there are none, to those that need not wait for the window in `reply`.
pub(super) fn waiver(reply: &UpgradeReply, mut sites: BTreeSet<CellName>) -> Result<WindowWaiver> {
    let declared = reply.upgrade.as_ref().context("no upgrade is declared")?;
    let Some(upgrade) = declared.id.filter(|_| declared.release.window.is_some()) else {
        bail!("the upgrade has no window; to see what it waits for: wattle mesh upgrade status");
    };
    let is_known = |site: &CellName| {
        let has_nodes = reply.nodes.iter().any(|node| node.cell == *site);
        reply.partial || has_nodes || reply.offline_sites.contains(site)
    };
    if let Some(site) = sites.iter().find(|it| !declared.release.covers(it) || !is_known(it)) {
        bail!(
            "the upgrade is for no machine of the site `{}`; see: wattle mesh upgrade status",
            describe::site(reply, site)
        );
    }

    match &reply.waiver {
        Some(earlier) if earlier.cells.is_empty() => sites.clear(),
        Some(earlier) if !sites.is_empty() => sites.extend(earlier.cells.iter().cloned()),
        _ => {}
    }
    Ok(WindowWaiver { upgrade, cells: sites })
}
