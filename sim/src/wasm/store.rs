//! Simulated stores. Key-value, SQL and blob requests take one path: [`client`] turns a component's import into a call of
//! the mesh, and [`server`] executes it on the provider's home.
//!
//! The key-value store is built in. The others are the node's own backends, which this crate can't depend on, so the caller
//! supplies them as [`SimulatedStore`]s.

pub(super) mod client;
pub(super) mod disk;
mod key_value;
pub(super) mod merging;
pub(super) mod server;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{ComponentId, ContractId, Digest, NodeId};
use wattle_contracts::provider::{
    BlobReply, BlobRequest, KeyValueReply, KeyValueRequest, MigrationSet, MigrationStatus,
    SqlOperation, SqlReply, SqlRequest,
};
use wattle_contracts::record::{AccessRequest, Migrations, ProviderKind};
use wattle_mesh_core::links::{Import, ImportTarget};
use wattle_mesh_core::time::Time;

/// Creates an empty store for a provider, or returns `None` if its backend can't be simulated.
pub type StoreFactory = fn(&ProviderKind) -> Option<Box<dyn SimulatedStore>>;

/// A committed state of an SQL store, which its copies share.
pub type StoreSnapshot = Arc<dyn SimulatedSnapshot>;

/// The ids of transactions on a copy begin here, and those on a store stay below.
pub const COPY_TRANSACTIONS: u64 = 1 << 63;

/// The data of one provider on its home. It outlives the node's process, like a disk. No method may wait, or use the
/// machine's clock or random source.
pub trait SimulatedStore: Send {
    /// Whether `request` must reach the disk. If so, it is executed after the flush.
    fn is_write(&self, request: &StoreRequest) -> bool;

    /// Executes a call. Returns `None` if the call waits for a lock, and is to be tried again.
    fn execute(&mut self, call: &StoreCall, context: &StoreContext<'_>) -> Option<StoreResponse>;

    /// Applies the migrations that its databases lack, and returns the outcome and the virtual time that they took. Returns
    /// `None` if they wait for a lock.
    fn migrate(
        &mut self,
        _: &SimulatedSchema,
        _: &StoreContext<'_>,
    ) -> Option<(Result<(), MigrationRefusal>, Duration)> {
        Some((
            Err(MigrationRefusal { why: "this is not an SQL database".into(), is_fresh: true }),
            Duration::ZERO,
        ))
    }

    /// The names of its SQL databases.
    fn databases(&self) -> Vec<String> {
        Vec::new()
    }

    /// Its committed data, if it can have `copies`. Returns the same one until the data changes.
    fn snapshot(&mut self) -> Option<StoreSnapshot> {
        None
    }

    /// Serves this snapshot from now on, and refuses writes. Open transactions keep theirs.
    fn serve_copy(&mut self, _: &StoreSnapshot) {}

    /// Drops the state that a restart of the node loses.
    fn restart(&mut self) {}
}

/// The data of a [`StoreSnapshot`].
pub trait SimulatedSnapshot: Any + Send + Sync {
    /// Whether these migrations were applied before it was taken.
    fn has_migrations(&self, migrations: &Migrations) -> bool;
}

impl std::fmt::Debug for dyn SimulatedSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimulatedSnapshot")
    }
}

/// The migrations of one version of a provider.
#[derive(Debug, Clone)]
pub struct SimulatedSchema {
    /// The provider.
    pub provider: ComponentId,
    /// The list in its declaration.
    pub migrations: Migrations,
    /// The files.
    pub files: Arc<MigrationSet>,
    /// Whether a previous version of the app may still serve.
    pub has_previous: bool,
}

/// The failure of migrations.
#[derive(Debug, Clone)]
pub struct MigrationRefusal {
    /// The file, the line and the database's message.
    pub why: String,
    /// Whether the databases have no migration at all.
    pub is_fresh: bool,
}

/// An operation on a store.
#[derive(Debug, Clone, Serialize)]
pub enum StoreRequest {
    /// An operation of `wasi:keyvalue`.
    KeyValue(KeyValueRequest),
    /// An operation of `wattle:sql`.
    Sql(SqlRequest),
    /// An operation of `wasi:blobstore`.
    Blob(BlobRequest),
    /// The request of a start to apply the schema with this id.
    Migrate(Digest),
}

