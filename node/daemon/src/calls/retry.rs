//! Sends a call to a node, and drives the [retries](wattle_mesh_core::invoke::retry) of unprocessed calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::invoke::retry::{Retry, RetryContext, RetryStep, WaitTimer, may_retry};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::{BodyStream, Reply, View};
use wattle_node_api::HOME_IS_GONE;
use wattle_node_base::state::NodeState;
use wattle_node_providers::http::http_message::{self, OlderRequest};
use wattle_runtime::MovingDeadline;

use super::CallRouter;
use super::replay_buffer::ReplayBuffer;
use super::selection::UNCONSTRAINED;
use crate::telemetry::end_span;

fn too_late() -> CallError {
    CallError::new(ErrorKind::Deadline, "no answer in time; the callee may still have run")
}

/// A call with all that a retry needs.
pub(super) struct RetryableCall {
    pub(super) header: CallHeader,
    payload: Bytes,
    body: Option<ReplayBuffer>,
    deadline: Instant,
    http: Option<HttpCall>,
}

/// The additional state of an HTTP request.
struct HttpCall {
    /// Replaces the call's deadline.
    deadline: Arc<MovingDeadline>,
    older: ForOlderNodes,
}

/// The form of an HTTP request for nodes of version 0.1.
pub(super) struct ForOlderNodes {
    pub(super) request: OlderRequest,
    /// Timeout until the response begins. These nodes don't know the timeouts of components.
    pub(super) longest: Option<Duration>,
}

impl RetryableCall {
    pub(super) fn new(header: CallHeader, payload: Bytes, body: Option<BodyStream>) -> Self {
        let deadline = Instant::now() + header.time_left;
        Self { header, payload, body: body.map(ReplayBuffer::new), deadline, http: None }
    }

    /// Turns the call into an HTTP request that ends by `deadline`.
    pub(super) fn http(self, deadline: Arc<MovingDeadline>, older: ForOlderNodes) -> Self {
        Self { http: Some(HttpCall { deadline, older }), ..self }
    }

    /// Whether there is time for another attempt, and the body can be sent again.
    pub(super) fn can_repeat(&self) -> bool {
        Instant::now() < self.deadline() && self.body.as_ref().is_none_or(ReplayBuffer::is_whole)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.http.as_ref().map_or(self.deadline, |http| http.deadline.at())
    }

    /// The header of an attempt that is made now.
    fn header(&self) -> CallHeader {
        let time_left = self.deadline().saturating_duration_since(Instant::now());
        CallHeader { time_left, ..self.header.clone() }
    }

    fn body(&self) -> Option<BodyStream> {
        self.body.as_ref().map(ReplayBuffer::stream)
    }
}

impl CallRouter {
    /// Makes a call once, on `to`.
    pub(super) async fn attempt(
        &self,
        to: NodeId,
        call: &RetryableCall,
    ) -> Result<Reply, CallError> {
        let (mut header, body) = (call.header(), call.body());
        let Some(http) = &call.http else {
            return self.peers.send_to(to, header, call.payload.clone(), body).await;
        };
        if !self.state.reads_more(to) {
            let body = body.map(http_message::plain);
            let sent = self.peers.send_to(to, header, http.older.request.payload()?, body);
            return match http.older.longest {
                Some(longest) => timeout(longest, sent).await.unwrap_or_else(|_| Err(too_late())),
                None => sent.await,
            };
        }
        // Each node enforces the idle timeout itself.
        header.time_left = CallHeader::MAX_TIME_LEFT;
        let (route, mesh) = (Arc::clone(&header.route), self.state.mesh_started()?);
        let span = self.tracer.span_out(to, &mut header);
        // Boxed, as in `send_to`.
        let sent = Box::pin(mesh.call(to, header, call.payload.clone(), body));
        let in_time = async { http.deadline.limit(sent).await.unwrap_or_else(|_| Err(too_late())) };
        let outcome = self.peers.answered(to, &route, in_time).await;
        end_span(span, &outcome);
        outcome
    }

    /// The outcome of a call's first attempt, on `asked` if a node was called at all, or that of its
    /// retries where no node has processed it.
    pub(super) async fn or_retry(
        &self,
        options: &LinkOptions,
        call: RetryableCall,
        asked: Option<NodeId>,
        outcome: Result<Reply, CallError>,
    ) -> Result<Reply, CallError> {
        match outcome {
            // Boxed, since retries are rare and every call's future should stay small.
            Err(error) if may_retry(&error) => {
                Box::pin(self.retry_unprocessed(options, call, Retry::new(error, asked))).await
            }
            outcome => outcome,
        }
    }

