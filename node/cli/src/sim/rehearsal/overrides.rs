//! Operators' overrides of an app's links and values, which apply to every version.

use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::Manifest;
use wattle_node_api::SettingOrigin;

use crate::sim::undeclare::{Around, in_manifest};

/// Applies the overrides to a new version. Returns the components with a link that a manifest can't express, each
/// with the link's target.
pub(super) fn lay_over(
    next: &mut Manifest,
    around: &Around<'_>,
) -> Vec<(ComponentId, ComponentId)> {
    let app = next.app.clone();
    let is_override = |id: &ComponentId, origin: &SettingOrigin| {
        id.app == app && *origin == SettingOrigin::Record
    };
    for value in around.values.iter().filter(|value| is_override(&value.component, &value.origin)) {
        let Some(component) = next.components.get_mut(&value.component.name) else { continue };
        component.config.insert(value.name.clone(), value.value.clone());
        component.from_node.config.retain(|name, _| name.as_str() != value.name);
        component.from_node.labels.retain(|name, _| name.as_str() != value.name);
    }
    let mut elsewhere = Vec::new();
    for link in around.links.iter().filter(|link| is_override(&link.from, &link.origin)) {
        let (from, to) = (&link.from, &link.to);
        if !next.components.contains_key(&from.name) {
            continue;
        }
        let leads_to_provider = next.providers.contains_key(&to.name);
        if to.app != app || !(leads_to_provider || next.components.contains_key(&to.name)) {
            elsewhere.push((from.clone(), to.clone()));
            continue;
        }
        next.links.retain(|own| {
            (&own.from, &own.contract, &own.name) != (&from.name, &link.contract, &link.name)
        });
        next.links.push(in_manifest(link, leads_to_provider));
    }
    elsewhere
}
