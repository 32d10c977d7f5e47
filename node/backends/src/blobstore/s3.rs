//! `wasi:blobstore` on S3 and compatible servers.
//!
//! Objects keep their names there, so other programs can share data with components.

mod client;
mod health;
mod place;
mod requests;
mod upload;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http::StatusCode;
use http::header::{HeaderName, RANGE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rusty_s3::S3Action as _;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{BlobRequest, ObjectId, ObjectInfo};
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::blobstore::{
    Containers, ObjectPage, PAGE, no_bytes, no_container, no_object,
};
use wattle_node_providers::error::{BackendError, SettingsError};
use wattle_runtime::BlobData;

use self::client::{Failure, Repeat, S3Client};
use self::health::WriteNeed;
use self::place::{ContainerLocation, Places, SETTINGS};
use self::requests::{data_of, is_missing, length, object_info};
use crate::http_pool::tls_for;

pub(crate) const KIND: Kind = Kind {
    name: "s3",
    contract: "wasi:blobstore",
    settings: SETTINGS,
    open: |provider, _, settings| Ok(Service::Blobs(Arc::new(S3::open(provider, settings)?))),
};

/// The largest object that S3 copies by itself, in bytes.
const MAX_COPY: u64 = 5 << 30;

/// The header that names the source of a copy, and the characters that are percent-encoded in its path.
const COPY_SOURCE: &str = "x-amz-copy-source";
const IN_PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

/// The containers of one provider.
struct S3 {
    client: Arc<S3Client>,
    places: Places,
    write_need: WriteNeed,
}

impl S3 {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let places = Places::new(provider, settings)?;
        let tls = tls_for(places.scheme(), settings)?;
        let client = S3Client::new(place::credentials(provider, settings)?, places.server(), tls);
        Ok(Self { client: Arc::new(client), places, write_need: WriteNeed::default() })
    }

    /// Returns a container's location, after checking that it exists. A container that is a bucket needs no check: S3
    /// reports a missing bucket on use.
    async fn existing(&self, container: &str) -> Result<ContainerLocation, BackendError> {
        if self.places.are_shared() && self.created_at(container).await?.is_none() {
            return Err(no_container(container));
        }
        self.places.of(container)
    }
}

/// Converts a failure, distinguishing a missing container from a missing object.
fn to_backend_error(container: &str, object: &str, failure: Failure) -> BackendError {
    match failure.code.as_str() {
        "NoSuchBucket" => no_container(container),
        "NoSuchKey" => no_object(container, object),
        _ => failure.into(),
    }
}

fn no_length(object: &str) -> BackendError {
    BackendError::Protocol(format!("S3 did not report the size of `{object}`").into())
}

