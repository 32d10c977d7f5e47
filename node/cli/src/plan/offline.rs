//! The effect of offline sites on a manifest.

use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::App;
use wattle_mesh_core::offline::OfflineSites;
use wattle_node_api::NodesReply;

/// The refusals and the warnings that applying `manifest`, which declares `app`, would get because of offline sites.
pub(super) fn check(
    manifest: &Manifest,
    app: &App,
    nodes: &NodesReply,
) -> (Vec<String>, Vec<String>) {
    let sites: OfflineSites = nodes.offline_sites.clone().into_iter().collect();
    let labels: Vec<_> = nodes.nodes.iter().map(|node| &node.labels).collect();
    let titles = nodes.site_titles();
    let refusal = sites.check_pilots(&manifest.update.first, &labels, &titles).err();
    (refusal.iter().map(ToString::to_string).collect(), sites.warnings(app, &labels, &titles))
}
