//! Signed files in bundles: whole, or as a patch against a file that the other end has.
//!
//! A section is named by the file's digest. Its first frame has the digest of the base, and the others the zstd stream.

use std::io::{self, Read as _};
use std::sync::Arc;

use bytes::Bytes;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::bundle::{RecordBatch, Tag};
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::record::{RecordBody, RecordKey, Upgrade};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::bundles::Tags;
use wattle_mesh_core::patch::{self, Effort};
use wattle_mesh_core::rights::Rights;
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::rpc::Protocol;
use wattle_node_bundle::ReadError;
use wattle_node_providers::backends::processes::Processes;
use wattle_node_storage::state::StoreArtifactError;

use crate::artifacts::ArtifactLoader;

/// Size of a frame of a patch, in bytes.
const FRAME_BYTES: usize = 1 << 20;

/// Reads and stores the signed files of bundles. Its methods block, except [`Files::fetch`].
pub(crate) struct Files {
    pub(crate) loader: Arc<ArtifactLoader>,
    pub(crate) policy: Arc<PublisherPolicy>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) processes: Arc<Processes>,
}

/// The reason why a file is not packed or not taken.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("{0}")]
    Unavailable(String),
    #[error(
        "it is a patch for {0}, which no reachable node here has; the next bundle has the whole file"
    )]
    NoBase(Digest),
    #[error("it is damaged on this node; run: wattle store check")]
    Damaged,
    #[error("its section is malformed")]
    Malformed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Store(#[from] StoreArtifactError),
}

/// A compressed file.
pub(super) struct Patch {
    pub(super) base: Option<Digest>,
    bytes: Vec<u8>,
}

impl Files {
    /// This node's files, each with whether an app or a kept version needs it.
    pub(super) fn held(&self) -> Vec<(Tag, bool)> {
        let needed = self.loader.needed_artifacts();
        let all = self.loader.artifacts().list().into_iter();
        all.map(|file| (Tag::of(&file), needed.contains(&file))).collect()
    }

    /// Gets a file from another node, unless it is here.
    pub(super) async fn fetch(&self, file: Digest) -> Result<(), FileError> {
        let id = Protocol::Bundles
            .service_id()
            .map_err(|error| FileError::Unavailable(error.message))?;
        let fetched = self.loader.fetch_missing(&id, [file]).await;
        fetched.map_err(|error| FileError::Unavailable(error.to_string()))
    }

    /// Compresses a file of this node for an end that holds `theirs`.
    pub(super) fn compress(&self, digest: Digest, theirs: &Tags) -> Result<Patch, FileError> {
        let (store, file) = (self.loader.artifacts(), self.read(digest)?);
        let mut bases = store.list();
        bases.retain(|base| theirs.contains(&Tag::of(base)));
        bases.sort_by_cached_key(|base| {
            (store.size(*base).unwrap_or(0).abs_diff(file.len() as u64), *base)
        });
        let bases = bases.into_iter().filter_map(|base| Some((base, self.read(base).ok()?)));
        let (base, bytes) = patch::best_base(&file, bases)?.unzip();
        Ok(Patch { base, bytes: patch::make(&bytes.unwrap_or_default(), &file, Effort::Thorough)? })
    }

    /// The publishers whose files are accepted once `carried` is taken, with `rights`.
    pub(super) fn publishers(&self, carried: &RecordBatch, rights: &Rights) -> Vec<PublisherKey> {
        let added = carried.current.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Publisher(key), RecordBody::Publisher(_)) => {
                (record.verify().is_ok() && rights.check(record).is_ok()).then_some(*key)
            }
            _ => None,
        });
        let upgrades = carried.current.iter().filter(|record| {
            Upgrade::is_key(&record.key) && record.verify().is_ok() && rights.check(record).is_ok()
        });
        let added = added.chain(upgrades.filter_map(Upgrade::of).flat_map(Upgrade::publishers));
        let known = self.policy.signers_to_store().into_iter();
        known.chain(self.processes.publishers().iter().copied()).chain(added).collect()
    }

    /// Verifies and stores the file `digest` that `patch` makes. One of `publishers` must have signed it.
    pub(super) fn store(
        &self,
        digest: Digest,
        patch: Patch,
        publishers: &[PublisherKey],
    ) -> Result<(), FileError> {
        let base = patch.base.map(|base| self.read(base).map_err(|_| FileError::NoBase(base)));
        let file =
            patch::apply(&base.transpose()?.unwrap_or_default(), &patch.bytes, MAX_ARTIFACT)?;
        drop(patch);
        self.loader.artifacts().put(digest, &file, publishers)?;
        // Its record may be refused, or come with a later bundle.
        self.loader.artifacts().set_aside(digest);
        Ok(())
    }

    fn read(&self, digest: Digest) -> Result<Vec<u8>, FileError> {
        let (_, mut file) = self.loader.artifacts().file(digest).ok_or(FileError::Damaged)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        if Digest::of(&bytes) == digest { Ok(bytes) } else { Err(FileError::Damaged) }
    }
}

impl Patch {
    /// The frames of its section.
    pub(super) fn into_frames(self) -> Result<Vec<Bytes>, FileError> {
        let (mut frames, mut rest) =
            (vec![wire::encode(&self.base)?.into()], Bytes::from(self.bytes));
        while !rest.is_empty() {
            frames.push(rest.split_to(FRAME_BYTES.min(rest.len())));
        }
        Ok(frames)
    }

    /// Reads the frames of a section.
    pub(super) fn from_frames(
        mut frames: impl Iterator<Item = Result<Bytes, ReadError>>,
    ) -> Result<Self, FileError> {
        let base = wire::decode(&frames.next().ok_or(FileError::Malformed)??)?;
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend_from_slice(&frame?);
            if bytes.len() > MAX_ARTIFACT + FRAME_BYTES {
                return Err(FileError::Malformed);
            }
        }
        Ok(Self { base, bytes })
    }
}
