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
        let sets = || stores.iter().filter_map(|one| one.replication.as_ref());
        let leaders: BTreeSet<NodeId> = sets().filter_map(|set| set.leader).collect();
        let serving = stores.iter().filter(|one| one.problem.is_none());
        let homes: Vec<NodeId> = serving.flat_map(|one| &one.homes).copied().collect();
        let server = |site: &[&NodeInfo]| match spec.replication {
            Some(_) => site.iter().map(|node| node.id).find(|node| leaders.contains(node)),
            None => serving_node(provider, spec, &homes, site).map(|node| node.id),
        };
        let Some(label) = &spec.per else {
            return Self(BTreeMap::from([(None, server(&Vec::from_iter(&nodes.nodes)))]));
        };

        let replicas = sets().flat_map(|set| &set.members).map(|member| member.node);
        let holders: BTreeSet<NodeId> =
            stores.iter().flat_map(|one| &one.homes).copied().chain(replicas).collect();
        let labelled = nodes.nodes.iter().map(|node| (node, &node.labels));
        let mut servers = BTreeMap::new();
        for (name, site) in nodes_by_site(label, &spec.on, labelled) {
            let server = server(&site);
            let is_expected = site.iter().any(|node| is_alive(node))
                && site.iter().any(|node| holders.contains(&node.id));
            if server.is_some() || is_expected {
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
    use wattle_contracts::record::{ProviderKind, Replication};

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

    fn replicated(members: [u8; 2], leader: Option<u8>) -> DeclaredStore {
        let members = members.map(
            |node| json!({ "node": id(node), "role": "follower", "voter": true, "reachable": true }),
        );
        let set = json!({
            "mode": "majority", "declared": 2, "leader": leader.map(id), "quorum": leader.is_some(),
            "settled": true, "complete": true, "generation": 0, "members": members,
        });
        from_value(json!({ "store": "shop/db", "homes": [], "replication": set })).unwrap()
    }

    fn per_site(replication: Option<Replication>) -> ProviderSpec {
        ProviderSpec {
            per: Some("site".into()),
            replication: replication.map(Box::new),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        }
    }

    /// The servers with these leaders in the north and the south. The west does not have the store.
    fn led_by(north: Option<u8>, south: Option<u8>, dead: &[u8]) -> Servers {
        let stores = [replicated([1, 2], north), replicated([3, 4], south)];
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
        let stores =
            [from_value::<DeclaredStore>(json!({ "store": "shop/db", "homes": [id(3)] })).unwrap()];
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
