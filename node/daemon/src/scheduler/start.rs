//! Fetches, compiles and probes a component. The reconciler then decides whether it still is to serve.

use std::sync::Arc;

use tokio::sync::Semaphore;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;
use wattle_mesh_core::reconciler::{START_RETRY_DELAY, StartRequest};
use wattle_mesh_net::Mesh;
use wattle_runtime::{Actor, ActorConfig};

use super::probe::probe;
use super::values;
use crate::apps::ComponentConfig;
use crate::calls::{MAX_INSTANCES_PER_COMPONENT, Node, NodeHostServices};
use crate::deploy::{FailedSources, limits, obtain};

/// Maximum number of components that are fetched and compiled at once.
const MAX_CONCURRENT_STARTS: usize = 4;

/// The result of a start.
pub(super) enum Start {
    Declared { id: ComponentId, request: StartRequest, outcome: Result<Started, String> },
    Fallback { id: ComponentId, spec: ComponentSpec, started: Started },
}

/// A component that is ready to serve.
pub(super) struct Started {
    actor: Arc<Actor>,
    config: ComponentConfig,
}

impl Started {
    /// Replaces the instance of `id` that serves, if there is one.
    pub(super) fn serve(self, node: &Node, id: &ComponentId, spec: ComponentSpec) {
        let (digest, publisher) = (spec.digest, spec.publisher);
        node.running().insert(id.clone(), spec.clone(), self.actor);
        node.values().give(id, &spec, &self.config);
        tracing::info!(component = %id, %digest, "started");
        node.audit().note(AuditEvent::ComponentStarted {
            component: id.clone(),
            digest,
            publisher,
        });
    }
}

/// The state that all starts share.
pub(super) struct Starter {
    places: Semaphore,
    failed_sources: FailedSources,
}

impl Starter {
    pub(super) fn new() -> Self {
        let places = Semaphore::new(MAX_CONCURRENT_STARTS);
        Self { places, failed_sources: FailedSources::default() }
    }

    /// Starts a component as it is declared, once the node has all values for it.
    pub(super) fn start(
        self: &Arc<Self>,
        node: &Arc<Node>,
        mesh: &Mesh,
        id: ComponentId,
        request: StartRequest,
    ) -> impl Future<Output = Start> + use<> {
        let (this, node, mesh) = (Arc::clone(self), Arc::clone(node), mesh.clone());
        async move {
            let outcome = async {
                let config = values::wait_for(&node, &id, &request.spec).await;
                let started = this.prepare(&node, &mesh, &id, &request.spec, config).await?;
                if let Some(check) = &request.check {
                    let probed = probe(&check.probe, &started.actor);
                    let passed = match check.update {
                        Some(_) => node.as_probed(&mesh, &id.app, probed).await,
                        None => probed.await,
                    };
                    passed.map_err(|why| why.to_string())?;
                }
                Ok(started)
            };
            let outcome = outcome.await;
            Start::Declared { id, request, outcome }
        }
    }

    /// Starts the previous version of a component, and retries until that succeeds.
    pub(super) fn start_fallback(
        self: &Arc<Self>,
        node: &Arc<Node>,
        mesh: &Mesh,
        id: ComponentId,
        spec: ComponentSpec,
    ) -> impl Future<Output = Start> + use<> {
        let (this, node, mesh) = (Arc::clone(self), Arc::clone(node), mesh.clone());
        async move {
            loop {
                let outcome = match values::read(&node, &id, &spec).await {
                    Ok(config) => this.prepare(&node, &mesh, &id, &spec, config).await,
                    Err(why) => Err(why),
                };
                match outcome {
                    Ok(started) => return Start::Fallback { id, spec, started },
                    Err(why) => {
                        tracing::warn!(component = %id, why, "can't start the previous version")
                    }
                }
                tokio::time::sleep(START_RETRY_DELAY).await;
            }
        }
    }

    async fn prepare(
        &self,
        node: &Arc<Node>,
        mesh: &Mesh,
        id: &ComponentId,
        spec: &ComponentSpec,
        config: ComponentConfig,
    ) -> Result<Started, String> {
        // Released before the probe, which may call a component that has yet to start.
        let _place = self.places.acquire().await;
        let component = match node.running().component(id, spec) {
            // Only its configuration has changed, for instance.
            Some(component) => component,
            None => obtain(node, mesh, &self.failed_sources, id, spec)
                .await
                .map_err(|why| why.to_string())?,
        };
        let mut limits = limits(spec);
        if limits.memory > limits.memory_together {
            return Err(format!(
                "it is allowed {} MiB of memory, and this machine has {} MiB for one component: lower \
             `limits.memory`, or choose a larger node with `on`",
                limits.memory >> 20,
                limits.memory_together >> 20
            ));
        }
        limits.concurrency =
            limits.concurrency.min(component.instances_within(MAX_INSTANCES_PER_COMPONENT));
        let actor = ActorConfig { id: id.clone(), config: config.clone(), limits };
        let host_services = Arc::new(NodeHostServices { node: Arc::downgrade(node) });
        let actor =
            Actor::new(&component, actor, host_services).map_err(|error| error.to_string())?;
        Ok(Started { actor, config })
    }
}
