//! The times at which the sites would switch to a manifest with a maintenance window.

use anyhow::Result;
use serde::Serialize;
use wattle_contracts::id::{AppName, CellName, Labels};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::App;
use wattle_mesh_core::rollout::{PlannedSwitch, planned_switches, site_label};
use wattle_node_api::{AppsReply, Client, NodesReply, SitesReply, SwitchInfo};
use wattle_node_local::timestamp;

/// Maximum number of sites that one line names.
const MAX_NAMED: usize = 5;

/// The expected switch of one site.
#[derive(Serialize)]
pub(super) struct SiteSwitch {
    /// The value of the site's label; `None` for the shared components.
    site: Option<String>,
    /// Its name for people.
    #[serde(skip)]
    title: String,
    /// Whether the other sites would wait for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pilot: bool,
    #[serde(flatten)]
    switch: SwitchInfo,
}

/// The switches if `manifest`, which declares `app`, is applied now; none if it has no window.
pub(super) async fn switches(
    client: &Client,
    manifest: &Manifest,
    app: &App,
    nodes: &NodesReply,
) -> Result<Vec<SiteSwitch>> {
    if manifest.update.window.is_none() {
        return Ok(Vec::new());
    }

    // The roster also has the machines that are off, which are the ones that a window concerns most.
    let roster: SitesReply = client.get("/v1/sites").await?;
    let mut members: Vec<(Labels, _)> = Vec::new();
    for site in roster.sites.iter().filter(|site| site.closed_at.is_none()) {
        let Some(values) = &site.values else { continue };
        for member in &site.members {
            let labels = member.claimed.clone().into_iter().chain(member.labels.clone());
            members.push((labels.collect(), values));
        }
    }

    let planned = planned_switches(app, &manifest.update, &members, timestamp::now());
    let is_by_cell = site_label(app) == Some(CellName::LABEL);
    let describe = |PlannedSwitch { unit, is_pilot, next }: PlannedSwitch| {
        let id = unit.site().filter(|_| is_by_cell).and_then(|id| id.parse::<CellName>().ok());
        SiteSwitch {
            site: unit.site().map(Into::into),
            title: id.map_or_else(|| unit.to_string(), |id| nodes.site_title(&id).into()),
            pilot: is_pilot,
            switch: SwitchInfo::from(&next),
        }
    };
    Ok(planned.into_iter().map(describe).collect())
}

/// The switches to the version of `app` that is declared already, earliest first.
pub(super) fn pending(apps: &AppsReply, app: &AppName) -> Vec<SiteSwitch> {
    let updates = apps.apps.iter().filter(|info| info.name == *app).flat_map(|info| &info.update);
    let sites = updates.flat_map(|update| &update.sites).flat_map(|all| &all.sites);
    let waiting = sites.filter_map(|site| {
        let switch = site.switch.clone()?;
        Some(SiteSwitch {
            site: site.name.clone(),
            title: site.title().into(),
            pilot: false,
            switch,
        })
    });

    let mut waiting: Vec<SiteSwitch> = waiting.collect();
    waiting.sort_by_key(|one| (one.switch.at, one.switch.text.clone()));
    waiting
}

/// A line for each time of `switches`, which are sorted by it.
pub(super) fn lines(switches: &[SiteSwitch]) -> Vec<String> {
    let groups =
        switches.chunk_by(|one, next| one.switch == next.switch && one.pilot == next.pilot);
    let line = |sites: &[SiteSwitch]| {
        let first = sites.first()?;
        let named: Vec<&str> = sites.iter().take(MAX_NAMED).map(|site| &*site.title).collect();
        let more = match sites.len() - named.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let role = if first.pilot { " (pilot)" } else { "" };
        Some(format!("{}{more}{role}: {}", named.join(", "), first.switch.text))
    };
    groups.filter_map(line).collect()
}
