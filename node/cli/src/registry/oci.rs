//! Pulls and pushes components in the CNCF's Wasm OCI artifact layout.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{Method, StatusCode};
use oci_client::Reference;
use oci_client::client::{Config, ImageLayer};
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE, OciDescriptor, OciImageIndex, OciImageManifest, OciManifest,
};
use reqwest::Url;
use serde_json::json;
use wattle_contracts::id::Digest;
use wattle_node_local::input::read_file;
use wattle_runtime::InterfaceNames;

use super::cache::DownloadCache;
use super::connection::{Connection, MAX_DOCUMENT, Operation, document, failed};
use super::error::{RegistryError, quoted};

const CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
const LAYER_TYPE: &str = "application/wasm";
const MANIFEST_TYPES: &[&str] = &[
    OCI_IMAGE_MEDIA_TYPE,
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
];

/// A tag or digest in a repository. The registry is contacted only for content that is not cached.
pub(super) struct Repository {
    reference: Reference,
    connection: Option<Connection>,
}

impl Repository {
    pub(super) fn new(reference: Reference) -> Self {
        Self { reference, connection: None }
    }

    /// Returns the component's file and the digest of its OCI manifest, which is `pinned` or else the tag's.
    pub(super) async fn pull(
        mut self,
        pinned: Option<Digest>,
        cache: &DownloadCache,
    ) -> Result<(PathBuf, Digest)> {
        let (mut manifest, manifest_digest) = self.manifest(pinned, cache).await?;
        if let OciManifest::ImageIndex(index) = &manifest {
            manifest = self.manifest(Some(wasm_entry(index)?), cache).await?.0;
        }
        let layer = wasm_layer(&manifest)?;
        let digest: Digest = layer.digest.parse()?;
        if let Some(file) = cache.get(digest) {
            return Ok((file, manifest_digest));
        }
        let connection = self.for_pulling().await?;
        // By digest alone: the layer's `urls` could name any host.
        let url = connection.url(&format!("blobs/{digest}"))?;
        let response = connection.send(Method::GET, url, |request| request).await?;
        let body = response.bytes_stream().map_err(failed).boxed();
        Ok((cache.download(digest, u64::try_from(layer.size).ok(), body).await?, manifest_digest))
    }

    /// Uploads a component, and returns the digest of its OCI manifest.
    pub(super) async fn push(self, component: Vec<u8>) -> Result<Digest> {
        let InterfaceNames { imports, exports } = InterfaceNames::of(&component);
        let digest = Digest::of(&component).to_string();
        let config = json!({
            // A fixed time, so that the same component always gets the same digest.
            "created": "1970-01-01T00:00:00Z",
            "architecture": "wasm",
            "os": "wasip2",
            "layerDigests": [digest],
            "component": { "imports": imports, "exports": exports },
        });
        let config = Config::new(config.to_string(), CONFIG_TYPE.into(), None);
        let layer = ImageLayer::new(component, LAYER_TYPE.into(), None);
        let mut manifest = OciImageManifest::build(std::slice::from_ref(&layer), &config, None);
        manifest.media_type = Some(OCI_IMAGE_MEDIA_TYPE.into());

        let mut connection = Connection::open(&self.reference, Operation::Push).await?;
        for blob in [config.data, layer.data] {
            push_blob(&mut connection, blob).await?;
        }
        let manifest = Bytes::from(serde_json::to_vec(&manifest)?);
        let digest = Digest::of(&manifest);
        let url = connection.url(&format!("manifests/{}", self.tag()))?;
        put(&mut connection, url, OCI_IMAGE_MEDIA_TYPE, manifest).await?;
        Ok(digest)
    }

    async fn manifest(
        &mut self,
        pinned: Option<Digest>,
        cache: &DownloadCache,
    ) -> Result<(OciManifest, Digest)> {
        let (bytes, expected) = match pinned.and_then(|digest| cache.get(digest)) {
            Some(file) => (read_file(&file, MAX_DOCUMENT)?.into(), pinned),
            None => self.pull_manifest(pinned).await?,
        };
        let digest = Digest::of(&bytes);
        if let Some(expected) = expected.filter(|expected| *expected != digest) {
            bail!(RegistryError::Digest {
                expected: expected.to_string(),
                actual: digest.to_string()
            });
        }
        let manifest = serde_json::from_slice(&bytes).ok();
        let manifest =
            manifest.context("the response is not an OCI manifest; check the address")?;
        cache.put(&bytes)?;
        Ok((manifest, digest))
    }

