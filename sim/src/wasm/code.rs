//! Compiles a scenario's components, and validates the scenario against them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_contracts::provider::MigrationSet;
use wattle_contracts::record::{App, ComponentSpec, ProviderKind, Version};
use wattle_mesh_core::migrations::Schema;
use wattle_mesh_core::routes::Routes;
use wattle_runtime::{
    Actor, ActorConfig, BindError, Component, EngineError, Function, Limits, LoadError,
};

use super::compiler::{Compiler, MEMORY, components_of};
use super::host_call_queue::Shared;
use super::possible::unsimulated_store;
use super::{SimulatedSchema, SimulatedStore, StoreFactory};
use crate::scenario::{LoadKind, Scenario};
use crate::simulated_mesh::{CallPlan, RequestPlan};

/// The compiled components of a scenario's apps. Cheap to clone.
#[derive(Clone)]
pub struct Code {
    components: Arc<BTreeMap<(ComponentId, Digest), Component>>,
    stores: Option<StoreFactory>,
    /// The files of migrations, by their digest.
    migrations: Arc<BTreeMap<Digest, Arc<MigrationSet>>>,
}

/// An error that prevents running a scenario's components.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CodeError {
    /// The engine could not be created.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A file can't be read.
    #[error(
        "can't read {}, the component `{id}`: {error}. Its manifest names it relative to itself; \
         without --wasm no component is needed", .file.display()
    )]
    Read {
        /// The component.
        id: ComponentId,
        /// The file.
        file: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// A file is not a runnable component.
    #[error("{}, the component `{id}`: {error}", .file.display())]
    Load {
        /// The component.
        id: ComponentId,
        /// The file.
        file: PathBuf,
        /// The cause.
        error: LoadError,
    },
    /// A component's imports can't be satisfied.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A call of the scenario does not match its target component.
    #[error("a [[call]] of `{function}` goes to `{id}`: {why}")]
    Call {
        /// The target component.
        id: ComponentId,
        /// The called function.
        function: String,
        /// The reason.
        why: String,
    },
    /// A request of the scenario is routed to a component that does not handle HTTP.
    #[error(
        "a [[request]] for `{path}` is routed to `{id}`, which does not export \
         wasi:http/incoming-handler; it has {has}"
    )]
    Request {
        /// The target component.
        id: ComponentId,
        /// The request's path.
        path: String,
        /// The component's actual exports.
        has: String,
    },
    /// A component uses a store that can't be simulated.
    #[error(
        "can't run `{id}`: {why}. Link it to an embedded store in the scenario's manifest, or set \
         `made-up = true` in [component.\"{id}\"]"
    )]
    Store {
        /// The component.
        id: ComponentId,
        /// The store, and the obstacle.
        why: String,
    },
}

impl std::fmt::Debug for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.components.keys().map(|(id, _)| id.to_string())).finish()
    }
}

impl Code {
    /// Reads and compiles every component of the scenario's apps except stubs, and validates the scenario's
    /// calls against them. Signatures are not required, since nothing leaves this process.
    pub fn load(scenario: &Scenario) -> Result<Self, CodeError> {
        let mut compiler = Compiler::new()?;
        let mut components = BTreeMap::new();
        for (declared, id, spec) in components_of(scenario) {
            let component = compiler.compile(declared, &id, spec)?;
            components.insert((id, spec.digest), component);
        }
        Self::checked(scenario, components)
    }

    /// Returns these components, if the scenario's calls match them.
    pub(super) fn checked(
        scenario: &Scenario,
        components: BTreeMap<(ComponentId, Digest), Component>,
    ) -> Result<Self, CodeError> {
        let migrations = scenario.apps.iter().flat_map(|declared| {
            declared.migrations.iter().filter_map(|(name, files)| {
                let digest = declared.app.providers.get(name)?.migrations.as_ref()?.digest;
                Some((digest, files.clone().ok()?))
            })
        });
        let code = Self {
            components: Arc::new(components),
            stores: None,
            migrations: Arc::new(migrations.collect()),
        };
        for load in &scenario.load {
            match &load.what {
                LoadKind::Call(plan) => code.check(scenario, plan)?,
                LoadKind::Request(plan) => code.check_request(scenario, plan)?,
                LoadKind::Publish { .. } | LoadKind::Edit { .. } => {}
            }
        }
        Ok(code)
    }

