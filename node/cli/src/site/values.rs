//! Reads the values of sites from a node, and requests changes to them.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use wattle_contracts::id::{AppName, CellName, ConfigName, SiteName};
use wattle_contracts::record::{Site, SiteRecord as _, SiteValues};
use wattle_node_api::signing::Asked;
use wattle_node_api::{
    ChangeReply, Client, ClientError, RosterSiteInfo, SiteChanges, SiteValuesReply, SitesReply,
    ValuesChange,
};
use wattle_node_local::timestamp;

use super::roster::quoted;

/// The values that a node holds, as the base of a change.
pub(crate) struct KnownValues(pub(super) SiteValuesReply);

/// A change of a value that a concurrent command has undone.
pub(crate) struct Overwritten {
    pub(super) name: ConfigName,
    pub(crate) text: String,
    pub(crate) remedy: String,
}

/// A site whose values the connected node lacks.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node has the values of its own site only, and not those of `{0}`: run the command at a \
     central site, such as the office"
)]
pub(super) struct NotHeld(SiteName);

impl KnownValues {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, ClientError> {
        client.get("/v1/sites/values").await.map(Self)
    }

    /// The values of the site `id`.
    pub(super) fn of(&self, id: &CellName) -> BTreeMap<ConfigName, String> {
        self.0.sites.get(id).map(|stored| stored.record.values.clone()).unwrap_or_default()
    }

    /// The changes at `site` that a concurrent command has undone.
    pub(crate) fn overwritten(&self, site: &RosterSiteInfo) -> Vec<Overwritten> {
        let stored = self.0.sites.get(&site.id).filter(|_| site.closed_at.is_none());
        let Some(stored) = stored else { return Vec::new() };
        let command = |name: &ConfigName, value: Option<&String>| {
            let site = quoted(&site.name);
            match value {
                Some(value) => {
                    format!("wattle site set {site} {}", quoted(&format!("{name}={value}")))
                }
                None => format!("wattle site unset {site} {name}"),
            }
        };

        let describe = |(name, value): (&ConfigName, &Option<String>)| Overwritten {
            name: name.clone(),
            text: format!(
                "a change of `{name}` at the site `{}` was undone by a command on another node, \
                 which did not know of it",
                site.name
            ),
            remedy: format!(
                "repeat it: {}; or keep the present state: {}",
                command(name, value.as_ref()),
                command(name, stored.record.values.get(name))
            ),
        };
        stored.overwritten.iter().map(describe).collect()
    }

    /// The names of the values that an app declares or a site has.
    pub(super) fn names(&self) -> BTreeSet<&ConfigName> {
        let set = self.0.sites.values().flat_map(|stored| stored.record.values.keys());
        self.0.declared.iter().chain(set).collect()
    }

    /// A line with the commands that show the rollout of the values `names`, each followed by `flags`. It is empty if no
    /// app reads them.
    pub(super) fn rollout_advice<'a>(
        &self,
        names: impl Iterator<Item = &'a ConfigName>,
        flags: &str,
    ) -> String {
        let apps: BTreeSet<&AppName> =
            names.filter_map(|name| self.0.readers.get(name)).flatten().collect();
        if apps.is_empty() {
            return String::new();
        }

        let commands: Vec<String> =
            apps.iter().map(|app| format!("wattle status {app}{flags}")).collect();
        format!(
            "the change is rolled out like an update, so it waits for a maintenance window if there is \
             one; to follow it: {}\n",
            commands.join("; ")
        )
    }

    /// The change that gives the site `id` these `values`, unless another change comes first.
    pub(super) fn change(
        &self,
        id: &CellName,
        values: BTreeMap<ConfigName, String>,
    ) -> ValuesChange {
        let replaces = self.0.sites.get(id).map(|stored| stored.version);
        ValuesChange { replaces, values, confirms: BTreeSet::new(), at: timestamp::now() }
    }

    /// Requests `changes`. An operator's key signs only the records that follow from them.
    pub(super) async fn submit(
        &self,
        client: &Client,
        roster: &SitesReply,
        changes: &SiteChanges,
    ) -> Result<ChangeReply, ClientError> {
        let mut records = Vec::new();
        for change in &changes.sites {
            let id = &change.id;
            // The first values of a mesh come with a record of the site's present name.
            let present = || roster.site(id).map(|site| &site.name);
            if let Some(name) = change.name.as_ref().or_else(present) {
                records.push((Site::key(id), Site { name: name.clone() }.to_body()));
            }
            if let Some(values) = &change.values {
                let current = self.0.sites.get(id).map(|stored| &stored.record);
                records.push((SiteValues::key(id), values.record_after(current).to_body()));
            }
        }
        client.declare(Method::PATCH, "/v1/sites", changes, &Asked::records(records)).await
    }
}

/// Refuses a site whose values the connected node lacks.
pub(super) fn check_is_held(site: &RosterSiteInfo) -> Result<(), NotHeld> {
    if site.values.is_some() { Ok(()) } else { Err(NotHeld(site.name.clone())) }
}
