//! `wattle bundle status`, and the lines about offline sites in other commands.

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{AppName, CellName};
use wattle_contracts::record::SiteLine;
use wattle_mesh_core::health::list;
use wattle_node_api::{AppsReply, BundlesReply, Client, OfflineSiteInfo, SiteHealthInfo};
use wattle_node_local::timestamp;

use super::sites::Sites;
use crate::NodeArgs;
use crate::output::{print, print_json, shown};
use crate::status::ago;

/// Show each offline site: its last word, the versions that it runs, and what waits for the next trip.
#[derive(Args)]
pub(crate) struct Status {
    #[command(flatten)]
    node: NodeArgs,
}

/// The other side of one gap.
#[derive(Serialize)]
struct SiteStatus<'a> {
    #[serde(flatten)]
    info: &'a OfflineSiteInfo,
    /// Whether the last word is older than expected.
    overdue: bool,
    /// The apps there, by the last word.
    apps: Vec<AppAtSite<'a>>,
    #[serde(skip)]
    is_at_site: bool,
}

#[derive(Serialize)]
struct AppAtSite<'a> {
    app: &'a AppName,
    #[serde(flatten)]
    health: &'a SiteHealthInfo,
}

impl Status {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let (bundles, apps) = query(&client).await?;
        let (cell, now) = (&bundles.cell, timestamp::now().0);
        let sites = sites(&bundles, &apps, now);
        if self.node.json {
            print_json(&serde_json::json!({ "cell": cell, "sites": sites }))
        } else if sites.is_empty() {
            print("no site is offline; declare one with: wattle bundle offline SITE\n")
        } else {
            let names = Sites::fetch(&client).await;
            print(&sites.iter().map(|site| site.text(&names, now)).collect::<String>())
        }
    }
}

/// The lines of `wattle bundle status`.
pub(crate) async fn offline_sites(client: &Client) -> Result<String> {
    let ((bundles, apps), now) = (query(client).await?, timestamp::now().0);
    let names = Sites::fetch(client).await;
    Ok(sites(&bundles, &apps, now).iter().map(|site| site.text(&names, now)).collect())
}

async fn query(client: &Client) -> Result<(BundlesReply, AppsReply)> {
    Ok((client.get("/v1/bundles?waiting=true").await?, client.get("/v1/apps").await?))
}

fn sites<'a>(bundles: &'a BundlesReply, apps: &'a AppsReply, now: u64) -> Vec<SiteStatus<'a>> {
    let status = |info: &'a OfflineSiteInfo| {
        let is_at_site = info.site == bundles.cell;
        let peer = if is_at_site { &info.via } else { &info.site };
        let apps = apps.apps.iter().filter_map(|app| {
            let health = app.health.as_ref()?.sites.iter().find(|site| {
                site.label.as_deref() == Some(CellName::LABEL)
                    && site.name.as_deref() == Some(peer.as_str())
            })?;
            Some(AppAtSite { app: &app.name, health })
        });
        SiteStatus { info, overdue: info.overdue(now).is_some(), apps: apps.collect(), is_at_site }
    };
    bundles.sites.iter().filter(|info| !info.needs_no_stick()).map(status).collect()
}

