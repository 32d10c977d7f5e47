//! Tells the replicas where their stores belong, and founds the stores whose home this node is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::consensus::ReplicaState;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::{KnownNode, Placement};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_net::{Mesh, NodeStatus, NodeView, View};
use wattle_node_base::pace::Pace;
use wattle_node_base::store_homes::home_in;

use super::group::{Command, Group, name_of};
use super::{ReplicaHost, task};

/// The time after its start for which a node without a peer founds no store: others may have replicas already.
const LISTEN_TIME: Duration = Duration::from_secs(3);

/// The interval of steps while a store waits to be founded, or a node has a replica and is no member.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the replicas until `stop`.
pub async fn run(host: Arc<ReplicaHost>, mesh: Mesh, stop: CancellationToken) {
    host.all().iter().for_each(|group| task::spawn(&host, group));
    let watcher = Arc::clone(&host);
    let _room = AbortOnDropHandle::new(tokio::spawn(async move { watcher.watch_room().await }));
    let (mut records, mut views, mut pace) = (mesh.watch_records(), mesh.watch_view(), Pace::new());
    loop {
        records.mark_unchanged();
        let (desired, view) = (host.refresher.fresh_desired_state(), mesh.view());
        let (has_strays, unfounded) =
            pace.run_throttled(|| host.step(&mesh, &desired, &view)).await;
        let is_pending = has_strays || !unfounded.is_empty();
        for instance in unfounded {
            host.found(&desired, &view, instance).await;
        }
        host.forget_undeclared(&desired).await;
        // An update comes into force without a new record.
        let is_updating = desired.updates().any(|update| update.outcome.is_mixed());
        let is_used = is_pending || !host.groups().by_storage.is_empty();
        tokio::select! {
            () = stop.cancelled() => break,
            changed = records.changed() => if changed.is_err() { break },
            is_closed = async { views.wait_for(|next| differs(&view, next)).await.is_err() }, if is_used => {
                if is_closed { break }
            }
            () = host.changed.notified() => {}
            () = sleep(RETRY_INTERVAL), if is_pending || is_updating => {}
        }
    }
    join_all(host.all().iter().map(|group| group.end())).await;
}

/// Whether two views differ in what concerns replicas.
fn differs(before: &View, after: &View) -> bool {
    let is_same = |(one, other): (&NodeView, &NodeView)| {
        std::ptr::eq(one, other)
            || (one.id, is_alive(one), &one.about.labels)
                == (other.id, is_alive(other), &other.about.labels)
                && one.runs.components.keys().eq(other.runs.components.keys())
    };
    before.nodes.len() != after.nodes.len()
        || !before.nodes.values().zip(after.nodes.values()).all(is_same)
}

/// Whether a node may respond. One in another cell is dialled when it is needed.
pub(super) fn is_alive(node: &NodeView) -> bool {
    node.status == NodeStatus::Alive
}

/// The declaration of `instance` for all sites: in the version that is in force here, or else in the newest.
pub(super) fn declaration<'d>(
    desired: &'d DesiredState,
    instance: &StoreInstance,
) -> Option<&'d ProviderSpec> {
    let StoreInstance { store, site } = instance;
    let newest = desired.update(&store.app).map(|update| &update.declared);
    let versions = desired.unlocalized(&store.app).into_iter().chain(newest);
    let mut specs = versions.filter_map(|app| app.providers.get(&store.name));
    specs.find(|spec| {
        spec.kind.is_stateful() && spec.per.as_ref() == site.as_ref().map(|it| &it.label)
    })
}

/// The other nodes of its site that announce a replica of `instance`.
pub(super) fn announcers<'v>(
    view: &'v View,
    instance: &'v StoreInstance,
) -> impl Iterator<Item = &'v NodeView> {
    view.others().filter(|node| {
        node.runs.components.contains_key(&instance.store)
            && instance.is_used_by(&node.about.labels)
    })
}

impl ReplicaHost {
    /// Whether this node is the home of `instance`.
    pub(super) fn is_home(&self, desired: &DesiredState, instance: &StoreInstance) -> bool {
        instance.is_used_by(desired.labels())
            && home_in(desired, &instance.store) == Some(self.state.id())
    }

