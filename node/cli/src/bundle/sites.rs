//! The names of sites in `wattle bundle` commands. Bundles and their declarations have only ids.

use anyhow::{Context as _, Result};
use wattle_contracts::id::{CellName, SiteName};
use wattle_node_api::{Client, RosterSiteInfo, SitesReply};

use crate::site::{NamedSite, fetch_roster, find_or_add};

/// The roster, if the node has one. Without it, each site is called by its id.
#[derive(Default)]
pub(super) struct Sites(Option<SitesReply>);

impl Sites {
    /// The sites that the node knows. One of Wattle 0.3 has no roster, and `bundle show` needs no node.
    pub(super) async fn fetch(client: &Client) -> Self {
        Self(fetch_roster(client).await.ok())
    }

    /// The roster's entry of the site `id`.
    pub(super) fn get(&self, id: &CellName) -> Option<&RosterSiteInfo> {
        self.0.as_ref()?.site(id)
    }

    /// The name of the site `id`.
    pub(super) fn name(&self, id: &CellName) -> SiteName {
        self.get(id).map_or_else(|| id.into(), |site| site.name.clone())
    }

    /// The id of a site that exists. It may be closed, since its last bundles may still be on their way.
    pub(super) fn find(&self, site: &NamedSite) -> Result<CellName> {
        match (&self.0, site) {
            (_, NamedSite::Id(id)) => Ok(id.clone()),
            (Some(roster), _) => Ok(site.find(roster)?.id.clone()),
            (None, NamedSite::Name(name)) => name.as_str().parse().with_context(|| {
                format!("this node does not tell the names of sites: give the id of `{name}`")
            }),
        }
    }

    /// The id of a site that is about to be declared. If no open site has that name, a new one is added.
    pub(super) async fn find_or_add(&self, client: &Client, site: &NamedSite) -> Result<CellName> {
        let (Some(roster), NamedSite::Name(name)) = (&self.0, site) else { return self.find(site) };

        // The declaration itself lists a site that is called by its id.
        let (id, _) = roster.names().find_or_add(name)?;
        if id.as_str() == name.as_str() { Ok(id) } else { find_or_add(client, roster, name).await }
    }
}
