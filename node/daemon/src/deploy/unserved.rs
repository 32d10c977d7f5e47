//! Warnings about imports that fail when they are called.

use std::collections::BTreeSet;

use wattle_contracts::id::ContractId;
use wattle_contracts::record::ProviderKind;
use wattle_mesh_core::links::Links;
use wattle_node_providers::http::http_message::OUTGOING;
use wattle_runtime::Actor;

use crate::apps::link_check;

/// One warning for the component's imports that have no link, and one for those that nodes don't support.
pub(super) fn warnings(actor: &Actor, links: &Links) -> Vec<String> {
    let (id, unsupported) = (actor.id(), actor.unsupported_imports());
    let imports = link_check::imports(actor.component()).into_iter().map(|import| import.contract);
    let unlinked: BTreeSet<String> = imports
        .filter(|contract| links.get(id, contract).is_none())
        .filter(|contract| unsupported.iter().all(|other| other.contract != *contract))
        // Compilers of some languages let every component import it.
        .filter(|contract| contract.unversioned() != *OUTGOING)
        .map(|contract| format!("`{}`", linked_as(&contract)))
        .collect();
    let mut warnings = Vec::new();
    if !unlinked.is_empty() {
        warnings.push(format!(
            "component `{}` has imports without a link, which fail when they are called: {}. If it \
             needs one, add its target to `uses`, or add a [[link]]",
            id.name,
            Vec::from_iter(unlinked).join(", ")
        ));
    }
    if !unsupported.is_empty() {
        warnings.push(format!(
            "component `{}` has imports that nodes don't support, which fail when they are called: {}",
            id.name,
            unsupported.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        ));
    }
    warnings
}

/// The interfaces of a store share one link.
fn linked_as(import: &ContractId) -> String {
    let store = ProviderKind::in_whose_place(import, false);
    store.map_or_else(|| import.to_string(), |kind| kind.contract().into())
}
