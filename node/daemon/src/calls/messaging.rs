//! `wattle:messaging` for components. If its link allows, a published message goes to the outbox of the component's
//! node, and from there to subscribers or a broker. Subscribers receive their messages from an outbox.

use std::sync::{LazyLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Subject};
use wattle_contracts::message::{GroupSite, MessageId, MessageRequestError, Published, Stamp};
use wattle_contracts::provider::PublishRequest;
use wattle_mesh_core::authorization::egress::{EgressCall, MessageSink};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::outbox::request::handler_failure;
use wattle_mesh_core::outbox::{MessageOrigin, PublishedFrom, inbox_entry};
use wattle_mesh_net::{DeliveredMessage, MeshPublishError, MessageHandler, Messenger};
use wattle_runtime::{CallContext, IncomingMessage, PublishError, ReplySlot};

use super::CallRouter;
use crate::telemetry::{call_spans, end_span};

/// The contract that a publisher imports.
pub(super) static PRODUCER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "messaging", "producer"));
/// The contract that a subscriber exports.
pub(crate) const HANDLER: &str = "wattle:messaging/incoming-handler";

/// Timeout for handling one message, unless its component has a shorter limit.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(240);

/// A message to be published.
pub(crate) struct Publication {
    pub(crate) subject: String,
    pub(crate) body: Vec<u8>,
    pub(crate) durable: bool,
    /// The trace that its delivery belongs to.
    pub(crate) trace: TraceContext,
}

impl CallRouter {
    /// Publishes for a component, which may do so only along a link. It has transactions open on the `databases` of these
    /// names. A live message has no result.
    pub(super) async fn publish_for(
        &self,
        context: &CallContext,
        (source, databases): (&ComponentId, &[String]),
        publication: Publication,
    ) -> Result<Option<Published>, PublishError> {
        let not_allowed = |error: CallError| PublishError::NotAllowed(error.message);
        let subject = subject(&publication)?;
        let desired = self.state.desired();
        let leaving = EgressCall::publish(source, &PRODUCER, &subject, publication.durable);
        let (target, sink, link) = self
            .authorize_message(&desired, &leaving, &subject, &publication.body)
            .map_err(not_allowed)?;
        let origin = match sink {
            MessageSink::Mesh => MessageOrigin::Mesh,
            MessageSink::Component => {
                let Publication { body, durable, .. } = publication;
                let request = PublishRequest { subject, body, durable };
                // Boxed to keep each message's future small.
                let id = Box::pin(self.publish_by_component(context, link, request)).await?;
                return Ok(id.map(Published::Sent));
            }
            MessageSink::Broker => MessageOrigin::Component(target.clone()),
        };
        let from = PublishedFrom::of(&desired, origin, source, target);
        let (from, body) = (from.map_err(|error| refused(error.into()))?, &publication.body);
        if !databases.is_empty()
            && let Some(staged) =
                self.outbox_writer.stage(&desired, (source, databases), &from, &subject, body)
        {
            self.messenger()?.check(&from, &subject, body).map_err(refused)?;
            return Ok(Some(staged));
        }
        Ok(self.publish(&from, &subject, publication).await?.map(Published::Sent))
    }

