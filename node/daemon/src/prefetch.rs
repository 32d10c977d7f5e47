//! Prefetches the files of components that would fail over to this node, and of the providers that it serves. A file
//! that only a lost node held would keep an app down until that node returns. A hub also keeps the files of per-cell
//! components, since a new site can fetch them nowhere else. A version that waits for a maintenance window is fetched
//! at once, by every node that may run it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{CellName, ComponentId, Digest, LabelSelector, NodeId, PublisherKey};
use wattle_contracts::record::{App, ComponentSpec, ProviderKind, ProviderSpec};
use wattle_mesh_core::desired_state::{AppUpdate, DesiredState, Target};
use wattle_mesh_core::placement::{self, Candidate};
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, View};
use wattle_node_base::pace::Pace;
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::{NodeState, homes};
use wattle_node_providers::backends::processes::Processes;
use wattle_node_storage::state::ArtifactStore;

use crate::apps::Replicas;
use crate::artifacts::{ArtifactFetchError, FailedSources, fetch, model_file_of, program_file_of};

/// Number of nodes that hold a component's files in addition to those that run it.
const SPARE_COPIES: usize = 2;

/// Maximum delay until a change of the mesh or of this node's labels is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before a failed fetch is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The handles of the task that fetches files in advance.
pub(crate) struct Prefetcher {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) policy: Arc<PublisherPolicy>,
    pub(crate) artifacts: ArtifactStore,
    pub(crate) processes: Arc<Processes>,
    pub(crate) replicas: Arc<Replicas>,
}

/// A file that this node should hold.
struct Wanted {
    /// The component or provider that it is for.
    id: ComponentId,
    digest: Digest,
    /// One of these must have signed it.
    publishers: Vec<PublisherKey>,
}

