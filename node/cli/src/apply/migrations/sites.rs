//! The sites that have yet to confirm a provider's migrations, and the node to ask at each.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::ProviderSpec;
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{DeclaredStore, NodeInfo, NodesReply};

use crate::apply::watch::is_alive;
use crate::data_access::serving_node;
use crate::output::shown;

/// The node that serves a provider, by site. A provider without `per` has one site, without a name.
///
/// A site that is in contact and has the store is listed even if no node serves it, so that its migrations don't count as
/// applied. One that is out of contact is left to the notes of the update.
pub(super) struct Servers(BTreeMap<Option<String>, Option<NodeId>>);

impl Servers {
    pub(super) fn new(
        provider: &ComponentId,
        spec: &ProviderSpec,
        stores: &[DeclaredStore],
        nodes: &NodesReply,
    ) -> Self {
        let leaders: BTreeSet<NodeId> =
            stores.iter().filter_map(|one| one.replication.as_ref()?.leader).collect();
        let serving = stores.iter().filter(|one| one.problem.is_none());
        let homes: Vec<NodeId> = serving.flat_map(|one| &one.homes).copied().collect();
        let server = |site: &[&NodeInfo]| match spec.replication {
            Some(_) => site.iter().map(|node| node.id).find(|node| leaders.contains(node)),
            None => serving_node(provider, spec, &homes, site).map(|node| node.id),
        };
        let Some(label) = &spec.per else {
            return Self(BTreeMap::from([(None, server(&Vec::from_iter(&nodes.nodes)))]));
        };

        let live = nodes.nodes.iter().filter(|node| is_alive(node));
        let in_contact: BTreeSet<&str> =
            live.filter_map(|node| Some(node.labels.get(label)?.as_str())).collect();
        let existing = stores.iter().filter(|one| {
            !one.homes.is_empty() || one.replication.iter().any(|set| !set.members.is_empty())
        });
        let with_store: BTreeSet<&str> =
            existing.filter_map(|one| Some(one.instance.site.as_ref()?.value.as_str())).collect();

        let labelled = nodes.nodes.iter().map(|node| (node, &node.labels));
        let mut servers = BTreeMap::new();
        for (name, site) in nodes_by_site(label, &spec.on, labelled) {
            let server = server(&site);
            if server.is_some() || (in_contact.contains(name) && with_store.contains(name)) {
                servers.insert(Some(name.to_owned()), server);
            }
        }
        Self(servers)
    }
}

/// The sites that have not confirmed the migrations.
#[derive(Default)]
pub(super) struct OpenSites {
    open: BTreeMap<Option<String>, OpenSite>,
    confirmed: BTreeSet<Option<String>>,
}

#[derive(Default)]
struct OpenSite {
    server: Option<NodeId>,
    /// The site's error, or else the reason why its node could not tell the status.
    outcome: Option<Result<String>>,
}