impl Containers for S3 {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let place = self.places.of(container)?;
            let request = if self.places.are_shared() {
                // The marker object by which S3 consoles show an empty folder.
                let key = &place.prefix;
                let action = place.bucket.put_object(Some(&self.client.credentials), key);
                self.client.request(&action, &[], Bytes::new())
            } else {
                let action = place.bucket.create_bucket(&self.client.credentials);
                let body =
                    action.body().map_err(|error| self.client.failure(&error.to_string()))?;
                self.client.request(&action, &[], body.into())
            };
            match self.ask(request).await {
                Err(failure) if failure.code != "BucketAlreadyOwnedByYou" => Err(failure.into()),
                _ => Ok(()),
            }
        })
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        Box::pin(async move {
            let place = self.places.of(container)?;
            let found = self.head(&place, &place.prefix).await?;
            if let Some(headers) = found {
                return Ok(Some(object_info(&headers).map_or(0, |info| info.created_at)));
            }
            if !self.places.are_shared() {
                return Ok(None);
            }
            // Other programs may have written objects there without creating the container.
            Ok(self.has_keys(&place).await?.then_some(0))
        })
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let place = self.existing(container).await?;
            let mut from = None;
            loop {
                let (objects, next) = self.list(container, from).await?;
                self.delete_all(container, &place, &objects).await?;
                match next {
                    Some(next) => from = Some(next),
                    None => return Ok(()),
                }
            }
        })
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            if self.created_at(container).await?.is_none() {
                return Ok(());
            }
            self.clear(container).await?;
            let place = self.places.of(container)?;
            let request = if self.places.are_shared() {
                let key = &place.prefix;
                let action = place.bucket.delete_object(Some(&self.client.credentials), key);
                self.client.request(&action, &[], Bytes::new())
            } else {
                let action = place.bucket.delete_bucket(&self.client.credentials);
                self.client.request(&action, &[], Bytes::new())
            };
            match self.ask(request).await {
                Err(failure) if !is_missing(&failure) => Err(failure.into()),
                _ => Ok(()),
            }
        })
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>> {
        Box::pin(async move {
            let place = self.places.of(container)?;
            let is_first = from.is_none();
            let page = self.keys(&place, from, PAGE).await;
            let (mut keys, next) =
                page.map_err(|failure| to_backend_error(container, "", failure))?;
            if is_first && keys.is_empty() {
                self.existing(container).await?;
            }
            // The container's own marker.
            keys.retain(|key| !key.is_empty());
            if let Some(why) = keys.iter().find_map(|key| BlobRequest::check_object(key).err()) {
                return Err(BackendError::Rejected(
                    format!(
                        "can't list `{container}` completely: rename or delete the object that \
                         another program has written there: {why}"
                    )
                    .into(),
                ));
            }
            Ok((keys, next))
        })
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        Box::pin(async move {
            let place = self.places.of(container)?;
            let found = self.head(&place, &place.key(object)).await;
            match found? {
                Some(headers) => {
                    let info = object_info(&headers);
                    info.map(Some).ok_or_else(|| no_length(object))
                }
                None if self.created_at(container).await?.is_none() => Err(no_container(container)),
                None => Ok(None),
            }
        })
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        (start, end): (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        Box::pin(async move {
            let place = self.places.of(container)?;
            let range = match (start, end) {
                (0, u64::MAX) => None,
                (_, u64::MAX) => Some(format!("bytes={start}-")),
                _ => Some(format!("bytes={start}-{end}")),
            };
            let request = {
                let key = place.key(object);
                let action = place.bucket.get_object(Some(&self.client.credentials), &key);
                let headers: Vec<_> = range.iter().map(|range| (RANGE, range.as_str())).collect();
                self.client.request(&action, &headers, Bytes::new())
            };
            let response = match self.ask(request).await {
                Ok(response) => response,
                // The object ends before the range begins.
                Err(failure) if matches!(failure.code.as_str(), "InvalidRange" | "416") => {
                    let info = self.info(container, object).await?;
                    let size = info.ok_or_else(|| no_object(container, object))?.size;
                    return if start == size {
                        Ok((0, stream::empty().boxed()))
                    } else {
                        Err(no_bytes(object, size, start))
                    };
                }
                Err(failure) => {
                    self.existing(container).await?;
                    return Err(to_backend_error(container, object, failure));
                }
            };
            let size = length(response.headers()).ok_or_else(|| no_length(object))?;
            let is_whole = start == 0 && size <= end.saturating_add(1);
            if response.status() != StatusCode::PARTIAL_CONTENT && !is_whole {
                return Err(self.client.failure("it has ignored the requested range").into());
            }
            Ok((size, data_of(response)))
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let place = self.existing(container).await?;
            self.write_need.set(&place, object);
            let written = upload::write(&self.client, &place, object, data).await;
            written.map_err(|failure| to_backend_error(container, object, failure))
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let place = self.existing(container).await?;
            self.delete_all(container, &place, objects).await
        })
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let info = self.info(container, object).await?;
            let size = info.ok_or_else(|| no_object(container, object))?.size;
            if size > MAX_COPY {
                let (_, data) = self.read(container, object, (0, u64::MAX)).await?;
                return self.write(&to.container, &to.object, data).await;
            }
            let from = self.places.of(container)?;
            let target = self.existing(&to.container).await?;
            self.write_need.set(&target, &to.object);
            let request = {
                let source = format!("/{}/{}", from.bucket.name(), from.key(object));
                let source = utf8_percent_encode(&source, IN_PATH).to_string();
                let key = target.key(&to.object);
                let credentials = Some(&self.client.credentials);
                let mut action = target.bucket.put_object(credentials, &key);
                action.headers_mut().insert(COPY_SOURCE, source.as_str());
                let header = (HeaderName::from_static(COPY_SOURCE), source.as_str());
                self.client.request(&action, &[header], Bytes::new())
            };
            let failed = |failure| to_backend_error(&to.container, object, failure);
            let sent = self.client.send(request.map_err(failed)?, Repeat::SlowWrite).await;
            let copied = self.client.document(sent.map_err(failed)?, "CopyObjectResult").await;
            copied.map(drop).map_err(failed)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let (login, write_right) = tokio::join!(self.check_login(), self.check_write_right());
            login.and(write_right)
        })
    }
}
