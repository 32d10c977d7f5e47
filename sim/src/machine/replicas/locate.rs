//! Finds the replica that serves a store for this node's calls. Drives [`LeaderSearch`].

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use wattle_contracts::consensus::ReplicaStatus;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::Replica;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::stores::{AttemptFailure, Leader, LeaderSearch, Writers};
use wattle_mesh_core::time::Time;

use super::FrameBody;
use crate::machine::{Cx, Machine};

/// This node's knowledge of one store.
#[derive(Debug, Default)]
pub(super) struct Locator {
    search: LeaderSearch,
    /// The search ends unless a call continues it by this time.
    wanted_until: Time,
    /// The connection and the deadline of each outstanding request.
    requests: BTreeMap<NodeId, (Option<u64>, Time)>,
    /// The replica that was used last, in `each-side` mode.
    chosen: Option<NodeId>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) enum Search {
    /// Wakes a replica, and asks for its status.
    Request,
    Response(Option<Box<ReplicaStatus>>),
}

impl Machine {
    /// The node to which a call of the replicated `store` is sent, if one is known.
    pub(in crate::machine) fn replica_for(&mut self, store: &ComponentId) -> Option<Leader> {
        if self.replication_of(store) != Some(ReplicationMode::EachSide) {
            return self.replicas.locators.get(store)?.search.leader();
        }
        if self.serves_store(store) {
            return Some(Leader::without_log(self.me));
        }

        let mut usable = self.announcers(&self.own_instance(store)?);
        let writers = Writers::of(&self.desired, store);
        usable.retain(|node| writers.let_pass(self.node.labels(*node), self.node.labels(self.me)));
        usable.retain(|node| {
            self.node.status(*node) == Some(NodeStatus::Alive) && self.node.is_reachable(*node)
        });
        let nearest =
            usable.iter().min_by_key(|it| self.node.round_trip(**it).unwrap_or(Duration::MAX));
        let locator = self.locator(store);
        locator.chosen = locator.chosen.filter(|node| usable.contains(node)).or(nearest.copied());
        locator.chosen.map(Leader::without_log)
    }

    /// Reports that `replica` has failed a call of `store`.
    pub(in crate::machine) fn doubt_replica(
        &mut self,
        store: &ComponentId,
        replica: Leader,
        failure: AttemptFailure,
    ) {
        let locator = self.locator(store);
        locator.search.handle_failure(replica, failure);
        locator.chosen.take_if(|node| *node == replica.node);
    }

    /// The time at which a call that begins to wait for a replica now gives up.
    pub(in crate::machine) fn patience(&mut self, store: &ComponentId, now: Time) -> Time {
        match self.replication_of(store) {
            Some(ReplicationMode::EachSide) => now.plus(LeaderSearch::PATIENCE),
            _ => self.locator(store).search.handle_wait(now),
        }
    }

    /// Begins or continues the search for the leader of `store`. Returns the time of its next round, if it has rounds.
    pub(in crate::machine) fn search_leader(
        &mut self,
        store: &ComponentId,
        cx: &mut Cx<'_>,
    ) -> Option<Time> {
        let instance = self.own_instance(store)?;
        let home = self.store_spec(store)?.node;
        match self.replication_of(store) {
            Some(ReplicationMode::Majority) => {}
            Some(ReplicationMode::EachSide) => return None,
            None => {
                self.locator(store).search.handle_unreplicated(home);
                return None;
            }
        }

        let locator = self.locator(store);
        if locator.wanted_until < cx.now {
            locator.requests.clear();
            locator.search.begin(cx.now);
        }
        if locator.search.next_deadline() <= cx.now {
            self.ask_replicas(&instance, home, cx);
        }

        let locator = self.locator(store);
        let due = locator.search.next_deadline();
        locator.wanted_until = locator.wanted_until.max(due);
        Some(due)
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
                self.with_replica(instance, cx, Replica::doubt);
                let response = Search::Response(self.replica_status(instance).map(Box::new));
                self.send_search(from, instance, response, cx);
            }
            Search::Response(status) => {
                let Some(locator) = self.replicas.locators.get_mut(&instance.store) else { return };
                let histories = self.replicas.epochs.of(instance, self.desired.deletions());
                let before = locator.search.leader().map(|it| it.node);
                locator.requests.remove(&from);
                locator.search.handle_status(from, status.as_deref(), true, histories);
                if locator.search.leader().map(|it| it.node) != before {
                    self.wake_searching_calls(&instance.store, cx);
                }
            }
        }
    }

    fn ask_replicas(&mut self, instance: &StoreInstance, home: Option<NodeId>, cx: &mut Cx<'_>) {
        let mut candidates = self.announcers(instance);
        candidates.extend(home.into_iter().chain([self.me]));

        // A real request is a call, which fails without a route and with its connection.
        let connection_to = |node: NodeId| self.node.route(node).map(|route| route.connection);
        let Locator { search, requests, .. } =
            self.replicas.locators.entry(instance.store.clone()).or_default();
        let failed = requests.extract_if(.., |node, (connection, deadline)| {
            connection.is_none() || *connection != connection_to(*node) || *deadline <= cx.now
        });
        failed.for_each(|(node, _)| search.handle_silence(node));

        let nodes = search.round(cx.now, candidates);
        let deadline = cx.now.plus(LeaderSearch::STATUS_TIMEOUT);
        requests.extend(nodes.iter().map(|node| (*node, (connection_to(*node), deadline))));
        for node in nodes {
            self.send_search(node, instance, Search::Request, cx);
        }
    }

    fn send_search(
        &mut self,
        to: NodeId,
        instance: &StoreInstance,
        search: Search,
        cx: &mut Cx<'_>,
    ) {
        if to == self.me {
            self.on_search(to, instance, search, cx);
        } else {
            self.send_frame(to, instance, FrameBody::Locate(search), cx);
        }
    }

    fn locator(&mut self, store: &ComponentId) -> &mut Locator {
        self.replicas.locators.entry(store.clone()).or_default()
    }
}
