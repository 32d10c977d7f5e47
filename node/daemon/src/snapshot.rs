//! A node's knowledge of its mesh at one moment. The API and the metrics describe apps from it, without a query to any
//! other node.

mod health;
mod homes;
mod parts;
mod survival;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_contracts::record::{App, ComponentSpec, StoreInstance};
use wattle_contracts::wire::OPEN_RECORDS;
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_mesh_core::deployment::{Deployment, ObservedNode, SiteRef, StoreLocations};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::health::HealthFinding;
use wattle_mesh_core::rights::BoundLabels;
use wattle_mesh_core::rollout::{Outcome, site_label};
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{NodeView, View, WallClock};
use wattle_node_api::{Names, OfflineSiteInfo, StoreFork};
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_stores::ProviderAccess;

pub(crate) use self::health::second_trial;
pub(crate) use self::parts::serving;
pub use self::survival::SurvivalError;
use crate::apps::Replicas;
use crate::bundles::Bundles;
use crate::updates::site_findings;

/// The view and the records of one node.
pub struct MeshSnapshot<'a> {
    /// The node.
    pub me: NodeId,
    /// The nodes that it knows.
    pub view: &'a View,
    /// Its desired state.
    pub desired: &'a DesiredState,
    /// The apps for all sites, as they are declared or were rolled back to. An app in an update has both versions.
    pub apps: &'a [App],
    /// The location of each store's data.
    pub homes: &'a StoreLocations<'a>,
    /// The revoked members of the open sites that have no member left.
    pub revoked: &'a [BoundLabels],
    /// The versions of an app, if they are counted.
    pub versions: &'a dyn Fn(&AppName) -> Option<VersionHistory>,
    /// The state of an app's update at a site, unless there is nothing to say.
    pub update: &'a dyn Fn(&AppName, SiteRef<'_>) -> Option<HealthFinding>,
    /// The exchanges of bundles in which its cell takes part.
    pub exchanges: &'a [OfflineSiteInfo],
    /// The histories of stores that wait for an operator's decision.
    pub forks: &'a [(StoreInstance, StoreFork)],
    /// The current number of replicas of a shared component.
    pub replicas: &'a dyn Fn(&ComponentId, &ComponentSpec) -> u32,
}

impl MeshSnapshot<'_> {
    /// Calls `read` with the apps laid over the nodes.
    pub(crate) fn with_deployment<T>(&self, read: impl FnOnce(&Deployment<'_>) -> T) -> T {
        let nodes = described(self.view).chain(of_closed_sites(self.view, self.apps));
        let nodes = nodes.filter(|node| !self.desired.closed_sites().contains(&node.cell));
        let nodes: Vec<ObservedNode<'_>> = nodes.map(|node| observed(self.view, node)).collect();
        let links =
            self.desired.links().iter().map(|(from, import, link)| (from, import, &link.to));
        read(
            &Deployment::new(self.apps, links, &nodes, self.homes).with_vacated_sites(self.revoked),
        )
    }

    /// The names of the nodes.
    pub fn names(&self) -> Names {
        let nodes = self.view.nodes.values().chain(of_closed_sites(self.view, self.apps));
        nodes.filter_map(|node| Some((node.id, node.name.clone()?))).collect()
    }
}

/// The handles from which a running node takes snapshots.
#[derive(Clone)]
pub(crate) struct SnapshotSources {
    pub(crate) state: Arc<NodeState>,
    pub(crate) bundles: Arc<Bundles>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) updates: Arc<Updates>,
    pub(crate) providers: Arc<dyn ProviderAccess>,
}

