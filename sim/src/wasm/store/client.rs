//! The calling end of stores: a component's imports of `wasi:keyvalue`, `wattle:sql` and `wasi:blobstore`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::provider::{
    BlobOperation, BlobReply, BlobRequest, KeyValueOperation, KeyValueReply, KeyValueRequest,
    SqlError, SqlOperation, SqlReply, SqlRequest, SqlSessionCounters, SqlStatement,
};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{attach_counters, may_travel_with_commit};
use wattle_mesh_core::time::Time;
use wattle_runtime::{
    BlobAnswer, BlobData, CallContext, KeyValue, KeyValueError, OpenTransaction, SqlDatabase,
    SqlTransaction, TransactionRoute,
};

use super::{StoreCall, StoreReply, StoreRequest};
use crate::wasm::host_call_queue::{HostCall, ImportCall, Shared};
use crate::wasm::http::unpack;
use crate::wasm::{Input, internal};

pub(in crate::wasm) static SQL: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "sql", "database"));
pub(in crate::wasm) static BLOBSTORE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "blobstore", "blobstore"));
static CONTAINER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "blobstore", "container"));

/// Maximum size of an object, in bytes. A real node streams objects, and has no limit.
const MAX_OBJECT: usize = 64 << 20;

/// The interface that has the function of `request`.
pub(super) fn blob_contract(request: &BlobRequest) -> &'static ContractId {
    if *BLOBSTORE == *request.interface() { &BLOBSTORE } else { &CONTAINER }
}

/// Collects the data of an object, which travels in one piece.
pub(super) async fn collect(data: Option<BlobData>) -> Result<Vec<u8>, CallError> {
    let (mut parts, mut whole) = (stream::iter(data).flatten(), Vec::new());
    while let Some(part) = parts.next().await {
        whole.extend_from_slice(&part.map_err(internal)?);
        if whole.len() > MAX_OBJECT {
            let limit = MAX_OBJECT >> 20;
            return Err(internal(format!("a simulated object can't be larger than {limit} MiB")));
        }
    }
    Ok(whole)
}

/// The data of an object as a stream.
pub(super) fn stream_of(data: Vec<u8>) -> BlobData {
    stream::iter([Ok(data.into())]).boxed()
}

fn unexpected_reply() -> CallError {
    internal("the reply does not fit the request")
}

/// The stores that one component is linked to.
#[derive(Clone)]
pub(in crate::wasm) struct StoreClient {
    pub(in crate::wasm) queue: Shared,
    pub(in crate::wasm) source: ComponentId,
}

impl StoreClient {
    fn import_call(&self, request: StoreRequest, data: Vec<u8>) -> ImportCall {
        let (contract, function) = request.route();
        let bytes = wire::encode(&request).map_or(0, |head| head.len()) + data.len();
        let (from, origin) = (self.source.clone(), self.queue.lock().node);
        let input =
            Input::Store(Arc::new(StoreCall { source: from.clone(), origin, request, data }));
        ImportCall { from, contract, function: function.into(), input, bytes, timeout: None }
    }

    async fn call(
        &self,
        request: StoreRequest,
        data: Vec<u8>,
    ) -> Result<(StoreReply, Vec<u8>), CallError> {
        unpack(&self.queue.ask(HostCall::Import(self.import_call(request, data))).await?)
    }

    /// Opens the database `name`. Its link is checked with each request.
    pub(in crate::wasm) fn database(self, name: &str) -> Arc<dyn SqlDatabase> {
        Arc::new(DatabaseClient { client: self, name: name.to_owned(), counters: Arc::default() })
    }

