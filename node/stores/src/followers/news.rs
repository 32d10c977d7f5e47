//! Tells followers that there is something to fetch, so that they need not poll.
//!
//! Each is told once, and again only after it has asked. One that has a nearer source therefore costs its line nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::{Purpose, SourceRole};
use wattle_node_base::lock;

use super::FollowerHost;

/// The time for which changes are gathered.
const PAUSE: Duration = Duration::from_millis(100);

/// The pause before a follower that could not be told is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The stores of which this node has news.
#[derive(Default)]
pub(crate) struct News {
    changed: Mutex<BTreeSet<StoreInstance>>,
    /// The nodes that were told, and have not asked since.
    told: Mutex<BTreeMap<StoreInstance, BTreeSet<NodeId>>>,
    due: Notify,
}

impl News {
    /// Notes a change of `instance`.
    pub(crate) fn tell(&self, instance: &StoreInstance) {
        if lock(&self.changed).insert(instance.clone()) {
            self.due.notify_one();
        }
    }

    /// Notes that this node has become the leader of `instance`, which concerns those who use other sources too.
    pub(crate) fn tell_all(&self, instance: &StoreInstance) {
        lock(&self.told).remove(instance);
        self.tell(instance);
    }

    pub(super) fn note_pull(&self, instance: &StoreInstance, from: NodeId) {
        if let Some(told) = lock(&self.told).get_mut(instance) {
            told.remove(&from);
        }
    }
}

impl FollowerHost {
    /// Spreads the news for as long as it is polled.
    pub(super) async fn spread_news(self: &Arc<Self>) {
        let mut calls = JoinSet::new();
        loop {
            self.news().due.notified().await;
            while calls.try_join_next().is_some() {}

            let changed = std::mem::take(&mut *lock(&self.news().changed));
            for instance in changed {
                for node in self.untold(&instance) {
                    calls.spawn(Arc::clone(self).tell(node, instance.clone()));
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// The followers that may use this node as their source, and were not told yet. They count as told from now on.
    fn untold(&self, instance: &StoreInstance) -> BTreeSet<NodeId> {
        let state = &self.data.state;
        let view = state.view().unwrap_or_default();
        let cell = state.cell();
        let is_leader =
            self.data.providers.replicas().source_role(instance) == Some(SourceRole::Leader);

        let desired = self.data.refresher.fresh_desired_state();
        let mut nodes = BTreeSet::new();
        for purpose in Purpose::ALL {
            let Some(spec) = purpose.declaration(&desired, &instance.store) else { continue };
            let in_reach = view.alive().filter(|node| is_leader || node.cell == cell);
            let selected =
                in_reach.filter(|node| purpose.selects(spec, instance, &node.about.labels));
            nodes.extend(selected.map(|node| node.id).filter(|node| !state.is_gone(*node)));
        }

        let told = lock(&self.news().told).insert(instance.clone(), nodes.clone());
        &nodes - &told.unwrap_or_default()
    }

    async fn tell(self: Arc<Self>, node: NodeId, instance: StoreInstance) {
        if self.notify(node, &instance).await.is_err() {
            sleep(RETRY_PAUSE).await;
            self.news().note_pull(&instance, node);
            self.news().tell(&instance);
        }
    }
}
