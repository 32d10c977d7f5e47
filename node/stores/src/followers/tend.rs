//! Starts the followers that the apps ask for, and removes the copies that they no longer do.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{RecordKey, StoreInstance};
use wattle_mesh_core::following::Purpose;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, View};
use wattle_node_storage::cost::for_store;

use super::FollowerHost;
use super::follower::Follower;

/// The pause between two steps, in which changes of the records and of the view gather.
const PAUSE: Duration = Duration::from_millis(250);

/// The interval at which journals and snapshots are expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Runs the followers until `stop`.
pub async fn run(host: Arc<FollowerHost>, mesh: Mesh, stop: CancellationToken) {
    let expire = async {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            host.snapshots.expire();
            host.data.providers.replicas().expire_journals().await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = Box::pin(host.tend(&mesh)) => {}
        () = host.spread_news() => {}
        () = expire => {}
    }
}

impl FollowerHost {
    async fn tend(self: &Arc<Self>, mesh: &Mesh) {
        let mut desired = self.data.state.watch_desired();
        let mut views = mesh.watch_view();
        let mut tasks = JoinSet::new();
        let mut known = BTreeSet::new();
        loop {
            let view = mesh.view();
            let declared = self.add_wanted(&view);
            // A source that comes or goes, or that a follower could not see yet, sends no news.
            let held = view.alive().flat_map(|node| {
                declared
                    .iter()
                    .map(|store| (node.id, store.clone(), node.runs.components.contains_key(store)))
            });
            let held: BTreeSet<_> = held.collect();
            let changed: BTreeSet<NodeId> =
                held.symmetric_difference(&known).map(|(node, ..)| *node).collect();
            known = held;

            while tasks.try_join_next().is_some() {}
            for follower in self.followers.all() {
                let source = follower.with(|status| status.source);
                if !follower.has_task.swap(true, Ordering::Relaxed) {
                    let store = follower.id.instance.store.clone();
                    tasks.spawn(for_store(store, Arc::clone(self).follow(Arc::clone(&follower))));
                } else if source.map_or(!changed.is_empty(), |source| changed.contains(&source)) {
                    follower.wake.notify_one();
                }
                self.remove_if_unwanted(&follower).await;
            }

            sleep(PAUSE).await;
            tokio::select! {
                changed = desired.changed() => if changed.is_err() { return },
                changed = views.changed(), if !declared.is_empty() => if changed.is_err() { return },
                () = self.followers.added.notified() => {}
            }
        }
    }

    /// Creates the followers that this node should have. Returns the stores that have any, on any node.
    pub(super) fn add_wanted(&self, view: &View) -> BTreeSet<ComponentId> {
        let desired = self.data.state.published();
        let versions = desired.apps().chain(desired.updates().map(|update| &update.declared));
        let mut stores = BTreeSet::new();
        for app in versions {
            for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.followers.is_some()) {
                let store = ComponentId::new(app.name.clone(), name.clone());
                let instance_of =
                    |labels| StoreInstance::of(store.clone(), spec.per.as_deref(), labels);
                if let Some(own) = instance_of(desired.labels()) {
                    self.followers.ensure(Purpose::Copy, &own);
                }

                let homes = view
                    .nodes
                    .values()
                    .map(|node| &node.about.labels)
                    .filter(|labels| carries(labels, &spec.on));
                let instances: BTreeSet<_> = homes.filter_map(instance_of).collect();
                for instance in instances.iter().filter(|it| !self.followers.has_ended(it)) {
                    self.followers.ensure(Purpose::History, instance);
                }
                stores.insert(store);
            }
        }
        stores
    }

    async fn follow(self: Arc<Self>, follower: Arc<Follower>) {
        tokio::select! {
            () = follower.removed.cancelled() => {}
            () = Box::pin(self.fetch(&follower)) => {}
            () = Box::pin(self.keep_up(&follower)) => {}
        }
    }

    /// A copy has nothing that the store lacks. A history stays until an operator deletes it.
    async fn remove_if_unwanted(&self, follower: &Follower) {
        let state = &self.data.state;
        let is_unwanted =
            || follower.id.purpose == Purpose::Copy && !self.followers.is_active(follower);
        if !is_unwanted() || state.check_has_all_apps().is_err() {
            return;
        }

        // The absence of an app proves nothing, unlike its record.
        let key = RecordKey::App(follower.id.instance.store.app.clone());
        let is_recorded = state.mesh().is_some_and(|mesh| mesh.records().get(&key).is_some());
        self.data.refresher.fresh_desired_state();
        if is_recorded
            && is_unwanted()
            && let Err(error) = self.followers.remove(follower).await
        {
            tracing::warn!(
                "the unused copy of {} can't be deleted: {error:#}",
                follower.id.instance
            );
        }
    }
}
