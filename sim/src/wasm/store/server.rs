//! The serving end of stores. A write takes effect when its flush has ended, so a crash before that loses it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    BlobOperation, BlobReply, KeyValueReply, MigrationStatus, SqlError, SqlErrorKind, SqlOperation,
    SqlReply,
};
use wattle_contracts::record::ProviderKind;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::time::Time;
use wattle_runtime::{Actor, CallContext};

use super::client::{collect, stream_of};
use super::key_value::SimulatedKeyValue;
use super::{
    SimulatedSchema, SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest,
    StoreResponse,
};
use crate::wasm::http::{pack, unpack};
use crate::wasm::{CallResults, Code, internal};

/// The time of a request, apart from its flush and its computation.
const REQUEST_TIME: Duration = Duration::from_micros(100);

/// The pause before a request that waits for a lock is tried again.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The contract in the key of an SQL store.
const SQL_CONTRACT: &str = "wattle:sql";

/// A provider and its contract. An update may give the same name to another kind of store.
type StoreKey = (ComponentId, String);

/// The stores on one disk. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct DiskStores(Arc<Mutex<BTreeMap<StoreKey, Box<dyn SimulatedStore>>>>);

impl DiskStores {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<StoreKey, Box<dyn SimulatedStore>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for DiskStores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}

/// The requests that a running node is serving, by their ids.
#[derive(Debug)]
pub(crate) struct StoreServer {
    stores: DiskStores,
    pending: BTreeMap<u64, PendingRequest>,
}

#[derive(Debug)]
struct PendingRequest {
    store: StoreKey,
    call: Arc<StoreCall>,
    /// The migrations that precede it.
    schema: Option<SimulatedSchema>,
    arrived: Time,
    deadline: Time,
}

/// The next step of a request.
#[derive(Debug)]
pub(crate) enum StoreStep {
    /// Flush the disk, then [resume](StoreServer::resume) the request.
    Flush,
    /// Resume the request after this delay.
    Resume(Duration),
    /// Send the result after this delay.
    Respond(Duration, Result<CallResults, ErrorKind>),
}

impl StoreServer {
    /// Starts serving the stores of a disk.
    pub(crate) fn start(stores: &DiskStores) -> Self {
        stores.lock().values_mut().for_each(|store| store.restart());
        Self { stores: stores.clone(), pending: BTreeMap::new() }
    }

    /// Accepts the request `id`, which has from `arrived` until `deadline`. The first request of a provider creates its store.
    pub(crate) fn accept(
        &mut self,
        id: u64,
        (provider, kind): (&ComponentId, &ProviderKind),
        (call, schema): (&Arc<StoreCall>, Option<SimulatedSchema>),
        (arrived, deadline): (Time, Time),
        code: &Code,
    ) -> StoreStep {
        let key = (provider.clone(), kind.contract().to_owned());
        let is_write = match self.stores.lock().entry(key.clone()) {
            Entry::Occupied(store) => store.get().is_write(&call.request),
            Entry::Vacant(entry) if kind.is_key_value() => {
                entry.insert(Box::<SimulatedKeyValue>::default()).is_write(&call.request)
            }
            Entry::Vacant(entry) => match code.create_store(kind) {
                Some(store) => entry.insert(store).is_write(&call.request),
                None => return respond(failure(call, "this store can't be simulated")),
            },
        };
        self.pending.insert(
            id,
            PendingRequest { store: key, call: Arc::clone(call), schema, arrived, deadline },
        );
        if is_write { StoreStep::Flush } else { StoreStep::Resume(Duration::ZERO) }
    }

    /// The names of the SQL databases that `provider` has on this disk.
    pub(crate) fn databases(&self, provider: &ComponentId) -> Vec<String> {
        let key = (provider.clone(), SQL_CONTRACT.to_owned());
        self.stores.lock().get(&key).map(|store| store.databases()).unwrap_or_default()
    }

    /// Executes a statement of the node's own at once. Returns `None` if it waits for a lock.
    pub(crate) fn run_sql(
        &self,
        provider: &ComponentId,
        call: &StoreCall,
        context: &StoreContext<'_>,
    ) -> Option<SqlReply> {
        let key = (provider.clone(), SQL_CONTRACT.to_owned());
        let response = self.stores.lock().get_mut(&key)?.execute(call, context)?;
        let StoreReply::Sql(reply) = response.reply else { return None };
        Some(reply)
    }

