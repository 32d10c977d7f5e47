//! Notices when a service loses a grant of outbound HTTP. A request is checked only when it begins, and its response
//! may stream for as long as the service runs.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{LinkOptions, ProviderKind};
use wattle_mesh_core::desired_state::{DesiredState, Target};

/// The `wasi:http` links of a component, each with its target and what that provides.
pub(super) struct HttpGrants(Vec<(ComponentId, LinkOptions, Option<ProviderKind>)>);

impl HttpGrants {
    pub(super) fn of(desired: &DesiredState, id: &ComponentId) -> Self {
        let links = desired.links().iter().filter(|(from, contract, _)| {
            *from == id && contract.namespace() == "wasi" && contract.package() == "http"
        });
        let grants = links.map(|(_, _, link)| {
            let kind = match desired.target(&link.to) {
                Ok(Target::Provider(provider)) => Some(provider.kind.clone()),
                Ok(Target::Component(_)) | Err(_) => None,
            };
            (link.to.clone(), LinkOptions::clone(&link.options), kind)
        });
        Self(grants.collect())
    }

    /// Whether each of them is also in `next`, unchanged.
    pub(super) fn are_kept_by(&self, next: &Self) -> bool {
        self.0.iter().all(|grant| next.0.contains(grant))
    }
}
