//! HTTP requests from a component to the components of its own app.

use wattle_contracts::id::{ComponentId, ContractId, LabelCondition as _, LocalName};
use wattle_contracts::record::{Denial, HttpRoute, Rule, internal_host_name};

use crate::authorization::Granted;
use crate::desired_state::DesiredState;

/// The hosts that stand for the app's own routes. A request without a host has the first.
const OWN_HOSTS: [&str; 3] = ["", "self", "self.alt"];

/// The outcome of routing a request within an app.
#[derive(Debug)]
pub enum InternalRoute<'t> {
    /// The request takes this link.
    Linked(Granted<'t>),
    /// None of the app's routes matches the path.
    NotFound,
    /// No link leads to the component that the request is for.
    Denied(ComponentId, Denial),
}

impl<'t> InternalRoute<'t> {
    /// Routes a request of `source`. Returns `None` if it is for a host outside the mesh.
    pub fn find(
        desired: &'t DesiredState,
        source: &ComponentId,
        host: &str,
        path: &str,
    ) -> Option<Self> {
        let name = match internal_host_name(host) {
            Some(name) => name.to_ascii_lowercase().parse().ok(),
            None if OWN_HOSTS.iter().any(|own| own.eq_ignore_ascii_case(host)) => {
                routed_component(desired, source, path)
            }
            None => return None,
        };
        let Some(name) = name else { return Some(Self::NotFound) };
        let target = ComponentId::new(source.app.clone(), name);
        let import = desired.import(source, &ContractId::http_handler()).ok();
        let granted = import.and_then(|import| {
            Some((import.contract(), import.targets().iter().find(|link| link.to == target)?))
        });
        Some(granted.map_or_else(
            || {
                let (from, to) = (&source.name, &target.name);
                let what =
                    format!("no link grants requests to `{to}`: add it to `uses` of `{from}`");
                Self::Denied(target.clone(), Denial::new(Rule::Contract, what))
            },
            Self::Linked,
        ))
    }
}

/// The component to which the routes of `source`'s app lead `path`. Routes at one of `source`'s own hosts come
/// first, as they would on a gateway.
fn routed_component(desired: &DesiredState, source: &ComponentId, path: &str) -> Option<LocalName> {
    let routes = &desired.app(&source.app)?.http;
    let precedence = |route: &&HttpRoute| {
        let is_own = |own: &HttpRoute| own.component == source.name && own.host == route.host;
        let host = (route.host.is_some() && routes.iter().any(is_own), route.host.is_none());
        (
            host,
            route.paths().specificity(),
            route.on.matches(desired.labels()),
            !route.on.is_empty(),
        )
    };
    let matching = routes.iter().filter(|route| route.paths().matches(path));
    matching.max_by_key(precedence).map(|route| route.component.clone())
}