    /// Adds SQL databases and blob stores, without which requests to those fail. Refuses a scenario in which a real
    /// component uses one that `stores` can't create.
    pub fn with_stores(self, scenario: &Scenario, stores: StoreFactory) -> Result<Self, CodeError> {
        for (declared, id, spec) in components_of(scenario) {
            let mut links = declared.app.links.iter().filter(|link| link.from == id.name);
            if self.has(&id, spec.digest)
                && let Some(why) =
                    links.find_map(|link| unsimulated_store(&declared.app, link, stores))
            {
                return Err(CodeError::Store { id, why });
            }
        }
        Ok(Self { stores: Some(stores), ..self })
    }

    /// Creates an empty SQL or blob store.
    pub(crate) fn create_store(&self, kind: &ProviderKind) -> Option<Box<dyn SimulatedStore>> {
        self.stores?(kind)
    }

    /// The `schema` of `provider` with its files, if its databases are simulated.
    pub(crate) fn schema(
        &self,
        provider: &ComponentId,
        schema: Schema<'_>,
    ) -> Option<SimulatedSchema> {
        let is_simulated = self.stores.is_some() && schema.backend.is_embedded();
        let files =
            Arc::clone(self.migrations.get(&schema.migrations.digest).filter(|_| is_simulated)?);
        let (provider, migrations) = (provider.clone(), schema.migrations.clone());
        Some(SimulatedSchema { provider, migrations, files, has_previous: false })
    }

    /// Whether all components are stubs.
    pub fn is_empty(&self) -> bool {
        self.components.is_empty()
    }

    /// Whether this version of a component is real rather than a stub.
    pub(crate) fn has(&self, id: &ComponentId, version: Digest) -> bool {
        self.components.contains_key(&(id.clone(), version))
    }

    /// The compiled component for `id` as declared by `spec`.
    pub(crate) fn component(&self, id: &ComponentId, spec: &ComponentSpec) -> Option<&Component> {
        self.components.get(&(id.clone(), spec.digest))
    }