    /// Tries to execute the request `id`, whose flush may have failed. Sets the call's times in `context`.
    pub(crate) fn resume(
        &mut self,
        id: u64,
        is_disk_full: bool,
        mut context: StoreContext<'_>,
    ) -> Option<StoreStep> {
        let pending = self.pending.remove(&id)?;
        if pending.deadline <= context.now {
            return Some(StoreStep::Respond(Duration::ZERO, Err(ErrorKind::Deadline)));
        }
        context.waited = context.now.since(pending.arrived);
        context.time_left = pending.deadline.since(context.now);
        let mut stores = self.stores.lock();
        let store = stores.get_mut(&pending.store)?;
        if is_disk_full {
            // A commit that fails ends its transaction.
            let mut call = StoreCall::clone(&pending.call);
            if let StoreRequest::Sql(request) = &mut call.request
                && let SqlOperation::Commit(transaction) = request.operation
            {
                request.operation = SqlOperation::RollBack(transaction);
                store.execute(&call, &context);
            }
            return Some(respond(failure(&call, "the disk is full")));
        }
        let Some(response) = execute(&mut **store, &pending, &context) else {
            self.pending.insert(id, pending);
            return Some(StoreStep::Resume(LOCK_RETRY_DELAY));
        };
        Some(respond(response))
    }
}

/// Executes a request after its migrations. Returns `None` if either waits for a lock.
fn execute(
    store: &mut dyn SimulatedStore,
    pending: &PendingRequest,
    context: &StoreContext<'_>,
) -> Option<StoreResponse> {
    let is_migration = matches!(pending.call.request, StoreRequest::Migrate(_));
    let status = |status| StoreResponse::from(StoreReply::Migrate(status));
    let Some(schema) = &pending.schema else {
        return if is_migration {
            Some(status(MigrationStatus::NotDeclared))
        } else {
            store.execute(&pending.call, context)
        };
    };
    let Some((outcome, takes)) = store.migrate(schema, context) else {
        return is_migration.then(|| status(MigrationStatus::Running("waiting for a lock".into())));
    };
    let response = match outcome {
        Ok(()) if is_migration => status(MigrationStatus::Applied),
        Err(refusal) if is_migration => status(MigrationStatus::Failed(refusal.why)),
        Err(refusal) if refusal.is_fresh && !schema.has_previous => {
            let error =
                SqlError::new(SqlErrorKind::Unavailable, Reason::MigrationFailed.with(refusal.why));
            StoreReply::Sql(SqlReply::Failed(error)).into()
        }
        _ => store.execute(&pending.call, context)?,
    };
    Some(StoreResponse { takes: takes + response.takes, ..response })
}

/// The status in the results of a request for migrations.
pub(crate) fn migration_status(results: &[u8]) -> MigrationStatus {
    match unpack(results) {
        Ok((StoreReply::Migrate(status), _)) => status,
        _ => MigrationStatus::Unreachable("the reply does not fit the request".into()),
    }
}

fn respond(response: StoreResponse) -> StoreStep {
    let result = pack(&response.reply, &response.data).map_err(|error| error.kind);
    StoreStep::Respond(REQUEST_TIME + response.takes, result)
}

/// The error of the call's contract.
fn failure(call: &StoreCall, why: &str) -> StoreResponse {
    StoreResponse::from(match call.request {
        StoreRequest::KeyValue(_) => StoreReply::KeyValue(KeyValueReply::Failed(why.into())),
        StoreRequest::Sql(_) => {
            StoreReply::Sql(SqlReply::Failed(SqlError::new(SqlErrorKind::Other, why)))
        }
        StoreRequest::Blob(_) => StoreReply::Blob(BlobReply::Failed(why.into())),
        StoreRequest::Migrate(_) => StoreReply::Migrate(MigrationStatus::Failed(why.into())),
    })
}

/// Serves a request with a component that acts as a store.
pub(in crate::wasm) async fn serve_with(
    actor: Arc<Actor>,
    context: CallContext,
    call: Arc<StoreCall>,
) -> Result<Vec<u8>, CallError> {
    let (reply, data) = match call.request.clone() {
        StoreRequest::KeyValue(request) => {
            (StoreReply::KeyValue(actor.key_value(context, request).await?), Vec::new())
        }
        StoreRequest::Blob(request) => {
            let is_write = matches!(request.operation, BlobOperation::WriteData(_));
            let data = is_write.then(|| stream_of(call.data.clone()));
            let answer = actor.blobs(context, request, data).await?;
            (StoreReply::Blob(answer.reply), collect(answer.data).await?)
        }
        StoreRequest::Sql(_) | StoreRequest::Migrate(_) => {
            return Err(internal("a component that acts as an SQL database can't be simulated"));
        }
    };
    Ok(pack(&reply, &data)?.to_vec())
}
