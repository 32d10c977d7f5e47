//! The blob store of a process provider. Objects are transferred in parts.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::provider::{ObjectId, ObjectInfo};
use wattle_provider::blobs::{Object, Request as Blobs};
use wattle_provider::protocol::Request;
use wattle_runtime::BlobData;

use crate::backends::processes::client::{Client, Failure};
use crate::blobstore::{Containers, ObjectPage, PAGE, no_bytes, no_container, no_object};
use crate::error::BackendError;

/// The number of an object's bytes in one request.
const PART_BYTES: usize = 1 << 20;

/// The containers of a process. The client is shared with the objects that are being read.
pub(crate) struct ProcessContainers(pub(crate) Arc<Client>);

impl ProcessContainers {
    async fn change(&self, request: Blobs) -> Result<(), BackendError> {
        Ok(self.0.change(Request::Blobs(request), &[]).await.map(drop)?)
    }

    /// Returns the container's name, or an error if it does not exist.
    async fn existing(&self, container: &str) -> Result<String, BackendError> {
        let created = self.created_at(container).await?;
        created.map(|_| container.into()).ok_or_else(|| no_container(container))
    }

    async fn object(&self, container: &str, object: &str) -> Result<Option<Object>, BackendError> {
        let request =
            Blobs::ObjectInfo { container: self.existing(container).await?, object: object.into() };
        Ok(self.0.read(Request::Blobs(request)).await?.0.object)
    }
}

impl Containers for ProcessContainers {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.change(Blobs::CreateContainer { container: container.into() }))
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        let request = Request::Blobs(Blobs::ContainerInfo { container: container.into() });
        Box::pin(async move { Ok(self.0.read(request).await?.0.created) })
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let mut from = None;
            loop {
                let (objects, next) = self.list(container, from).await?;
                self.delete(container, &objects).await?;
                if next.is_none() {
                    return Ok(());
                }
                from = next;
            }
        })
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.change(Blobs::DeleteContainer { container: container.into() }))
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>> {
        Box::pin(async move {
            let request = Blobs::ListObjects { container: self.existing(container).await?, from };
            let (answer, _) = self.0.read(Request::Blobs(request)).await?;
            let names = answer
                .keys
                .filter(|names| names.len() <= PAGE)
                .ok_or(Failure::UnexpectedResponse)?;
            Ok((names, answer.next))
        })
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        Box::pin(async move {
            let found = self.object(container, object).await?;
            Ok(found.map(|Object { size, created, .. }| ObjectInfo { created_at: created, size }))
        })
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        (start, last): (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        Box::pin(async move {
            let found = self.object(container, object).await?;
            let Object { size, version, .. } = found.ok_or_else(|| no_object(container, object))?;
            if start > size {
                return Err(no_bytes(object, size, start));
            }
            let end = size.min(last.saturating_add(1));
            let (client, container, object) =
                (Arc::clone(&self.0), container.to_owned(), object.to_owned());
            let part = move |start: u64| {
                let length = (end - start).min(PART_BYTES as u64);
                let (container, object, version) =
                    (container.clone(), object.clone(), version.clone());
                let request =
                    Request::Blobs(Blobs::Read { container, object, version, start, length });
                let client = Arc::clone(&client);
                async move {
                    let (_, data) = client.read(request).await?;
                    if data.len() as u64 == length {
                        Ok(data.into())
                    } else {
                        Err(Failure::UnexpectedResponse)
                    }
                }
            };
            let parts = stream::iter((start..end).step_by(PART_BYTES)).then(part);
            Ok((end.saturating_sub(start), parts.map_err(|failure| failure.to_string()).boxed()))
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        mut data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let (container, object) = (self.existing(container).await?, object.into());
            let begin = |upload| Request::Blobs(Blobs::BeginUpload { container, object, upload });
            let cancel = |upload| Request::Blobs(Blobs::CancelUpload { upload });
            let mut session = self.0.begin(begin, cancel).await?;
            let (upload, mut part) = (session.number, Vec::new());
            let append = || Request::Blobs(Blobs::Append { upload });
            while let Some(more) =
                data.try_next().await.map_err(|why| BackendError::Other(why.into()))?
            {
                for piece in more.chunks(PART_BYTES) {
                    part.extend_from_slice(piece);
                    if part.len() >= PART_BYTES {
                        session.ask(append(), std::mem::take(&mut part)).await?;
                    }
                }
            }
            session.ask(append(), part).await?;
            Ok(session.end(Request::Blobs(Blobs::FinishUpload { upload })).await?)
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let container = self.existing(container).await?;
            self.change(Blobs::DeleteObjects { container, objects: objects.to_vec() }).await
        })
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let (_, data) = self.read(container, object, (0, u64::MAX)).await?;
            self.write(&to.container, &to.object, data).await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(Client::check(&self.0))
    }
}
