//! Prefetches the files of components that would fail over to this node, and of the providers that it serves. A file
//! that only a lost node held would keep an app down until that node returns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::record::ProviderKind;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::placement;
use wattle_mesh_net::Mesh;
use wattle_node_providers::backends::processes::Processes;
use wattle_node_storage::state::ArtifactStore;

use crate::apps::Replicas;
use crate::artifacts::{FailedSources, PublisherPolicy, fetch, model_file_of, program_file_of};
use crate::pace::Pace;
use crate::refresh::StateRefresher;
use crate::state::{NodeState, homes};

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
                fetched = fetched => fetched,
            };
            match fetched {
                Ok(()) => tracing::debug!(%id, %digest, "prefetched a file"),
                Err(why) => {
                    if logged.insert(digest) {
                        let why = why.to_string();
                        tracing::info!(%id, why, "can't prefetch a file; trying again");
                    }
                    pause = RETRY_DELAY;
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

/// The files that this node should hold but lacks.
fn missing(prefetcher: &Prefetcher, mesh: &Mesh) -> Vec<Wanted> {
    let desired = prefetcher.refresher.fresh_desired_state();
    let mut wanted = spares(prefetcher, mesh, &desired);
    for app in desired.apps() {
        for (name, spec) in
            app.providers.iter().filter(|(_, spec)| prefetcher.state.carries(&spec.on))
        {
            let ProviderKind::Backend(backend) = &spec.kind else { continue };
            let file = model_file_of(&prefetcher.policy, backend)
                .or_else(|| program_file_of(&prefetcher.processes, backend));
            let migrations =
                spec.migrations.as_ref().map(|one| (one.digest, prefetcher.policy.publishers()));
            if let Some((digest, publishers)) = file.or(migrations) {
                let id = ComponentId::new(app.name.clone(), name.clone());
                wanted.push(Wanted { id, digest, publishers });
            }
        }
    }
    wanted.retain(|wanted| !prefetcher.artifacts.holds(wanted.digest));
    wanted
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
        for (name, spec) in &app.components {
            // Most are here already, which is cheaper to check than the failover order.
            if spec.artifacts().all(|(digest, _)| held.contains(&digest)) {
                continue;
            }
            let id = ComponentId::new(app.name.clone(), name.clone());
            let scaled = prefetcher.replicas.scaled(&id, spec);
            let successors = placement::successors(&id, &scaled, &candidates, SPARE_COPIES);
            if spec.replicas > 0 && successors.contains(&prefetcher.state.id()) {
                wanted.extend(spec.artifacts().map(|(digest, publisher)| Wanted {
                    id: id.clone(),
                    digest,
                    publishers: vec![publisher],
                }));
            }
        }
    }
    wanted
}