/// Fetches what is missing, until `stop`.
pub(crate) async fn run(prefetcher: Prefetcher, mesh: Mesh, stop: CancellationToken) {
    let (mut records, failed_sources) = (mesh.watch_records(), FailedSources::default());
    // Log each failed file once, however often it is retried.
    let mut logged = BTreeSet::new();
    let mut pace = Pace::new();
    loop {
        records.mark_unchanged();
        let mut pause = CHECK_INTERVAL;
        let missing = pace.run_throttled(|| missing(&prefetcher, &mesh)).await;
        logged.retain(|digest| missing.iter().any(|wanted| wanted.digest == *digest));
        for Wanted { id, digest, publishers } in missing {
            let fetched =
                fetch(&prefetcher.artifacts, &mesh, &failed_sources, &id, digest, &publishers);
            let fetched = tokio::select! {
                () = stop.cancelled() => return,
                () = unwanted(&prefetcher, &mesh, digest) => {
                    pause = Duration::ZERO;
                    break;
                }
                fetched = fetched => fetched,
            };
            match fetched {
                Ok(()) => tracing::debug!(%id, %digest, "prefetched a file"),
                Err(why) => {
                    let is_cancelled = matches!(why, ArtifactFetchError::Cancelled(_));
                    if logged.insert(digest) {
                        let why = why.to_string();
                        tracing::info!(%id, why, "can't prefetch a file; trying again");
                    }
                    pause = RETRY_DELAY;
                    // The rest of the list may be outdated.
                    if is_cancelled {
                        break;
                    }
                }
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Completes once this node no longer wants a file, for example because a newer version has replaced it.
async fn unwanted(prefetcher: &Prefetcher, mesh: &Mesh, digest: Digest) {
    loop {
        tokio::time::sleep(RETRY_DELAY).await;
        if missing(prefetcher, mesh).iter().all(|wanted| wanted.digest != digest) {
            return;
        }
    }
}

/// The files that this node should hold but lacks.
fn missing(prefetcher: &Prefetcher, mesh: &Mesh) -> Vec<Wanted> {
    let desired = prefetcher.refresher.fresh_desired_state();
    let mut wanted = spares(prefetcher, mesh, &desired);
    let (me, view) = (prefetcher.state.id(), mesh.view());
    let upcoming: Vec<&App> = desired.updates().flat_map(AppUpdate::upcoming).collect();
    for app in &upcoming {
        for (name, spec) in app.components.iter().filter(|(_, spec)| spec.max_replicas() > 0) {
            let id = ComponentId::new(app.name.clone(), name.clone());
            if Target::Component(spec).may_run_on(desired.labels())
                || keeps_for_sites(&view, me, &id, spec.per.as_deref(), &spec.on)
            {
                wanted.extend(files_of(&id, spec));
            }
        }
    }
    for app in desired.apps().chain(upcoming) {
        for (name, spec) in &app.providers {
            let id = ComponentId::new(app.name.clone(), name.clone());
            if !prefetcher.state.carries(&spec.on)
                && !keeps_for_sites(&view, me, &id, spec.per.as_deref(), &spec.on)
            {
                continue;
            }
            let file = provider_file(&prefetcher.policy, &prefetcher.processes, spec);
            if let Some((digest, publishers)) = file {
                wanted.push(Wanted { id, digest, publishers });
            }
        }
    }
    wanted.retain(|wanted| !prefetcher.artifacts.holds(wanted.digest));
    wanted
}

/// The model, program or migrations of a provider, with the allowed publishers. `None` if this node would not use one.
pub(crate) fn provider_file(
    policy: &PublisherPolicy,
    processes: &Processes,
    spec: &ProviderSpec,
) -> Option<(Digest, Vec<PublisherKey>)> {
    let ProviderKind::Backend(backend) = &spec.kind else { return None };
    let migrations = || spec.migrations.as_ref().map(|one| (one.digest, policy.publishers()));
    model_file_of(policy, backend)
        .or_else(|| program_file_of(processes, backend))
        .or_else(migrations)
}

/// The files of the components that this node runs next if others are lost.
fn spares(prefetcher: &Prefetcher, mesh: &Mesh, desired: &DesiredState) -> Vec<Wanted> {
    let view = mesh.view();
    let candidates = homes(&view);
    let mut wanted = Vec::new();
    // Many components have the same files, and the disk is asked once for each.
    let held: BTreeSet<Digest> = desired
        .artifacts()
        .into_iter()
        .filter(|digest| prefetcher.artifacts.holds(*digest))
        .collect();
    for app in desired.apps() {
        let next = desired.update(&app.name).filter(|update| update.outcome.is_mixed());
        let next = next.into_iter().flat_map(|update| &update.tried().components);
        let next = next.filter(|(_, spec)| spec.per.is_some()).map(|one| (one, false));
        for ((name, spec), is_in_force) in app.components.iter().map(|one| (one, true)).chain(next)
        {
            // Most are here already, which is cheaper to check than the failover order.
            if spec.artifacts().all(|(digest, _)| held.contains(&digest)) {
                continue;
            }
            let id = ComponentId::new(app.name.clone(), name.clone());
            let scaled = prefetcher.replicas.scaled(&id, spec);
            let successors = placement::successors(&id, &scaled, &candidates, SPARE_COPIES);
            let me = prefetcher.state.id();
            let is_spare = (is_in_force && successors.contains(&me))
                || keeps_for_sites(&view, me, &id, spec.per.as_deref(), &spec.on);
            if spec.replicas > 0 && is_spare {
                wanted.extend(files_of(&id, spec));
            }
        }
    }
    wanted
}

fn files_of(id: &ComponentId, spec: &ComponentSpec) -> impl Iterator<Item = Wanted> {
    spec.artifacts().map(move |(digest, publisher)| Wanted {
        id: id.clone(),
        digest,
        publishers: vec![publisher],
    })
}

/// Whether the node `me` is one of those in a hub that keep the files of the per-cell `id` for the other sites.
fn keeps_for_sites(
    view: &View,
    me: NodeId,
    id: &ComponentId,
    per: Option<&str>,
    on: &LabelSelector,
) -> bool {
    if per != Some(CellName::LABEL) || view.is_partial {
        return false;
    }
    let cell = view.alive().filter(|node| !node.from_summary);
    let cell: Vec<_> =
        cell.map(|node| Candidate { node: node.id, labels: &node.about.labels }).collect();
    let copies = u32::try_from(SPARE_COPIES).unwrap_or(u32::MAX);
    !cell.iter().any(|node| carries(node.labels, on))
        && placement::place_replicas(id, copies, &LabelSelector::new(), None, &cell)
            .nodes
            .contains(&me)
}