/// The reply to the [`StoreRequest`] of the same name.
#[derive(Debug, Serialize, Deserialize)]
pub enum StoreReply {
    /// A reply of `wasi:keyvalue`.
    KeyValue(KeyValueReply),
    /// A reply of `wattle:sql`.
    Sql(SqlReply),
    /// A reply of `wasi:blobstore`.
    Blob(BlobReply),
    /// The status of a schema.
    Migrate(MigrationStatus),
}

/// A request with its caller and its body.
#[derive(Debug, Clone)]
pub struct StoreCall {
    /// The calling component.
    pub source: ComponentId,
    /// The node on which it runs.
    pub origin: NodeId,
    /// The operation.
    pub request: StoreRequest,
    /// The content of an object that is written.
    pub data: Vec<u8>,
}

/// The result of a [`StoreCall`].
#[derive(Debug)]
pub struct StoreResponse {
    /// The reply, which may be the contract's error.
    pub reply: StoreReply,
    /// The content of an object that is read.
    pub data: Vec<u8>,
    /// The virtual time of the computation.
    pub takes: Duration,
}

/// The serving node, as one attempt of a call sees it.
pub struct StoreContext<'a> {
    /// The id of the node.
    pub node: NodeId,
    /// The node's monotonic clock.
    pub now: Time,
    /// The node's wall clock, since the Unix epoch.
    pub wall: Duration,
    /// The time since the call arrived.
    pub waited: Duration,
    /// The time until the call's deadline.
    pub time_left: Duration,
    /// The seed of the attempt's randomness.
    pub seed: u64,
    /// Whether another node is unreachable or has left.
    pub is_gone: &'a dyn Fn(NodeId) -> bool,
}

impl From<StoreReply> for StoreResponse {
    fn from(reply: StoreReply) -> Self {
        Self { reply, data: Vec::new(), takes: Duration::ZERO }
    }
}

impl StoreRequest {
    /// The contract and function under which the request travels.
    fn route(&self) -> (ContractId, &'static str) {
        match self {
            Self::KeyValue(request) => {
                (ContractId::fixed("wasi", "keyvalue", "store"), request.access().1)
            }
            Self::Sql(request) => (client::SQL.clone(), request.function()),
            Self::Blob(request) => (client::blob_contract(request).clone(), request.function()),
            Self::Migrate(_) => (wattle_mesh_core::migrations::contract(), "migrate"),
        }
    }

    /// Whether it runs only after the migrations that are due. An open transaction goes on.
    pub(crate) fn waits_for_migrations(&self) -> bool {
        matches!(self, Self::Sql(request) if request.operation.transaction().is_none())
    }

    /// The contract, function, resource and size that a link has to grant. Ending a transaction needs no grant.
    pub(crate) fn access(&self) -> Option<(&ContractId, &str, AccessRequest<'_>, u64)> {
        Some(match self {
            Self::KeyValue(request) => request.access(),
            Self::Sql(SqlRequest {
                operation: SqlOperation::Commit(_) | SqlOperation::RollBack(_),
                ..
            })
            | Self::Migrate(_) => return None,
            Self::Sql(request) => {
                let asked = AccessRequest::Database(&request.database);
                (&*client::SQL, request.function(), asked, request.size() as u64)
            }
            Self::Blob(request) => {
                let asked = AccessRequest::Containers(request.containers());
                (client::blob_contract(request), request.function(), asked, 0)
            }
        })
    }
}

impl StoreCall {
    /// The link that the call takes, which the name of its bucket, database or container selects.
    pub(crate) fn link<'t>(&self, import: &'t Import) -> Result<&'t ImportTarget, ErrorKind> {
        let name = match &self.request {
            StoreRequest::KeyValue(request) => &request.bucket,
            StoreRequest::Sql(request) => &request.database,
            StoreRequest::Blob(request) => &request.container,
            StoreRequest::Migrate(_) => return Err(ErrorKind::NotLinked),
        };
        let link = import.named(name).ok_or(ErrorKind::NotLinked)?;
        if link.options.grant.bytes_per_call.is_some_and(|limit| self.data.len() as u64 > limit) {
            return Err(ErrorKind::NotAllowed);
        }
        // The later checks also accept the links of the app's other version, which would hide a narrowed grant from a probe.
        if let Some((_, function, asked, _)) = self.request.access() {
            let is_blob = matches!(self.request, StoreRequest::Blob(_));
            let grants = |other: &ImportTarget| {
                (if is_blob { other == link } else { other.to == link.to })
                    && other.options.grant.allows(function, &asked, 0).is_ok()
            };
            if !import.targets().iter().any(grants) {
                return Err(ErrorKind::NotAllowed);
            }
        }
        Ok(link)
    }
}
