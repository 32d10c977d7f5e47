//! `wattle:messaging` for components. If its link allows, a published message goes to the outbox of the component's
//! node, and from there to subscribers or a broker.

use std::sync::LazyLock;

use wattle_contracts::call::{CallError, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Subject};
use wattle_contracts::message::{
    GroupSite, MessageId, OutboxError, OutboxPlan, OutboxRequest, Published,
};
use wattle_contracts::provider::PublishRequest;
use wattle_contracts::record::AccessRequest;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::authorization::egress::{EgressCall, MessageSink};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::outbox::{
    MessageOrigin, OutboxCall, OutboxCallError, PreparedCall, PublishedFrom,
};
use wattle_mesh_net::{MeshPublishError, Messenger, WallClock};
use wattle_runtime::{CallContext, GateWait, PublishError};

use super::CallRouter;

/// The contract that a publisher imports.
pub(super) static PRODUCER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "messaging", "producer"));
/// The contract that a subscriber exports.
pub(crate) const HANDLER: &str = "wattle:messaging/incoming-handler";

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
    /// names. A message that joins none of them passes `gate` first. A live message has no result.
    pub(super) async fn publish_for(
        &self,
        (context, gate): (&CallContext, GateWait),
        (source, databases): (&ComponentId, &[String]),
        publication: Publication,
    ) -> Result<Option<Published>, PublishError> {
        let not_allowed = |error: CallError| PublishError::NotAllowed(error.message);
        let stopped = |error: CallError| PublishError::Other(error.message);
        let subject = subject(&publication)?;
        let desired = self.state.desired();
        let leaving = EgressCall::publish(source, &PRODUCER, &subject, publication.durable);
        let (target, sink, link) = self
            .authorize_message(&desired, &leaving, &subject, &publication.body)
            .map_err(not_allowed)?;
        let origin = match sink {
            MessageSink::Mesh => MessageOrigin::Mesh,
            MessageSink::Component => {
                gate.pass().await.map_err(stopped)?;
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
        gate.pass().await.map_err(stopped)?;
        Ok(self.publish(&from, &subject, publication).await?.map(Published::Sent))
    }

    /// Authorizes a call of `wattle:messaging/outbox`, and returns the work that executes it.
    pub(super) fn plan_outbox(
        &self,
        (source, databases): (&ComponentId, &[String]),
        request: &OutboxRequest,
    ) -> Result<OutboxPlan, OutboxError> {
        let not_allowed = |error: CallError| PublishError::NotAllowed(error.message);
        let (desired, contract) = (&*self.state.desired(), &*PRODUCER);
        let call = OutboxCall { desired, source, databases, wall: WallClock::default().now() };
        let message = match call.prepare(request) {
            Ok(PreparedCall::Message(message)) => message,
            Ok(PreparedCall::Plan(plan)) => return Ok(plan),
            Err(OutboxCallError::Failed(error)) => return Err(error),
            Err(OutboxCallError::Denied { function, target, denial }) => {
                let asked = AccessRequest::Function;
                let leaving = EgressCall { source, contract, function, asked };
                return Err(
                    not_allowed(self.authorizer.deny_egress(&leaving, &target, &denial)).into()
                );
            }
        };

        let (subject, body) = (&message.subject, message.body);
        let asked = AccessRequest::Publish(subject);
        let leaving = EgressCall { source, contract, function: message.function, asked };
        self.authorize_message(desired, &leaving, subject, body).map_err(not_allowed)?;
        self.messenger()?.check(&message.from, subject, body).map_err(refused)?;
        Ok(message.stage(&self.outbox_writer))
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
        let from = self.messenger()?.operator_source(site, &subject).map_err(refused)?;
        self.publish(&from, &subject, publication).await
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
        MeshPublishError::Disk(cause) if Reason::DiskFull.matches(&cause.0) => {
            PublishError::Full(why)
        }
        MeshPublishError::Site(_) | MeshPublishError::Origin(_) => PublishError::NotAllowed(why),
        _ => PublishError::Other(why),
    }
}

fn subject(publication: &Publication) -> Result<Subject, PublishError> {
    publication.subject.parse().map_err(|error| PublishError::BadSubject(format!("{error}")))
}