    /// Retries a call until a node processes it, its deadline passes, or no node can be expected to run its target.
    async fn retry_unprocessed(
        &self,
        options: &LinkOptions,
        call: RetryableCall,
        mut retry: Retry,
    ) -> Result<Reply, CallError> {
        let mut changes = ViewChanges::of(&self.state)?;
        let _waiting = self.wait_for_replica(&self.state.desired(), &call.header.route.target);
        loop {
            match self.next_retry_step(&mut retry, options, &call)? {
                RetryStep::Attempt(to) => match self.attempt(to, &call).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => retry.handle_failure(to, error),
                },
                RetryStep::ServeLocally => {
                    let (header, body) = (call.header(), call.body());
                    return self.serve_component(header, call.payload, body).await;
                }
                RetryStep::Wait(until) => {
                    if !changes.wait_until(until).await {
                        return Err(retry.into_error());
                    }
                }
                RetryStep::GiveUp => return Err(retry.into_error()),
            }
        }
    }

    fn next_retry_step(
        &self,
        retry: &mut Retry,
        options: &LinkOptions,
        call: &RetryableCall,
    ) -> Result<RetryStep, CallError> {
        let (desired, view) = (self.refresher.fresh_desired_state(), self.state.view()?);
        let target = &call.header.route.target;
        let context = RetryContext {
            selector: self.selector(&desired, &view),
            target,
            options,
            deadline: self.state.time_at(call.deadline()),
            is_replayable: call.body.as_ref().is_none_or(ReplayBuffer::is_whole),
            runs_here: self.running.actor(target).is_some(),
            is_stopping: self.state.stopping().is_cancelled(),
            departures: &self.peers.departures(),
        };
        Ok(retry.next(self.state.now(), &context, |candidates| self.pick(candidates)))
    }

    /// Chooses the node to call, and waits for one until `deadline` if there is none yet.
    pub(super) async fn wait_for_node(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        deadline: Instant,
    ) -> Result<NodeId, CallError> {
        let (mut news, mut _waiting) = (None, None);
        loop {
            let error = match self.choose(target, options, &[]) {
                Err(error) if may_retry(&error) && self.may_become_available(target) => error,
                chosen => return chosen,
            };
            let news = match &mut news {
                Some(news) => news,
                None => {
                    _waiting = self.wait_for_replica(&self.state.desired(), target);
                    news.insert(ViewChanges::of(&self.state)?)
                }
            };
            if self.running.actor(target).is_some() || !news.next(deadline).await {
                return Err(error);
            }
        }
    }

    fn may_become_available(&self, target: &ComponentId) -> bool {
        let (desired, Ok(view)) = (self.state.desired(), self.state.view()) else { return false };
        self.peers.departures().may_become_available(
            self.state.now(),
            &self.selector(&desired, &view),
            target,
        )
    }

    /// Calls the target on the best node that the link allows. If that node did not process the call, retries on the
    /// next best or a moment later.
    pub(super) async fn send_along(
        &self,
        options: &LinkOptions,
        call: RetryableCall,
    ) -> Result<Reply, CallError> {
        let (to, outcome) = match self.choose(&call.header.route.target, options, &[]) {
            Ok(to) => (Some(to), self.attempt(to, &call).await),
            Err(error) => (None, Err(error)),
        };
        self.or_retry(options, call, to, outcome).await
    }

    /// Calls the header's target, a store, on its `home`; a moment later, where that is restarting.
    pub(super) async fn send_home(
        &self,
        home: NodeId,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let call = RetryableCall::new(header, payload, body);
        let outcome = self.attempt(home, &call).await;
        if outcome.is_err() && self.state.is_gone(home) {
            let message = format!(
                "`{}`: {HOME_IS_GONE}; see: wattle help store-without-home",
                call.header.route.target
            );
            return Err(CallError::new(ErrorKind::Unreachable, message));
        }
        self.or_retry(&UNCONSTRAINED, call, Some(home), outcome).await
    }
}

/// Changes of the view, which may let a waiting call proceed.
pub(super) struct ViewChanges<'a> {
    state: &'a NodeState,
    view: watch::Receiver<Arc<View>>,
    timer: WaitTimer,
}

impl<'a> ViewChanges<'a> {
    pub(super) fn of(state: &'a NodeState) -> Result<Self, CallError> {
        Ok(Self { state, view: state.mesh_started()?.watch_view(), timer: WaitTimer::default() })
    }

    /// Waits a moment for the next change. Returns false at the deadline.
    pub(super) async fn next(&mut self, deadline: Instant) -> bool {
        let (state, is_stopping) = (self.state, self.state.stopping().is_cancelled());
        let until = self.timer.begin(state.now(), state.time_at(deadline), is_stopping);
        self.wait_until(until).await && !self.timer.has_expired(state.now())
    }

    /// Waits for the next change, or `until` then. Returns false if the mesh has stopped.
    async fn wait_until(&mut self, until: Time) -> bool {
        tokio::select! {
            changed = self.view.changed() => changed.is_ok(),
            () = tokio::time::sleep_until(self.state.started() + until.elapsed()) => true,
        }
    }
}
