//! The flags that select one instance of a per-site component or provider, and the choice of a node of its site.

use std::fmt;

use anyhow::{Result, bail};
use clap::Args;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{App, Record, StoreSite};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::placement::{Candidate, place_replicas};
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{AppRecordReply, Client, ClientError, MemberStatus, NodeInfo, NodesReply};

use super::flag::{self, SiteFlag};
use crate::output::shown;

/// Maximum number of sites that a message lists.
const MAX_LISTED: usize = 8;

/// The site that a command addresses.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct SiteArgs {
    /// Only this site: its name, or LABEL=VALUE if another label than `cell` defines it.
    /// Without it, a command that can cover all sites does; one that needs a single instance (`per`)
    /// uses the connected node's site, or the only one.
    #[arg(id = flag::SITE, long = "site", value_name = "NAME|LABEL=VALUE", value_parser = SiteFlag::site)]
    site: Option<SiteFlag>,
    /// Like --site, but prefers a site's id to another's name.
    #[arg(id = flag::CELL, long = "cell", value_name = "ID", value_parser = SiteFlag::cell, conflicts_with = flag::SITE)]
    cell: Option<SiteFlag>,
}

/// A site: a label and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SiteLabel {
    pub(crate) label: String,
    pub(crate) value: String,
}

impl From<SiteLabel> for StoreSite {
    fn from(SiteLabel { label, value }: SiteLabel) -> Self {
        Self { label, value }
    }
}

/// One site's instance of a component or provider.
pub(crate) struct SiteInstance<'a> {
    pub(crate) site: SiteLabel,
    /// The known nodes of the site that `on` selects, live or not. There is at least one.
    pub(crate) nodes: Vec<&'a NodeInfo>,
    id: ComponentId,
}

impl SiteArgs {
    /// The flags that name the site `id`.
    pub(crate) fn of(id: &CellName) -> Self {
        Self { site: None, cell: SiteFlag::cell(id.as_str()).ok() }
    }

    /// The flags that name `site`.
    pub(crate) fn at(site: &StoreSite) -> Self {
        Self { site: Some(SiteFlag::of(site)), cell: None }
    }

    /// The site that the flags name, if any.
    pub(crate) fn named(&self) -> Option<SiteLabel> {
        self.cell.as_ref().or(self.site.as_ref()).map(SiteFlag::label)
    }

    /// The id of the site that the flags name, for a command that knows no other label than `cell`.
    pub(crate) fn cell(&self) -> Result<Option<CellName>> {
        match self.named() {
            Some(site) if site.label == CellName::LABEL => Ok(Some(site.value.parse()?)),
            Some(site) => bail!("this command needs the name of a site, and not {site}"),
            None => Ok(None),
        }
    }

    /// The addressed instance of `id`, which `declared` declares for all sites; `None` if it has only one.
    pub(crate) fn instance<'a>(
        &self,
        id: &ComponentId,
        declared: &Target<'_>,
        nodes: &'a NodesReply,
    ) -> Result<Option<SiteInstance<'a>>> {
        let (label, named) = match (declared.per(), self.named()) {
            (None, None) => return Ok(None),
            (None, Some(named)) => {
                bail!(
                    "`{id}` has one instance for the whole mesh, and none for {named}: leave out {}",
                    flag(&named.label)
                )
            }
            (Some(label), Some(named)) if named.label != label => bail!(
                "`{id}` has an instance for each value of the label `{}`: choose one with {}",
                shown(label),
                flag(label)
            ),
            (Some(label), named) => (label, named),
        };
        let all = nodes.nodes.iter().map(|node| (node, &node.labels));
        let mut sites = nodes_by_site(label, declared.on(), all);
        let own =
            nodes.nodes.iter().find(|node| node.is_self).and_then(|node| node.labels.get(label));
        let value = match (&named, own) {
            (Some(named), _) => Some(named.value.as_str()),
            (None, Some(own)) if sites.contains_key(own.as_str()) => Some(own.as_str()),
            (None, _) => sites.keys().next().copied().filter(|_| sites.len() == 1),
        };
        if let Some((value, nodes)) = value.and_then(|value| sites.remove_entry(value)) {
            let site = SiteLabel { label: label.into(), value: value.into() };
            return Ok(Some(SiteInstance { site, nodes, id: id.clone() }));
        }
        let known = listed(sites.keys().copied());
        match named {
            _ if sites.is_empty() => bail!(
                "`{id}` has no instance yet: no known node has the label `{}` and those of its `on`",
                shown(label)
            ),
            Some(named) => bail!(
                "`{id}` has no instance at {named} that this node knows of; it knows these sites: {known}"
            ),
            None => bail!(
                "`{id}` has an instance at each of these sites: {known}; choose one with {}",
                flag(label)
            ),
        }
    }

    /// The node to call for the addressed instance of the component `id`, with the nodes of the mesh; `None` if the
    /// connected node's own routing reaches that instance.
    pub(crate) async fn node_to_call(
        &self,
        client: &Client,
        id: &ComponentId,
    ) -> Result<Option<(NodeId, NodesReply)>> {
        let app = declared_app(client, id).await?;
        // The node explains a name that it does not know.
        let Some(declared) = app.as_ref().and_then(|app| Target::of(app, &id.name)) else {
            return Ok(None);
        };
        if declared.per().is_none() && self.named().is_none() {
            return Ok(None);
        }
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let Some(instance) = self.instance(id, &declared, &nodes)? else { return Ok(None) };
        let SiteLabel { label, value } = &instance.site;
        if nodes.nodes.iter().any(|node| node.is_self && node.labels.get(label) == Some(value)) {
            return Ok(None);
        }
        let node = instance.live_node()?;
        Ok(Some((node, nodes)))
    }
}