impl SnapshotSources {
    /// Calls `read` with the current snapshot.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&MeshSnapshot<'_>) -> T) -> T {
        let Self { state, bundles, replicas, updates, providers } = self;
        let (desired, mesh) = (state.desired(), state.mesh());
        let view = mesh.map(|mesh| mesh.view()).unwrap_or_default();
        let view = view.without_closed_sites(desired.closed_sites());
        let records = mesh.map(|mesh| mesh.records()).unwrap_or_default();
        let now = WallClock::default().now();
        let are_counted = mesh.is_some_and(|mesh| mesh.behind(OPEN_RECORDS, now).is_empty());
        let declared = |app: &App| match desired.update(&app.name) {
            Some(update)
                if site_label(&update.declared).is_some()
                    || !matches!(update.outcome, Outcome::WentBack(_)) =>
            {
                update.declared.clone()
            }
            _ => desired.unlocalized(&app.name).unwrap_or(app).clone(),
        };
        let apps: Vec<App> = desired.apps().map(declared).collect();
        let mut homes = homes::locate(state, desired.homes(), &apps);
        homes.retain(|instance, _| !desired.closed_sites().owns(instance));
        let at_sites = |app: &App| {
            let at = desired.version(&app.name)?.at;
            Some((app.name.clone(), site_findings(updates, (&*view, &*records), (app, at))?))
        };
        let at_sites: BTreeMap<_, _> = apps.iter().filter_map(at_sites).collect();
        let is_retried = |app: &&App| updates.with(|rollouts| rollouts.is_on_second_trial(app));
        let retried: BTreeSet<_> = apps.iter().filter(is_retried).map(|app| &app.name).collect();
        let served = (!view.across_gap.is_empty()).then(|| bundles.served_sites(false).ok());
        let exchanges: Vec<_> =
            served.into_iter().flatten().flatten().map(|(_, one)| one).collect();
        let mut forks = providers.replicas().recorded_forks();
        forks.retain(|(instance, _)| !desired.closed_sites().owns(instance));
        let revoked = mesh.map(|mesh| {
            mesh.rights().last_members_of_vacated_sites(desired.homes().replaced_nodes())
        });
        read(&MeshSnapshot {
            revoked: revoked.as_deref().unwrap_or_default(),
            exchanges: &exchanges,
            forks: &forks,
            me: state.id(),
            view: &view,
            desired: &desired,
            apps: &apps,
            homes: &homes::by_store(&homes, desired.homes(), &view),
            versions: &|app| are_counted.then(|| records.versions(app)),
            update: &|app, site| match at_sites.get(app) {
                Some(findings) => {
                    findings.get(&(site.label.to_owned(), site.name.to_owned())).cloned()
                }
                None => health::failed_update(&desired.update(app)?.outcome)
                    .or_else(|| retried.contains(app).then(|| second_trial().shared())),
            },
            replicas: &|id, spec| replicas.scaled(id, spec).replicas,
        })
    }
}

/// The nodes that apps are described on. A leaf may have met nodes of another leaf, but gets no news of them.
fn described(view: &View) -> impl Iterator<Item = &NodeView> {
    view.nodes.values().filter(move |node| is_described(view, node))
}

fn is_described(view: &View, node: &NodeView) -> bool {
    node.is_self || !view.is_partial || !view.leaves.contains(&node.cell)
}

/// The departed nodes of the sites that have no other node for a per-site part. Such a site exists until they are revoked.
pub(crate) fn of_closed_sites<'a>(view: &'a View, apps: &[App]) -> Vec<&'a NodeView> {
    let mut closed = BTreeMap::new();
    for app in apps.iter().filter(|_| !view.departed.is_empty()) {
        let components = app.components.values().map(|spec| (&spec.per, &spec.on));
        let providers = app.providers.values().map(|spec| (&spec.per, &spec.on));
        for (per, on) in components.chain(providers) {
            let Some(label) = per else { continue };
            let site_of = |node: &'a NodeView| -> Option<&'a String> {
                node.about.labels.get(label).filter(|_| carries(&node.about.labels, on))
            };
            let open: BTreeSet<&String> = described(view).filter_map(site_of).collect();
            for node in view.departed.values().filter(|node| is_described(view, node)) {
                if site_of(node).is_some_and(|site| !open.contains(site)) {
                    closed.insert(node.id, node);
                }
            }
        }
    }
    closed.into_values().collect()
}

fn observed<'a>(view: &View, node: &'a NodeView) -> ObservedNode<'a> {
    ObservedNode {
        id: node.id,
        name: node.name.as_deref(),
        cell: &node.cell,
        labels: &node.about.labels,
        status: node.status,
        is_across_gap: view.is_across_gap(node),
        is_offline: view.is_offline(node),
        is_up_offline: view.is_offline(node) && view.up_across_gap.contains(&node.id),
        serves_http: node.about.http.is_some(),
        runs: &node.runs,
        backlog: &node.backlog,
        failing_handlers: &node.failing_handlers,
        last_contact: node.last_contact,
    }
}
