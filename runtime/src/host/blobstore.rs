//! `wasi:blobstore`, backed by the node's blob stores.

mod incoming;
mod names;
mod outgoing;
mod values;

use std::sync::Arc;

use wasmtime::component::{HasSelf, Linker, Resource};
use wattle_contracts::provider::{self, BlobOperation as Op, BlobReply, BlobRequest};
use wattle_runtime_wasi::StoreData;

pub(crate) use self::wasi::blobstore::types::{ContainerMetadata, ObjectId, ObjectMetadata};
use self::wasi::blobstore::{blobstore, container, types};
use crate::host_services::BlobAnswer;
use crate::state::State;

wasmtime::component::bindgen!({
    path: ["../contracts/wit/wasi-io-0.2.12", "../contracts/wit/wasi-blobstore-0.2.0-draft"],
    world: "wasi:blobstore/imports",
    imports: { default: async | trappable },
    with: {
        "wasi:io": wasmtime_wasi::p2::bindings::io,
        "wasi:blobstore/types.outgoing-value": outgoing::OutgoingValue,
        "wasi:blobstore/types.incoming-value": incoming::IncomingValue,
        "wasi:blobstore/container.container": Container,
        "wasi:blobstore/container.stream-object-names": names::ObjectNames,
    },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.2.0-draft";

pub(super) fn add_types(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(super) fn add_container(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    container::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(super) fn add_blobstore(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    blobstore::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// A container that a component has open, by its name.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this module")]
pub struct Container(Arc<str>);

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, String>>;

/// The error when a call has too many concurrent transfers, in either direction.
const TOO_MANY: &str = "too many object transfers and HTTP requests are in progress for this call: \
     finish or drop some first";

impl State {
    /// Executes `operation` on a container.
    async fn ask_blobs(&mut self, container: &str, operation: Op) -> Outcome<BlobAnswer> {
        let context = self.outbound()?.pass().await?;
        let request = BlobRequest { container: container.to_owned(), operation };
        if let Err(why) = request.check() {
            return Ok(Err(why.to_string()));
        }
        let actor = Arc::clone(self.actor());
        let answer = actor.host_services.blobs(context, &actor.id, request, None).await;
        let answer = answer.and_then(|answer| match answer.reply {
            BlobReply::Failed(why) => Err(why),
            _ => Ok(answer),
        });
        Ok(answer.inspect_err(|why| self.context().note_store_failure(why)))
    }

    /// Executes an operation without data. `read` extracts the result from a reply of the expected kind.
    async fn ask_blobs_for<T>(
        &mut self,
        container: &str,
        operation: Op,
        read: impl FnOnce(BlobReply) -> Option<T> + Send,
    ) -> Outcome<T> {
        let answer = self.ask_blobs(container, operation).await?;
        Ok(answer.and_then(|answer| read(answer.reply).ok_or_else(unexpected_reply)))
    }

    fn name_of(&mut self, container: &Resource<Container>) -> wasmtime::Result<Arc<str>> {
        let Container(name) = self.table().get(container)?;
        Ok(Arc::clone(name))
    }

    /// Executes `operation`, and opens the container if it succeeds.
    async fn open_container(&mut self, name: &str, operation: Op) -> Outcome<Resource<Container>> {
        match self.ask_blobs(name, operation).await? {
            Ok(_) => Ok(Ok(self.table().push(Container(name.into()))?)),
            Err(why) => Ok(Err(why)),
        }
    }
}

fn unexpected_reply() -> String {
    "internal: the response does not match the request".into()
}

fn done(reply: BlobReply) -> Option<()> {
    matches!(reply, BlobReply::Done).then_some(())
}

fn exists(reply: BlobReply) -> Option<bool> {
    match reply {
        BlobReply::Exists(exists) => Some(exists),
        _ => None,
    }
}

impl From<types::ObjectId> for provider::ObjectId {
    fn from(id: types::ObjectId) -> Self {
        Self { container: id.container, object: id.object }
    }
}

impl container::Host for StoreData {}

impl container::HostContainer for StoreData {
    async fn name(&mut self, container: Resource<Container>) -> Outcome<String> {
        Ok(Ok(State::of(self)?.name_of(&container)?.to_string()))
    }

    async fn info(&mut self, container: Resource<Container>) -> Outcome<types::ContainerMetadata> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        let info = |reply| match reply {
            BlobReply::Container(created_at) => {
                Some(types::ContainerMetadata { name: name.to_string(), created_at })
            }
            _ => None,
        };
        state.ask_blobs_for(&name, Op::ContainerInfo, info).await
    }

    async fn get_data(
        &mut self,
        container: Resource<Container>,
        object: String,
        start: u64,
        end: u64,
    ) -> Outcome<Resource<incoming::IncomingValue>> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        let Some(place) = state.under_way() else { return Ok(Err(TOO_MANY.into())) };
        match state.ask_blobs(&name, Op::GetData { object, start, end }).await? {
            Ok(BlobAnswer { reply: BlobReply::Data(size), data }) => {
                let value = incoming::IncomingValue::new(size, data, place);
                Ok(Ok(state.table().push(value)?))
            }
            Ok(_) => Ok(Err(unexpected_reply())),
            Err(why) => Ok(Err(why)),
        }
    }

    async fn write_data(
        &mut self,
        container: Resource<Container>,
        object: String,
        value: Resource<outgoing::OutgoingValue>,
    ) -> Outcome<()> {
        let state = State::of(self)?;
        let context = state.outbound()?.pass().await?;
        let container = state.name_of(&container)?.to_string();
        let request = BlobRequest { container, operation: Op::WriteData(object) };
        if let Err(why) = request.check() {
            return Ok(Err(why.to_string()));
        }
        let actor = Arc::clone(state.actor());
        // The upload takes whatever the component writes from now on.
        state.gate().note_bypass();
        Ok(state.table().get_mut(&value)?.send(actor, context, request))
    }

    async fn list_objects(
        &mut self,
        container: Resource<Container>,
    ) -> Outcome<Resource<names::ObjectNames>> {
        let state = State::of(self)?;
        let mut names = names::ObjectNames::of(state.name_of(&container)?);
        match names.fetch(state).await? {
            Ok(()) => Ok(Ok(state.table().push(names)?)),
            Err(why) => Ok(Err(why)),
        }
    }

    async fn delete_object(
        &mut self,
        container: Resource<Container>,
        object: String,
    ) -> Outcome<()> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        state.ask_blobs_for(&name, Op::DeleteObject(object), done).await
    }

    async fn delete_objects(
        &mut self,
        container: Resource<Container>,
        objects: Vec<String>,
    ) -> Outcome<()> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        for some in objects.chunks(BlobRequest::MAX_OBJECTS) {
            let operation = Op::DeleteObjects(some.to_vec());
            if let Err(why) = state.ask_blobs_for(&name, operation, done).await? {
                return Ok(Err(why));
            }
        }
        Ok(Ok(()))
    }

    async fn has_object(
        &mut self,
        container: Resource<Container>,
        object: String,
    ) -> Outcome<bool> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        state.ask_blobs_for(&name, Op::HasObject(object), exists).await
    }

    async fn object_info(
        &mut self,
        container: Resource<Container>,
        object: String,
    ) -> Outcome<types::ObjectMetadata> {
        let state = State::of(self)?;
        let container = state.name_of(&container)?;
        let operation = Op::ObjectInfo(object.clone());
        let info = |reply| match reply {
            BlobReply::Object(info) => Some(types::ObjectMetadata {
                name: object,
                container: container.to_string(),
                created_at: info.created_at,
                size: info.size,
            }),
            _ => None,
        };
        state.ask_blobs_for(&container, operation, info).await
    }

    async fn clear(&mut self, container: Resource<Container>) -> Outcome<()> {
        let state = State::of(self)?;
        let name = state.name_of(&container)?;
        state.ask_blobs_for(&name, Op::Clear, done).await
    }

    async fn drop(&mut self, container: Resource<Container>) -> wasmtime::Result<()> {
        self.table().delete(container)?;
        Ok(())
    }
}

impl blobstore::Host for StoreData {
    async fn create_container(&mut self, name: String) -> Outcome<Resource<Container>> {
        State::of(self)?.open_container(&name, Op::CreateContainer).await
    }

    async fn get_container(&mut self, name: String) -> Outcome<Resource<Container>> {
        State::of(self)?.open_container(&name, Op::GetContainer).await
    }

    async fn delete_container(&mut self, name: String) -> Outcome<()> {
        State::of(self)?.ask_blobs_for(&name, Op::DeleteContainer, done).await
    }

    async fn container_exists(&mut self, name: String) -> Outcome<bool> {
        State::of(self)?.ask_blobs_for(&name, Op::ContainerExists, exists).await
    }

    async fn copy_object(&mut self, from: types::ObjectId, to: types::ObjectId) -> Outcome<()> {
        let operation = Op::CopyObject { object: from.object, to: to.into() };
        State::of(self)?.ask_blobs_for(&from.container, operation, done).await
    }

    async fn move_object(&mut self, from: types::ObjectId, to: types::ObjectId) -> Outcome<()> {
        let operation = Op::MoveObject { object: from.object, to: to.into() };
        State::of(self)?.ask_blobs_for(&from.container, operation, done).await
    }
}
