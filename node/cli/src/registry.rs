//! Components in OCI registries and at HTTPS URLs. Only the command line fetches them: docs/internals/decisions/0061.

mod access;
mod address;
mod cache;
mod connection;
mod error;
mod https;
mod oci;
mod transfer;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, bail};
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::Digest;
use wattle_contracts::manifest::is_url;
use wattle_node_local::input::read_file;
use wattle_project::componentize;

use self::address::RemoteAddress;
use self::cache::DownloadCache;
use self::oci::Repository;

/// The files that this command has located. A tag is resolved once, so that a command sees one version.
static LOCATED: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());

/// A downloaded file.
pub(crate) struct Pulled {
    /// The file in the cache.
    pub(crate) file: PathBuf,
    /// Its address with a digest.
    pub(crate) pinned: String,
}

/// The local file of a component that a manifest in `folder` names. A remote one is downloaded unless it is cached,
/// and converted if it is a core module.
pub(crate) fn locate(folder: &Path, wasm: &Path) -> Result<PathBuf> {
    let Some(address) = wasm.to_str().filter(|_| is_url(wasm)) else {
        return Ok(folder.join(wasm));
    };
    let mut located = LOCATED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(file) = located.get(address).filter(|file| file.is_file()) {
        return Ok(file.clone());
    }
    let Pulled { mut file, pinned } = pull(address)?;
    if pinned != address {
        eprintln!("wattle: using {pinned}");
    }
    let failed = || format!("can't use {address}");
    let bytes = read_file(&file, MAX_ARTIFACT).with_context(failed)?;
    if let Cow::Owned(component) = componentize(&bytes, None).with_context(failed)? {
        file = DownloadCache::open()?.put(&component)?;
    }
    located.insert(address.into(), file.clone());
    Ok(file)
}

/// Downloads a file into the cache, unless it is there.
pub(crate) fn pull(address: &str) -> Result<Pulled> {
    let pull = || {
        let (remote, cache) = (address.parse()?, DownloadCache::open()?);
        transfer::run(address, async || match remote {
            RemoteAddress::Https { url, digest } => {
                Ok(Pulled { file: https::pull(url, digest, &cache).await?, pinned: address.into() })
            }
            RemoteAddress::Oci { reference, digest } => {
                let (file, found) = Repository::new(reference).pull(digest, &cache).await?;
                let pinned = if digest.is_some() { address.into() } else { pin(address, found) };
                Ok(Pulled { file, pinned })
            }
        })
    };
    pull().with_context(|| format!("can't pull {address}"))
}

/// Uploads a component, and returns its address with a digest.
pub(crate) fn push(component: Vec<u8>, address: &str) -> Result<String> {
    let push = || {
        let RemoteAddress::Oci { reference, digest: None } = address.parse()? else {
            bail!("expected oci://HOST/REPOSITORY:TAG, without a digest");
        };
        transfer::run(address, async || Repository::new(reference).push(component).await)
    };
    Ok(pin(address, push().with_context(|| format!("can't push to {address}"))?))
}

fn pin(address: &str, digest: Digest) -> String {
    format!("{address}@{digest}")
}
