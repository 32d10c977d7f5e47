//! Containers and objects for the tests of the files' format.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_runtime::BlobData;

use super::Files;
use crate::blobstore::Containers;
use crate::error::BackendError;

pub(super) fn containers(files: &Path) -> Arc<dyn Containers> {
    Arc::new(Files::new(files))
}

/// A stream of several parts in which byte number `i` is `i % 251`.
pub(super) fn data(size: usize) -> BlobData {
    // Whole periods: each part begins where the pattern begins.
    let pattern: Bytes = (0..400).flat_map(|_| 0..251).collect();
    let parts = (0..size).step_by(pattern.len()).map(move |begin| {
        let length = pattern.len().min(size - begin);
        Ok(pattern.slice(..length))
    });
    stream::iter(parts).boxed()
}

/// Writes an object of the container `photos`.
pub(super) async fn write(
    containers: &dyn Containers,
    object: &str,
    data: BlobData,
) -> Result<(), BackendError> {
    containers.write("photos", object, data).await
}

/// Reads a range of such an object, and checks its announced size.
pub(super) async fn read(
    containers: &dyn Containers,
    object: &str,
    range: (u64, u64),
) -> Result<Vec<u8>, BackendError> {
    let (size, parts) = containers.read("photos", object, range).await?;
    let bytes = parts.try_collect::<Vec<_>>().await.map_err(BackendError::other)?.concat();
    assert_eq!(bytes.len() as u64, size);
    Ok(bytes)
}

/// The names of all objects in `container`, sorted.
pub(super) async fn names(containers: &dyn Containers, container: &str) -> Vec<String> {
    let (mut all, mut next) = containers.list(container, None).await.unwrap();
    while next.is_some() {
        let (more, after) = containers.list(container, next).await.unwrap();
        all.extend(more);
        next = after;
    }
    all.sort();
    all
}
