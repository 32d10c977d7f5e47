//! Fetches, compiles and probes a component. The reconciler then decides whether it still is to serve.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ComponentSpec, LimitSpec};
use wattle_mesh_core::reconciler::{START_RETRY_DELAY, StartRequest};
use wattle_mesh_core::rollout::ProbeError;
use wattle_mesh_core::sites;
use wattle_mesh_net::Mesh;
use wattle_node_api::Status;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_storage::audit::Audit;
use wattle_runtime::{Actor, ActorConfig, HostServices, LogLevel};

use super::MAX_INSTANCES_PER_COMPONENT;
use super::isolated::IsolatedHost;
use super::migrations::wait_for_schemas;
use super::optimizer::Optimizer;
use super::probe::{instantiate, probe};
use super::values::RELOAD_INTERVAL;
use crate::apps::ComponentConfig;
use crate::artifacts::{ArtifactLoader, NotLoaded, Obtaining, limits, obtain};
use crate::calls::NodeHostServices;
use crate::secrets::SecretService;

/// The reason why a component did not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error(transparent)]
    Load(#[from] NotLoaded),
    #[error(
        "it is allowed {allowed_mib} MiB of memory, and this machine has {available_mib} MiB for one component: lower \
         `limits.memory`, or choose a larger node with `on`"
    )]
    Memory { allowed_mib: usize, available_mib: usize },
    /// The runtime can't bind its imports.
    #[error("{0}")]
    Bind(String),
    /// It lacks a value, its databases can't be migrated, or it has failed its probe.
    #[error("{0}")]
    Check(String),
    /// The task of the start has panicked.
    #[error("internal error on this node: {0}")]
    Panic(String),
}

/// The result of a start.
pub(super) enum Start {
    Declared { id: ComponentId, request: StartRequest, outcome: Result<Started, StartError> },
    Fallback { id: ComponentId, spec: ComponentSpec, started: Started },
}

/// A component that is ready to serve.
pub(super) struct Started {
    actor: Arc<Actor>,
    config: ComponentConfig,
}

impl Started {
    /// Replaces the instance of `id` that serves, if there is one.
    pub(super) fn serve(self, starter: &Starter, id: &ComponentId, spec: ComponentSpec) {
        let (digest, publisher) = (spec.digest, spec.publisher);
        starter.running.insert(id.clone(), spec.clone(), Arc::clone(&self.actor));
        starter.optimizer.optimize(&self.actor, &spec, &self.config);
        starter.secrets.values().give(id, &spec, &self.config);
        tracing::info!(component = %id, %digest, "started");
        starter.audit.note(AuditEvent::ComponentStarted {
            component: id.clone(),
            digest,
            publisher,
        });
    }
}

/// Fetches, compiles and probes components, a few at a time.
pub(crate) struct Starter {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    loader: Arc<ArtifactLoader>,
    secrets: Arc<SecretService>,
    running: Arc<Running>,
    updates: Arc<Updates>,
    audit: Arc<Audit>,
    host_services: NodeHostServices,
    obtaining: Obtaining,
    optimizer: Arc<Optimizer>,
}