    /// Performs an operation of `wasi:blobstore`.
    pub(in crate::wasm) async fn blobs(
        &self,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, CallError> {
        let BlobRequest { container, operation } = request;
        let (reply, data) = match &operation {
            // Between two providers, the data passes through this node.
            BlobOperation::CopyObject { object, to } | BlobOperation::MoveObject { object, to }
                if !self.queue.lock().is_one_provider(&self.source, &container, &to.container) =>
            {
                let read =
                    BlobOperation::GetData { object: object.clone(), start: 0, end: u64::MAX };
                let (mut reply, data) = self.call_blobs(&container, read, Vec::new()).await?;
                if let BlobReply::Data(_) = reply {
                    let write = BlobOperation::WriteData(to.object.clone());
                    reply = self.call_blobs(&to.container, write, data).await?.0;
                }
                if reply == BlobReply::Done && matches!(operation, BlobOperation::MoveObject { .. })
                {
                    let delete = BlobOperation::DeleteObject(object.clone());
                    reply = self.call_blobs(&container, delete, Vec::new()).await?.0;
                }
                (reply, Vec::new())
            }
            _ => self.call_blobs(&container, operation, collect(data).await?).await?,
        };
        Ok(BlobAnswer { reply, data: (!data.is_empty()).then(|| stream_of(data)) })
    }

    async fn call_blobs(
        &self,
        container: &str,
        operation: BlobOperation,
        data: Vec<u8>,
    ) -> Result<(BlobReply, Vec<u8>), CallError> {
        let request = BlobRequest { container: container.to_owned(), operation };
        match self.call(StoreRequest::Blob(request), data).await? {
            (StoreReply::Blob(reply), data) => Ok((reply, data)),
            _ => Err(unexpected_reply()),
        }
    }
}

impl KeyValue for StoreClient {
    fn handle<'a>(
        &'a self,
        _: &'a CallContext,
        bucket: &'a str,
        operation: KeyValueOperation,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        Box::pin(async move {
            if matches!(operation, KeyValueOperation::Open) {
                return Ok(KeyValueReply::Done);
            }
            let request = KeyValueRequest { bucket: bucket.into(), operation };
            match self.call(StoreRequest::KeyValue(request), Vec::new()).await?.0 {
                StoreReply::KeyValue(reply) => Ok(reply),
                _ => Err(unexpected_reply().into()),
            }
        })
    }
}

/// A database that a component has open.
#[derive(Clone)]
struct DatabaseClient {
    client: StoreClient,
    name: String,
    counters: Arc<SqlSessionCounters>,
}

impl DatabaseClient {
    async fn call(&self, operation: SqlOperation) -> Result<SqlReply, SqlError> {
        let mut request = SqlRequest { database: self.name.clone(), operation };
        request.check()?;
        let is_counted = attach_counters(&self.counters, &mut request.operation);
        let reply = self.client.call(StoreRequest::Sql(request), Vec::new()).await;
        match reply.map_err(SqlError::of_call)?.0 {
            StoreReply::Sql(SqlReply::Failed(error)) => Err(error),
            StoreReply::Sql(reply) if is_counted => Ok(self.counters.update(reply)),
            StoreReply::Sql(reply) => Ok(reply),
            _ => Err(SqlError::of_call(unexpected_reply())),
        }
    }
}

impl SqlDatabase for DatabaseClient {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(self.call(SqlOperation::Run(statement)))
    }

    fn begin<'a>(
        &'a self,
        _: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(async move {
            let SqlReply::Begun { node, transaction: id } = self.call(SqlOperation::Begin).await?
            else {
                return Err(SqlError::of_call(unexpected_reply()));
            };
            let route = TransactionClient { database: self.clone(), node };
            Ok(Arc::new(OpenTransaction::new(route, id)) as Arc<dyn SqlTransaction>)
        })
    }
}

/// The route of a transaction that is open on `node`.
struct TransactionClient {
    database: DatabaseClient,
    node: NodeId,
}

impl TransactionRoute for TransactionClient {
    async fn ask(&self, _: &CallContext, operation: SqlOperation) -> Result<SqlReply, SqlError> {
        self.database.call(operation).await
    }

    fn tell(&self, operation: SqlOperation) {
        let DatabaseClient { client, name, .. } = &self.database;
        let request = StoreRequest::Sql(SqlRequest { database: name.clone(), operation });
        let call = client.import_call(request, Vec::new());
        client.queue.lock().push(HostCall::Detached(call));
    }

    /// The serving node's version is not asked, since a simulated store of any version reads such a commit.
    fn commits_with_statements(&self) -> bool {
        let DatabaseClient { client: StoreClient { queue, source }, name, .. } = &self.database;
        let queue = queue.lock();
        let Some(link) = queue.desired.links().get(source, &SQL).and_then(|it| it.named(name))
        else {
            return false;
        };
        let now = Time::since_start(Duration::from_nanos(queue.moment.monotonic));
        let links = queue.desired.links_between(source, &SQL, &link.to, now);
        self.node != queue.node && may_travel_with_commit(links.map(|(_, link)| link))
    }
}
