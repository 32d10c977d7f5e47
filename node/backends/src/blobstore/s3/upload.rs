//! Uploads objects of unknown length to S3: a small one in one request, and any other as a multipart upload.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use http::Request;
use http::header::ETAG;
use http_body_util::Full;
use tokio::runtime::Handle;
use wattle_runtime::BlobData;

use super::client::{Failure, Repeat, S3Client, element};
use super::place::ContainerLocation;

/// The size of a part, in bytes. The node holds two at a time: one being sent and one being received. Some servers
/// require all parts but the last to have the same size.
pub(super) const PART: usize = 8 << 20;

/// Maximum number of parts of an object.
const MAX_PARTS: usize = 10_000;

/// Data in pieces of [`PART`].
struct Parts {
    data: BlobData,
    /// The bytes that did not fit into the previous part.
    rest: Bytes,
    has_ended: bool,
}

impl Parts {
    /// Returns the next part. The last one may be shorter, and is followed by empty ones.
    async fn next(&mut self) -> Result<Bytes, Failure> {
        let mut part = BytesMut::new();
        while part.len() < PART {
            let fits = self.rest.len().min(PART - part.len());
            part.extend_from_slice(&self.rest.split_to(fits));
            if !self.rest.is_empty() {
                continue;
            }
            if self.has_ended {
                break;
            }
            match self.data.next().await {
                Some(more) => self.rest = more.map_err(Failure::new)?,
                None => self.has_ended = true,
            }
        }
        Ok(part.freeze())
    }
}

/// Writes an object.
pub(super) async fn write(
    client: &Arc<S3Client>,
    place: &ContainerLocation,
    object: &str,
    data: BlobData,
) -> Result<(), Failure> {
    let mut parts = Parts { data, rest: Bytes::new(), has_ended: false };
    let mut part = parts.next().await?;
    let key = place.key(object);
    if parts.has_ended {
        let action = place.bucket.put_object(Some(&client.credentials), &key);
        return client.send(client.request(&action, &[], part)?, Repeat::Write).await.map(drop);
    }
    let upload = Upload::begin(client, place, key).await?;
    let mut etags = Vec::new();
    while !part.is_empty() {
        if etags.len() == MAX_PARTS {
            let most = (PART * MAX_PARTS) >> 30;
            return Err(Failure::new(format!("the object has more than {most} GiB")));
        }
        let (etag, next) = tokio::try_join!(upload.send(etags.len() + 1, part), parts.next())?;
        etags.push(etag);
        part = next;
    }
    upload.complete(&etags).await
}

/// A multipart upload in progress. Dropping it before completion deletes its parts on the server.
struct Upload {
    client: Arc<S3Client>,
    place: ContainerLocation,
    key: String,
    id: String,
    is_complete: bool,
}

impl Upload {
    async fn begin(
        client: &Arc<S3Client>,
        place: &ContainerLocation,
        key: String,
    ) -> Result<Self, Failure> {
        let credentials = Some(&client.credentials);
        let request = client.request(
            &place.bucket.create_multipart_upload(credentials, &key),
            &[],
            Bytes::new(),
        )?;
        let begun = client.document(client.send(request, Repeat::Part).await?, "UploadId").await?;
        let id =
            element(&begun, "UploadId").ok_or_else(|| Failure::new("S3 returned no upload id"))?;
        Ok(Self {
            client: Arc::clone(client),
            place: place.clone(),
            key,
            id: id.to_owned(),
            is_complete: false,
        })
    }

    /// Uploads a part, and returns its ETag.
    async fn send(&self, number: usize, part: Bytes) -> Result<String, Failure> {
        let number = u16::try_from(number).unwrap_or(u16::MAX);
        let Self { client, place, key, id, .. } = self;
        let action = place.bucket.upload_part(Some(&client.credentials), key, number, id);
        let response = client.send(client.request(&action, &[], part)?, Repeat::Part).await?;
        let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok());
        etag.map(str::to_owned).ok_or_else(|| Failure::new("S3 returned no ETag for a part"))
    }

    /// Completes the upload, which creates the object from its parts.
    async fn complete(mut self, etags: &[String]) -> Result<(), Failure> {
        let client = Arc::clone(&self.client);
        let response = client.send(self.completion(etags)?, Repeat::SlowWrite).await?;
        client.document(response, "CompleteMultipartUploadResult").await?;
        self.is_complete = true;
        Ok(())
    }

    fn completion(&self, etags: &[String]) -> Result<Request<Full<Bytes>>, Failure> {
        let Self { client, place, key, id, .. } = self;
        let etags = etags.iter().map(String::as_str);
        let credentials = Some(&client.credentials);
        let action = place.bucket.complete_multipart_upload(credentials, key, id, etags);
        let body = action.clone().body().map_err(|error| client.failure(&error.to_string()))?;
        client.request(&action, &[], body.into())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (false, Ok(runtime)) = (self.is_complete, Handle::try_current()) else { return };
        let (client, place) = (Arc::clone(&self.client), self.place.clone());
        let (key, id) = (std::mem::take(&mut self.key), std::mem::take(&mut self.id));
        runtime.spawn(async move {
            let abort = async {
                let credentials = Some(&client.credentials);
                let action = place.bucket.abort_multipart_upload(credentials, &key, &id);
                client.send(client.request(&action, &[], Bytes::new())?, Repeat::Part).await
            };
            if let Err(failure) = abort.await {
                tracing::warn!(
                    why = failure.why,
                    "failed to abort an upload; its parts remain in S3"
                );
            }
        });
    }
}
