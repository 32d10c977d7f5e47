//! Checks before a restore that the next version of the app can start, at the asking and at the answering end.
//!
//! The node of the store asks those that may run each part. They do all that a start does before it needs the data. A
//! request names a signed order, and only instantiates a component, whose calls are all refused.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{App, RestoreOrder, StoreInstance};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::restores::{Restores, Startability, fits, parts_to_check};
use wattle_mesh_core::sites::{SiteSupply, fill_values};
use wattle_mesh_net::{Mesh, NodeStatus, NodeView, Reply};
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::restores::{StartCheck, newest_version};
use wattle_node_base::rpc::{NodeClient, Protocol, Request};
use wattle_node_base::updates::Updates;
use wattle_node_providers::backends::processes::Processes;

use super::Starter;
use crate::artifacts::{ArtifactLoader, FailedSources, fetch};
use crate::prefetch::provider_file;

/// Time for which a request waits for the result of a check.
const RESULT_WAIT: Duration = Duration::from_secs(1);

/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Minimum time for which a result counts.
const MIN_LIFETIME: Duration = Duration::from_secs(3);

/// Maximum length of a reason, in characters.
const MAX_WHY: usize = 400;

/// Runs this node's checks, and asks for those of others.
#[derive(Clone)]
pub(crate) struct StartChecker {
    pub(crate) starter: Arc<Starter>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) updates: Arc<Updates>,
    pub(crate) policy: Arc<PublisherPolicy>,
    pub(crate) loader: Arc<ArtifactLoader>,
    pub(crate) processes: Arc<Processes>,
    /// The last check of each part of an app that has orders.
    pub(crate) checks: Arc<Mutex<BTreeMap<ComponentId, Check>>>,
}

/// The check of one part on this node.
pub(crate) struct Check {
    order: u64,
    version: App,
    result: watch::Receiver<Startability>,
    /// It ends when the result expires.
    task: AbortOnDropHandle<()>,
}

/// The request to check a component or provider of the version that follows an order.
#[derive(Serialize, Deserialize)]
struct CheckRequest {
    order: u64,
    part: LocalName,
}

impl Request for CheckRequest {
    const PROTOCOL: Protocol = Protocol::StartChecks;
    type Response = Startability;

    fn decode(response: Bytes) -> Result<Startability, WireError> {
        wire::decode(&response)
    }
}

impl StartCheck for StartChecker {
    fn check<'a>(
        &'a self,
        mesh: &'a Mesh,
        instance: &'a StoreInstance,
        order: &'a RestoreOrder,
    ) -> BoxFuture<'a, Startability> {
        Box::pin(async move {
            let Some(next) = self.version_after(mesh, order) else {
                return Startability::Refused(
                    "no version that fits the restored data is known".into(),
                );
            };
            let desired = self.refresher.fresh_desired_state();
            let replaced = desired.app(&next.name).filter(|app| !fits(order, app));
            let view = mesh.view();

            let mut parts = Vec::new();
            for (name, part) in parts_to_check(&next, replaced, instance) {
                // The nodes that run it now go first, since they will need the compiled code.
                let id = ComponentId::new(next.name.clone(), name.clone());
                let mut nodes: Vec<_> = view.nodes.values().collect();
                nodes.sort_by_key(|node| !node.runs.components.contains_key(&id));

                let mut asked = Vec::new();
                for node in nodes {
                    let labels = &node.about.labels;
                    // A shared store does not wait for a dark or offline site.
                    let counts = match instance.site {
                        Some(_) => instance.is_used_by(labels) && node.status != NodeStatus::Left,
                        None => node.is_self || node.is_reachable(),
                    };
                    if counts && part.may_run_on(labels) {
                        asked.push(self.ask(mesh, node, order, name).boxed());
                    }
                }
                parts.push(first_able(asked));
            }
            Startability::of_all(join_all(parts).await)
        })
    }
}

impl StartChecker {
    /// Answers the request of the node that serves `store`.
    pub(crate) async fn serve(
        &self,
        mesh: &Mesh,
        store: &ComponentId,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let malformed = |error: WireError| CallError::new(ErrorKind::Internal, error.to_string());
        let request: CheckRequest = wire::decode(payload).map_err(malformed)?;
        let restores = Restores::of(mesh.records().iter());
        let order = restores.orders().find(|one| one.id == request.order && one.store == *store);

        let result = match order {
            Some(order) => self.check_here(mesh, order, &request.part).await,
            None => Startability::Refused("the order has not arrived there".into()),
        };
        Ok(Reply::new(Bytes::from(wire::encode(&result).map_err(malformed)?)))
    }