    /// Checks that every possible target of a call exports the called function.
    fn check(&self, scenario: &Scenario, plan: &CallPlan) -> Result<(), CodeError> {
        for declared in &scenario.apps {
            let app = &declared.app;
            for id in targets(app, plan) {
                let Some(spec) = app.components.get(&id.name) else { continue };
                let Some(component) = self.component(&id, spec) else { continue };
                let wrong = |why| {
                    let (id, function) = (id.clone(), plan.function.clone());
                    Err(CodeError::Call { id, function, why })
                };
                if is_http(&plan.contract) {
                    return wrong(
                        "with --wasm an HTTP request must be written as [[request]]".into(),
                    );
                }
                let Some((_, function)) = export(component, &plan.contract, &plan.function) else {
                    return wrong(format!("it has no such function; it has {}", names(component)));
                };
                if plan.arguments.is_none() && !function.signature.starts_with("func()") {
                    let signature = &function.signature;
                    return wrong(format!(
                        "with --wasm it needs `arguments`, as for `wattle app call`: it is {signature}"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Code {
    /// Checks that the target of a request handles HTTP.
    fn check_request(&self, scenario: &Scenario, plan: &RequestPlan) -> Result<(), CodeError> {
        let routes =
            Routes::new(scenario.apps.iter().map(|declared| (&declared.app, Version::LEAST)));
        let Some(id) = routes.find(plan.host(), plan.path()) else { return Ok(()) };
        let declared = scenario.apps.iter().find(|declared| declared.app.name == id.app);
        let spec = declared.and_then(|declared| declared.app.components.get(&id.name));
        let component = spec.and_then(|spec| self.component(id, spec));
        match component {
            Some(component) if !answers_requests(component) => {
                let has = names(component);
                let path = plan.path().to_owned();
                Err(CodeError::Request { id: id.clone(), path, has })
            }
            _ => Ok(()),
        }
    }
}

/// The possible targets of a scenario's call within an app.
fn targets(app: &App, plan: &CallPlan) -> Vec<ComponentId> {
    let id = |name| ComponentId::new(app.name.clone(), name);
    match (&plan.from, &plan.to) {
        (Some(from), _) if from.app == app.name => {
            let own = app.links.iter().filter(|link| link.from == from.name);
            let fits = own.filter(|link| link.contract.covers(&plan.contract));
            fits.map(|link| id(link.to.clone())).collect()
        }
        (None, Some(to)) if to.app == app.name => vec![to.clone()],
        _ => Vec::new(),
    }
}

/// Whether calls of a component may spawn tasks, as outgoing HTTP requests, name lookups and blob streams do.
pub(super) fn spawns_tasks(component: &Component) -> bool {
    component.imports().iter().chain(component.exports()).any(|interface| {
        let contract = &interface.contract;
        matches!(contract.package(), "blobstore" | "sockets")
            || is_http(contract) && contract.interface() == Some("outgoing-handler")
    })
}

/// Whether the component handles HTTP requests.
fn answers_requests(component: &Component) -> bool {
    component.exports().iter().any(|export| {
        is_http(&export.contract) && export.contract.interface() == Some("incoming-handler")
    })
}

/// Whether calls of this contract carry HTTP requests instead of values.
pub(crate) fn is_http(contract: &ContractId) -> bool {
    contract.namespace() == "wasi" && contract.package() == "http"
}

/// Finds the function for a call of `contract`. Without a contract, searches the top-level exports and then
/// all interfaces.
pub(super) fn export<'c>(
    component: &'c Component,
    contract: &ContractId,
    function: &str,
) -> Option<(Option<&'c ContractId>, &'c Function)> {
    let is_it = |one: &&Function| one.name == function;
    let fits = |own: &ContractId| own.covers(contract) || contract.covers(own);
    let mut exports = component.exports().iter();
    let named = exports
        .find(|export| fits(&export.contract))
        .and_then(|export| Some((Some(&export.contract), export.functions.iter().find(is_it)?)));
    let outside = || Some((None, component.functions().iter().find(is_it)?));
    let anywhere = || {
        component
            .exports()
            .iter()
            .find_map(|export| Some((Some(&export.contract), export.functions.iter().find(is_it)?)))
    };
    if contract.namespace() != "wattle" || contract.package() != "any" {
        return named;
    }
    outside().or_else(anywhere)
}

fn names(component: &Component) -> String {
    let own = component.functions().iter().map(|function| format!("`{}`", function.name));
    let all = component.exports().iter().flat_map(|export| {
        let contract = &export.contract;
        export.functions.iter().map(move |function| format!("`{}` of {contract}", function.name))
    });
    let all: Vec<String> = own.chain(all).collect();
    if all.is_empty() { "none".into() } else { all.join(", ") }
}

/// The limits of a component's calls: the declared ones, or the runtime's defaults.
pub(super) fn limits(spec: &ComponentSpec) -> Limits {
    let (usual, declared) = (Limits::default(), &spec.limits);
    let memory = declared.memory_bytes.and_then(|bytes| usize::try_from(bytes).ok());
    Limits {
        memory: memory.map_or(usual.memory, |bytes| bytes.min(MEMORY)),
        time: declared.time.unwrap_or(usual.time),
        concurrency: declared.concurrency.map_or(usual.concurrency, |count| count as usize),
        ..usual
    }
}

impl Shared {
    /// Binds the imports of a component to this queue.
    pub(super) fn bind(
        &self,
        id: &ComponentId,
        component: &Component,
        spec: &ComponentSpec,
    ) -> Result<Arc<Actor>, BindError> {
        let config = spec.config.clone();
        let config = ActorConfig { id: id.clone(), config, limits: limits(spec) };
        Actor::new(component, config, Arc::new(self.clone()))
    }
}