impl SiteStatus<'_> {
    /// `ship: last word 9 days ago, runs version 4, 312 messages delivered`, and a line for each note.
    fn text(&self, names: &Sites, now: u64) -> String {
        let OfflineSiteInfo { site, via, last, waiting_records, warnings, is_known, .. } =
            self.info;
        let [site, via] = [site, via].map(|cell| names.name(cell));
        let from = if self.is_at_site { format!(" from {via}") } else { String::new() };
        let mut parts = vec![match self.info.last_word() {
            _ if self.info.is_connected && self.is_at_site => format!("connected to {via}"),
            _ if self.info.is_connected => "connected".into(),
            Some(at) => format!("last word{from} {}", ago(at, now)),
            None if *is_known => format!("no word{from} yet"),
            None => format!("its last word is unknown, since no node of {via} responds"),
        }];
        let versions = self.apps.iter().filter_map(|one| {
            let app = if self.apps.len() > 1 { format!("{} ", one.app) } else { String::new() };
            Some(format!("{app}version {}", one.health.version()?))
        });
        let versions: Vec<String> = versions.collect();
        let who = match (self.is_at_site, self.info.is_connected) {
            (true, true) => "which runs",
            (true, false) => "which then ran",
            (false, _) => "runs",
        };
        parts.extend((!versions.is_empty()).then(|| format!("{who} {}", list(&versions))));
        let (delivered, overdue) = (self.info.delivered(), self.info.overdue(now));
        parts.extend(delivered.clone());
        match self.info.line {
            SiteLine::Always => parts.push("online but not connected".into()),
            SiteLine::Sometimes if !self.info.is_connected => {
                parts.push("dials out when it has a line".into())
            }
            SiteLine::Sometimes | SiteLine::Never => {}
        }

        let mut notes = Vec::new();
        for AppAtSite { app, health } in &self.apps {
            // Each app repeats these two.
            let own = health.notes.iter().filter(|note| {
                [&delivered, &overdue].iter().all(|text| text.as_ref() != Some(&note.text))
            });
            notes.extend(own.map(|note| format!("{app}: {note}")));
        }
        notes.extend(waiting_records.filter(|count| *count > 0).map(|count| match count {
            1 => "1 record waits for the next trip".into(),
            _ => format!("{count} records wait for the next trip"),
        }));
        let partial = last.as_ref().filter(|last| !last.is_complete);
        let partial = partial.map(|_| "the last bundle was taken only in part".to_owned());
        let warnings = overdue.iter().chain(&partial).chain(warnings);
        notes.extend(warnings.map(|text| format!("warning: {text}")));
        let notes: String = notes.iter().map(|note| format!("  {}\n", shown(note))).collect();
        format!("{site}: {}\n{notes}", parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::{MeshId, NodeId};

    use super::*;

    #[test]
    fn a_site_has_a_line_with_its_last_word_and_warns_when_that_is_too_old() {
        const DAY: u64 = 86_400_000;
        let text = |cell: &str, days: u64| {
            let last = json!({
                "packed": 0, "taken": DAY, "signer": NodeId::from_bytes([1; 32]), "is_complete": true, "absent_nodes": [],
                "contents": [{ "kind": "messages", "items": 312, "text": "312 messages" }],
            });
            let site = json!({
                "site": "ship", "via": "hq", "expect_seconds": 30 * 86_400, "is_known": true, "last": last,
            });
            let bundles =
                json!({ "mesh": MeshId::from_bytes([1; 32]), "cell": cell, "sites": [site] });
            let site = json!({
                "label": "cell", "name": "ship", "state": "offline", "needs_attention": false, "versions": [4],
                "waiting": 0, "parked": 0, "notes": [{ "text": "312 messages delivered" }], "stores": {}, "nodes": [],
            });
            let health = json!({
                "state": "offline", "needs_attention": false, "summary": "", "sites": [site], "notes": [],
                "waiting": 0, "parked": 0, "unlabelled": [],
            });
            let app = json!({ "name": "shop", "components": [], "providers": [], "http": [], "health": health });
            let bundles = serde_json::from_value(bundles).unwrap();
            let apps = serde_json::from_value(json!({ "apps": [app] })).unwrap();
            sites(&bundles, &apps, days * DAY)[0].text(&Sites::default(), days * DAY)
        };
        assert_eq!(
            text("hq", 9),
            "ship: last word 9 days ago, runs version 4, 312 messages delivered\n"
        );
        let at_ship = text("ship", 41);
        assert!(at_ship.starts_with("ship: last word from hq 41 days ago"), "{at_ship}");
        assert!(
            at_ship.ends_with("  warning: the last word is older than the expected 30d\n"),
            "{at_ship}"
        );
    }
}