impl Starter {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        loader: Arc<ArtifactLoader>,
        secrets: Arc<SecretService>,
        running: Arc<Running>,
        updates: Arc<Updates>,
        audit: Arc<Audit>,
        host_services: NodeHostServices,
    ) -> Self {
        Self {
            optimizer: Optimizer::new(
                Arc::clone(&state),
                Arc::clone(&loader),
                Arc::clone(&running),
            ),
            state,
            refresher,
            loader,
            secrets,
            running,
            updates,
            audit,
            host_services,
            obtaining: Obtaining::default(),
        }
    }

    pub(super) fn host_services(&self) -> &NodeHostServices {
        &self.host_services
    }

    /// Starts a component as it is declared, once the node has all values for it.
    pub(super) fn start(
        self: &Arc<Self>,
        mesh: &Mesh,
        id: ComponentId,
        request: StartRequest,
    ) -> impl Future<Output = Start> + use<> {
        let (starter, mesh) = (Arc::clone(self), mesh.clone());
        async move {
            let outcome = async {
                let config = wait_for_config(&starter, &id, &request.spec).await;
                let host = Arc::new(starter.host_services.clone());
                let started = starter.prepare(&mesh, &id, &request.spec, config, host).await?;
                let is_on_trial =
                    request.check.as_ref().is_some_and(|check| check.update.is_some());
                let node = (&*starter.state, &*starter.refresher, &mesh);
                let schemas = wait_for_schemas(node, &starter.host_services, &id, is_on_trial);
                let schemas = schemas.await.map_err(StartError::Check)?;
                let passed = match &request.check {
                    Some(check) if is_on_trial => {
                        let probed = probe(&check.probe, &started.actor);
                        starter.refresher.as_probed(&mesh, &id.app, probed).await
                    }
                    Some(check) => probe(&check.probe, &started.actor).await,
                    None => instantiate(&started.actor, LimitSpec::MAX_TIME).await,
                };
                passed.map_err(|error| {
                    StartError::Check(schemas.explain(starter.reported_failure(&id, error)))
                })?;
                Ok(started)
            };
            let outcome = outcome.await;
            Start::Declared { id, request, outcome }
        }
    }

    /// The text of a failed probe for this node's reports. The app's log gets what they must not quote.
    fn reported_failure(&self, id: &ComponentId, error: ProbeError) -> String {
        if !self.state.withholds_errors() {
            return error.to_string();
        }

        self.host_services.log(
            id,
            TraceContext::default(),
            LogLevel::Error,
            "probe",
            &error.to_string(),
        );
        error.without_outcome(&id.app).to_string()
    }

    /// Starts the previous version of a component, and retries until that succeeds.
    pub(super) fn start_fallback(
        self: &Arc<Self>,
        mesh: &Mesh,
        id: ComponentId,
        spec: ComponentSpec,
    ) -> impl Future<Output = Start> + use<> {
        let (starter, mesh) = (Arc::clone(self), mesh.clone());
        async move {
            loop {
                let host = Arc::new(starter.host_services.clone());
                match starter.start_at_once(&mesh, &id, &spec, host).await {
                    Ok(started) => return Start::Fallback { id, spec, started },
                    Err(why) => {
                        tracing::warn!(component = %id, %why, "can't start the previous version")
                    }
                }
                tokio::time::sleep(START_RETRY_DELAY).await;
            }
        }
    }

    /// Takes the steps of a start that need no data. The instance reaches nothing, so it has no effects.
    pub(super) async fn rehearse(
        self: &Arc<Self>,
        mesh: &Mesh,
        id: &ComponentId,
        spec: &ComponentSpec,
    ) -> Result<(), StartError> {
        let host = IsolatedHost::default();
        match self.start_at_once(mesh, id, spec, Arc::new(host.clone())).await {
            // It may have failed only because its call was refused.
            Err(_) if host.was_called() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Prepares and instantiates a component, without waiting for values or migrations.
    async fn start_at_once(
        self: &Arc<Self>,
        mesh: &Mesh,
        id: &ComponentId,
        spec: &ComponentSpec,
        host: Arc<dyn HostServices>,
    ) -> Result<Started, StartError> {
        let config = read_config(self, id, spec).await.map_err(StartError::Check)?;
        let started = self.prepare(mesh, id, spec, config, host).await?;
        instantiate(&started.actor, LimitSpec::MAX_TIME)
            .await
            .map_err(|error| StartError::Check(error.to_string()))?;
        Ok(started)
    }

    async fn prepare(
        &self,
        mesh: &Mesh,
        id: &ComponentId,
        spec: &ComponentSpec,
        config: ComponentConfig,
        host: Arc<dyn HostServices>,
    ) -> Result<Started, StartError> {
        let component = match self.running.component(id, spec) {
            // Only its configuration has changed, for instance.
            Some(component) => component,
            None => obtain(&self.loader, mesh, &self.obtaining, id, spec).await?,
        };
        let mut limits = limits(spec);
        if limits.memory > limits.memory_together {
            let (allowed_mib, available_mib) = (limits.memory >> 20, limits.memory_together >> 20);
            return Err(StartError::Memory { allowed_mib, available_mib });
        }
        limits.concurrency =
            limits.concurrency.min(component.instances_within(MAX_INSTANCES_PER_COMPONENT));
        let actor = ActorConfig { id: id.clone(), config: config.clone(), limits };
        let actor = Actor::new(&component, actor, host)
            .map_err(|error| StartError::Bind(error.to_string()))?;
        Ok(Started { actor, config })
    }
}

/// Waits until this node has all values for a component, including secrets, and returns its configuration. Meanwhile
/// the missing value is reported to operators and to other nodes, which run the component if they have the value.
async fn wait_for_config(
    starter: &Arc<Starter>,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> ComponentConfig {
    let mut missing = None;
    loop {
        match read_config(starter, id, spec).await {
            Ok(config) => {
                if missing.is_some() {
                    starter.running.set_status(id.clone(), Status::Starting);
                }
                return config;
            }
            Err(why) if missing.as_ref() == Some(&why) => {}
            Err(why) => {
                tracing::warn!(component = %id, why, "can't start without a value; waiting for it");
                starter.audit.note(AuditEvent::ComponentFailed {
                    component: id.clone(),
                    digest: spec.digest,
                    why: why.clone(),
                });
                starter.running.set_status(id.clone(), Status::Failed(why.clone()));
                starter.state.wake_scheduler();
                starter.updates.wake();
                missing = Some(why);
            }
        }
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
}

async fn read_config(
    starter: &Arc<Starter>,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> Result<ComponentConfig, String> {
    sites::check_config(spec).map_err(|why| why.to_string())?;
    if spec.from_node.is_empty() {
        return Ok(spec.config.clone());
    }
    let (starter, id, spec) = (Arc::clone(starter), id.clone(), spec.clone());
    let read = spawn_blocking(move || {
        for (name, of) in &spec.from_node.secrets {
            // One that was put takes precedence.
            if starter.secrets.secret_version(&id, name.as_str()).is_none() {
                let value = starter.secrets.values().secret(&id.app, of);
                value.map_err(|why| format!("its secret `{name}`: {why}"))?;
            }
        }
        starter.secrets.values().config(&id, &spec).map_err(|why| why.to_string())
    });
    read.await.map_err(|error| format!("can't read the values of this node: {error}"))?
}
