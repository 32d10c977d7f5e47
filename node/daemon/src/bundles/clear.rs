//! The permission to pack a bundle without encryption.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use wattle_contracts::bundle::Index;
use wattle_contracts::id::Digest;
use wattle_mesh_core::bundles::{Exchange, Route};
use wattle_node_api::PackRequest;

/// The warning in the report of every such bundle.
pub(super) const WARNING: &str =
    "this bundle is NOT ENCRYPTED: whoever has the stick can read its messages, data and logs";

/// Whether `request` shows that the last bundle from this site's office was clear, which asks for a clear answer.
pub(super) fn is_asked_for(request: &PackRequest, route: &Route, exchange: &Exchange) -> bool {
    let file = request.clear_index.as_ref().and_then(|text| STANDARD.decode(text).ok());
    let Some((file, last)) = file.zip(exchange.last()) else { return false };

    route.is_at_site
        && last.index == Digest::of(&file)
        && Index::read(&file).is_ok_and(|index| index.is_clear)
}
