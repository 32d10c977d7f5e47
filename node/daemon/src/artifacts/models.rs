//! Models that come with their app: each node that serves one has its signed file, before anybody asks.

use std::path::PathBuf;

use wattle_contracts::artifact;
use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::manifest::ModelFolder;
use wattle_contracts::record::Backend;
use wattle_node_providers::backends::Kind;

use super::ArtifactLoader;
use super::policy::PublisherPolicy;
use super::programs::signed_file;
use super::provider_file_error::ProviderFileError;

/// Whether the model of a provider, if it comes with the app, is at this node, signed by a publisher who may sign it.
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

/// The file with the model of a back end that this node has, and who may have signed it.
pub(crate) fn model_file_of(
    policy: &PublisherPolicy,
    backend: &Backend,
) -> Option<(Digest, Vec<PublisherKey>)> {
    let digest = ModelFolder::digest(backend)?;
    // Not every build of a node has this back end.
    Kind::of(backend).is_ok().then(|| (digest, policy.publishers()))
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
