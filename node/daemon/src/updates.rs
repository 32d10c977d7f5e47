//! Updates apps: drives the state machine that decides which version runs here (`wattle_mesh_core::rollout`), reports
//! the new version's health to it, and records this node's verdicts.

mod sites;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{AppName, ComponentId, Digest, NodeId};
use wattle_contracts::record::{App, ComponentSpec, RecordBody, RecordKey};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::reconciler::{RolloutInputs, placed_on_trial};
use wattle_mesh_core::rollout::{Outcome, Output, RolloutProgress};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::{Mesh, TransferKey, View, WallClock};
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_providers::backends::processes::Processes;

pub(crate) use self::sites::{NodeNamer, describe_sites, nodes_of_update, site_findings};
use crate::apps::Replicas;
use crate::artifacts::ArtifactLoader;
use crate::outcomes::OutcomeSampler;
use crate::prefetch::provider_file;

/// Interval between two checks of the transfers during an update. One that ends sooner is ignored.
const TRANSFER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The handles of the task that drives updates.
pub(crate) struct UpdateDriver {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) updates: Arc<Updates>,
    pub(crate) running: Arc<Running>,
    pub(crate) outcomes: Arc<OutcomeSampler>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) loader: Arc<ArtifactLoader>,
    pub(crate) policy: Arc<PublisherPolicy>,
    pub(crate) processes: Arc<Processes>,
}

/// Takes part in updates until `stop`.
pub(crate) async fn run(driver: UpdateDriver, mesh: Mesh, stop: CancellationToken) {
    let mut view = mesh.watch_view();
    loop {
        let before = arriving(&mesh);
        let due = step(&driver, &mesh).await;
        let transfers_changed = async {
            while arriving(&mesh) == before {
                tokio::time::sleep(TRANSFER_CHECK_INTERVAL).await;
            }
        };
        let woken = async {
            if due == Time::NEVER {
                std::future::pending().await
            } else {
                tokio::time::sleep_until(driver.state.started() + due.elapsed()).await
            }
        };
        // The order of turns depends on which nodes are alive.
        let is_under_way =
            driver.state.desired().updates().any(|update| update.outcome == Outcome::UnderWay);
        tokio::select! {
            () = stop.cancelled() => return,
            () = driver.updates.woken() => {}
            changed = view.changed(), if is_under_way => if changed.is_err() { return },
            () = transfers_changed, if is_under_way => {}
            () = woken => {}
        }
    }
}

/// Does the work that is due, and returns the next deadline.
async fn step(driver: &UpdateDriver, mesh: &Mesh) -> Time {
    // With an outdated desired state, the state machine would drop the update that has just replaced another.
    let (due, out) = driver.refresher.with_desired(|desired| advance(driver, mesh, desired));
    // Persist this node's verdicts before acting on them.
    let (writes, others): (Vec<_>, Vec<_>) =
        out.into_iter().partition(|output| matches!(output, Output::Write(_)));
    let has_changed =
        writes.iter().chain(&others).any(|output| !matches!(output, Output::Keep(..)));
    for output in writes.into_iter().chain(others) {
        match output {
            Output::Write(report) => write(mesh, report.to_record(driver.state.id())).await,
            Output::WritePilot(report) => write(mesh, report.to_record(driver.state.id())).await,
            Output::Keep(app, kept) => driver.updates.keep(app, *kept).await,
            Output::Changed(app) => tracing::debug!(%app, "switched to another version"),
            Output::Ended { app, outcome } => log(&app, &outcome),
        }
    }
    if has_changed {
        driver.refresher.reconsider_desired_state(mesh);
        driver.state.wake_scheduler();
    }
    due
}

async fn write(mesh: &Mesh, (key, body): (RecordKey, RecordBody)) {
    if let Err(error) = mesh.put_record(key, body).await {
        tracing::warn!(%error, "failed to record the progress of app updates; trying again");
    }
}

/// Feeds the current state to the state machine. Returns its next deadline and its outputs.
fn advance(driver: &UpdateDriver, mesh: &Mesh, desired: &DesiredState) -> (Time, Vec<Output>) {
    if desired.updates().next().is_none() {
        return (Time::NEVER, Vec::new());
    }
    let (view, wall) = (mesh.view(), WallClock::default().now());
    let arriving = arriving(mesh);
    // The view may lack a member that has been away since this node started.
    let labels = |node: NodeId| match view.node(node) {
        Some(known) if !known.about.labels.is_empty() => known.about.labels.clone(),
        _ => mesh.rights().bound_labels(node).labels().clone(),
    };
    let older: Vec<_> = mesh.behind(RELEASE_0_4, wall).into_iter().map(labels).collect();
    let inputs = RolloutInputs {
        older_nodes: &older,
        desired,
        nodes: &view.live_nodes(driver.state.id()),
        replicas: &driver.running.table(),
        replica_count: &|id, spec| driver.replicas.scaled(id, spec).replicas,
        call_counts: &|id| {
            let stats = driver.running.actor(id).map(|actor| actor.stats()).unwrap_or_default();
            (stats.calls, stats.failures)
        },
        has_files: &|spec| spec.artifacts().all(|(digest, _)| driver.loader.holds(digest)),
        lacks_provider_file: &|spec| {
            let file = provider_file(&driver.policy, &driver.processes, spec);
            file.is_some_and(|(digest, _)| !driver.loader.holds(digest))
        },
        is_arriving: &|digest| arriving.contains(&digest),
        is_only_member: &|| driver.state.is_only_member(),
    };
    let has_joined = inputs.has_joined(driver.state.now());
    driver.outcomes.read(|outcomes| {
        driver.updates.with(|rollouts| {
            let out = inputs.advance(rollouts, (driver.state.now(), wall), outcomes, has_joined);
            (rollouts.next_deadline(), out)
        })
    })
}

/// The files of which bytes are arriving.
fn arriving(mesh: &Mesh) -> Vec<Digest> {
    let slow = mesh.transfers().into_iter().filter(|transfer| {
        transfer.is_arriving()
            && transfer.time_left().is_none_or(|left| left > TRANSFER_CHECK_INTERVAL)
    });
    slow.filter_map(|transfer| match transfer.what {
        TransferKey::Artifact(digest) => Some(digest),
        TransferKey::Store(_) => None,
    })
    .collect()
}

fn log(app: &AppName, outcome: &Outcome) {
    match outcome {
        Outcome::WentBack(failure) => {
            tracing::warn!(%app, why = failure.why, "rolled back to the previous version; see: wattle help failed-update");
        }
        Outcome::Stopped(failure) => {
            tracing::warn!(%app, why = failure.why, "the update has stopped; see: wattle help failed-update");
        }
        Outcome::UnderWay => tracing::info!(%app, "the new version returns"),
        Outcome::Done => tracing::info!(%app, "updated"),
    }
}

/// The nodes that an update of a component goes through.
pub(crate) fn placed(
    state: &NodeState,
    replicas: &Replicas,
    view: &View,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> Vec<NodeId> {
    let count = replicas.scaled(id, spec).replicas;
    placed_on_trial(&view.live_nodes(state.id()), id, spec, count)
}

/// The progress of the update of `app`.
pub(crate) fn progress(
    state: &NodeState,
    replicas: &Replicas,
    updates: &Updates,
    view: &View,
    app: &App,
) -> RolloutProgress {
    updates
        .with(|rollouts| rollouts.progress(app, |id, spec| placed(state, replicas, view, id, spec)))
}
