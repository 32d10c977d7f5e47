//! The stores that a node serves: picks the backend of each, and follows a store that was switched to another one.

use std::fmt::Display;
use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_contracts::record::{Backend, ProviderKind, ProviderSpec, ReplicationMode};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::routing::ProviderCall;
use wattle_node_storage::state::{Handoff, KeySnapshot, KeyValueTables, Outside, StoreAway};

use super::embedded::{EmbeddedStore, Handled};
use super::{Attempt, AttemptOutcome, KeyPage, Store};
use crate::backends::{BackendSource, Service};
use crate::error::BackendError;
use crate::pauses::{LocalData, Pass, Pauses, check_bucket};
use crate::replication::ReplicaAccess;

/// Maximum length of a chain of switched stores that is followed.
const MAX_SWITCHES: usize = 8;

/// The backend that a store is declared with.
#[derive(Clone, Copy)]
pub struct StoreBackend<'d>(Option<&'d Backend>, Option<ReplicationMode>);

impl<'d> StoreBackend<'d> {
    /// The backend of the store that `spec` declares.
    pub fn of(spec: &'d ProviderSpec) -> Self {
        match &spec.kind {
            ProviderKind::Backend(backend) => Self(Some(backend), None),
            _ => Self(None, spec.replication_mode()),
        }
    }

    /// Whether the data is on one node, the store's home.
    pub fn has_home(self) -> bool {
        self.0.is_none()
    }

    /// A call of the store.
    pub fn call(self, spec: &'d ProviderSpec) -> ProviderCall<'d> {
        // During an update, any other store can carry the home of the embedded one that replaces it.
        ProviderCall { home: spec.node.filter(|_| self.has_home()), ..ProviderCall::to(spec) }
    }
}

/// The outcome of a component's request to a store of this node.
pub enum StoreOutcome {
    /// The store has executed the request.
    Reply(KeyValueReply),
    /// The store is moving to another node, or has moved. The request was not executed.
    Moved(KeyValueRequest),
}

/// The node that serves stores.
pub trait StoreHost: BackendSource {
    /// Its embedded stores, and its notes on moves and switches of any store.
    fn tables(&self) -> &KeyValueTables;

    /// The pauses of the stores that are being restored.
    fn restore_pauses(&self) -> &Pauses;

    /// The apps in force.
    fn desired_state(&self) -> Arc<DesiredState>;

    /// Whether it serves `call` when that arrives from another node.
    fn accepts(&self, call: ProviderCall<'_>) -> bool;

    /// Its access to the embedded store `store`, which is `declared` to be replicated like this.
    fn replica(&self, store: &ComponentId, declared: Option<ReplicationMode>) -> ReplicaAccess;

    /// If it holds back its unreplicated data of `store`, a short wait for the end of that. The store may then be elsewhere.
    fn hold_end<'a>(
        &'a self,
        store: &'a ComponentId,
    ) -> Option<BoxFuture<'a, Result<(), CallError>>>;

    /// Whether it is the home of `store` by its latest records.
    fn is_home_of(&self, store: &ComponentId) -> bool;
}

/// The stores of a node: embedded ones whose home it is, and those outside of the mesh that it may reach.
pub struct ServedStores<'a, H>(pub &'a H);

impl<H> Clone for ServedStores<'_, H> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H> Copy for ServedStores<'_, H> {}

impl<'a, H: StoreHost> ServedStores<'a, H> {
    /// Whether this node serves `store`.
    pub fn serves(self, desired: &DesiredState, store: &ComponentId) -> bool {
        self.served(desired, store).is_ok()
    }

