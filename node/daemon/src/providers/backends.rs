//! The backends of providers, on the nodes that may reach them or hold their data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::spawn_blocking;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::{ModelFolder, Process};
use wattle_contracts::record::{App, Backend, ProviderKind, ProviderSpec, Version};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::routing::ProviderCall;
use wattle_mesh_net::RecordSnapshot;
use wattle_node_backends::{kind_of, preflight};
use wattle_node_providers::backends::processes::{Log, Program};
use wattle_node_providers::backends::{BackendSource, Kind, MadeOf, Service, Settings, in_time};
use wattle_node_providers::error::{BackendError, SettingsError};
use wattle_node_providers::keyvalue::StoreHost as _;
use wattle_node_providers::replication::ReplicaAccess;

use super::ProviderHost;
use crate::apps::values_digest;
use crate::artifacts::{FailedSources, ProviderFileError, digest_of, fetch, signed_program};

impl BackendSource for ProviderHost {
    /// The connection is created again if its settings or secrets have changed.
    async fn open_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
    ) -> Result<Service, BackendError> {
        if backend.is_embedded() {
            if let Some(end) = self.hold_end(provider) {
                end.await.map_err(|error| BackendError::other(error.message))?;
                if !self.is_home_of(provider) {
                    let why = format!("another node serves `{provider}` now: try again");
                    return Err(BackendError::Moved(why.into()));
                }
            }
            match self.access(provider, self.mode_of(provider)) {
                ReplicaAccess::Unreplicated => {}
                ReplicaAccess::Here(service) => return Ok(service),
                ReplicaAccess::Elsewhere => {
                    let why = format!("another replica serves `{provider}` now: try again");
                    return Err(BackendError::Moved(why.into()));
                }
            }
        }
        // The fast path of each operation: usually nothing has changed since the last one.
        let records = self
            .state
            .mesh_started()
            .map_err(|error| BackendError::other(error.message))?
            .records();
        if let Some(open) = self.backends.unchanged(provider, backend, &records) {
            return Ok(open);
        }
        // Boxed to keep each operation's future small.
        Box::pin(self.open_changed_backend(provider, backend, records)).await
    }
}

