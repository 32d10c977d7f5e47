//! The node's sessions with scripted brokers. Mirrors the daemon's: a connected node serves the provider's outlets, and
//! publishes the broker's messages.

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, Subject};
use wattle_mesh_core::outbox::{PublishedFrom, Reach as _, Routes as _};
use wattle_mesh_core::routing;

use super::messages::ReachNow;
use super::{Cx, Machine};
use crate::outside::broker;
use crate::simulated_mesh::observation::Observation;

impl Machine {
    /// Whether this node has a session with the broker of `provider`.
    pub(crate) fn is_connected_to(&self, provider: &ComponentId) -> bool {
        self.brokers.contains(provider)
    }

    /// Connects to the brokers that this node serves and reaches. Returns the others, each with the reason.
    pub(super) fn connect_brokers(&mut self, cx: &Cx<'_>) -> Vec<(ComponentId, String)> {
        let mut connected = BTreeSet::new();
        let mut unavailable = Vec::new();
        for app in self.desired.apps() {
            for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_broker()) {
                if !routing::provides(spec, self.me, &self.labels) {
                    continue;
                }
                let id = ComponentId::new(app.name.clone(), name.clone());
                let script = broker(&self.settings.outside, &id);
                if script.is_some_and(|script| script.outage(cx.caller).is_none()) {
                    connected.insert(id);
                } else {
                    unavailable.push((id, "the broker is unreachable".into()));
                }
            }
        }
        self.brokers = connected;
        unavailable
    }

    /// The provider behind `handler`, if that is an outlet to a broker.
    pub(super) fn broker_behind(&self, handler: &ComponentId) -> Option<ComponentId> {
        if self.settings.outside.is_empty() {
            return None;
        }
        let outlet = self.desired.app(&handler.app)?.outlet(&handler.name)?;
        Some(ComponentId::new(handler.app.clone(), outlet.provider.clone()))
    }

    /// Whether this node can take messages for `handler`: a component, or an outlet.
    pub(super) fn takes_messages(&self, handler: &ComponentId) -> bool {
        self.runs(handler)
            || self.broker_behind(handler).is_some_and(|it| self.is_connected_to(&it))
    }

    /// Passes a message to the broker of `provider`, and returns the time until its acknowledgement.
    pub(super) fn send_to_broker(
        &self,
        provider: &ComponentId,
        (subject, body): (&str, &[u8]),
        cx: &mut Cx<'_>,
    ) -> Duration {
        cx.observes(Observation::exchange(&provider.to_string(), subject.into(), body, true));
        broker(&self.settings.outside, provider).map(|script| script.takes).unwrap_or_default()
    }

    /// Whether a reachable node is connected to the broker for which a message is meant.
    pub(super) fn reaches_broker(&self, from: &PublishedFrom, subject: &Subject) -> bool {
        let reach = ReachNow(self);
        let outlets = reach.recipients(from, subject).unwrap_or_default();
        outlets.iter().any(|outlet| !reach.serving(outlet).is_empty())
    }
}
