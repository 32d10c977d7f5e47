//! Passes the messages that reach this node to its components and brokers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{BatchOutcome, InboxEntry, MessageRequestError};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::outbox::request::handler_failure;
use wattle_mesh_core::outbox::{LogName, inbox_entry};
use wattle_mesh_net::{DeliveredMessage, LogState, MessageHandler};
use wattle_node_local::timestamp;
use wattle_node_providers::replication::ReplicaAccess;
use wattle_node_stores::ProviderAccess as _;
use wattle_runtime::{Actor, CallContext, IncomingMessage, ReplySlot};

use super::CallRouter;
use crate::telemetry::{ActiveSpan, call_spans, end_span};

/// Timeout for handling one message, unless its component has a shorter limit.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(240);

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

    fn handle_batch<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
        followers: Vec<DeliveredMessage>,
    ) -> BoxFuture<'a, BatchOutcome> {
        Box::pin(async move {
            let router = self.router.upgrade().filter(|_| !followers.is_empty());
            let actor = router.as_ref().and_then(|router| router.running.actor(component));
            let Some((router, actor)) = router.zip(actor) else {
                return self.deliver(component, message, None).await.into();
            };
            let call = deliver_batch(Arc::clone(&router), actor, message, followers);
            // An error that is the first message's comes again when that is alone.
            router
                .executor
                .run(component, call)
                .await
                .unwrap_or(BatchOutcome::Undone { earlier: 0 })
        })
    }

    fn desired(&self) -> Arc<DesiredState> {
        self.router.upgrade().map(|router| router.state.desired()).unwrap_or_default()
    }

    fn serving_node(&self, store: &ComponentId) -> Option<NodeId> {
        let router = self.router.upgrade()?;
        let desired = router.state.desired();
        let Ok(Target::Provider(spec)) = desired.target(store) else { return None };
        match router.providers.access(store, spec.replication_mode()) {
            ReplicaAccess::Here(_) => Some(router.state.id()),
            ReplicaAccess::Elsewhere => router
                .providers
                .replicas()
                .last_leader(store)
                .filter(|node| *node != router.state.id()),
            ReplicaAccess::Unreplicated => spec.node,
        }
    }

    fn note_refused(&self, from: NodeId, target: &str, error: &CallError) {
        if let Some(router) = self.router.upgrade() {
            router.authorizer.note_denied(&Source::Messages, Some(from), target, error);
        }
    }

    fn log_state(&self) -> Option<LogState> {
        let router = self.router.upgrade()?;
        // A log must not take an app for removed because its declaration has not been read yet.
        Some((router.refresher.fresh_desired_state(), router.providers.replicas().epochs()))
    }

    fn read_log<'a>(
        &'a self,
        log: &'a LogName,
        query: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let stopping = || SqlError::new(SqlErrorKind::Unavailable, "this node is stopping");
            self.router.upgrade().ok_or_else(stopping)?.providers.read_log(log, query).await
        })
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
            let slot = ReplySlot::new(rand::random(), reply);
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
        let router = self.router.upgrade().ok_or_else(|| not_here(component))?;
        let inbox = entry_of(&router.state.desired(), component, &message)?;
        let (context, span) = begin(&router, component, &message);
        let Some(actor) = router.running.actor(component) else {
            let given = if router.providers.has_outlet(component) {
                router.providers.give_to_broker(component, message).await
            } else {
                Err(not_here(component))
            };
            end_span(span, &given);
            return given;
        };
        let message = IncomingMessage { reply, ..incoming(message, inbox) };
        let call = async move { actor.handle_message(context, message).await };
        let handled = router.executor.run(component, call).await;
        end_span(span, &handled);
        handled
    }
}

/// Gives `actor` a message and its followers. The span of each ends when the next begins, and the last includes the commit.
async fn deliver_batch(
    router: Arc<CallRouter>,
    actor: Arc<Actor>,
    message: DeliveredMessage,
    followers: Vec<DeliveredMessage>,
) -> Result<BatchOutcome, CallError> {
    // One version of the app names the inbox of all.
    let desired = router.state.desired();
    let component = actor.id();
    let inbox = entry_of(&desired, component, &message)?;
    let (context, mut span) = begin(&router, component, &message);

    let outcome = {
        let mut followers = followers.into_iter();
        let mut followers = std::iter::from_fn(|| {
            let follower = followers.next()?;
            let inbox = entry_of(&desired, component, &follower).ok().flatten()?;
            let (context, next) = begin(&router, component, &follower);
            end_span(std::mem::replace(&mut span, next), &Ok::<(), CallError>(()));
            Some((context, incoming(follower, Some(inbox))))
        });
        actor.handle_batch(context, incoming(message, inbox), &mut followers).await
    };
    let undone = || CallError::new(ErrorKind::Trapped, "its batch was undone, and is repeated");
    match &outcome {
        BatchOutcome::Ended { last, .. } => end_span(span, last),
        BatchOutcome::Undone { .. } => end_span(span, &Err::<(), _>(undone())),
    }
    Ok(outcome)
}

fn entry_of(
    desired: &DesiredState,
    component: &ComponentId,
    message: &DeliveredMessage,
) -> Result<Option<InboxEntry>, CallError> {
    let Some(arrival) = &message.arrival else { return Ok(None) };
    inbox_entry(desired, component, arrival, &message.origin.id_scope, timestamp::now())
}

/// The context and the span of a message's handler.
fn begin(
    router: &CallRouter,
    component: &ComponentId,
    message: &DeliveredMessage,
) -> (CallContext, Option<ActiveSpan>) {
    let mut trace = message.trace;
    let start = || call_spans::handle_message(message.subject.as_str(), component, &message.origin);
    let span = router.tracer.begin(&mut trace, start);
    let context = CallContext::new(Source::Messages, Instant::now() + HANDLER_TIMEOUT);
    (CallContext { trace, ..context }, span)
}

fn incoming(message: DeliveredMessage, inbox: Option<InboxEntry>) -> IncomingMessage {
    let DeliveredMessage { subject, body, id, origin, .. } = message;
    let site = origin.site.map(|cell| cell.to_string());
    let app = origin.app.map(|app| app.to_string());
    IncomingMessage { subject: subject.to_string(), body, id, site, app, inbox, reply: None }
}

fn not_here(component: &ComponentId) -> CallError {
    let message = format!("`{component}` does not run on this node (any more)");
    CallError::new(ErrorKind::Unreachable, message)
}
