//! Downloads a file from a web server.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use reqwest::{Certificate, Client, Url};
use wattle_contracts::id::Digest;
use wattle_node_api::USER_AGENT;

use super::access;
use super::cache::DownloadCache;
use super::error::RegistryError;
use super::transfer::IDLE_TIMEOUT;

pub(super) async fn pull(url: Url, digest: Digest, cache: &DownloadCache) -> Result<PathBuf> {
    if let Some(file) = cache.get(digest) {
        return Ok(file);
    }
    let authorities = access::authorities(url.authority().rsplit('@').next().unwrap_or_default())?;
    let authorities = authorities.iter().map(|der| Certificate::from_der(der));
    let client = Client::builder()
        .https_only(true)
        .tls_certs_merge(authorities.collect::<Result<Vec<_>, _>>()?)
        .read_timeout(IDLE_TIMEOUT)
        .user_agent(USER_AGENT)
        .build()
        .context("can't set up TLS")?;
    let failed = |error: reqwest::Error| RegistryError::of_transport(&error);
    let response = client.get(url).send().await.map_err(failed)?;
    let (status, size) = (response.status(), response.content_length());
    ensure!(status.is_success(), "the server responded with {status}; check the URL");
    cache.download(digest, size, response.bytes_stream().map_err(failed).boxed()).await
}
