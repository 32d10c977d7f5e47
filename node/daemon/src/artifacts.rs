//! Signed files of components and providers: fetched, verified against the rules of publishers, compiled, and pruned.

mod compiling;
mod components;
mod dependents;
mod fetch;
mod holders;
mod migrations;
mod models;
mod programs;
mod provider_file_error;
mod pruning;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::state::NodeState;
use wattle_node_storage::state::{ArtifactStore, StoreArtifactError};
use wattle_runtime::{Allocator, Engine};

use self::compiling::Compiling;
pub(crate) use self::components::{
    Adapters, NotLoaded, Obtaining, limits, load, load_optimized, obtain,
};
pub(crate) use self::fetch::{ArtifactFetchError, fetch};
pub(crate) use self::holders::{FailedSources, wait_for_holder};
pub(crate) use self::models::model_file_of;
pub(crate) use self::programs::{
    check_provider_file, digest_of, file_named_by, program_file_of, signed_program,
};
pub(crate) use self::provider_file_error::ProviderFileError;

/// Makes signed files ready to run on this node.
pub(crate) struct ArtifactLoader {
    state: Arc<NodeState>,
    policy: Arc<PublisherPolicy>,
    artifacts: ArtifactStore,
    engine: Engine,
    compiling: Compiling,
    /// The files that stay, because the inventory of a bundle names them.
    pinned: Mutex<BTreeSet<Digest>>,
}

impl ArtifactLoader {
    pub(crate) fn new(
        state: Arc<NodeState>,
        policy: Arc<PublisherPolicy>,
        artifacts: ArtifactStore,
        engine: Engine,
    ) -> Self {
        Self {
            state,
            policy,
            artifacts,
            engine,
            compiling: Compiling::default(),
            pinned: Mutex::default(),
        }
    }

    /// The files on this node's disk.
    pub(crate) fn artifacts(&self) -> &ArtifactStore {
        &self.artifacts
    }

    /// The components that are being compiled.
    pub(crate) fn compiling(&self) -> &Compiling {
        &self.compiling
    }

    /// Cancels all compilations, now and later.
    pub(crate) fn stop_compiling(&self) {
        self.engine.stop_compiling();
    }

    /// The engine's way of allocating instances.
    pub(crate) fn allocator(&self) -> &Allocator {
        self.engine.allocator()
    }

    /// Verifies and stores an uploaded file, and returns the trusted publishers that have signed it. Blocks.
    pub(crate) fn keep_upload(
        &self,
        digest: Digest,
        bytes: &[u8],
    ) -> Result<Vec<PublisherKey>, StoreArtifactError> {
        let desired = self.state.desired();
        let trusted = desired.publishers().keys(self.policy.trusted());
        let publishers = self.artifacts.put(digest, bytes, &trusted)?;
        // The upload precedes the app that needs it, which may never be declared.
        if !desired.artifacts().contains(&digest) {
            self.artifacts.set_aside(digest);
        }
        Ok(publishers)
    }

    /// Fetches the files of a component or provider that this node lacks. A revert to an earlier version uploads none.
    pub(crate) async fn fetch_missing(
        &self,
        id: &ComponentId,
        files: impl IntoIterator<Item = Digest>,
    ) -> Result<(), ArtifactFetchError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let missing = files.into_iter().filter(|digest| !self.artifacts.holds(*digest));
        for digest in missing.collect::<BTreeSet<_>>() {
            let publishers = self.policy.signers_to_store();
            fetch(&self.artifacts, mesh, &FailedSources::default(), id, digest, &publishers)
                .await?;
            // The file precedes the app that needs it, which may still be refused.
            self.artifacts.set_aside(digest);
        }
        Ok(())
    }
}
