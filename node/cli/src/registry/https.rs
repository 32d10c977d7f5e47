//! Downloads a file from a web server.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use reqwest::Url;
use wattle_contracts::id::Digest;

use super::access;
use super::cache::DownloadCache;
use super::connection::failed;
use super::transfer::IDLE_TIMEOUT;

pub(super) async fn pull(url: Url, digest: Digest, cache: &DownloadCache) -> Result<PathBuf> {
    if let Some(file) = cache.get(digest) {
        return Ok(file);
    }
    let client = access::client(url.authority().rsplit('@').next().unwrap_or_default())?;
    let client =
        client.https_only(true).read_timeout(IDLE_TIMEOUT).build().context(access::NO_TLS)?;
    let response = client.get(url).send().await.map_err(failed)?;
    let (status, size) = (response.status(), response.content_length());
    ensure!(status.is_success(), "the server responded with {status}; check the URL");
    cache.download(digest, size, response.bytes_stream().map_err(failed).boxed()).await
}