impl ProviderHost {
    /// Opens a backend and runs its health check, both within the timeout of a check.
    pub(super) async fn check_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
    ) -> Result<(), BackendError> {
        in_time(async { self.open_backend(provider, backend).await?.check().await }).await
    }

    /// The slow path of [`Self::open_backend`], for when `records` have changed.
    async fn open_changed_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        records: Arc<RecordSnapshot>,
    ) -> Result<Service, BackendError> {
        let _pass =
            if backend.is_embedded() { Some(self.open_store(provider).await?) } else { None };
        let is_process = backend.name == Process::BACKEND;
        let secrets: BTreeMap<String, Version> = if is_process {
            self.secrets.secret_versions(provider)
        } else {
            self.setting_versions(provider, kind_of(backend)?)
        };
        let from_node = match self.values_for(provider, backend, &secrets).await {
            Ok(values) => values,
            // The backend keeps its current values.
            Err(why) => {
                let mut open = self.backends.made_of_values().into_iter();
                let is_same = |of: &MadeOf| of.backend == *backend && of.secrets == secrets;
                let open = open.find(|(id, of)| id == provider && is_same(of));
                return open
                    .and_then(|(_, of)| self.backends.get(provider, &of, &records))
                    .ok_or(why);
            }
        };
        let values = (!backend.secrets.is_empty()).then(|| values_digest(&from_node));
        let of = MadeOf { backend: backend.clone(), secrets, values };
        // Two calls at once must not start two processes.
        let _opening = if is_process { Some(self.processes.opening(provider).await) } else { None };
        if let Some(open) = self.backends.get(provider, &of, &records) {
            return Ok(open);
        }
        let mut settings = self.with_secrets(provider, backend, from_node, &of.secrets).await?;
        if let Some(digest) = ModelFolder::digest(backend) {
            let file = self
                .loader
                .model_file(provider, backend, digest)
                .await
                .map_err(BackendError::other)?;
            settings.insert(ModelFolder::MODEL.to_owned(), file.display().to_string());
        }
        let service = if is_process {
            self.open_process(provider, backend, settings).await.map_err(BackendError::other)?
        } else {
            let files = self.provider_files.of(provider);
            kind_of(backend)?.open(provider, &files, &settings)?
        };
        self.backends.insert(provider.clone(), of, &records, service.clone());
        Ok(service)
    }

    /// The versions of the secrets of `provider` that are settings of `kind`.
    fn setting_versions(&self, provider: &ComponentId, kind: &Kind) -> BTreeMap<String, Version> {
        let version =
            |name: &str| Some((name.to_owned(), self.secrets.secret_version(provider, name)?));
        kind.settings().filter_map(version).collect()
    }

    /// The settings of `backend`, overridden by values of this node and by the secrets that were `put`.
    async fn with_secrets(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        from_node: Settings,
        put: &BTreeMap<String, Version>,
    ) -> Result<Settings, BackendError> {
        let mut settings: Settings = backend.settings.clone();
        settings.extend(from_node);
        for name in put.keys() {
            let value =
                self.secrets.secret_of(provider, name).await.map_err(BackendError::other)?;
            let Some(value) = value else { continue };
            let value = wattle_node_local::input::secret_text(&value).map_err(|why| {
                BackendError::other(why).context(format!("secret `{provider}/{name}`"))
            })?;
            settings.insert(name.clone(), value.trim_end_matches(['\r', '\n']).to_owned());
        }
        Ok(settings)
    }

    /// Refuses a provider that is about to be declared if this node finds that its server can never work. The provider's
    /// current connection is not touched.
    pub(crate) async fn preflight(
        &self,
        provider: &ComponentId,
        spec: &ProviderSpec,
    ) -> Result<(), SettingsError> {
        let Ok(backend) = self.served_backend(provider, spec) else { return Ok(()) };
        let Ok(kind) = kind_of(backend) else { return Ok(()) };
        let Some(preflight) = preflight(kind) else { return Ok(()) };
        let put = self.setting_versions(provider, kind);
        // A secret that is missing now is reported once the app is declared.
        let from_node = self.values_for(provider, backend, &put).await.unwrap_or_default();
        match self.with_secrets(provider, backend, from_node, &put).await {
            Ok(settings) => preflight(&settings).await,
            Err(_) => Ok(()),
        }
    }

    /// The secrets of `provider` that are node values, except those overridden by a secret that was put.
    async fn values_for(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        put: &BTreeMap<String, Version>,
    ) -> Result<Settings, BackendError> {
        let wanted = backend.secrets.iter().filter(|(name, _)| !put.contains_key(name.as_str()));
        let wanted: BTreeMap<_, _> = wanted.map(|(name, of)| (name.clone(), of.clone())).collect();
        if wanted.is_empty() {
            return Ok(Settings::new());
        }
        let (values, app) = (Arc::clone(self.secrets.values()), provider.app.clone());
        let read =
            spawn_blocking(move || values.settings(&app, &wanted).map_err(BackendError::other));
        read.await.map_err(|error| {
            BackendError::other(error).context("can't read the values of this node")
        })?
    }

    /// Drops the backends whose secrets were replaced on this node, so that the next request connects with the new
    /// ones.
    pub(crate) async fn drop_replaced_backends(&self) {
        for (provider, of) in self.backends.made_of_values() {
            let now = self.values_for(&provider, &of.backend, &of.secrets).await;
            if now.is_ok_and(|now| Some(values_digest(&now)) != of.values) {
                tracing::info!(%provider, "its secrets on this node were replaced: reconnecting");
                self.backends.retain(|other| *other != provider);
            }
        }
    }

    /// Notes for the operator about the unresponsive backends of `app`, among those that this node may reach. Those
    /// with a setting from each site are checked there.
    pub(crate) async fn unresponsive_backends(&self, app: &App) -> Vec<String> {
        let backends = app.providers.iter().filter_map(|(name, spec)| match &spec.kind {
            // Checking an embedded store would create it, although the app may yet be refused or rolled back.
            ProviderKind::Backend(backend)
                if !backend.is_embedded()
                    && app.site.settings_of(name).next().is_none()
                    && self.serves_call(ProviderCall::to(spec)) =>
            {
                Some((name, backend))
            }
            _ => None,
        });
        let asked = backends.map(|(name, backend)| async move {
            let provider = ComponentId::new(app.name.clone(), name.clone());
            let checked = self.check_backend(&provider, backend).await;
            checked.err().map(|why| Reason::BackendFailed(name).with(why))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Stops all backends, and waits for those that are processes to finish their work.
    pub(crate) async fn stop_processes(&self, patience: Duration) {
        self.backends.retain(|_| false);
        self.processes.ended(patience).await;
    }

    /// The service of a provider that is a process: its program is started here, if this node's settings let it.
    async fn open_process(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        settings: Settings,
    ) -> Result<Service, ProviderFileError> {
        let process = Process::of(backend).ok_or(ProviderFileError::NotAProcess)??;
        let digest = digest_of(&process)?;
        let publishers = self.processes.publishers().to_vec();
        if publishers.is_empty() {
            return Err(ProviderFileError::ProcessesNotAllowed);
        }
        let found =
            match signed_program(&self.loader, provider, backend, digest, publishers.clone())
                .await?
            {
                Some(found) => found,
                None => {
                    let mesh = self
                        .state
                        .mesh_started()
                        .map_err(|error| ProviderFileError::Failed(error.message))?;
                    let failed = FailedSources::default();
                    fetch(self.loader.artifacts(), mesh, &failed, provider, digest, &publishers)
                        .await?;
                    let found =
                        signed_program(&self.loader, provider, backend, digest, publishers).await?;
                    found.ok_or(ProviderFileError::ProgramRemoved(digest))?
                }
            };
        let (bytes, publisher) = found;
        let log = self.log_of(provider);
        let provider = provider.clone();
        let program = Program { provider, publisher, digest, bytes, process, settings, log };
        Ok(self.processes.start(program))
    }

    /// The log sink for the output of a provider's process.
    fn log_of(&self, provider: &ComponentId) -> Log {
        let (logs, provider) = (Arc::clone(&self.logs), provider.clone());
        Arc::new(move |level: &str, context: &str, line: &str| {
            logs.push(&provider, TraceContext::default(), level, context, line);
        })
    }
}
