//! Request and reply for components. A request takes the links and the route of a live message.

use std::time::Duration;

use wattle_contracts::id::{ComponentId, Subject};
use wattle_contracts::message::{
    LiveMessage, MessageRequestError, REQUEST_FUNCTION, RequestFailure,
};
use wattle_mesh_core::authorization::egress::{EgressCall, MessageSink};
use wattle_mesh_core::outbox::{MessageOrigin, PublishedFrom};
use wattle_runtime::CallContext;

use super::CallRouter;
use super::messaging::PRODUCER;

impl CallRouter {
    /// Sends a request of `source` along its link, and returns the first reply.
    pub(super) async fn request_for(
        &self,
        context: &CallContext,
        source: &ComponentId,
        subject: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, MessageRequestError> {
        let subject = subject.parse().map_err(|why| RequestFailure::BadSubject.because(why))?;
        let from = self.authorize_request(source, &subject, &body)?;
        let messenger = self.messenger().map_err(|why| RequestFailure::Unreachable.because(why))?;
        messenger.request(&from, LiveMessage { subject, body }, timeout, context.trace).await
    }

    fn authorize_request(
        &self,
        source: &ComponentId,
        subject: &Subject,
        body: &[u8],
    ) -> Result<PublishedFrom, MessageRequestError> {
        let desired = self.state.desired();
        let leaving = EgressCall {
            function: REQUEST_FUNCTION,
            ..EgressCall::publish(source, &PRODUCER, subject, false)
        };
        let granted = self.authorize_message(&desired, &leaving, subject, body);
        let (target, sink, _) =
            granted.map_err(|error| RequestFailure::NotAllowed.because(error.message))?;
        let origin = match sink {
            MessageSink::Mesh => MessageOrigin::Mesh,
            MessageSink::Broker => MessageOrigin::Component(target.clone()),
            MessageSink::Component => {
                return Err(RequestFailure::Unsupported.because(format!(
                    "the component `{target}` does not carry requests: link `{source}` to a provider of `wattle:messaging`"
                )));
            }
        };
        PublishedFrom::of(&desired, origin, source, target)
            .map_err(|why| RequestFailure::NotAllowed.because(why))
    }
}