impl OpenSites {
    pub(super) fn new(servers: Servers) -> Self {
        let mut sites = Self::default();
        sites.follow(servers);
        sites
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn has_vacancy(&self) -> bool {
        self.open.values().any(|site| site.server.is_none())
    }

    pub(super) fn servers(&self) -> Vec<(Option<String>, NodeId)> {
        self.open.iter().filter_map(|(name, site)| Some((name.clone(), site.server?))).collect()
    }

    /// Takes a later listing. Returns whether an open site has a new server, or its former one after a vacancy.
    pub(super) fn follow(&mut self, Servers(servers): Servers) -> bool {
        for name in servers.keys().filter(|name| !self.confirmed.contains(*name)) {
            self.open.entry(name.clone()).or_default();
        }

        let mut has_new_server = false;
        for (name, site) in &mut self.open {
            let server = servers.get(name).copied().flatten();
            has_new_server |= server.is_some() && server != site.server;
            site.server = server;
        }
        has_new_server
    }

    pub(super) fn confirm(&mut self, name: Option<String>) {
        self.open.remove(&name);
        self.confirmed.insert(name);
    }

    /// Notes the end of a wait that has brought no confirmation.
    pub(super) fn record(&mut self, name: &Option<String>, outcome: Result<String>) {
        let Some(site) = self.open.get_mut(name) else { return };
        // A site that does not respond has not overcome its error.
        if outcome.is_err() || !matches!(site.outcome, Some(Err(_))) {
            site.outcome = Some(outcome);
        }
    }

    /// The first error of a site, or else the reason of each.
    pub(super) fn into_reasons(self, provider: &ComponentId) -> Result<Vec<String>> {
        let reason = |(name, site): (Option<String>, OpenSite)| {
            site.outcome.unwrap_or_else(|| {
                let at = name.map(|name| format!(" at {}", shown(&name))).unwrap_or_default();
                Ok(format!("`{provider}`{at}: no node that serves it responds"))
            })
        };
        self.open.into_iter().map(reason).collect()
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use serde_json::{Value, from_value, json};
    use wattle_contracts::record::{ProviderKind, Replication, StoreSite};

    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Two nodes in each of three sites. The numbers of `dead` are unreachable.
    fn nodes(dead: &[u8]) -> NodesReply {
        let node = |(number, site): (u8, &str)| {
            let status = if dead.contains(&number) { "unreachable" } else { "alive" };
            json!({
                "id": id(number), "self": false, "cell": site, "told": false, "ambassador": false,
                "standing": status, "connected": true, "one_way": false, "sees": {}, "addresses": [],
                "found_by": "mdns", "labels": { "site": site }, "version": "0.4.0", "runs": [], "busy": 0,
                "memory_bytes": 0,
            })
        };
        let sites = ["north", "north", "south", "south", "west", "west"];
        let nodes: Vec<Value> = (1..).zip(sites).map(node).collect();
        from_value(json!({ "mesh": "", "nodes": nodes, "differs": [], "renewers": [] })).unwrap()
    }

    fn store(site: &str, homes: &[NodeId], replication: Value) -> DeclaredStore {
        let store = json!({ "store": "shop/db", "homes": homes, "replication": replication });
        let mut store: DeclaredStore = from_value(store).unwrap();
        store.instance.site = Some(StoreSite { label: "site".into(), value: site.into() });
        store
    }

    fn replicated(site: &str, members: [u8; 3], leader: Option<u8>) -> DeclaredStore {
        let members = members.map(
            |node| json!({ "node": id(node), "role": "follower", "voter": true, "reachable": true }),
        );
        let set = json!({
            "mode": "majority", "declared": 2, "leader": leader.map(id), "quorum": leader.is_some(),
            "settled": true, "complete": true, "generation": 0, "members": members,
        });
        store(site, &[], set)
    }

    fn per_site(replication: Option<Replication>) -> ProviderSpec {
        ProviderSpec {
            per: Some("site".into()),
            replication: replication.map(Box::new),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        }
    }

    /// The servers with these leaders in the north and the south. The west has only their tiebreaker.
    fn led_by(north: Option<u8>, south: Option<u8>, dead: &[u8]) -> Servers {
        let stores = [replicated("north", [1, 2, 5], north), replicated("south", [3, 4, 5], south)];
        let spec = per_site(Some(Replication::IMPLIED));
        Servers::new(&stores[0].instance.store, &spec, &stores, &nodes(dead))
    }

    fn site(name: &str) -> Option<String> {
        Some(name.into())
    }

    fn reasons(open: OpenSites) -> Result<Vec<String>> {
        open.into_reasons(&"shop/db".parse().unwrap())
    }

    const VACANT_SOUTH: &str = "`shop/db` at south: no node that serves it responds";

    #[test]
    fn a_site_without_a_leader_is_named_if_it_is_in_contact_and_has_the_store() {
        for (dead, expected) in [(&[3][..], &[VACANT_SOUTH][..]), (&[3, 4], &[])] {
            let mut open = OpenSites::new(led_by(Some(1), None, dead));
            assert_eq!(open.servers(), [(site("north"), id(1))]);
            open.confirm(site("north"));
            assert_eq!(reasons(open).unwrap(), expected);
        }
    }

    #[test]
    fn a_site_whose_home_is_dead_is_named() {
        let stores = [store("south", &[id(3)], Value::Null)];
        let servers =
            Servers::new(&stores[0].instance.store, &per_site(None), &stores, &nodes(&[3]));
        assert_eq!(reasons(OpenSites::new(servers)).unwrap(), [VACANT_SOUTH]);
    }

    #[test]
    fn a_site_is_asked_again_after_each_election_until_it_confirms() {
        let mut open = OpenSites::new(led_by(Some(1), Some(3), &[]));
        open.confirm(site("north"));
        open.record(&site("south"), Ok("deposed".into()));

        assert!(!open.follow(led_by(Some(2), Some(3), &[])) && !open.has_vacancy());
        assert!(!open.follow(led_by(Some(2), None, &[])) && open.has_vacancy());
        assert!(open.follow(led_by(Some(2), Some(3), &[])));
        assert_eq!(open.servers(), [(site("south"), id(3))]);

        open.confirm(site("south"));
        assert!(open.is_empty());
    }

    #[test]
    fn a_site_that_returns_during_the_wait_is_asked_too() {
        let mut open = OpenSites::new(led_by(None, None, &[3, 4]));
        assert!(open.follow(led_by(None, Some(3), &[])));
        assert_eq!(open.servers(), [(site("south"), id(3))]);
    }

    #[test]
    fn an_error_ends_only_with_the_confirmation_of_its_site() {
        let failed_over = || {
            let mut open = OpenSites::new(led_by(Some(1), None, &[]));
            open.record(&site("north"), Err(anyhow!("unreachable")));
            open.follow(led_by(Some(2), None, &[3, 4]));
            assert_eq!(open.servers(), [(site("north"), id(2))]);
            open
        };

        let mut silent = failed_over();
        silent.record(&site("north"), Ok("no response".into()));
        silent.follow(led_by(None, None, &[1, 2]));
        assert_eq!(reasons(silent).unwrap_err().to_string(), "unreachable");

        let mut confirmed = failed_over();
        confirmed.confirm(site("north"));
        assert_eq!(reasons(confirmed).unwrap(), [VACANT_SOUTH]);
    }
}
