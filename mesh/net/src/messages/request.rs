//! Request and reply. A request is a live message, and its reply returns as the response of the call that carried it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::call::{CallError, CallHeader, TraceContext};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{
    Group, LiveMessage, MessageRequestError, RequestFailure, RequestOutcome,
};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::request::{MAX_NODES, call_failure, worse};
use wattle_mesh_core::outbox::{LiveFunction, PublishedFrom};

use super::live::{LIVE_MESSAGE_TIMEOUT, SharedMessage, internal};
use super::{DeliveredMessage, MeshPublishError, Messenger, NotTaken, check_size};

/// The longest wait for a reply.
const MAX_TIMEOUT: Duration = Duration::from_secs(240);

type Reply = Result<Vec<u8>, MessageRequestError>;

impl Messenger {
    /// Sends a request to one node of each group that subscribes to its subject, and returns the first reply. Fails as
    /// soon as none can come.
    pub async fn request(
        &self,
        from: &PublishedFrom,
        message: LiveMessage,
        timeout: Duration,
        trace: TraceContext,
    ) -> Reply {
        check_size(&message.body).map_err(|why| RequestFailure::TooLarge.because(why))?;
        let (subject, timeout) = (message.subject.clone(), timeout.min(MAX_TIMEOUT));
        let groups = self.reach().recipients(from, &subject);
        let groups = groups.map_err(|why| RequestFailure::NotAllowed.because(why))?;
        self.count_live_published();
        let request = Arc::new(SharedMessage::new(message, trace).published(from));
        let deadline = Instant::now() + timeout;
        // Spawned, so that the first reply does not cancel the delivery to other groups.
        let ask = |group| {
            let (messenger, request) = (self.clone(), Arc::clone(&request));
            tokio::spawn(async move { messenger.ask_group(&group, &request, deadline).await })
        };
        let mut pending: FuturesUnordered<_> = groups.into_iter().map(ask).collect();
        let mut failure = RequestFailure::NoSubscribers.because("nothing subscribes to it");
        while let Some(outcome) = pending.next().await {
            match outcome.unwrap_or_else(|aborted| Err(RequestFailure::Failed.because(aborted))) {
                Ok(body) => return Ok(body),
                Err(error) => failure = worse(failure, error),
            }
        }
        Err(failure.kind.because(match failure.kind {
            RequestFailure::Timeout => {
                format!("timeout: no reply to `{subject}` within {} ms", timeout.as_millis())
            }
            RequestFailure::NoSubscribers | RequestFailure::Unreachable => {
                format!("no responders for `{subject}`: {failure}")
            }
            _ => format!("no reply to `{subject}`: {failure}"),
        }))
    }

    /// Like [`Messenger::offer_live`], for a request from a broker. Returns the reply, if there is one.
    pub async fn offer_request(
        &self,
        group: &Group,
        message: LiveMessage,
        trace: TraceContext,
    ) -> Result<Option<Vec<u8>>, NotTaken> {
        let request = SharedMessage::new(message, trace);
        match self.ask_group(group, &request, Instant::now() + LIVE_MESSAGE_TIMEOUT).await {
            Ok(body) => return Ok(Some(body)),
            Err(error) if error.kind.is_outage() => return Err(NotTaken),
            // A node of an earlier release still gets the message.
            Err(error) if error.kind == RequestFailure::Unsupported => {
                self.offer_live(group, request.message, trace).await?
            }
            Err(error) if error.kind == RequestFailure::Ignored => {}
            Err(_) => self.count_live_lost(),
        }
        Ok(None)
    }

    /// Offers a request to the nodes of `group`, best first, until one takes it.
    async fn ask_group(&self, group: &Group, request: &SharedMessage, deadline: Instant) -> Reply {
        let busy = || RequestFailure::Busy.because(MeshPublishError::Busy);
        let _slot = self.take_slot(group).ok_or_else(busy)?;
        let candidates: Vec<(NodeId, ComponentId)> = {
            let reach = self.reach();
            let with_handler = |node| Some((node, reach.router().handler(group, node)?.clone()));
            reach.nodes(group).into_iter().filter_map(with_handler).take(MAX_NODES).collect()
        };
        let mut failure =
            RequestFailure::Unreachable.because(format!("no reachable node serves `{group}`"));
        for (node, target) in candidates {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let asked =
                timeout_at(deadline, self.ask_node(node, group, &target, request, time_left));
            match asked.await.map_err(|late| RequestFailure::Timeout.because(late))? {
                Err(error) if error.kind.is_outage() => failure = worse(failure, error),
                outcome => return outcome,
            }
        }
        Err(failure)
    }

    async fn ask_node(
        &self,
        node: NodeId,
        group: &Group,
        target: &ComponentId,
        request: &SharedMessage,
        time_left: Duration,
    ) -> Reply {
        let failed = |error| call_failure(error, target, node);
        if node == self.me() {
            let message = self.accept_own(group, target, request).map_err(failed)?;
            return self.handle_request(target, message, time_left).await;
        }

        let function =
            LiveFunction { is_request: true, ..self.live_function(node, group, request) };
        let header = self.header(target, &function.to_string(), time_left, request.trace);
        let payload = request.payload().map_err(failed)?;
        let response = self.inner.mesh.call(node, header, payload, None).await.map_err(failed)?;
        match wire::decode(&response.payload).map_err(internal).map_err(failed)? {
            RequestOutcome::Reply(body) => Ok(body),
            RequestOutcome::Failed(error) => Err(error),
        }
    }

    pub(super) async fn serve_request(
        &self,
        header: &CallHeader,
        message: DeliveredMessage,
    ) -> Result<Bytes, CallError> {
        let timeout = header.time_left.min(MAX_TIMEOUT);
        let reply = self.handle_request(&header.route.target, message, timeout).await;
        let outcome = reply.map_or_else(RequestOutcome::Failed, RequestOutcome::Reply);
        wire::encode(&outcome).map(Bytes::from).map_err(internal)
    }

    async fn handle_request(
        &self,
        target: &ComponentId,
        message: DeliveredMessage,
        timeout: Duration,
    ) -> Reply {
        let (reply, mut replied) = oneshot::channel();
        let (inner, component) = (Arc::clone(&self.inner), target.clone());
        // Spawned, so that the handler continues after its reply, and after its sender has given up.
        let mut handler = tokio::spawn(async move {
            let _active = inner.deliveries.enter();
            if inner.deliveries.is_stopping() {
                return Err(RequestFailure::Unreachable.because("its node is shutting down"));
            }
            inner.handler.handle_request(&component, message, timeout, reply).await
        });
        let ended = tokio::select! {
            Ok(body) = &mut replied => return Ok(body),
            ended = &mut handler => ended,
        };
        replied.try_recv().map_err(|_| match ended {
            Ok(Ok(())) => {
                RequestFailure::Ignored.because(format!("`{target}` returned without a reply"))
            }
            Ok(Err(error)) => error,
            Err(aborted) => RequestFailure::Failed.because(aborted),
        })
    }
}
