//! The node of each site that can tell the status of a provider's migrations.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::ProviderSpec;
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{DeclaredStore, NodeInfo, NodesReply};

use crate::apply::watch::is_alive;
use crate::data_access::serving_node;

/// The node that serves a provider, by site. A provider without `per` has one site, without a name.
///
/// A site that is in contact and has the store is listed even if no node serves it, so that its migrations don't count as
/// applied. One that is out of contact is left to the notes of the update.
#[derive(Debug, PartialEq, Eq)]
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

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.values().flatten().copied()
    }

    pub(super) fn vacant_sites(&self) -> impl Iterator<Item = Option<&str>> {
        self.0.iter().filter(|(_, server)| server.is_none()).map(|(site, _)| site.as_deref())
    }

    pub(super) fn failover_since(&self, asked: &Self) -> Failover {
        // Another round would skip such a site, and so lose its error.
        let is_one_lost = asked.0.iter().any(|(site, before)| {
            self.0.get(site).is_none_or(|now| before.is_some() && now.is_none())
        });
        if is_one_lost {
            Failover::UnderWay
        } else if self != asked {
            Failover::Done
        } else if self.vacant_sites().next().is_some() {
            Failover::UnderWay
        } else {
            Failover::None
        }
    }
}

/// The change of a store's leaders since they were asked.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failover {
    None,
    /// A site has no leader yet.
    UnderWay,
    /// There is a new leader to ask.
    Done,
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_site_without_a_leader_is_named_if_it_is_in_contact_and_has_the_store() {
        let electing = led_by(Some(1), None, &[3]);
        assert_eq!(Vec::from_iter(electing.nodes()), [id(1)]);
        assert_eq!(Vec::from_iter(electing.vacant_sites()), [Some("south")]);

        assert_eq!(led_by(Some(1), None, &[3, 4]).vacant_sites().count(), 0);
    }

    #[test]
    fn a_site_whose_home_is_dead_is_named() {
        let stores = [store("south", &[id(3)], Value::Null)];
        let servers =
            Servers::new(&stores[0].instance.store, &per_site(None), &stores, &nodes(&[3]));
        assert_eq!(Vec::from_iter(servers.vacant_sites()), [Some("south")]);
    }

    #[test]
    fn a_wait_is_repeated_only_if_it_asks_all_sites_again() {
        let asked = led_by(Some(1), Some(3), &[]);

        assert_eq!(asked.failover_since(&asked), Failover::None);
        assert_eq!(led_by(Some(2), Some(3), &[]).failover_since(&asked), Failover::Done);
        assert_eq!(led_by(Some(2), None, &[]).failover_since(&asked), Failover::UnderWay);
        assert_eq!(led_by(Some(2), None, &[3, 4]).failover_since(&asked), Failover::UnderWay);
    }

    #[test]
    fn a_site_that_had_no_leader_is_awaited_but_holds_up_no_other() {
        let asked = led_by(Some(1), None, &[]);

        assert_eq!(asked.failover_since(&asked), Failover::UnderWay);
        assert_eq!(led_by(Some(1), Some(4), &[]).failover_since(&asked), Failover::Done);
        assert_eq!(led_by(Some(2), None, &[]).failover_since(&asked), Failover::Done);
    }
}
