//! The bucket and object requests that several operations share, and the parsing of their responses.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::{CONTENT_LENGTH, HeaderMap, LAST_MODIFIED};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use rusty_s3::actions::ListObjectsV2;
use tokio::time::timeout;
use wattle_contracts::provider::ObjectInfo;
use wattle_node_providers::blobstore::{ObjectPage, PAGE, no_container};
use wattle_node_providers::error::BackendError;
use wattle_runtime::BlobData;

use super::S3;
use super::client::{Failure, READ_TIMEOUT, Repeat};
use super::place::ContainerLocation;

/// Maximum number of concurrent deletions.
const DELETED_AT_ONCE: usize = 16;

/// Whether a bucket or an object does not exist. A response without a body has only the status.
pub(super) fn is_missing(failure: &Failure) -> bool {
    matches!(failure.code.as_str(), "NoSuchBucket" | "NoSuchKey" | "NotFound" | "404")
}

impl S3 {
    /// Sends `request`, unless building it has failed.
    pub(super) async fn ask(
        &self,
        request: Result<Request<Full<Bytes>>, Failure>,
    ) -> Result<Response<Incoming>, Failure> {
        let request = request?;
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        self.client.send(request, if is_read { Repeat::Read } else { Repeat::Write }).await
    }

    /// Returns the headers of an object, or of its bucket if `key` is empty. Returns `None` if it does not exist.
    pub(super) async fn head(
        &self,
        place: &ContainerLocation,
        key: &str,
    ) -> Result<Option<HeaderMap>, Failure> {
        let request = {
            let (bucket, credentials) = (&place.bucket, Some(&self.client.credentials));
            if key.is_empty() {
                self.client.request(&bucket.head_bucket(credentials), &[], Bytes::new())
            } else {
                self.client.request(&bucket.head_object(credentials, key), &[], Bytes::new())
            }
        };
        match self.ask(request).await {
            Ok(response) => Ok(Some(response.headers().clone())),
            Err(failure) if is_missing(&failure) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Lists a page of the keys under the prefix of `place`, without the prefix, and the token of the next page.
    pub(super) async fn keys(
        &self,
        place: &ContainerLocation,
        from: Option<String>,
        most: usize,
    ) -> Result<ObjectPage, Failure> {
        let request = {
            let mut action = place.bucket.list_objects_v2(Some(&self.client.credentials));
            action.with_max_keys(most);
            if !place.prefix.is_empty() {
                action.with_prefix(place.prefix.as_str());
            }
            if let Some(from) = &from {
                action.with_continuation_token(from.as_str());
            }
            self.client.request(&action, &[], Bytes::new())
        };
        let page = self.client.document(self.ask(request).await?, "ListBucketResult").await?;
        let invalid = |why: &str| self.client.failure(&format!("the listing is invalid: {why}"));
        // This also refuses a truncated page that has no token.
        let page =
            ListObjectsV2::parse_response(&page).map_err(|error| invalid(&error.to_string()))?;
        if from.is_some() && page.next_continuation_token == from {
            return Err(invalid("it repeats its continuation token"));
        }
        let keys = page.contents.iter().map(|object| {
            let name = object.key.strip_prefix(&place.prefix).map(str::to_owned);
            name.ok_or_else(|| invalid("it has a key without the requested prefix"))
        });
        Ok((keys.collect::<Result<_, _>>()?, page.next_continuation_token))
    }

    /// Whether any key has the prefix of `place`. A page may be empty although more follow.
    pub(super) async fn has_keys(&self, place: &ContainerLocation) -> Result<bool, Failure> {
        let (mut keys, mut next) = self.keys(place, None, 1).await?;
        while keys.is_empty() && next.is_some() {
            (keys, next) = self.keys(place, next, PAGE).await?;
        }
        Ok(!keys.is_empty())
    }

    pub(super) async fn delete_all(
        &self,
        container: &str,
        place: &ContainerLocation,
        objects: &[String],
    ) -> Result<(), BackendError> {
        let request = |object: &String| {
            let key = place.key(object);
            let action = place.bucket.delete_object(Some(&self.client.credentials), &key);
            self.client.request(&action, &[], Bytes::new())
        };
        let requests: Vec<_> = objects.iter().map(request).collect();
        let sent = stream::iter(requests).map(|request| self.ask(request));
        let mut deleted = sent.buffer_unordered(DELETED_AT_ONCE);
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Err(failure) if failure.code == "NoSuchBucket" => {
                    return Err(no_container(container));
                }
                Err(failure) if !is_missing(&failure) => return Err(failure.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

pub(super) fn object_info(headers: &HeaderMap) -> Option<ObjectInfo> {
    let modified = headers.get(LAST_MODIFIED)?.to_str().ok()?;
    let modified = httpdate::parse_http_date(modified).ok()?;
    let created_at = modified.duration_since(UNIX_EPOCH).ok()?.as_secs();
    Some(ObjectInfo { created_at, size: length(headers)? })
}

pub(super) fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Streams the body of a response, with a read timeout.
pub(super) fn data_of(response: Response<Incoming>) -> BlobData {
    let data = stream::unfold(Some(response.into_body().into_data_stream()), |data| async move {
        let mut data = data?;
        match timeout(READ_TIMEOUT, data.next()).await {
            Ok(Some(Ok(part))) => Some((Ok(part), Some(data))),
            Ok(Some(Err(error))) => {
                Some((Err(format!("the download from S3 was interrupted: {error}")), None))
            }
            Ok(None) => None,
            Err(_) => Some((Err(format!("S3 has sent nothing for {READ_TIMEOUT:?}")), None)),
        }
    });
    data.boxed()
}
