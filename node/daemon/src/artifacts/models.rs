//! Models that ship with their app. Each node that serves one fetches its signed file before the first request.

use std::path::PathBuf;

use wattle_contracts::artifact;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::manifest::ModelFolder;
use wattle_contracts::record::Backend;
use wattle_node_backends::kind_of;
use wattle_node_base::publishers::PublisherPolicy;

use super::ArtifactLoader;
use super::programs::signed_file;
use super::provider_file_error::ProviderFileError;

/// Checks that a provider's model, if it ships with the app, is on this node and signed by an allowed publisher.
pub(super) async fn check(
    loader: &ArtifactLoader,
    id: &ComponentId,
    backend: &Backend,
) -> Result<(), ProviderFileError> {
    let Some(digest) = ModelFolder::digest(backend) else { return Ok(()) };
    let found = signed_file(loader, id, backend, digest, loader.policy.publishers()).await?;
    let (file, _) = found.ok_or(ProviderFileError::ModelNotSent(digest))?;
    artifact::files(&file).map(drop).ok_or(ProviderFileError::NotAModel(digest))
}

/// The model file of a backend that this node supports, and its allowed publishers.
pub(crate) fn model_file_of(
    policy: &PublisherPolicy,
    backend: &Backend,
) -> Option<(Digest, Vec<PublisherKey>)> {
    let digest = ModelFolder::digest(backend)?;
    // Not every build includes this backend.
    kind_of(backend).is_ok().then(|| (digest, policy.publishers()))
}

impl ArtifactLoader {
    /// The signed file with the model of a provider, verified.
    pub(crate) async fn model_file(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        digest: Digest,
    ) -> Result<PathBuf, ProviderFileError> {
        let found = signed_file(self, provider, backend, digest, self.policy.publishers()).await?;
        let missing = || ProviderFileError::ModelNotFetched(provider.clone());
        found.map(|_| self.artifacts.path(digest)).ok_or_else(missing)
    }
}
