//! Sends calls to the nodes that [`NodeSelector`] and the router choose.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId, Labels, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::invoke::retry::{Departures, classify_failure};
use wattle_mesh_core::placement::{self, Candidate as Home};
use wattle_mesh_core::routing::{Candidate, NodeSelector, Router};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::{BodyStream, Mesh, Reply, View};
use wattle_node_api::HOME_IS_GONE;
use wattle_node_providers::http::http_message::failure_of_host;
use wattle_runtime::CallContext;

use super::node::Node;
use super::peer_calls::PeerCallCounts;
use super::retry::RetryableCall;
use crate::telemetry::end_span;

/// What is asked of a node that answers a call along no link: nothing.
pub(super) static UNCONSTRAINED: LinkOptions = LinkOptions::ONCE;

/// The router of this node, and its source of randomness.
pub(super) struct Routes {
    pub(super) state: Mutex<(Router, SmallRng)>,
    /// The calls that went along them.
    pub(super) counts: PeerCallCounts,
    pub(super) departures: Mutex<Departures>,
}

impl Routes {
    pub(super) fn new() -> Self {
        let state = Mutex::new((Router::new(), SmallRng::from_os_rng()));
        Self { state, counts: PeerCallCounts::default(), departures: Mutex::default() }
    }
}

/// A call under way, as the router counts it. A caller that goes away without an answer has not
/// learned anything about the node.
struct UnderWay<'a> {
    caller: &'a Node,
    callee: NodeId,
    outcome: Result<(), ErrorKind>,
}

impl<'a> UnderWay<'a> {
    fn begin(caller: &'a Node, callee: NodeId) -> Self {
        let mut state = caller.routes().state.lock().unwrap_or_else(PoisonError::into_inner);
        state.0.began(callee);
        Self { caller, callee, outcome: Err(ErrorKind::Cancelled) }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let now = self.caller.now();
        self.caller.routes().counts.count(self.callee, self.outcome);
        let mut state = self.caller.routes().state.lock().unwrap_or_else(PoisonError::into_inner);
        state.0.ended(now, self.callee, self.outcome);
    }
}

impl Node {
    /// The head of a call that this node passes on or begins.
    pub(crate) fn header(
        &self,
        context: &CallContext,
        target: &ComponentId,
        contract: &ContractId,
        function: &str,
        encoding: Encoding,
    ) -> CallHeader {
        let route = CallRoute {
            source: context.source.clone(),
            target: target.clone(),
            contract: contract.clone(),
            function: function.into(),
            encoding,
        };
        self.header_along(context, Arc::new(route))
    }

    /// The same, where it is known already who calls what.
    pub(super) fn header_along(&self, context: &CallContext, route: Arc<CallRoute>) -> CallHeader {
        CallHeader {
            time_left: context.deadline.saturating_duration_since(Instant::now()),
            trace: context.trace,
            route,
            hops: context.hops.saturating_add(1),
            relay: None,
        }
    }

    /// Calls the target on the best of the nodes that a link wants called; on the next best, or a moment
    /// later, where that one has not begun it.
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
    pub(crate) async fn send_home(
        &self,
        home: NodeId,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let call = RetryableCall::new(header, payload, body);
        let outcome = self.attempt(home, &call).await;
        if outcome.is_err() && self.is_gone(home) {
            let message = format!("`{}`: {HOME_IS_GONE}", call.header.route.target);
            return Err(CallError::new(ErrorKind::Unreachable, message));
        }
        self.or_retry(&UNCONSTRAINED, call, Some(home), outcome).await
    }

    /// Calls the header's target on `to`.
    pub(crate) async fn send_to(
        &self,
        to: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let (route, mesh) = (Arc::clone(&header.route), self.mesh_started()?);
        let span = self.span_out(to, &mut header);
        // In a box, as the futures around it are moved several times.
        let call = Box::pin(mesh.call(to, header, payload, body));
        let outcome = self.answered(to, &route, call).await;
        end_span(span, &outcome);
        outcome
    }

    /// The outcome of a `call` to `to`, of which the router learns.
    pub(super) async fn answered(
        &self,
        to: NodeId,
        route: &CallRoute,
        call: impl Future<Output = Result<Reply, CallError>>,
    ) -> Result<Reply, CallError> {
        let mut under_way = UnderWay::begin(self, to);
        let outcome = call.await;
        under_way.outcome = Ok(());
        outcome.map_err(|error| {
            let is_host_failure = |error: &CallError| failure_of_host(error, route).is_some();
            let (error, outcome) = classify_failure(error, &route.target, to, is_host_failure);
            under_way.outcome = outcome;
            error
        })
    }

    /// Notes that these nodes have let others answer first.
    pub(super) fn lost_hedge(&self, nodes: &[NodeId]) {
        let now = self.now();
        let mut state = self.routes().state.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.iter().for_each(|node| state.0.lost_hedge(now, *node));
    }

    /// The best node that serves `target`, but for those in `tried`.
    pub(super) fn choose(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        tried: &[NodeId],
    ) -> Result<NodeId, CallError> {
        let (desired, view) = (self.desired(), self.view()?);
        self.selector(&desired, &view).choose(target, options, tried, |found| self.pick(found))
    }

    /// The routing decisions of this node for `desired` and `view`.
    pub(super) fn selector<'a>(
        &self,
        desired: &'a DesiredState,
        view: &'a View,
    ) -> NodeSelector<'a, View> {
        NodeSelector { me: self.id(), desired, view }
    }

    /// The best of `candidates`.
    pub(super) fn pick(&self, candidates: &[Candidate]) -> Option<NodeId> {
        let now = self.now();
        let mut state = self.routes().state.lock().unwrap_or_else(PoisonError::into_inner);
        let (router, random) = &mut *state;
        router.pick(now, candidates, random)
    }

    /// What this node knows of the others now.
    pub(crate) fn view(&self) -> Result<Arc<View>, CallError> {
        Ok(self.mesh_started()?.view())
    }

    pub(crate) fn mesh_started(&self) -> Result<&Mesh, CallError> {
        let starting = || CallError::new(ErrorKind::Unreachable, "this node is still starting");
        self.mesh().ok_or_else(starting)
    }

    /// The node that shall hold the state of a provider, chosen when its app is declared; none of `but`.
    pub(crate) fn choose_home(
        &self,
        provider: &ComponentId,
        on: &Labels,
        but: &[NodeId],
    ) -> Option<NodeId> {
        let view = self.mesh()?.view();
        let mut homes = homes(&view);
        homes.retain(|home| !but.contains(&home.node));
        placement::choose_home(provider, on, &homes)
    }

    pub(crate) fn now(&self) -> Time {
        Time::since_start(self.started().elapsed())
    }
}

/// The nodes that something may be placed on.
pub(crate) fn homes(view: &View) -> Vec<Home<'_>> {
    view.alive().map(|node| Home { node: node.id, labels: &node.about.labels }).collect()
}

/// The answer of a node that does not run the target (any more).
pub(super) fn not_running(target: &ComponentId, node: NodeId) -> String {
    Reason::NotRunning { target, node }.to_string()
}
