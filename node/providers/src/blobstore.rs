//! `wasi:blobstore` on the node that serves a provider: the backend trait, and the streaming of data.

#[cfg(feature = "files")]
mod files;
mod memory;
pub(crate) mod process;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{
    BlobOperation as Op, BlobReply, BlobRequest, ObjectId, ObjectInfo,
};
use wattle_contracts::record::Grant;
use wattle_mesh_net::BodyStream;
use wattle_node_storage::state::PLAIN_FILES;
use wattle_runtime::{BlobAnswer, BlobData};

pub use self::memory::MemoryContainers;
use crate::backends::embedded::{FileFormat, StoreFile};
use crate::backends::{BackendSource, LocalProvider, Service};
use crate::error::{BackendError, SettingsError};
use crate::replication::Machine;

/// The files that the embedded backend keeps in a provider's folder.
pub(crate) const FORMAT: FileFormat = FileFormat {
    classify: |names| match *names {
        [PLAIN_FILES] => Some(BLOB),
        [_, name] if format!("sha256:{name}").parse::<Digest>().is_ok() => Some(BLOB),
        _ => None,
    },
    #[cfg(feature = "files")]
    reader: Some(crate::backends::embedded::FolderReader {
        is_format_of: |folder| folder.join(PLAIN_FILES).is_file(),
        check: files::check,
        repair: |_, folder, is_cancelled| files::repair(folder, is_cancelled),
        count: files::count_objects,
        count_undelivered: |_| Ok(0),
    }),
    #[cfg(not(feature = "files"))]
    reader: None,
};

/// An object, or the description of a container.
#[cfg(feature = "files")]
const BLOB: StoreFile = StoreFile::Immutable(files::check_file);
/// A build without the embedded backend can't read a blob, and accepts it.
#[cfg(not(feature = "files"))]
const BLOB: StoreFile = StoreFile::Immutable(|_, _| Ok(()));

/// The number of names on one page of a listing. This many names of maximum length fit into one message.
pub const PAGE: usize = 1_000;

/// A page of object names, and the backend's cursor for the next page.
pub type ObjectPage = (Vec<String>, Option<String>);

/// The containers of one provider. Names are within the contract's limits. Errors are meant for a component and its
/// operator.
pub trait Containers: Send + Sync {
    /// Creates a container, unless it exists.
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Returns a container's creation time in seconds since the Unix epoch, or 0 if that is unknown. Returns `None` if
    /// the container does not exist.
    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>>;

    /// Deletes all objects of a container.
    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Deletes a container and its objects. A missing container is not an error.
    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Lists up to [`PAGE`] objects, from the start or from the cursor `from`.
    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>>;

    /// Returns an object's metadata, or `None` if the object does not exist.
    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>>;

    /// Reads an inclusive range of an object, up to the object's end. Returns the number of bytes, and the data.
    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        range: (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>>;

    /// Creates or replaces an object atomically.
    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Deletes objects, ignoring those that do not exist.
    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Copies an object to `to`, replacing any object there.
    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Runs the health check. The error is meant for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;

    /// Lists the containers, for a restore. The embedded backend can.
    fn names(&self) -> BoxFuture<'_, Result<Vec<String>, BackendError>> {
        Box::pin(async {
            Err(BackendError::Unsupported("this backend can't list its containers".into()))
        })
    }

    /// Takes a snapshot with all acknowledged writes. The embedded backend can.
    fn snapshot(&self) -> BoxFuture<'_, Result<Box<dyn ObjectSnapshot>, BackendError>> {
        Box::pin(async { Err(BackendError::Unsupported("this backend has no snapshots".into())) })
    }
}

