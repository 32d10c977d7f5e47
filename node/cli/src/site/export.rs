//! `wattle site export`.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use wattle_contracts::id::ConfigName;
use wattle_node_api::RosterSiteInfo;

use super::roster::fetch_roster;
use super::sheet::{self, SITE_COLUMN};
use super::values::{KnownValues, check_is_held};
use crate::NodeArgs;
use crate::output::{print, print_json};

#[derive(Args)]
pub(crate) struct Export {
    #[command(flatten)]
    node: NodeArgs,
}

impl Export {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let known = KnownValues::fetch(&client).await?;

        let mut sites: Vec<&RosterSiteInfo> =
            roster.sites.iter().filter(|site| site.closed_at.is_none()).collect();
        sites.sort_by_cached_key(|site| site.name.folded());
        sites.iter().try_for_each(|site| check_is_held(site))?;

        if self.node.json {
            let entry = |site: &&RosterSiteInfo| json!({ "id": site.id, "name": site.name, "values": site.values });
            return print_json(&json!({ "sites": sites.iter().map(entry).collect::<Vec<_>>() }));
        }
        print(&sheet::write(&table(&sites, &known.0.declared)))
    }
}

/// The headings, and a row for each site. A value that a site leaves to its default is an empty cell.
pub(super) fn table(
    sites: &[&RosterSiteInfo],
    declared: &BTreeSet<ConfigName>,
) -> Vec<Vec<String>> {
    let set = sites.iter().flat_map(|site| &site.values).flat_map(|values| values.keys());
    let names: BTreeSet<&ConfigName> = declared.iter().chain(set).collect();

    let headings = names.iter().map(ToString::to_string);
    let mut rows = vec![[SITE_COLUMN.to_owned()].into_iter().chain(headings).collect()];
    for site in sites {
        let cell = |name: &&ConfigName| {
            site.values.as_ref().and_then(|values| values.get(*name)).cloned().unwrap_or_default()
        };
        rows.push([site.name.to_string()].into_iter().chain(names.iter().map(cell)).collect());
    }
    rows
}
