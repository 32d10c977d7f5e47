//! The sites that have a store, whether they can be reached or not.

use std::collections::BTreeSet;

use anyhow::Result;
use serde::Serialize;
use wattle_contracts::id::{CellName, ComponentId, Labels};
use wattle_contracts::record::{ProviderSpec, StoreInstance, StoreSite};
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{Client, DeclaredStore, NodesReply, SitesReply};

use super::{Outcome, Site};
use crate::store::find_store;

/// The sites of a query.
pub(super) struct SiteList {
    /// Those that must answer.
    pub(super) sites: Vec<Site>,
    pub(super) skipped: Vec<Skipped>,
}

/// A site of the roster that is not asked.
#[derive(Serialize)]
pub(super) struct Skipped {
    #[serde(rename = "site")]
    pub(super) name: String,
    #[serde(skip)]
    id: StoreSite,
    pub(super) why: SkipReason,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum SkipReason {
    Closed,
    NoMachines,
}

impl SiteList {
    /// The values of the label `per` that have an instance of the store, or a member that `spec` selects.
    pub(super) fn new(
        per: &str,
        spec: &ProviderSpec,
        roster: &SitesReply,
        nodes: &NodesReply,
        instances: &[DeclaredStore],
    ) -> Self {
        let mut machines: Vec<Labels> = Vec::new();
        for site in roster.sites.iter().filter(|site| site.closed_at.is_none()) {
            for member in &site.members {
                let mut labels = member.claimed.clone();
                labels.extend(member.labels.clone());
                machines.push(labels);
            }
        }
        // A node that has just joined, or one of Wattle 0.3, may not have its labels in the roster.
        let is_open =
            |cell: &CellName| roster.site(cell).is_none_or(|site| site.closed_at.is_none());
        let known = nodes.nodes.iter().filter(|node| is_open(&node.cell)).map(|node| &node.labels);
        let selected =
            nodes_by_site(per, &spec.on, machines.iter().chain(known).map(|labels| ((), labels)));

        let existing = instances.iter().filter_map(|one| one.instance.site.as_ref());
        let existing = existing.filter(|site| site.label == per).map(|site| site.value.as_str());
        let values: BTreeSet<&str> = selected.into_keys().chain(existing).collect();

        let mut list = Self { sites: Vec::new(), skipped: Vec::new() };
        for value in &values {
            let named = roster
                .sites
                .iter()
                .find(|site| per == CellName::LABEL && site.id.as_str() == *value);
            list.sites.push(Site {
                id: StoreSite { label: per.into(), value: (*value).into() },
                name: named.map_or(*value, |site| site.name.as_str()).into(),
                outcome: Outcome::Due,
            });
        }

        for site in &roster.sites {
            let is_asked = per == CellName::LABEL && values.contains(site.id.as_str());
            let why = match site.closed_at {
                _ if is_asked => continue,
                Some(_) => SkipReason::Closed,
                None if site.members.is_empty() => SkipReason::NoMachines,
                None => continue,
            };
            let id = StoreSite { label: CellName::LABEL.into(), value: site.id.to_string() };
            list.skipped.push(Skipped { name: site.name.as_str().into(), id, why });
        }
        list
    }

    /// Adds the sites that were still open at `time`, in milliseconds since the Unix epoch, if they `had_store`.
    pub(super) fn add_closed_since(
        &mut self,
        time: u64,
        roster: &SitesReply,
        had_store: impl Fn(&StoreSite) -> bool,
    ) {
        let was_open = |id: &StoreSite| {
            roster
                .sites
                .iter()
                .any(|site| site.id.as_str() == id.value && site.closed_at > Some(time))
        };
        for site in self.skipped.extract_if(.., |site| was_open(&site.id) && had_store(&site.id)) {
            self.sites.push(Site { id: site.id, name: site.name, outcome: Outcome::Due });
        }
    }

    /// Adds the sites that have had `store`, and have lost all their machines. A node lists such a store only on request.
    pub(super) async fn check_sites_without_machines(
        &mut self,
        client: &Client,
        store: &ComponentId,
    ) -> Result<()> {
        for site in std::mem::take(&mut self.skipped) {
            let instance = StoreInstance { store: store.clone(), site: Some(site.id.clone()) };
            if site.why == SkipReason::NoMachines && find_store(client, &instance).await?.is_some()
            {
                let outcome = Outcome::Silent("it has no machines; see: wattle site ls".into());
                self.sites.push(Site { id: site.id, name: site.name, outcome });
            } else {
                self.skipped.push(site);
            }
        }
        Ok(())
    }
}