    async fn ask(
        &self,
        mesh: &Mesh,
        node: &NodeView,
        order: &RestoreOrder,
        part: &LocalName,
    ) -> Startability {
        let result = if node.is_self {
            self.check_here(mesh, order, part).await
        } else if node.is_reachable() {
            let request = CheckRequest { order: order.id, part: part.clone() };
            let asked =
                NodeClient::new(mesh).about(&order.store).call(node.id, &request, REQUEST_TIMEOUT);
            asked.await.unwrap_or_else(|error| Startability::Refused(error.message))
        } else {
            Startability::Refused("the node is unreachable".into())
        };

        let Startability::Refused(why) = result else { return result };
        let why = format!("{part} on {}: {why}", node.id.short());
        Startability::Refused(why.chars().take(MAX_WHY).collect())
    }

    async fn check_here(
        &self,
        mesh: &Mesh,
        order: &RestoreOrder,
        part: &LocalName,
    ) -> Startability {
        let version = self.version_after(mesh, order).filter(|app| Target::of(app, part).is_some());
        let Some(version) = version else {
            return Startability::Refused("the version has not arrived there".into());
        };

        let mut result = self.begin(
            mesh,
            order.id,
            ComponentId::new(version.name.clone(), part.clone()),
            version,
        );
        _ = timeout(RESULT_WAIT, result.changed()).await;
        result.borrow().clone()
    }

    /// The result of the check of `id` in `version`, which is begun unless there is a valid one.
    fn begin(
        &self,
        mesh: &Mesh,
        order: u64,
        id: ComponentId,
        version: App,
    ) -> watch::Receiver<Startability> {
        let mut checks = self.checks.lock().unwrap_or_else(PoisonError::into_inner);
        let last = checks.get(&id).filter(|check| check.order == order && check.version == version);
        if let Some(check) = last.filter(|check| !check.task.is_finished()) {
            return check.result.clone();
        }

        // The last result stands during a slow repetition. Otherwise it could expire whenever a large store is compared.
        let last = last.map(|check| check.result.borrow().clone());
        let (sender, result) = watch::channel(last.unwrap_or(Startability::Pending));
        let run = self.clone().run(mesh.clone(), id.clone(), version.clone(), sender);
        let task = AbortOnDropHandle::new(tokio::spawn(run));
        checks.insert(id, Check { order, version, result: result.clone(), task });
        result
    }

    async fn run(
        self,
        mesh: Mesh,
        id: ComponentId,
        version: App,
        result: watch::Sender<Startability>,
    ) {
        let begun = Instant::now();
        result.send_replace(match self.prepare(&mesh, &id, &version).await {
            Ok(()) => Startability::Ready,
            Err(why) => Startability::Refused(why.to_string()),
        });
        sleep(MIN_LIFETIME.max(begun.elapsed() * 2)).await;
    }

    async fn prepare(&self, mesh: &Mesh, id: &ComponentId, version: &App) -> Result<()> {
        match Target::of(version, &id.name).context("it is not declared")? {
            Target::Component(spec) => {
                self.policy.may_run_as(&self.refresher.fresh_desired_state(), id, spec)?;
                self.starter.rehearse(mesh, id, spec).await?;
            }
            Target::Provider(spec) => {
                if let Some((digest, publishers)) =
                    provider_file(&self.policy, &self.processes, spec)
                {
                    let sources = FailedSources::default();
                    fetch(self.loader.artifacts(), mesh, &sources, id, digest, &publishers).await?;
                }
            }
        }
        Ok(())
    }

    /// The version that this node takes after `order`, as it would run here.
    fn version_after(&self, mesh: &Mesh, order: &RestoreOrder) -> Option<App> {
        let name = &order.store.app;
        let desired = self.refresher.fresh_desired_state();
        let records = mesh.records();
        let awaited = self.updates.with(|rollouts| rollouts.version_after_restore(name).cloned());
        // For a shared store, the command declares it only after this check.
        let undeclared = || {
            let mut kept = records.versions(name).earlier.into_iter();
            kept.find(|one| Some(one.number) == order.reverts_to)?.record?.app().cloned()
        };
        let mut declared = awaited.into_iter().chain([newest_version(mesh, name)]);
        let app = declared.find(|app| fits(order, app)).or_else(undeclared)?.alone();

        let site = SiteSupply::read(SiteSupply::site_of(desired.labels()), |key| records.get(key));
        Some(desired.localized(fill_values(&app, &site.values_for(&app))))
    }
}

/// Asks one node after the other until one does not refuse, so that a large mesh does not compile a component everywhere.
/// That node would stand in for those that fail.
async fn first_able(nodes: Vec<BoxFuture<'_, Startability>>) -> Startability {
    let mut first_refusal = None;
    for asked in nodes {
        match asked.await {
            refusal @ Startability::Refused(_) => _ = first_refusal.get_or_insert(refusal),
            result => return result,
        }
    }
    first_refusal.unwrap_or(Startability::Ready)
}
