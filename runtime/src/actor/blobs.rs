//! A component that serves as a blob store by exporting `wasi:blobstore`.
//!
//! The container is opened for each request, like a bucket. A read, a write or a listing keeps its
//! instance until all data has been transferred.

mod flow;
mod streams;

use std::sync::{Arc, LazyLock};

use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Lower, ResourceAny};
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{
    BlobOperation as Op, BlobReply, BlobRequest, ObjectId, ObjectInfo,
};

use self::flow::Flow;
use self::streams::{Input, Output};
use super::Actor;
use super::session::Session;
use crate::host::blobstore::{ContainerMetadata, ObjectId as Place, ObjectMetadata};
use crate::host_services::{BlobAnswer, BlobData, CallContext};

static STORE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "blobstore", "blobstore"));
static CONTAINER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "blobstore", "container"));
static TYPES: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "blobstore", "types"));

/// Reads up to this size, in bytes, are done in one call without a stream.
const MAX_WHOLE_BYTES: u64 = 256 << 10;

/// The reason why a request failed.
enum Failure {
    /// An error from the component, or from the data that it was to write.
    Reported(String),
    Call(CallError),
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// An instance, and the handles to drop in reverse order when the request ends.
struct Guest {
    session: Session,
    handles: Vec<ResourceAny>,
}

/// The reply to a request, and the data that follows it.
type Begun = (BlobReply, Option<Flow>);

impl Actor {
    /// Executes `request` on the component's containers. `data` is the request's body.
    pub fn blobs(
        self: &Arc<Self>,
        context: CallContext,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> BoxFuture<'_, Result<BlobAnswer, CallError>> {
        Box::pin(async move {
            let mut guest = Guest { session: Session::begin(self, context)?, handles: Vec::new() };
            let reply = match guest.operate(request, data).await {
                Ok((reply, Some(flow))) => {
                    return Ok(BlobAnswer { reply, data: Some(flow.of(guest)) });
                }
                Ok((reply, None)) => reply,
                Err(Failure::Reported(why)) => BlobReply::Failed(CallError::truncate(why)),
                Err(Failure::Call(error)) => return Err(error),
            };
            guest.close().await;
            Ok(reply.into())
        })
    }
}

impl Guest {
    async fn operate(
        &mut self,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<Begun, Failure> {
        let store = (&*STORE, request.function());
        let BlobRequest { container: name, operation } = request;
        let done = |()| BlobReply::Done;
        let reply = match operation {
            Op::CreateContainer | Op::GetContainer => {
                self.open(store, (name,)).await.map(|_| BlobReply::Done)?
            }
            Op::DeleteContainer => self.ask(store, (name,)).await.map(done)?,
            Op::ContainerExists => BlobReply::Exists(self.ask(store, (name,)).await?),
            Op::CopyObject { object, to } | Op::MoveObject { object, to } => {
                let ObjectId { container, object: other } = to;
                let places =
                    (Place { container: name, object }, Place { container, object: other });
                self.ask(store, places).await.map(done)?
            }
            operation => {
                let container = self.open((&STORE, "get-container"), (name,)).await?;
                return self.in_container(container, store.1, operation, data).await;
            }
        };
        Ok((reply, None))
    }

    async fn in_container(
        &mut self,
        container: ResourceAny,
        function: &str,
        operation: Op,
        data: Option<BlobData>,
    ) -> Result<Begun, Failure> {
        let method = format!("[method]container.{function}");
        let (method, done) = ((&*CONTAINER, method.as_str()), |()| BlobReply::Done);
        let reply = match (operation, data) {
            (Op::ContainerInfo, _) => {
                let info: ContainerMetadata = self.ask(method, (container,)).await?;
                BlobReply::Container(info.created_at)
            }
            (Op::Clear, _) => self.ask(method, (container,)).await.map(done)?,
            (Op::HasObject(name), _) => {
                BlobReply::Exists(self.ask(method, (container, name)).await?)
            }
            (Op::ObjectInfo(name), _) => {
                let info: ObjectMetadata = self.ask(method, (container, name)).await?;
                BlobReply::Object(ObjectInfo { created_at: info.created_at, size: info.size })
            }
            (Op::DeleteObject(name), _) => self.ask(method, (container, name)).await.map(done)?,
            (Op::DeleteObjects(names), _) => {
                self.ask(method, (container, names)).await.map(done)?
            }
            (Op::ListObjects(None), _) => {
                let names = self.open(method, (container,)).await?;
                return Ok((BlobReply::Objects(Vec::new(), None), Some(Flow::Names(names))));
            }
            (Op::GetData { object, start, end }, _) => {
                let value = self.ask(method, (container, object, start, end)).await?;
                return self.read(value).await;
            }
            (Op::WriteData(name), Some(data)) => {
                let new = (&*TYPES, "[static]outgoing-value.new-outgoing-value");
                let value: ResourceAny = self.session.call(new, ()).await?;
                self.handles.push(value);
                self.ask::<_, ()>(method, (container, name, value)).await?;
                self.write(value, data).await.map(done)?
            }
            // A component's listing has no pages, so this one began when the link had another target.
            _ => {
                return Err(Failure::Reported(
                    "the provider changed during the request: try again".into(),
                ));
            }
        };
        Ok((reply, None))
    }

    async fn read(&mut self, value: ResourceAny) -> Result<Begun, Failure> {
        let size: u64 =
            self.session.call((&TYPES, "[method]incoming-value.size"), (value,)).await?;
        if size <= MAX_WHOLE_BYTES {
            let consume = (&*TYPES, "[static]incoming-value.incoming-value-consume-sync");
            let whole: Vec<u8> = self.ask(consume, (value,)).await?;
            return Ok((BlobReply::Data(whole.len() as u64), Some(Flow::Whole(whole.into()))));
        }
        let consume = (&*TYPES, "[static]incoming-value.incoming-value-consume-async");
        let stream = self.ask(consume, (value,)).await?;
        Ok((BlobReply::Data(size), Some(Flow::Bytes(Input::take(self, stream).await?, size))))
    }

    /// If `data` fails midway, the value is dropped without being finished.
    async fn write(&mut self, value: ResourceAny, mut data: BlobData) -> Result<(), Failure> {
        let body = (&*TYPES, "[method]outgoing-value.outgoing-value-write-body");
        let stream: Result<ResourceAny, ()> = self.session.call(body, (value,)).await?;
        let stream =
            stream.map_err(|()| self.contract_error("returned no stream for the object"))?;
        let mut output = Output::take(self, stream).await?;
        loop {
            let part = data.try_next().await;
            self.session.put_off();
            match part.map_err(Failure::Reported)? {
                Some(part) => output.write(self, part).await?,
                None => break,
            }
        }
        output.close(self).await?;
        self.handles.retain(|handle| *handle != value);
        self.ask((&TYPES, "[static]outgoing-value.finish"), (value,)).await
    }

    /// Calls a function that may return an error.
    async fn ask<P, R>(&mut self, function: (&ContractId, &str), arguments: P) -> Result<R, Failure>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
        R: ComponentType + Lift + Send + Sync + 'static,
    {
        let answer: Result<R, String> = self.session.call(function, arguments).await?;
        answer.map_err(Failure::Reported)
    }

    /// Calls a function that returns a handle, and keeps the handle until the request ends.
    async fn open<P>(
        &mut self,
        function: (&ContractId, &str),
        arguments: P,
    ) -> Result<ResourceAny, Failure>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
    {
        let handle = self.ask(function, arguments).await?;
        self.handles.push(handle);
        Ok(handle)
    }

    /// The error for a component that violates its contract.
    fn contract_error(&self, what: &str) -> Failure {
        Failure::Reported(format!("{} {what}", self.session.actor().id()))
    }

    /// Releases the handles. A failure goes to the component's log, and changes neither the
    /// operation nor its reply.
    async fn close(mut self) {
        while let Some(handle) = self.handles.pop() {
            if self.session.release(handle).await.is_err() {
                return;
            }
        }
        self.session.end();
    }
}
