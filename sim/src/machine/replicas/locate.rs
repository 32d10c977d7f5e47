//! Finds the replica that serves a store for this node's calls, as the daemon does.

use std::time::Duration;

use serde::Serialize;
use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::Replica;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::time::Time;

use super::FrameBody;
use crate::machine::{Cx, Machine};

/// The interval of a search's requests.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);

/// The time for which calls wait for a leader. Later calls wait only briefly.
const PATIENCE: Duration = Duration::from_secs(10);
const BRIEFLY: Duration = Duration::from_millis(1500);

/// This node's knowledge of one store.
#[derive(Debug, Default)]
pub(super) struct Locator {
    /// The replica that serves it, and for a leader its tenure.
    replica: Option<(NodeId, Option<Leadership>)>,
    next_search: Time,
    /// The start of the time without such a replica.
    outage: Option<Time>,
}

/// A lineage and a term.
type Leadership = (Lineage, u64);

#[derive(Debug, Clone, Serialize)]
pub(super) enum Search {
    /// Wakes a replica, and asks whether it leads.
    Request,
    Response(Option<Leadership>),
}

impl Machine {
    /// The node to which a call of the replicated `store` is sent, if one is known.
    pub(in crate::machine) fn replica_for(&mut self, store: &ComponentId) -> Option<NodeId> {
        let is_each_side = self.replication_of(store) == Some(ReplicationMode::EachSide);
        if is_each_side && self.serves_store(store) {
            return Some(self.me);
        }
        let known = self.replicas.locators.get(store).and_then(|it| Some(it.replica?.0));
        if !is_each_side {
            return known;
        }
        let mut usable = self.announcers(&self.own_instance(store)?);
        usable.retain(|node| {
            self.node.status(*node) == Some(NodeStatus::Alive) && self.node.is_reachable(*node)
        });
        let nearest =
            usable.iter().min_by_key(|it| self.node.round_trip(**it).unwrap_or(Duration::MAX));
        let node = known.filter(|node| usable.contains(node)).or(nearest.copied())?;
        let locator = self.replicas.locators.entry(store.clone()).or_default();
        (locator.replica, locator.outage) = (Some((node, None)), None);
        Some(node)
    }

    /// Reports that `node` has failed a call of `store`.
    pub(in crate::machine) fn doubt_replica(&mut self, store: &ComponentId, node: NodeId) {
        if let Some(locator) = self.replicas.locators.get_mut(store) {
            locator.replica.take_if(|(known, _)| *known == node);
        }
    }

    /// The time at which a call that begins to wait for a replica now gives up.
    pub(in crate::machine) fn patience(&mut self, store: &ComponentId, now: Time) -> Time {
        let since =
            self.replicas.locators.entry(store.clone()).or_default().outage.get_or_insert(now);
        since.plus(PATIENCE).max(now.plus(BRIEFLY))
    }

    /// Asks the replicas of `store` for their status, unless that has happened lately.
    pub(in crate::machine) fn search_leader(&mut self, store: &ComponentId, cx: &mut Cx<'_>) {
        let Some(instance) = self.own_instance(store) else { return };
        let (mode, home) =
            (self.replication_of(store), self.store_spec(store).and_then(|it| it.node));
        let locator = self.replicas.locators.entry(store.clone()).or_default();
        if mode.is_none() {
            // The store has ceased to be replicated while a call waited.
            locator.replica = home.map(|home| (home, None));
        }
        if mode != Some(ReplicationMode::Majority) || cx.now < locator.next_search {
            return;
        }
        locator.next_search = cx.now.plus(SEARCH_INTERVAL);
        let mut nodes = self.announcers(&instance);
        nodes.extend(home.filter(|home| *home != self.me && !nodes.contains(home)));
        for node in nodes {
            self.send_frame(node, &instance, FrameBody::Locate(Search::Request), cx);
        }
        let own = self.leadership(&instance, cx);
        self.on_search(self.me, &instance, Search::Response(own), cx);
    }

    pub(super) fn on_search(
        &mut self,
        from: NodeId,
        instance: &StoreInstance,
        search: Search,
        cx: &mut Cx<'_>,
    ) {
        match search {
            Search::Request => {
                let response = Search::Response(self.leadership(instance, cx));
                self.send_frame(from, instance, FrameBody::Locate(response), cx);
            }
            Search::Response(None) => self.doubt_replica(&instance.store, from),
            Search::Response(Some((lineage, term))) => {
                let locator = self.replicas.locators.entry(instance.store.clone()).or_default();
                let succeeds = |(known, before): Leadership| {
                    lineage.fences(&known) || (lineage == known && term > before)
                };
                if locator.replica.and_then(|(_, known)| known).is_none_or(succeeds) {
                    (locator.replica, locator.outage) = (Some((from, Some((lineage, term)))), None);
                }
            }
        }
    }

    /// Wakes the local replica, and returns its tenure if it serves.
    fn leadership(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) -> Option<Leadership> {
        self.with_replica(instance, cx, Replica::wake);
        let group = self.replicas.groups.get(instance).filter(|group| group.tenure.is_some())?;
        group.replica.as_ref().map(|replica| (replica.meta().lineage, replica.meta().term))
    }
}