    /// Updates the placements. Returns whether any node has a replica and is no member, and the stores to found.
    fn step(&self, mesh: &Mesh, desired: &DesiredState, view: &View) -> (bool, Vec<StoreInstance>) {
        let (groups, mut has_strays) = (self.all(), false);
        let known: Vec<KnownNode<'_>> = view
            .nodes
            .values()
            .filter(|_| !groups.is_empty())
            .map(|node| KnownNode {
                id: mesh.first(node.id),
                labels: &node.about.labels,
                is_alive: is_alive(node),
            })
            .collect();
        for group in &groups {
            let status = group.with(|shared| shared.status.clone());
            let members = status.iter().flat_map(|status| &status.members);
            let members: BTreeSet<NodeId> = members.map(|one| one.member.node).collect();
            let next = self.placement(mesh, desired, group, (&known, &members));
            group.placement.send_if_modified(|placement| {
                let has_changed = *placement != next;
                *placement = next;
                has_changed
            });
            if status.is_some_and(|status| status.state == ReplicaState::Leader) {
                let nodes = announcers(view, &group.instance).filter(|node| is_alive(node));
                for node in nodes.map(|node| mesh.first(node.id)).filter(|id| !members.contains(id))
                {
                    group.offer(Command::Probe(node));
                    has_strays = true;
                }
            }
        }
        let declared =
            desired.apps().flat_map(|app| app.providers.iter().map(move |one| (app, one)));
        let unfounded = declared.filter_map(|(app, (name, spec))| {
            if spec.replication_mode()? != ReplicationMode::Majority
                || spec.node? != self.state.id()
            {
                return None;
            }
            let store = ComponentId::new(app.name.clone(), name.clone());
            let is_founded = self.has(&store) || self.has_retired(&store);
            StoreInstance::of(store, spec.per.as_deref(), desired.labels()).filter(|_| !is_founded)
        });
        (has_strays, unfounded.collect())
    }

    fn placement(
        &self,
        mesh: &Mesh,
        desired: &DesiredState,
        group: &Group,
        (known, members): (&[KnownNode<'_>], &BTreeSet<NodeId>),
    ) -> Option<Placement> {
        let instance = &group.instance;
        let spec = declaration(desired, instance).filter(|spec| {
            spec.kind.contract() == group.name.contract
                && spec.replication_mode() != Some(ReplicationMode::EachSide)
        })?;
        let home =
            home_in(desired, &instance.store).filter(|_| instance.is_used_by(desired.labels()));
        let revoked = members.iter().copied().filter(|node| self.state.is_gone(*node)).collect();
        let is_relevant = |node: &KnownNode<'_>| {
            members.contains(&node.id)
                || (node.is_alive
                    && (spec.replication.is_none()
                        || Placement::role(instance, spec, node.labels).is_some()))
        };
        let known = known.iter().copied().filter(is_relevant);
        Some(Placement::new(instance, (spec, home.map(|home| mesh.first(home))), known, revoked))
    }

    /// Makes this node's data the first replica of `instance`, unless another node may have one.
    async fn found(
        self: &Arc<Self>,
        desired: &DesiredState,
        view: &View,
        instance: StoreInstance,
    ) -> Option<()> {
        let has_heard = view.others().any(|node| node.connected && !node.about.version.is_empty())
            || self.state.uptime() >= LISTEN_TIME
            || self.state.is_only_member();
        let is_elsewhere = announcers(view, &instance).any(|node| !self.state.is_gone(node.id));
        let store = instance.store.to_string();
        if !has_heard || is_elsewhere || self.tables.is_leaving(&store) {
            return None;
        }
        self.tables.admit(&store).await.ok()?;
        let Ok(Target::Provider(spec)) = desired.target(&instance.store) else { return None };
        let group = self.group_for(name_of(&instance, spec.kind.contract(), false)?).await?;
        group.offer(Command::Found);
        Some(())
    }

    /// Drops the notes of former replicas whose app is removed, so that they don't fence a new store of the same name.
    async fn forget_undeclared(&self, desired: &DesiredState) {
        for group in self.all() {
            let is_over = group.with(|shared| !shared.owns_data);
            if is_over
                && declaration(desired, &group.instance).is_none()
                && let Err(error) = self.forget(&group).await
            {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to delete the log of a former replica"
                );
            }
        }
    }
}
