//! The interface through which the services of stores use the providers that their node serves.

use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest, MigrationStatus};
use wattle_contracts::record::{Backend, ProviderSpec};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_node_providers::backends::{BackendSource, Backends, Service};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_providers::pauses::Pauses;
use wattle_node_storage::state::KeySnapshot;

use crate::data_access::RestorePoints;
use crate::each_side::EachSideHost;
use crate::replicas::ReplicaHost;

/// The providers that a node serves.
pub trait ProviderAccess: Send + Sync {
    /// The replicas of `majority` stores.
    fn replicas(&self) -> &Arc<ReplicaHost>;

    /// The replicas of `each-side` stores.
    fn each_side(&self) -> &Arc<EachSideHost>;

    /// The restore points on this node.
    fn restore_points(&self) -> &RestorePoints;

    /// The pauses of key-value and blob stores that are being restored.
    fn pauses(&self) -> &Pauses;

    /// The backends that are open.
    fn backends(&self) -> &Backends;

    /// Whether this node serves a provider: as the home or a replica of its data, or as a node that reaches it.
    fn serves_store(&self, store: &ComponentId, spec: &ProviderSpec) -> bool;

    /// The backend that `spec` declares. Fails if this node does not serve the provider.
    fn served_backend<'a>(
        &self,
        provider: &ComponentId,
        spec: &'a ProviderSpec,
    ) -> Result<&'a Backend, CallError>;

    /// Opens the backend of a provider, unless it is open.
    fn open<'a>(
        &'a self,
        provider: &'a ComponentId,
        backend: &'a Backend,
    ) -> BoxFuture<'a, Result<Service, BackendError>>;

    /// Closes the backend of a store whose files are replaced or deleted.
    fn close_store(&self, store: &ComponentId);

    /// Whether `store` is a key-value store that this node serves.
    fn serves_key_value(&self, desired: &DesiredState, store: &ComponentId) -> bool;

    /// Fails with the reason if this node does not serve the key-value store that `spec` declares.
    fn check_key_value(&self, store: &ComponentId, spec: &ProviderSpec) -> Result<(), CallError>;

    /// Executes a request in a key-value store.
    fn execute<'a>(
        &'a self,
        store: &'a ComponentId,
        request: KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, CallError>>;

    /// The same for a caller that has passed the pauses of `store`, or is restoring it.
    fn execute_admitted<'a>(
        &'a self,
        store: &'a ComponentId,
        request: KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, CallError>>;

    /// Lists one page of the keys in all buckets of a key-value store.
    fn keys<'a>(
        &'a self,
        store: &'a ComponentId,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<KeyPage, CallError>>;

    /// Takes a snapshot of a key-value store; `None` if it is outside the mesh.
    fn key_snapshot<'a>(
        &'a self,
        store: &'a ComponentId,
    ) -> BoxFuture<'a, Result<Option<KeySnapshot>, CallError>>;

    /// The name under which the moves and switches of a key-value store are recorded.
    fn handoff_name(&self, store: &ComponentId) -> String;

    /// The provider that a key-value store was switched to.
    fn switched_to(&self, store: &ComponentId) -> Option<ComponentId>;

    /// The status of the migrations in the artifact `digest`. Starts them if they are due.
    fn migration_status(
        self: Arc<Self>,
        provider: ComponentId,
        digest: Digest,
    ) -> BoxFuture<'static, MigrationStatus>;

    /// Lets the failed migrations of `provider` be tried again at once: an operator may have repaired its data.
    fn forget_failed_migrations(&self, provider: &ComponentId);

    /// Has the outbox of `store` look for new and changed rows: an operator has written to its databases.
    fn reread_outbox(&self, store: &ComponentId);

    /// Has the migrations and the outbox of a store whose databases were replaced checked again.
    fn forget_schema(&self, store: &ComponentId);

    /// Replaces the problems of elected stores that this node announces.
    fn set_home_problems(&self, problems: &[(ComponentId, String)]);
}

impl BackendSource for dyn ProviderAccess + '_ {
    async fn open_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
    ) -> Result<Service, BackendError> {
        self.open(provider, backend).await
    }
}