    /// Returns the manifest, and the digest that it must have: the pinned one, or the one that the registry names.
    async fn pull_manifest(&mut self, pinned: Option<Digest>) -> Result<(Bytes, Option<Digest>)> {
        let name = pinned.map_or_else(|| self.tag().into(), |digest| digest.to_string());
        let connection = self.for_pulling().await?;
        let (url, types) =
            (connection.url(&format!("manifests/{name}"))?, MANIFEST_TYPES.join(", "));
        let response =
            connection.send(Method::GET, url, |request| request.header(ACCEPT, &types)).await?;
        let named = response.headers().get("docker-content-digest");
        let named = named.and_then(|digest| digest.to_str().ok()?.parse().ok());
        Ok((document(response).await?, pinned.or(named)))
    }

    /// Connects at the first call.
    async fn for_pulling(&mut self) -> Result<&mut Connection> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.reference, Operation::Pull).await?,
        };
        Ok(self.connection.insert(connection))
    }

    fn tag(&self) -> &str {
        self.reference.tag().unwrap_or("latest")
    }
}

/// Uploads a blob, unless the registry has it.
async fn push_blob(connection: &mut Connection, blob: Bytes) -> Result<()> {
    let digest = Digest::of(&blob).to_string();
    let url = connection.url(&format!("blobs/{digest}"))?;
    if connection.send(Method::HEAD, url, |request| request).await.is_ok() {
        return Ok(());
    }
    let url = connection.url("blobs/uploads/")?;
    let begun =
        connection.send(Method::POST, url, |request| request.header(CONTENT_LENGTH, 0)).await?;
    let location = begun.headers().get(LOCATION).and_then(|location| location.to_str().ok());
    let url = location.and_then(|location| begun.url().join(location).ok());
    let mut url = url.context("the response names no URL for the upload; check the address")?;
    url.query_pairs_mut().append_pair("digest", &digest);
    put(connection, url, "application/octet-stream", blob).await
}

async fn put(connection: &mut Connection, url: Url, kind: &str, body: Bytes) -> Result<()> {
    let response = connection
        .send(Method::PUT, url, |request| request.header(CONTENT_TYPE, kind).body(body.clone()))
        .await?;
    let status = response.status();
    ensure!(
        status == StatusCode::CREATED,
        "the server responded to an upload with {status}, unlike an OCI registry; check the address"
    );
    Ok(())
}

/// The digest of the one manifest in an index that is for WebAssembly, or for no platform.
fn wasm_entry(index: &OciImageIndex) -> Result<Digest> {
    let mut entries = index.manifests.iter().filter(|entry| {
        entry.platform.as_ref().is_none_or(|one| one.architecture.to_string().starts_with("wasm"))
    });
    match (entries.next(), entries.next()) {
        (Some(entry), None) => Ok(entry.digest.parse()?),
        (None, _) => bail!("it is a container image, not a WebAssembly artifact"),
        _ => bail!("it is an index of several artifacts: name one by its digest"),
    }
}

fn wasm_layer(manifest: &OciManifest) -> Result<&OciDescriptor> {
    let OciManifest::Image(OciImageManifest { layers, .. }) = manifest else {
        bail!("it is an index of indexes: name one artifact by its digest");
    };
    // Earlier layouts have types such as `application/vnd.module.wasm.content.layer.v1+wasm`.
    let mut wasm = layers
        .iter()
        .filter(|one| one.media_type == LAYER_TYPE || one.media_type.ends_with("+wasm"));
    if let (Some(layer), None) = (wasm.next(), wasm.next()) {
        return Ok(layer);
    }
    let types: Vec<&str> = layers.iter().map(|layer| layer.media_type.as_str()).collect();
    bail!(
        "it is not a single component: expected one layer of the type {LAYER_TYPE}, as from wattle \
         component push, but found [{}]",
        quoted(&types.join(", "))
    )
}