    fn served<'d>(
        self,
        desired: &'d DesiredState,
        store: &ComponentId,
    ) -> Result<StoreBackend<'d>, CallError> {
        match desired.target(store)? {
            Target::Provider(spec) if spec.kind.is_key_value() => self.backend(store, spec),
            _ => Err(unreachable(format!("`{store}` is not a key-value store"))),
        }
    }

    /// The backend of `store`, which `spec` declares. Fails if this node does not serve it.
    pub fn backend<'d>(
        self,
        store: &ComponentId,
        spec: &'d ProviderSpec,
    ) -> Result<StoreBackend<'d>, CallError> {
        let backend = StoreBackend::of(spec);
        let is_served = match self.access(store, backend) {
            ReplicaAccess::Unreplicated => self.0.accepts(backend.call(spec)),
            ReplicaAccess::Here(_) => true,
            ReplicaAccess::Elsewhere => return Err(unreachable(Reason::NotLeading.to_string())),
        };
        if is_served {
            return Ok(backend);
        }
        Err(unreachable(format!("`{store}` is not served by this node")))
    }

    fn access(self, store: &ComponentId, backend: StoreBackend<'_>) -> ReplicaAccess {
        if backend.has_home() {
            self.0.replica(store, backend.1)
        } else {
            ReplicaAccess::Unreplicated
        }
    }

    /// Executes a component's `request` in `store`, or in the store that it was switched to.
    pub async fn handle(
        self,
        store: &ComponentId,
        backend: StoreBackend<'_>,
        request: KeyValueRequest,
    ) -> Result<StoreOutcome, CallError> {
        let _pass = self.admit(store, &request).await?;
        if let Some(end) = self.0.hold_end(store) {
            end.await?;
            if !self.serves(&self.0.desired_state(), store) {
                return Ok(StoreOutcome::Moved(request));
            }
            return self.execute_admitted(store, request).await.map(StoreOutcome::Reply);
        }
        match self.try_handle(store, backend, request).await {
            Ok(reply) => Ok(StoreOutcome::Reply(reply)),
            Err((StoreAway::Switched(to), request)) => {
                self.execute(&to, request).await.map(StoreOutcome::Reply)
            }
            // The caller may have routed the request by older records than this node has now.
            Err((away, request)) if away == StoreAway::Moving || !self.0.is_home_of(store) => {
                Ok(StoreOutcome::Moved(request))
            }
            Err((away, _)) => Err(not_served(store, &away)),
        }
    }

    /// Makes an attempt at `request` in the `leader` of `store`, or in the store that it was switched to.
    pub async fn attempt(
        self,
        store: &ComponentId,
        leader: &dyn Store,
        request: KeyValueRequest,
        attempt: Attempt,
    ) -> AttemptOutcome {
        let _pass = match self.admit(store, &request).await {
            Ok(pass) => pass,
            Err(error) => {
                return AttemptOutcome::Reply(KeyValueReply::Failed(error.to_string()), 0);
            }
        };
        let request = match leader.handle_once(request, attempt).await {
            AttemptOutcome::NotServed(request) => request,
            outcome => return outcome,
        };
        let Some(to) = self.switched_to(store) else { return AttemptOutcome::NotServed(request) };

        // A forwarded write leaves no receipt, so an earlier attempt may have been executed.
        if attempt.is_retry && request.operation.is_write() {
            return AttemptOutcome::Forgotten(0);
        }

        let reply = self.execute(&to, request).await;
        let reply = reply.unwrap_or_else(|error| KeyValueReply::Failed(error.to_string()));
        AttemptOutcome::Reply(reply, 0)
    }

    /// Executes `request` in `store`, or in the store that it was switched to. A store that has moved is an error.
    ///
    /// The future is boxed: a component's call gets here only after a switch, and would otherwise always be enlarged
    /// by it.
    pub fn execute<'s>(
        self,
        store: &'s ComponentId,
        request: KeyValueRequest,
    ) -> BoxFuture<'s, Result<KeyValueReply, CallError>>
    where
        'a: 's,
    {
        Box::pin(async move {
            let _pass = self.admit(store, &request).await?;
            self.execute_admitted(store, request).await
        })
    }

    /// The same for a caller that has passed the pauses of `store`, or is restoring it.
    pub fn execute_admitted<'s>(
        self,
        store: &'s ComponentId,
        mut request: KeyValueRequest,
    ) -> BoxFuture<'s, Result<KeyValueReply, CallError>>
    where
        'a: 's,
    {
        Box::pin(async move {
            let mut store = store.clone();
            for switches in 0..MAX_SWITCHES {
                let _pass = if switches == 0 {
                    Pass::default()
                } else {
                    self.admit(&store, &request).await?
                };
                if let Some(end) = self.0.hold_end(&store) {
                    end.await?;
                }
                let desired = self.0.desired_state();
                let backend = self.served(&desired, &store)?;
                match self.try_handle(&store, backend, request).await {
                    Ok(reply) => return Ok(reply),
                    Err((StoreAway::Switched(to), again)) => (store, request) = (to, again),
                    // After this reply, the command line looks for the next leader.
                    Err((StoreAway::Moving, _))
                        if !matches!(self.access(&store, backend), ReplicaAccess::Unreplicated) =>
                    {
                        return Ok(KeyValueReply::Failed(Reason::NotLeading.to_string()));
                    }
                    Err((away, _)) => return Err(not_served(&store, &away)),
                }
            }
            Err(unreachable(format!("`{store}` was switched more than {MAX_SWITCHES} times")))
        })
    }

    async fn admit(
        self,
        store: &ComponentId,
        request: &KeyValueRequest,
    ) -> Result<Pass<'a>, CallError> {
        check_bucket(&request.bucket)?;
        let data = LocalData::Keys(self.0.tables());
        self.0.restore_pauses().admit(store, data, request.operation.is_write()).await
    }

    #[expect(clippy::result_large_err, reason = "the request is handed back, to be sent elsewhere")]
    async fn try_handle(
        self,
        store: &ComponentId,
        backend: StoreBackend<'_>,
        request: KeyValueRequest,
    ) -> Handled {
        let tables = self.0.tables();
        let Some(backend) = backend.0 else {
            return match self.access(store, backend) {
                ReplicaAccess::Unreplicated => {
                    EmbeddedStore::new(tables, store).try_handle(request).await
                }
                ReplicaAccess::Here(Service::KeyValue(replica)) => {
                    match replica.offer(request).await {
                        StoreOutcome::Reply(reply) => Ok(reply),
                        StoreOutcome::Moved(request) => {
                            let to = self.switched_to(store);
                            Err((to.map_or(StoreAway::Moving, StoreAway::Switched), request))
                        }
                    }
                }
                ReplicaAccess::Here(_) | ReplicaAccess::Elsewhere => {
                    Err((StoreAway::Moving, request))
                }
            };
        };
        let failed = |why: &dyn Display| KeyValueReply::Failed(why.to_string());
        // The embedded store does the same on its writer thread.
        let _writing = match tables.admit_outside(store, &request).await {
            Ok(Outside::Ask(writing)) => writing,
            Ok(Outside::Switched(to)) => {
                return Ok(self.execute(&to, request).await.unwrap_or_else(|error| failed(&error)));
            }
            Err(error) => return Ok(KeyValueReply::Failed(format!("{error:#}"))),
        };
        Ok(match self.connect(store, backend).await {
            Ok(store) => store.handle(request).await,
            Err(error) => failed(&error.for_component()),
        })
    }

    async fn connect(
        self,
        store: &ComponentId,
        backend: &Backend,
    ) -> Result<Arc<dyn Store>, BackendError> {
        match self.0.open_backend(store, backend).await? {
            Service::KeyValue(store) => Ok(store),
            _ => Err(BackendError::other(format!("`{store}` is not a key-value store"))),
        }
    }

    /// Some keys of all buckets of `store`: the first ones, or those after the cursor `from`.
    pub async fn keys(
        self,
        store: &ComponentId,
        from: Option<String>,
    ) -> Result<KeyPage, CallError> {
        self.open(store).await?.keys(from).await.map_err(|error| unreadable(store, error))
    }

    /// Takes a snapshot of `store`; `None` if it is outside the mesh.
    pub async fn snapshot(self, store: &ComponentId) -> Result<Option<KeySnapshot>, CallError> {
        self.open(store).await?.snapshot().await.map_err(|error| unreadable(store, error))
    }

    /// The backend of `store` itself, even if that was switched.
    async fn open<'s>(self, store: &'s ComponentId) -> Result<Arc<dyn Store + 's>, CallError>
    where
        'a: 's,
    {
        let failed = |error| unreadable(store, error);
        if let Some(end) = self.0.hold_end(store) {
            end.await?;
        }
        let desired = self.0.desired_state();
        let opened: Arc<dyn Store + 's> = match self.served(&desired, store)? {
            StoreBackend(Some(backend), _) => self.connect(store, backend).await.map_err(failed)?,
            backend => match self.access(store, backend) {
                ReplicaAccess::Unreplicated => Arc::new(EmbeddedStore::new(self.0.tables(), store)),
                ReplicaAccess::Here(Service::KeyValue(replica)) => replica,
                _ => return Err(not_served(store, &StoreAway::Moving)),
            },
        };
        Ok(opened)
    }

    /// The name under which this node notes that `store` is being copied, or was switched.
    pub fn handoff_name(self, store: &ComponentId) -> String {
        match self.0.desired_state().target(store) {
            Ok(Target::Provider(spec)) if !spec.kind.is_stateful() => Outside::name(store),
            _ => store.to_string(),
        }
    }

    /// The store that replaces `store`, if that was switched on this node.
    pub fn switched_to(self, store: &ComponentId) -> Option<ComponentId> {
        match self.0.tables().handoff(&self.handoff_name(store)).ok()? {
            Some(Handoff::Switched { to }) => Some(to),
            _ => None,
        }
    }
}

fn unreachable(message: String) -> CallError {
    CallError::new(ErrorKind::Unreachable, message)
}

fn unreadable(store: &ComponentId, error: BackendError) -> CallError {
    match error {
        BackendError::Moved(why) => not_served(store, &why),
        error => CallError::new(ErrorKind::Internal, format!("`{store}`: {error}")),
    }
}

fn not_served(store: &ComponentId, why: &dyn Display) -> CallError {
    unreachable(format!("`{store}` is not served: {why}"))
}
