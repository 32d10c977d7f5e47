//! Warnings about imports that fail when they are called.

use std::collections::BTreeSet;

use wattle_contracts::id::ContractId;
use wattle_contracts::record::{App, ProviderKind};
use wattle_mesh_core::links::Links;
use wattle_node_providers::http::http_message::OUTGOING;
use wattle_runtime::Actor;

use crate::apps::link_check;

/// One warning for the component's imports that have no link, and one for those that nodes don't support.
pub(super) fn warnings(actor: &Actor, app: &App, links: &Links) -> Vec<String> {
    let (id, unsupported) = (actor.id(), actor.unsupported_imports());
    let imports = link_check::imports(actor.component()).into_iter().map(|import| import.contract);
    let unlinked: BTreeSet<String> = imports
        .filter(|contract| {
            links.get(id, contract).is_none() && !link_check::needs_no_link(contract)
        })
        .filter(|contract| unsupported.iter().all(|other| other.contract != *contract))
        // Compilers of some languages let every component import it.
        .filter(|contract| contract.unversioned() != *OUTGOING)
        .map(|contract| with_targets(&contract, app))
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

/// The contract to link for `import`, and the components and providers of the app that offer it.
fn with_targets(import: &ContractId, app: &App) -> String {
    // The interfaces of a store share one link.
    let store = ProviderKind::in_whose_place(import, false);
    let contract = store.map_or_else(|| import.to_string(), |kind| kind.contract().into());
    let components = app
        .components
        .iter()
        .filter(|(_, spec)| spec.exports.iter().any(|export| export.serves(import)));
    let providers = app.providers.iter().filter(|(_, spec)| {
        spec.kind.contract().parse::<ContractId>().is_ok_and(|own| own.covers(import))
    });
    let components = components.map(|(name, _)| format!("component `{name}`"));
    let targets: Vec<_> =
        components.chain(providers.map(|(name, _)| format!("provider `{name}`"))).collect();
    if targets.is_empty() {
        return format!("`{contract}`");
    }
    format!("`{contract}` (offered by {})", targets.join(" and "))
}
