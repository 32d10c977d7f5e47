//! Gives the services of stores their access to this node's providers.

use std::sync::{Arc, PoisonError};

use futures::future::BoxFuture;
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest, MigrationStatus};
use wattle_contracts::record::{Backend, ProviderSpec};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_node_providers::backends::{BackendSource as _, Backends, Service};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_providers::pauses::Pauses;
use wattle_node_storage::state::KeySnapshot;
use wattle_node_stores::ProviderAccess;
use wattle_node_stores::data_access::RestorePoints;
use wattle_node_stores::each_side::EachSideHost;
use wattle_node_stores::replicas::ReplicaHost;

use super::ProviderHost;

impl ProviderAccess for ProviderHost {
    fn replicas(&self) -> &Arc<ReplicaHost> {
        &self.replicas
    }

    fn each_side(&self) -> &Arc<EachSideHost> {
        &self.each_side
    }

    fn restore_points(&self) -> &RestorePoints {
        &self.restore_points
    }

    fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    fn backends(&self) -> &Backends {
        &self.backends
    }

    fn serves_store(&self, store: &ComponentId, spec: &ProviderSpec) -> bool {
        ProviderHost::serves_store(self, store, spec)
    }

    fn served_backend<'a>(
        &self,
        provider: &ComponentId,
        spec: &'a ProviderSpec,
    ) -> Result<&'a Backend, CallError> {
        ProviderHost::served_backend(self, provider, spec)
    }

    fn open<'a>(
        &'a self,
        provider: &'a ComponentId,
        backend: &'a Backend,
    ) -> BoxFuture<'a, Result<Service, BackendError>> {
        Box::pin(self.open_backend(provider, backend))
    }

    fn serves_key_value(&self, desired: &DesiredState, store: &ComponentId) -> bool {
        self.served_stores().serves(desired, store)
    }

    fn check_key_value(&self, store: &ComponentId, spec: &ProviderSpec) -> Result<(), CallError> {
        self.served_stores().backend(store, spec).map(drop)
    }

    fn execute<'a>(
        &'a self,
        store: &'a ComponentId,
        request: KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, CallError>> {
        self.served_stores().execute(store, request)
    }

    fn execute_admitted<'a>(
        &'a self,
        store: &'a ComponentId,
        request: KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, CallError>> {
        self.served_stores().execute_admitted(store, request)
    }

    fn keys<'a>(
        &'a self,
        store: &'a ComponentId,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<KeyPage, CallError>> {
        Box::pin(self.served_stores().keys(store, from))
    }

    fn key_snapshot<'a>(
        &'a self,
        store: &'a ComponentId,
    ) -> BoxFuture<'a, Result<Option<KeySnapshot>, CallError>> {
        Box::pin(self.served_stores().snapshot(store))
    }

    fn handoff_name(&self, store: &ComponentId) -> String {
        self.served_stores().handoff_name(store)
    }

    fn switched_to(&self, store: &ComponentId) -> Option<ComponentId> {
        self.served_stores().switched_to(store)
    }

    fn migration_status(
        self: Arc<Self>,
        provider: ComponentId,
        digest: Digest,
    ) -> BoxFuture<'static, MigrationStatus> {
        Box::pin(async move { self.status_of_migrations(&provider, digest).await })
    }

    fn forget_failed_migrations(&self, provider: &ComponentId) {
        self.migrations.forget_failed(provider);
    }

    fn reread_outbox(&self, store: &ComponentId) {
        self.later.forget(store);
        drop(self.watch_commit(store));
    }

    fn close_store(&self, store: &ComponentId) {
        self.backends.retain(|provider| provider != store);
        self.forget_schema(store);
    }

    fn forget_schema(&self, store: &ComponentId) {
        self.migrations.forget(store);
        self.restore_points.note_replacement();
        self.relays.forget(store);
        self.later.forget(store);
    }

    fn set_home_problems(&self, problems: &[(ComponentId, String)]) {
        let mut known = self.home_problems.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != problems {
            for (_, why) in problems.iter().filter(|problem| !known.contains(problem)) {
                tracing::warn!("{why}");
            }
            *known = problems.to_vec();
            self.state.wake_scheduler();
        }
    }
}