impl SiteInstance<'_> {
    /// A live node of the site: one that serves the instance, or else the one on which a call starts it.
    pub(crate) fn live_node(&self) -> Result<NodeId> {
        let is_live = |node: &&&NodeInfo| node.is_self || node.status == MemberStatus::Alive;
        let live = || self.nodes.iter().filter(is_live);
        let serving = live().filter(|node| node.runs.contains(&self.id));
        let serving = serving.max_by_key(|node| (node.is_self, node.connected)).map(|node| node.id);
        let first = || {
            let live = live().map(|node| Candidate { node: node.id, labels: &node.labels });
            let live: Vec<Candidate<'_>> = live.collect();
            place_replicas(&self.id, 1, &Default::default(), None, &live).nodes.pop()
        };
        match serving.or_else(first) {
            Some(node) => Ok(node),
            None => bail!(
                "`{}` at {} can't be reached now: no node of that site responds; see: wattle help no-contact",
                self.id,
                self.site
            ),
        }
    }
}

impl fmt::Display for SiteLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", shown(&self.label), shown(&self.value))
    }
}

/// The version of the app of `id` that declares it, for all sites: the current one, or else the previous one, which
/// sites may still run. `None` if neither does.
pub(crate) async fn declared_app(client: &Client, id: &ComponentId) -> Result<Option<App>> {
    let reply: AppRecordReply = match client.get(&format!("/v1/apps/{}/record", id.app)).await {
        Ok(reply) => reply,
        Err(ClientError::Refused(_) | ClientError::TooOld { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let record: Record = reply.record.read()?;
    let previous = record.app().and_then(|app| Some(&*app.update.as_ref()?.previous));
    let mut versions = record.app().into_iter().chain(previous);
    Ok(versions.find(|app| Target::of(app, &id.name).is_some()).map(App::alone))
}

/// The first names of these sites, and the number of the others.
pub(crate) fn listed<'a>(sites: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = sites.len().saturating_sub(MAX_LISTED);
    let names = sites.take(MAX_LISTED).map(shown).collect::<Vec<_>>().join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

/// The flag that names a site of `label`.
fn flag(label: &str) -> String {
    if label == CellName::LABEL {
        "--cell NAME".into()
    } else {
        format!("--site {}=VALUE", shown(label))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::record::{ProviderKind, ProviderSpec};

    use super::*;

    /// The chosen site and node, if node 0 is asked. A node is its cell, its role and its status.
    fn chosen(args: &SiteArgs, nodes: &[(&str, &str, &str)]) -> Result<(String, NodeId), String> {
        let nodes = (0u8..).zip(nodes).map(|(number, (cell, role, status))| {
            json!({
                "id": NodeId::from_bytes([number; 32]), "self": number == 0, "cell": cell, "told": false,
                "ambassador": false, "standing": status, "connected": true, "one_way": false, "sees": {},
                "addresses": [], "found_by": "peer", "labels": { "cell": cell, "role": role },
                "version": "0.3.0", "runs": [], "busy": 0, "memory_bytes": 0,
            })
        });
        let nodes = json!({ "mesh": "", "nodes": nodes.collect::<Vec<_>>(), "differs": [], "renewers": [] });
        let nodes: NodesReply = serde_json::from_value(nodes).unwrap();
        let on = [("role".into(), "till".into())].into();
        let per = Some("cell".into());
        let spec = ProviderSpec { on, per, ..ProviderSpec::new(ProviderKind::KeyValue) };
        let found = args.instance(&"chain/shop".parse().unwrap(), &Target::Provider(&spec), &nodes);
        let found = found.map_err(|error| error.to_string())?.unwrap();
        Ok((found.site.to_string(), found.live_node().map_err(|error| error.to_string())?))
    }

    #[test]
    fn the_site_is_the_named_one_or_the_own_one_or_the_only_one() {
        let office = ("hq", "office", "alive");
        let north = ("north", "till", "alive");
        let south = ("south", "till", "alive");
        let silent = ("south", "till", "unreachable");
        let cell = |name: &str| SiteArgs { cell: SiteFlag::cell(name).ok(), site: None };
        let at =
            |site: &str, number| Ok((format!("cell={site}"), NodeId::from_bytes([number; 32])));
        let none = SiteArgs::default();
        assert_eq!(chosen(&none, &[north, south]), at("north", 0));
        assert_eq!(chosen(&none, &[office, south]), at("south", 1));
        assert_eq!(chosen(&cell("south"), &[north, silent, south]), at("south", 2));
        let other = SiteArgs { cell: None, site: SiteFlag::site("line=3").ok() };
        for (args, nodes, part) in [
            (&none, &[office, north, south][..], "north, south; choose one with --cell NAME"),
            (&none, &[office], "no instance yet"),
            (&cell("hq"), &[office, north], "no instance at cell=hq"),
            (
                &cell("south"),
                &[office, silent],
                "no node of that site responds; see: wattle help no-contact",
            ),
            (&other, &[north], "each value of the label `cell`"),
        ] {
            let error = chosen(args, nodes).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
