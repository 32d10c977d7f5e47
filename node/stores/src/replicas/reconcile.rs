//! Tells the replicas where their stores belong, and founds the stores whose home this node is.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::consensus::ReplicaState;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::{KnownNode, Placement};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::stores::{FoundingWait, Sender, StoreFacts, Surroundings, declaration};
use wattle_mesh_net::{Mesh, NodeStatus, NodeView, View, WallClock};
use wattle_node_base::pace::Pace;
use wattle_node_base::state::NodeState;
use wattle_node_base::store_homes::home_in;

use super::group::{Command, Group, name_of};
use super::inbound::Refusals;
use super::{ReplicaHost, task};

/// The interval of steps while a store waits to be founded, or a node has a replica and is no member.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the replicas until `stop`.
pub async fn run(host: Arc<ReplicaHost>, mesh: Mesh, stop: CancellationToken) {
    host.all().iter().for_each(|group| task::spawn(&host, group));
    let watcher = Arc::clone(&host);
    let _room = AbortOnDropHandle::new(tokio::spawn(async move { watcher.watch_room().await }));
    let keeper = Arc::clone(&host);
    let _histories =
        AbortOnDropHandle::new(tokio::spawn(async move { keeper.tend_histories().await }));
    let (mut records, mut views, mut pace) = (mesh.watch_records(), mesh.watch_view(), Pace::new());
    let founding_waits = Refusals::<FoundingWait>::default();
    loop {
        records.mark_unchanged();
        let has_all_apps = host.state.check_has_all_apps().is_ok();
        let (desired, view) = (host.refresher.fresh_desired_state(), mesh.view());
        host.forget_deleted_leaders(&desired);
        host.forget_former_holders();
        let (has_strays, unfounded) =
            pace.run_throttled(|| host.step(&mesh, &desired, &view)).await;
        let is_pending = has_strays || !unfounded.is_empty();
        for instance in unfounded {
            host.found(&desired, &view, instance, &founding_waits).await;
        }
        if has_all_apps {
            host.forget_undeclared(&desired).await;
        }
        host.histories_due.notify_one();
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
        || before.across_gap != after.across_gap
        || !before.nodes.values().zip(after.nodes.values()).all(is_same)
}

/// Whether a node may respond. One in another cell is dialled when it is needed.
pub(super) fn is_alive(node: &NodeView) -> bool {
    node.status == NodeStatus::Alive
}

/// The other nodes of its site that announce a replica of `instance`.
pub(super) fn announcers<'v>(
    state: &'v NodeState,
    view: &'v View,
    instance: &'v StoreInstance,
) -> impl Iterator<Item = &'v NodeView> {
    view.others().filter(|node| {
        node.runs.components.contains_key(&instance.store)
            && instance.is_used_by(&node.about.labels)
            && state.may_hold(node.id, instance)
    })
}

/// The home of `instance`, if that is this node's.
fn home_of(desired: &DesiredState, instance: &StoreInstance) -> Option<NodeId> {
    home_in(desired, &instance.store).filter(|_| instance.is_used_by(desired.labels()))
}

