//! Messages that leave the mesh. Outboxes treat a broker like a subscribed component: a message is delivered once the
//! broker acknowledges it.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_mesh_net::DeliveredMessage;
use wattle_node_providers::messaging::{NotPublished, Outgoing};

use crate::providers::ProviderHost;

impl ProviderHost {
    /// Whether messages for the outlet `id` can leave from this node.
    pub(crate) fn has_outlet(&self, id: &ComponentId) -> bool {
        self.outlet(id).is_some_and(|(provider, _)| self.brokers.is_connected(&provider))
    }

    /// Gives a message to the broker behind the outlet `id`.
    pub(crate) async fn give_to_broker(
        &self,
        id: &ComponentId,
        message: DeliveredMessage,
    ) -> Result<(), CallError> {
        let not_here = || {
            let message = format!("this node is not connected to the broker of `{id}`");
            CallError::new(ErrorKind::Unreachable, message)
        };
        let (provider, is_bridge) = self.outlet(id).ok_or_else(not_here)?;
        let broker = self.brokers.connected(&provider).ok_or_else(not_here)?;
        let mark =
            if is_bridge { Some(self.state.mesh_started()?.mesh_id().to_string()) } else { None };
        let DeliveredMessage { subject, body, id, .. } = message;
        let given = broker.publish(Outgoing { subject, body: body.into(), id, mark }).await;
        given.map_err(|error| match error {
            // The message is not at fault, so this does not count as an attempt.
            NotPublished::Away(why) => CallError::new(ErrorKind::Overloaded, why),
            NotPublished::Refused(why) => CallError::new(ErrorKind::Internal, why),
        })
    }

    /// The provider behind an outlet, and whether bridges use it.
    fn outlet(&self, id: &ComponentId) -> Option<(ComponentId, bool)> {
        let desired = self.state.desired();
        let outlet = desired.app(&id.app)?.outlet(&id.name)?;
        let provider = ComponentId::new(id.app.clone(), outlet.provider.clone());
        Some((provider, outlet.is_bridge))
    }
}
