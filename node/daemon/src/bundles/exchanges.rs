//! This node's copies of the state of its cell's exchanges, one file for each peer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use wattle_contracts::bundle::Tag;
use wattle_contracts::id::{CellName, Digest};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::Exchange;
use wattle_node_api::{CargoCount, LastBundle};
use wattle_node_local::data_dir::{make_private_folder, replace_file};

use super::BundleError;
use crate::artifacts::ArtifactLoader;

/// The saved exchanges. Only their digests stay in memory, since an office may have hundreds.
pub(super) struct Exchanges {
    folder: PathBuf,
    loader: Arc<ArtifactLoader>,
    digests: Mutex<BTreeMap<CellName, ExchangeDigest>>,
}

struct ExchangeDigest {
    revision: u64,
    last: Option<LastBundle>,
    /// The files on this node that an inventory names, and that must stay as the bases of patches.
    named_files: BTreeSet<Digest>,
}

impl Exchanges {
    pub(super) fn open(folder: PathBuf, loader: Arc<ArtifactLoader>) -> Self {
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let exchanges = Self { folder, loader, digests: Mutex::default() };
        for peer in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
            exchanges.note(&mut exchanges.digests(), &peer, &exchanges.load(&peer));
        }
        exchanges
    }

    /// The exchange with `peer`. If its file is damaged, it begins anew, which only makes the next bundles larger.
    pub(super) fn load(&self, peer: &CellName) -> Exchange {
        let Ok(file) = fs::read(self.folder.join(peer.as_str())) else {
            return Exchange::default();
        };
        let intact =
            file.split_first_chunk().filter(|(sum, body)| Digest::of(body).as_bytes() == *sum);
        intact.and_then(|(_, body)| wire::decode_large(body).ok()).unwrap_or_else(|| {
            tracing::warn!(%peer, "the saved state of an exchange of bundles is damaged; ignoring it");
            Exchange::default()
        })
    }

    /// Saves `exchange`, unless this node has a later revision.
    pub(super) fn save(&self, peer: &CellName, exchange: &Exchange) -> Result<(), BundleError> {
        let mut digests = self.digests();
        if digests.get(peer).is_some_and(|known| known.revision > exchange.revision()) {
            return Ok(());
        }
        let body = wire::encode(exchange)?;
        let file = [Digest::of(&body).as_bytes().as_slice(), &body].concat();
        make_private_folder(&self.folder)?;
        let replaced = replace_file(&self.folder.join(peer.as_str()), &file);
        replaced.map_err(|error| io::Error::other(format!("{error:#}")))?;
        self.note(&mut digests, peer, exchange);
        Ok(())
    }

    /// The revision of the exchange with `peer`, and its last bundle.
    pub(super) fn last(&self, peer: &CellName) -> (u64, Option<LastBundle>) {
        self.digests().get(peer).map_or((0, None), |one| (one.revision, one.last.clone()))
    }

    fn note(
        &self,
        all: &mut BTreeMap<CellName, ExchangeDigest>,
        peer: &CellName,
        exchange: &Exchange,
    ) {
        let files = self.loader.artifacts().list().into_iter();
        let named_files = files.filter(|file| exchange.names(Tag::of(file))).collect();
        let last = exchange.last().map(|trip| LastBundle {
            packed: trip.packed.min(trip.taken).0,
            taken: trip.taken.0,
            signer: trip.signer,
            contents: CargoCount::sum(trip.items.clone()),
            is_complete: trip.is_complete,
            absent_nodes: exchange.their_absent_nodes().to_vec(),
        });
        all.insert(
            peer.clone(),
            ExchangeDigest { revision: exchange.revision(), last, named_files },
        );
        self.loader.pin(all.values().flat_map(|one| &one.named_files).copied().collect());
    }

    fn digests(&self) -> MutexGuard<'_, BTreeMap<CellName, ExchangeDigest>> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
