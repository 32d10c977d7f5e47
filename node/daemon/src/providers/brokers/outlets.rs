//! Messages that leave the mesh. Outboxes treat a broker like a subscribed component: a message is delivered once the
//! broker acknowledges it.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{MessageRequestError, RequestFailure};
use wattle_mesh_net::DeliveredMessage;
use wattle_node_providers::messaging::{Broker, NotPublished, Outgoing};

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
        let (broker, message) = self.outgoing(id, message)?;
        let given = broker.publish(message).await;
        given.map_err(|error| match error {
            // The message is not at fault, so this does not count as an attempt.
            NotPublished::Away(why) => CallError::new(ErrorKind::Overloaded, why),
            NotPublished::Refused(why) => CallError::new(ErrorKind::Internal, why),
        })
    }

    /// Sends a request through the broker behind the outlet `id`, and returns the reply.
    pub(crate) async fn request_at_broker(
        &self,
        id: &ComponentId,
        message: DeliveredMessage,
        timeout: Duration,
    ) -> Result<Vec<u8>, MessageRequestError> {
        let (broker, message) = self
            .outgoing(id, message)
            .map_err(|error| RequestFailure::Unreachable.because(error.message))?;
        broker.request(message, timeout).await.map(Into::into)
    }

    /// Whether `id` is an outlet, connected or not.
    pub(crate) fn is_outlet(&self, id: &ComponentId) -> bool {
        self.outlet(id).is_some()
    }

    fn outgoing(
        &self,
        id: &ComponentId,
        message: DeliveredMessage,
    ) -> Result<(Arc<dyn Broker>, Outgoing), CallError> {
        let not_here = || {
            let message = format!("this node is not connected to the broker of `{id}`");
            CallError::new(ErrorKind::Unreachable, message)
        };
        let (provider, is_bridge) = self.outlet(id).ok_or_else(not_here)?;
        let broker = self.brokers.connected(&provider).ok_or_else(not_here)?;
        let mark =
            if is_bridge { Some(self.state.mesh_started()?.mesh_id().to_string()) } else { None };
        let DeliveredMessage { subject, body, id, .. } = message;
        Ok((broker, Outgoing { subject, body: body.into(), id, mark }))
    }

    /// The provider behind an outlet, and whether bridges use it.
    fn outlet(&self, id: &ComponentId) -> Option<(ComponentId, bool)> {
        let desired = self.state.desired();
        let outlet = desired.app(&id.app)?.outlet(&id.name)?;
        let provider = ComponentId::new(id.app.clone(), outlet.provider.clone());
        Some((provider, outlet.is_bridge))
    }
}
