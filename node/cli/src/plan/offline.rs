//! The effect of offline sites on a manifest.

use std::collections::BTreeMap;

use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::manifest::Manifest;
use wattle_mesh_core::offline::OfflineSites;
use wattle_node_api::NodesReply;
use wattle_node_api::from_manifest::{self, ArtifactProperties};

/// The refusals and the warnings that applying `manifest` would get because of offline sites.
pub(super) fn check(manifest: &Manifest, nodes: &NodesReply) -> (Vec<String>, Vec<String>) {
    let sites: OfflineSites = nodes.offline_sites.clone().into_iter().collect();
    let labels: Vec<_> = nodes.nodes.iter().map(|node| &node.labels).collect();
    // Only the placement of the components matters here, and not their code.
    let blank = || ArtifactProperties {
        digest: Digest::of(b""),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        adapters: Vec::new(),
    };
    let components = manifest.components.keys().map(|name| (name.clone(), blank()));
    let app = from_manifest::app(manifest, components.collect(), &BTreeMap::new());
    let refusal = sites.check_pilots(&manifest.update.first, &labels).err();
    (refusal.iter().map(ToString::to_string).collect(), sites.warnings(&app, &labels))
}