impl ReplicaHost {
    /// Calls `decide` with what this node knows about `instance`.
    pub(super) fn with_facts<T>(
        &self,
        desired: &DesiredState,
        instance: &StoreInstance,
        decide: impl FnOnce(StoreFacts<'_>) -> T,
    ) -> T {
        let standing = self.group(instance).map(|it| it.with(|shared| shared.standing.clone()));
        let epochs = self.epochs();
        decide(StoreFacts {
            instance,
            spec: declaration(desired, instance),
            histories: epochs.of(instance, desired.deletions()),
            labels: desired.labels(),
            is_home: home_of(desired, instance) == Some(self.state.id()),
            standing: &standing.unwrap_or_default(),
        })
    }

    /// This node's view of `node`, the sender of a message about `instance`.
    pub(super) fn sender<'v>(
        &self,
        mesh: &Mesh,
        view: &'v View,
        instance: &StoreInstance,
        node: NodeId,
    ) -> Sender<'v> {
        let is_gone = self.state.is_gone(node);
        Sender {
            is_member: !is_gone
                && self.group(instance).is_some_and(|it| it.has_member(mesh.first(node))),
            labels: view.node(mesh.present(node)).filter(|_| !is_gone).map(|it| &it.about.labels),
            knows_deletions: self.state.reads_0_4(node),
        }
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
                // A replica across an air gap would be lost to its group at the end of each port call.
                is_alive: is_alive(node) && !view.is_across_gap(node),
            })
            .collect();
        for group in &groups {
            let status = group.with(|shared| shared.status.clone());
            let members = status.iter().flat_map(|status| &status.members);
            let members: Vec<NodeId> = members.map(|one| one.member.node).collect();

            // Before the placement: an outdated replica that learns of a revocation would continue alone.
            let writer = |node| self.sender(mesh, view, &group.instance, node);
            let successor = status.as_ref().and_then(|own| {
                self.with_facts(desired, &group.instance, |it| it.successor(&own.lineage, writer))
            });
            successor.into_iter().for_each(|lineage| group.offer(Command::Succeeded(lineage)));

            let next = self.placement(mesh, desired, group, (&known, &members));
            group.placement.send_if_modified(|placement| {
                let has_changed = *placement != next;
                *placement = next;
                has_changed
            });
            if status.is_some_and(|status| status.state == ReplicaState::Leader) {
                let nodes =
                    announcers(&self.state, view, &group.instance).filter(|node| is_alive(node));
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
            let instance = StoreInstance::of(store, spec.per.as_deref(), desired.labels())?;
            self.with_facts(desired, &instance, |facts| facts.is_founder()).then_some(instance)
        });
        (has_strays, unfounded.collect())
    }

    fn placement(
        &self,
        mesh: &Mesh,
        desired: &DesiredState,
        group: &Group,
        (known, members): (&[KnownNode<'_>], &[NodeId]),
    ) -> Option<Placement> {
        let instance = &group.instance;
        let spec = declaration(desired, instance).filter(|spec| {
            spec.kind.contract() == group.name.contract
                && spec.replication_mode() != Some(ReplicationMode::EachSide)
        })?;
        let home = home_of(desired, instance).map(|home| mesh.first(home));
        let is_revoked = |node| self.state.is_gone(node);
        let rights = mesh.rights();
        let view = mesh.view();

        // A leaf does not see a tiebreaker that was moved to another leaf, and would never replace it.
        let unseen = members.iter().filter(|node| {
            rights.binding(**node).is_some_and(|binding| !binding.former_sites.is_empty())
                && view.node(rights.present(**node)).is_none()
        });
        let unseen: Vec<_> = unseen.map(|node| (*node, rights.bound_labels(*node))).collect();
        let unseen = unseen.iter().map(|(id, bound)| KnownNode {
            id: *id,
            labels: bound.labels(),
            is_alive: false,
        });
        let known = known.iter().copied().chain(unseen);

        let placement = Placement::new(instance, (spec, home), known, members, is_revoked)
            .with_versions(members, |node| self.state.reads_0_4(node));
        Some(placement.within_site(members, |node| {
            let stated = view.node(rights.present(node)).map(|node| &node.about.labels);
            rights.bound_labels(node).is_outside(instance, stated)
        }))
    }

    /// Makes this node's data the first replica of `instance`, unless another node may have one.
    async fn found(
        self: &Arc<Self>,
        desired: &DesiredState,
        view: &View,
        instance: StoreInstance,
        waits: &Refusals<FoundingWait>,
    ) -> Option<()> {
        let around = Surroundings {
            uptime: self.state.uptime(),
            has_heard: view.others().any(|node| node.connected && !node.about.version.is_empty())
                || self.state.is_only_member(),
            is_announced: announcers(&self.state, view, &instance)
                .any(|node| !self.state.is_gone(node.id)),
        };
        let wall = WallClock::default().now();
        let founding = self.with_facts(desired, &instance, |facts| facts.founding(around, wall));
        if let Err(why) = founding
            && waits.is_new(&instance, self.state.id(), why)
        {
            tracing::info!("this node does not create the first replica of {instance}: {why}");
        }

        let epoch = founding.ok()?;
        let store = instance.store.to_string();
        if self.state.hold(&instance).is_some() || self.tables.is_leaving(&store) {
            return None;
        }
        self.tables.admit(&store).await.ok()?;
        let Ok(Target::Provider(spec)) = desired.target(&instance.store) else { return None };
        let group = self.group_for(name_of(&instance, spec.kind.contract(), false)?).await?;
        group.offer(Command::Found(epoch));
        Some(())
    }

    /// Drops the notes of former replicas whose store is removed, or is an unreplicated one on another node. They would
    /// keep this node from becoming its home.
    async fn forget_undeclared(&self, desired: &DesiredState) {
        for group in self.all() {
            let is_over = group.with(|shared| !shared.owns_data);
            if is_over
                && declaration(desired, &group.instance).is_none_or(|spec| {
                    let home = home_of(desired, &group.instance);
                    spec.replication.is_none() && home.is_some_and(|home| home != self.state.id())
                })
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
