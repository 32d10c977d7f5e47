//! The gateways whose WebSockets a component reaches.

use wattle_contracts::id::{ComponentId, Labels};

use crate::authorization::ingress::check_site;
use crate::desired_state::{DesiredState, Target};

/// Whether a gateway with these labels serves WebSockets for `target`.
pub fn serves_websockets(desired: &DesiredState, target: &ComponentId, gateway: &Labels) -> bool {
    matches!(desired.target(target), Ok(Target::Component(spec)) if spec.handles_websockets())
        && desired.answers_http(target, gateway)
}

/// Whether a broadcast of `sender` goes to a gateway with these labels: a route of the app leads from there to a
/// WebSocket handler. A per-site sender reaches only its own site.
pub fn receives_broadcast(desired: &DesiredState, sender: &ComponentId, gateway: &Labels) -> bool {
    let Some(app) = desired.app(&sender.app) else { return false };
    let mut components =
        app.components.keys().map(|name| ComponentId::new(app.name.clone(), name.clone()));
    check_site(desired, sender, gateway).is_ok()
        && components.any(|target| serves_websockets(desired, &target, gateway))
}