/// The containers and objects that a store had at one moment. Its methods block.
pub trait ObjectSnapshot: Send {
    /// Passes each container to `visit`, followed by its objects. Equal contents have the same order.
    fn walk(
        self: Box<Self>,
        visit: &mut dyn FnMut(SnapshotEntry<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()>;

    /// The size and the data of one object, if the snapshot can look objects up.
    fn read(&self, _container: &str, _object: &str) -> Result<(u64, BlobData), BackendError> {
        Err(BackendError::Unsupported("this snapshot can be read only in order".into()))
    }
}

/// An entry of an [`ObjectSnapshot`].
pub enum SnapshotEntry<'a> {
    /// A container with this name.
    Container(&'a str),
    /// An object.
    Object {
        /// The name of its container.
        container: &'a str,
        /// Its name.
        name: String,
        /// Its size, in bytes.
        size: u64,
        /// Its bytes.
        data: BlobData,
    },
}

/// The embedded containers in a provider's `folder`, which may not exist yet. Fails in a build without that backend.
pub fn embedded(folder: &Path) -> Result<Arc<dyn Containers>, SettingsError> {
    #[cfg(feature = "files")]
    return Ok(Arc::new(files::Files::new(folder)));
    #[cfg(not(feature = "files"))]
    {
        _ = folder;
        let name = wattle_contracts::record::Backend::EMBEDDED;
        Err(SettingsError::NotBuiltIn { contract: "wasi:blobstore", name, feature: "files" })
    }
}

/// Whether this build has the embedded backend.
pub const HAS_EMBEDDED: bool = cfg!(feature = "files");

/// The containers in the `folder` of a running replica, for reading. `None` in a build without the embedded backend.
pub fn of_replica(folder: &Path) -> Option<Arc<dyn Containers>> {
    #[cfg(feature = "files")]
    return Some(Arc::new(files::Files::of_replica(folder)));
    #[cfg(not(feature = "files"))]
    {
        _ = folder;
        None
    }
}

/// The replica of a store in `majority` mode, in the provider's `folder`. `None` in a build without the embedded backend.
pub fn replica(folder: &Path) -> Option<Arc<dyn Machine>> {
    #[cfg(feature = "files")]
    return Some(Arc::new(files::Replica::new(folder)));
    #[cfg(not(feature = "files"))]
    {
        _ = folder;
        None
    }
}

/// The error for a container that does not exist.
pub fn no_container(container: &str) -> BackendError {
    BackendError::NotFound(format!("there is no container `{container}`: create it first").into())
}

/// The error for an object that does not exist.
pub fn no_object(container: &str, object: &str) -> BackendError {
    BackendError::NotFound(format!("the container `{container}` has no object `{object}`").into())
}

/// The error for a read that starts beyond the end of an object.
pub fn no_bytes(object: &str, size: u64, start: u64) -> BackendError {
    BackendError::Rejected(
        format!("`{object}` has {size} bytes: the offset {start} is beyond its end").into(),
    )
}

/// Executes `request` on the node that serves `provider`.
pub async fn serve(
    backends: &impl BackendSource,
    (provider, local): (&ComponentId, LocalProvider<'_>),
    request: BlobRequest,
    data: Option<BlobData>,
) -> Result<BlobAnswer, CallError> {
    let backend = match local {
        LocalProvider::Backend(backend) => backend,
        LocalProvider::Component(actor, context) => {
            return actor.blobs(context, request, data).await;
        }
    };
    let done = match backends.open_backend(provider, backend).await {
        Ok(Service::Blobs(containers)) => handle(&*containers, request, data).await,
        Ok(_) => Err(BackendError::other(format!("`{provider}` is not a blob store"))),
        Err(error) => Err(error),
    };
    Ok(done.unwrap_or_else(|error| BlobReply::Failed(error.for_component()).into()))
}

/// Executes `request`. `data` is its body.
pub async fn handle(
    containers: &dyn Containers,
    request: BlobRequest,
    data: Option<BlobData>,
) -> Result<BlobAnswer, BackendError> {
    let BlobRequest { container, operation } = request;
    let container = container.as_str();
    let reply = match operation {
        Op::CreateContainer => containers.create(container).await.map(|()| BlobReply::Done)?,
        Op::GetContainer => created_at(containers, container).await.map(|_| BlobReply::Done)?,
        Op::ContainerInfo => BlobReply::Container(created_at(containers, container).await?),
        Op::ContainerExists => BlobReply::Exists(containers.created_at(container).await?.is_some()),
        Op::DeleteContainer => containers.remove(container).await.map(|()| BlobReply::Done)?,
        Op::Clear => containers.clear(container).await.map(|()| BlobReply::Done)?,
        Op::ListObjects(from) => {
            let (names, next) = containers.list(container, from).await?;
            BlobReply::Objects(names, next)
        }
        Op::HasObject(object) => {
            BlobReply::Exists(containers.info(container, &object).await?.is_some())
        }
        Op::ObjectInfo(object) => {
            let info = containers.info(container, &object).await?;
            BlobReply::Object(info.ok_or_else(|| no_object(container, &object))?)
        }
        Op::GetData { object, start, end } => {
            let (size, data) = containers.read(container, &object, (start, end)).await?;
            return Ok(BlobAnswer { reply: BlobReply::Data(size), data: Some(data) });
        }
        Op::WriteData(object) => {
            let data = data.ok_or_else(|| {
                BackendError::Other("internal: the write request has no data".into())
            })?;
            containers.write(container, &object, data).await?;
            BlobReply::Done
        }
        Op::DeleteObject(object) => {
            containers.delete(container, &[object]).await?;
            BlobReply::Done
        }
        Op::DeleteObjects(objects) => {
            containers.delete(container, &objects).await?;
            BlobReply::Done
        }
        Op::CopyObject { object, to } => {
            containers.copy(container, &object, &to).await?;
            BlobReply::Done
        }
        // An object that is moved onto itself must not be copied and then deleted.
        Op::MoveObject { object, to } if to.container == container && to.object == object => {
            let info = containers.info(container, &object).await?;
            info.map(|_| BlobReply::Done).ok_or_else(|| no_object(container, &object))?
        }
        Op::MoveObject { object, to } => {
            containers.copy(container, &object, &to).await?;
            containers.delete(container, &[object]).await?;
            BlobReply::Done
        }
    };
    Ok(reply.into())
}

/// Returns a container's creation time. Fails if the container does not exist.
async fn created_at(containers: &dyn Containers, container: &str) -> Result<u64, BackendError> {
    containers.created_at(container).await?.ok_or_else(|| no_container(container))
}

/// The data as the body of a call or a reply.
pub fn body_of(data: BlobData) -> BodyStream {
    BodyStream::new(data.map(|part| part.map_err(|why| CallError::new(ErrorKind::Internal, why))))
}

/// Converts a body to the data of an object.
pub fn data_of(body: BodyStream) -> BlobData {
    body.map(|part| part.map_err(|error| error.to_string())).boxed()
}

/// Makes `data` fail once it exceeds the bytes that a link grants per call.
pub fn limited(data: BlobData, grant: &Grant) -> BlobData {
    let Some(most) = grant.bytes_per_call else { return data };
    let mut left = most;
    let too_much = move || format!("the link grants {most} bytes a call, and the object has more");
    let parts = data.map(move |part: Result<Bytes, String>| -> Result<Bytes, String> {
        let part = part?;
        left = left.checked_sub(part.len() as u64).ok_or_else(too_much)?;
        Ok(part)
    });
    parts.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_object_is_limited_to_the_granted_size() {
        let grant = Grant { bytes_per_call: Some(4), ..Grant::ALL };
        let data = |parts: [&'static str; 2]| {
            let parts = parts.into_iter().map(|part| Ok(part.into()));
            limited(futures::stream::iter(parts).boxed(), &grant).collect::<Vec<_>>()
        };
        assert!(data(["ab", "cd"]).await.iter().all(Result::is_ok));
        let why = data(["ab", "cde"]).await.pop().unwrap().unwrap_err();
        assert!(why.contains("grants 4 bytes"), "{why}");
    }
}
