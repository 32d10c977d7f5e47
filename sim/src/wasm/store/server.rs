//! The serving end of stores. A write takes effect when its flush has ended, so a crash before that loses it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    BlobOperation, BlobReply, KeyValueReply, MigrationStatus, SqlError, SqlErrorKind, SqlOperation,
    SqlReply, SqlRequest,
};
use wattle_contracts::record::{Denial, ProviderKind};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::outbox::{LaterQueue, LogName};
use wattle_mesh_core::time::Time;
use wattle_runtime::{Actor, CallContext};

use super::client::{collect, stream_of};
use super::disk::{DiskStores, StoreKey};
use super::key_value::SimulatedKeyValue;
use super::{
    SimulatedSchema, SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest,
    StoreResponse, StoreSnapshot,
};
use crate::wasm::http::{pack, unpack};
use crate::wasm::{CallResults, Code, internal};

/// The time of a request, apart from its flush and its computation.
const REQUEST_TIME: Duration = Duration::from_micros(100);

/// The pause before a request that waits for a lock is tried again.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The contract in the key of an SQL store.
const SQL_CONTRACT: &str = "wattle:sql";

/// The requests that a running node is serving, by their ids.
#[derive(Debug)]
pub(crate) struct StoreServer {
    stores: DiskStores,
    /// The data of the stores in `majority` mode that the node leads.
    mounted: BTreeMap<ComponentId, DiskStores>,
    pending: BTreeMap<u64, PendingRequest>,
    /// The due times of the statements that may have scheduled a message, each with its database.
    scheduled: Vec<(LogName, UnixMillis)>,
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
    /// [Resume](StoreServer::resume) the request at once.
    Execute,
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
        stores.restart();
        Self {
            stores: stores.clone(),
            mounted: BTreeMap::new(),
            pending: BTreeMap::new(),
            scheduled: Vec::new(),
        }
    }

    /// Serves `provider` from `data` instead of the disk.
    pub(crate) fn mount(&mut self, provider: &ComponentId, data: &DiskStores) {
        data.restart();
        self.mounted.insert(provider.clone(), data.clone());
    }

    /// Ends that. Drops the provider's pending requests, and returns their ids.
    pub(crate) fn unmount(&mut self, provider: &ComponentId) -> Vec<u64> {
        self.mounted.remove(provider);
        let dropped = self.pending.extract_if(.., |_, request| request.store.0 == *provider);
        dropped.map(|(id, _)| id).collect()
    }

    /// Whether the request `id` has not been executed yet.
    pub(crate) fn is_pending(&self, id: u64) -> bool {
        self.pending.contains_key(&id)
    }

    /// The provider of the request `id`, until that is executed.
    pub(crate) fn provider_of(&self, id: u64) -> Option<ComponentId> {
        Some(self.pending.get(&id)?.store.0.clone())
    }

    /// Whether the request `id` commits an SQL transaction of a replicated store, and has not been executed yet.
    pub(crate) fn is_replicated_commit(&self, id: u64) -> bool {
        self.pending.get(&id).is_some_and(|pending| {
            let StoreRequest::Sql(request) = &pending.call.request else { return false };
            request.operation.committed().is_some() && self.mounted.contains_key(&pending.store.0)
        })
    }

    /// Whether `request` changes the store. The first one creates it.
    pub(crate) fn is_write(&self, provider: &ComponentId, request: &StoreRequest) -> bool {
        let data = self.data_of(provider).lock();
        let store = data.stores.iter().find(|((id, _), _)| id == provider);
        store.is_none_or(|(_, store)| store.is_write(request))
    }

    /// The refusal of a `call` from outside of the store's `writers`, unless it only reads.
    pub(crate) fn refuse_write(
        &self,
        provider: &ComponentId,
        call: &StoreCall,
        denial: &Denial,
    ) -> Option<StoreStep> {
        let is_write = match &call.request {
            StoreRequest::KeyValue(request) => request.operation.is_write(),
            StoreRequest::Blob(request) => request.operation.is_write(),
            StoreRequest::Sql(SqlRequest { database, operation }) => {
                operation.statements().iter().any(|statement| {
                    let alone = SqlRequest {
                        database: database.clone(),
                        operation: SqlOperation::Run(statement.clone()),
                    };
                    self.databases(provider).contains(database)
                        && self.is_write(provider, &StoreRequest::Sql(alone))
                })
            }
            StoreRequest::Migrate(_) => false,
        };
        is_write.then(|| respond(failure(call, &denial.to_string())))
    }

    fn data_of(&self, provider: &ComponentId) -> &DiskStores {
        self.mounted.get(provider).unwrap_or(&self.stores)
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
        let is_write = match self.data_of(provider).lock().stores.entry(key.clone()) {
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
        match is_write {
            // The replicas have written it already.
            _ if self.mounted.contains_key(provider) => StoreStep::Execute,
            true => StoreStep::Flush,
            false => StoreStep::Resume(Duration::ZERO),
        }
    }

    /// The data of `provider` for its copies. Their statements don't come here, so this applies the `schema` that is due.
    pub(crate) fn snapshot(
        &self,
        (provider, kind): (&ComponentId, &ProviderKind),
        schema: Option<SimulatedSchema>,
        code: &Code,
        context: &StoreContext<'_>,
    ) -> Option<StoreSnapshot> {
        let mut data = self.data_of(provider).lock();
        let store = match data.stores.entry((provider.clone(), SQL_CONTRACT.to_owned())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(code.create_store(kind)?),
        };
        if let Some(schema) = schema {
            store.migrate(&schema, context);
        }
        store.snapshot()
    }

    /// The names of the SQL databases that `provider` has on this disk.
    pub(crate) fn databases(&self, provider: &ComponentId) -> Vec<String> {
        let key = (provider.clone(), SQL_CONTRACT.to_owned());
        self.data_of(provider)
            .lock()
            .stores
            .get(&key)
            .map(|store| store.databases())
            .unwrap_or_default()
    }

    /// Whether a statement may have scheduled a message since [`Self::take_scheduled`].
    pub(crate) fn has_scheduled(&self) -> bool {
        !self.scheduled.is_empty()
    }

    /// Takes the due times of those statements, each with its database.
    pub(crate) fn take_scheduled(&mut self) -> Vec<(LogName, UnixMillis)> {
        std::mem::take(&mut self.scheduled)
    }

    /// Executes a statement of the node's own at once. Returns `None` if it waits for a lock.
    pub(crate) fn run_sql(
        &self,
        provider: &ComponentId,
        call: &StoreCall,
        context: &StoreContext<'_>,
    ) -> Option<SqlReply> {
        let key = (provider.clone(), SQL_CONTRACT.to_owned());
        let response =
            self.data_of(provider).lock().stores.get_mut(&key)?.execute(call, context)?;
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
        let data = self.data_of(&pending.store.0).clone();
        let mut data = data.lock();
        let store = data.stores.get_mut(&pending.store)?;
        if is_disk_full {
            // A commit that fails ends its transaction.
            let mut call = StoreCall::clone(&pending.call);
            if let StoreRequest::Sql(request) = &mut call.request
                && let Some(transaction) = request.operation.committed()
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
        if let StoreRequest::Sql(SqlRequest { database, operation }) = &pending.call.request
            && let Some(due) = LaterQueue::due_of(operation, || UnixMillis(0).plus(context.wall))
        {
            let name = LogName { store: pending.store.0, database: database.clone() };
            self.scheduled.push((name, due));
        }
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

/// The step that sends `response`.
pub(crate) fn respond(response: StoreResponse) -> StoreStep {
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
