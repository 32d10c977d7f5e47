//! Pulls and pushes components in the CNCF's Wasm OCI artifact layout.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use http::HeaderValue;
use oci_client::client::{Certificate, CertificateEncoding, ClientConfig, Config, ImageLayer};
use oci_client::errors::OciDistributionError;
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE, OciDescriptor, OciImageIndex, OciImageManifest, OciManifest,
};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use serde_json::json;
use tokio::sync::OnceCell;
use wattle_contracts::id::Digest;
use wattle_node_api::USER_AGENT;
use wattle_node_local::input::read_file;
use wattle_runtime::InterfaceNames;

use super::access;
use super::cache::DownloadCache;
use super::error::{RegistryError, quoted};
use super::transfer::IDLE_TIMEOUT;

const CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
const LAYER_TYPE: &str = "application/wasm";
const MANIFEST_TYPES: &[&str] = &[
    OCI_IMAGE_MEDIA_TYPE,
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
];

/// Maximum size of an OCI manifest, in bytes.
const MAX_MANIFEST: usize = 4 << 20;

/// A tag or digest in a repository. The registry is contacted only for content that is not cached.
pub(super) struct Repository {
    reference: Reference,
    session: OnceCell<(Client, RegistryAuth)>,
}

impl Repository {
    pub(super) fn new(reference: Reference) -> Self {
        Self { reference, session: OnceCell::new() }
    }

    /// Returns the component's file and the digest of its OCI manifest, which is `pinned` or else the tag's.
    pub(super) async fn pull(
        self,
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
        let (client, _) = self.session(RegistryOperation::Pull).await?;
        // By digest alone: the layer's `urls` could name any host.
        let body = client.pull_blob_stream(&self.reference, layer.digest.as_str()).await;
        let body = body.map_err(|error| self.failed(error))?;
        let body = body.map_err(|error| RegistryError::of_transport(&error)).boxed();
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

        let (client, _) = self.session(RegistryOperation::Push).await?;
        let failed = |error| self.failed(error);
        for (blob, digest) in [(config.data, &manifest.config.digest), (layer.data, &digest)] {
            if !client.blob_exists(&self.reference, digest).await.unwrap_or(false) {
                client.push_blob(&self.reference, blob, digest).await.map_err(failed)?;
            }
        }
        let manifest = serde_json::to_vec(&manifest)?;
        let (digest, kind) =
            (Digest::of(&manifest), HeaderValue::from_static(OCI_IMAGE_MEDIA_TYPE));
        client.push_manifest_raw(&self.reference, manifest, kind).await.map_err(failed)?;
        Ok(digest)
    }

    async fn manifest(
        &self,
        pinned: Option<Digest>,
        cache: &DownloadCache,
    ) -> Result<(OciManifest, Digest)> {
        let bytes = match pinned.and_then(|digest| cache.get(digest)) {
            Some(file) => read_file(&file, MAX_MANIFEST)?.into(),
            None => {
                let (client, login) = self.session(RegistryOperation::Pull).await?;
                let pinned = pinned.map(|one| self.reference.clone_with_digest(one.to_string()));
                let reference = pinned.as_ref().unwrap_or(&self.reference);
                let pulled = client.pull_manifest_raw(reference, login, MANIFEST_TYPES).await;
                pulled.map_err(|error| self.failed(error))?.0
            }
        };
        ensure!(bytes.len() <= MAX_MANIFEST, RegistryError::ResponseTooLarge);
        let digest = Digest::of(&bytes);
        if let Some(expected) = pinned.filter(|pinned| *pinned != digest) {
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

    /// Connects and logs in at the first call.
    async fn session(&self, operation: RegistryOperation) -> Result<&(Client, RegistryAuth)> {
        let connect = async {
            let host = self.reference.registry().to_owned();
            let client = client(&host, operation)?;
            let login = tokio::task::spawn_blocking(move || access::credentials(&host)).await?;
            let authorized = client.auth(&self.reference, &login, operation).await;
            authorized.map_err(|error| self.failed(error))?;
            anyhow::Ok((client, login))
        };
        self.session.get_or_try_init(|| connect).await
    }

    fn failed(&self, error: OciDistributionError) -> RegistryError {
        RegistryError::of_registry(error, self.reference.registry())
    }
}

fn client(host: &str, operation: RegistryOperation) -> Result<Client> {
    // `oci-client` also builds a default client, and panics if that fails.
    reqwest::Client::builder().build().context(
        "can't set up TLS; install the package ca-certificates, or name a CA's file in $SSL_CERT_FILE",
    )?;
    let certificate = |data| Certificate { encoding: CertificateEncoding::Der, data };
    let config = ClientConfig {
        protocol: access::protocol(),
        extra_root_certificates: access::authorities(host)?.into_iter().map(certificate).collect(),
        connect_timeout: Some(IDLE_TIMEOUT),
        // This timeout also runs while a request's body is being sent.
        read_timeout: matches!(operation, RegistryOperation::Pull).then_some(IDLE_TIMEOUT),
        use_monolithic_push: true,
        user_agent: USER_AGENT,
        ..ClientConfig::default()
    };
    Client::try_from(config).context("can't set up TLS")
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