    /// Chooses the target of a message or a request, and charges it to a link that leads there.
    pub(super) fn authorize_message<'t>(
        &self,
        desired: &'t DesiredState,
        leaving: &EgressCall<'_>,
        subject: &Subject,
        body: &[u8],
    ) -> Result<(&'t ComponentId, MessageSink, &'t ImportTarget), CallError> {
        let import = self.authorizer.import(desired, leaving.source, leaving.contract)?;
        let (target, sink, links) =
            leaving.publish_target(desired, import, subject).map_err(|denial| {
                let target = import.targets().first().map_or(leaving.source, |link| &link.to);
                self.authorizer.deny_egress(leaving, target, &denial)
            })?;
        let link = self.authorizer.authorize_egress(leaving, target, links, body.len() as u64)?;
        Ok((target, sink, link))
    }

    /// Publishes for an operator: to the per-site subscribers of one `site`, or of all.
    pub(crate) async fn publish_for_operator(
        &self,
        site: Option<GroupSite>,
        publication: Publication,
    ) -> Result<Option<MessageId>, PublishError> {
        let subject = subject(&publication)?;
        self.publish(&PublishedFrom::operator(site), &subject, publication).await
    }

    async fn publish(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        publication: Publication,
    ) -> Result<Option<MessageId>, PublishError> {
        let messenger = self.messenger()?;
        let Publication { body, durable, trace, .. } = publication;
        if !durable {
            let groups = messenger.pass_live(from, subject, body, trace).map_err(refused)?;
            return match &from.origin {
                MessageOrigin::Component(broker) if groups == 0 => {
                    Err(PublishError::Other(self.no_way_to(broker)))
                }
                _ => Ok(None),
            };
        }
        let kept = messenger.keep(from, subject, body, trace).map_err(refused)?;
        kept.await.map(Some).map_err(refused)
    }

    pub(super) fn messenger(&self) -> Result<&Messenger, PublishError> {
        let starting = || PublishError::Other("this node is still starting".into());
        self.state.messenger().ok_or_else(starting)
    }

    /// Why a live message can't go to the broker of `provider`.
    fn no_way_to(&self, provider: &ComponentId) -> String {
        let away = self.providers.brokers().away().into_iter().find(|(other, _)| other == provider);
        let why = away.map_or("no node is connected".into(), |(_, why)| why);
        format!(
            "the message was not sent to the broker of `{provider}`: {why}. A durable message \
             would wait for the broker"
        )
    }
}

fn refused(error: MeshPublishError) -> PublishError {
    let why = error.to_string();
    match error {
        MeshPublishError::TooLarge { .. } => PublishError::TooLarge(why),
        MeshPublishError::Full(_) | MeshPublishError::Busy => PublishError::Full(why),
        MeshPublishError::Site(_) => PublishError::NotAllowed(why),
        _ => PublishError::Other(why),
    }
}

fn subject(publication: &Publication) -> Result<Subject, PublishError> {
    publication.subject.parse().map_err(|error| PublishError::BadSubject(format!("{error}")))
}

/// Gives messages to the components of this node.
pub(crate) struct LocalHandlers {
    pub(crate) router: Weak<CallRouter>,
}

impl MessageHandler for LocalHandlers {
    fn runs(&self, component: &ComponentId) -> bool {
        self.router.upgrade().is_some_and(|router| {
            router.running.actor(component).is_some() || router.providers.has_outlet(component)
        })
    }

    fn handle<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(self.deliver(component, message, None))
    }

    fn handle_request<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
        timeout: Duration,
        reply: oneshot::Sender<Vec<u8>>,
    ) -> BoxFuture<'a, Result<(), MessageRequestError>> {
        Box::pin(async move {
            if let Some(router) = self.router.upgrade()
                && router.providers.is_outlet(component)
            {
                _ = reply
                    .send(router.providers.request_at_broker(component, message, timeout).await?);
                return Ok(());
            }
            let slot = ReplySlot::new(SmallRng::from_os_rng().random(), reply);
            self.deliver(component, message, Some(slot)).await.map_err(handler_failure)
        })
    }
}

impl LocalHandlers {
    async fn deliver(
        &self,
        component: &ComponentId,
        message: DeliveredMessage,
        reply: Option<ReplySlot>,
    ) -> Result<(), CallError> {
        let not_here = || {
            let message = format!("`{component}` does not run on this node (any more)");
            CallError::new(ErrorKind::Unreachable, message)
        };
        let router = self.router.upgrade().ok_or_else(not_here)?;
        let mut trace = message.trace;
        let start = || call_spans::handle_message(message.subject.as_str(), component);
        let span = router.tracer.begin(&mut trace, start);
        let Some(actor) = router.running.actor(component) else {
            let given = if router.providers.has_outlet(component) {
                router.providers.give_to_broker(component, message).await
            } else {
                Err(not_here())
            };
            end_span(span, &given);
            return given;
        };
        let context = CallContext::new(Source::Messages, Instant::now() + HANDLER_TIMEOUT);
        let context = CallContext { trace, ..context };
        let DeliveredMessage { subject, body, id, queue, .. } = message;
        let inbox = id.zip(queue).map_or(Ok(None), |(id, (group, floor))| {
            inbox_entry(&router.state.desired(), component, &group, Stamp { id, floor })
        })?;
        let message = IncomingMessage { subject: subject.to_string(), body, id, inbox, reply };
        let call = async move { actor.handle_message(context, message).await };
        let handled = router.executor.run(component, call).await;
        end_span(span, &handled);
        handled
    }
}
