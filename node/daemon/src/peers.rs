//! Calls to one given node, and the statistics that routing keeps of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rand::rngs::SmallRng;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::invoke::retry::{Departures, classify_failure};
use wattle_mesh_core::routing::{MAX_PEERS, NodeSelector, Router};
use wattle_mesh_net::{BodyStream, Reply, View};
use wattle_node_api::{PeerCallCount, PeerCalls};
use wattle_node_base::state::NodeState;
use wattle_node_providers::http::http_message::failure_of_host;
use wattle_runtime::CallContext;

use crate::telemetry::{Tracer, end_span};

/// Sends calls to other nodes, and records their outcomes for routing.
pub(crate) struct PeerClient {
    state: Arc<NodeState>,
    tracer: Tracer,
    routes: Mutex<(Router, SmallRng)>,
    counts: PeerCallCounts,
    departures: Mutex<Departures>,
}

impl PeerClient {
    pub(crate) fn new(state: Arc<NodeState>, tracer: Tracer) -> Self {
        Self {
            state,
            tracer,
            routes: Mutex::new((Router::new(), rand::make_rng::<SmallRng>())),
            counts: PeerCallCounts::default(),
            departures: Mutex::default(),
        }
    }

    /// Locks the routing statistics, and their source of randomness.
    pub(crate) fn routes(&self) -> MutexGuard<'_, (Router, SmallRng)> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of calls to each other node.
    pub(crate) fn call_counts(&self) -> Vec<PeerCalls> {
        self.counts.list()
    }

    /// Calls the header's target on `to`.
    pub(crate) async fn send_to(
        &self,
        to: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let (route, mesh) = (Arc::clone(&header.route), self.state.mesh_started()?);
        let span = self.tracer.span_out(to, &mut header);
        // Boxed, since the enclosing futures are moved several times.
        let call = Box::pin(mesh.call(to, header, payload, body));
        let outcome = self.answered(to, &route, call).await;
        end_span(span, &outcome);
        outcome
    }

    /// Awaits a `call` to `to`, and reports its outcome to the router.
    pub(crate) async fn answered(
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

    /// Records that these nodes lost a hedged call.
    pub(crate) fn lost_hedge(&self, nodes: &[NodeId]) {
        let now = self.state.now();
        let mut state = self.routes();
        nodes.iter().for_each(|node| state.0.lost_hedge(now, *node));
    }

    /// Records the time at which the nodes of `view`, and the homes in `desired`, became unreachable.
    pub(crate) fn update_departures(&self, desired: &DesiredState, view: &View) {
        let selector = NodeSelector { me: self.state.id(), desired, view };
        self.departures().update(self.state.now(), &selector);
    }

    /// Locks the times at which nodes became unreachable.
    pub(crate) fn departures(&self) -> MutexGuard<'_, Departures> {
        self.departures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A call in flight, as the router counts it. A cancelled call says nothing about the node's health.
struct UnderWay<'a> {
    peers: &'a PeerClient,
    callee: NodeId,
    outcome: Result<(), ErrorKind>,
}

impl<'a> UnderWay<'a> {
    fn begin(peers: &'a PeerClient, callee: NodeId) -> Self {
        let mut state = peers.routes();
        state.0.began(callee);
        Self { peers, callee, outcome: Err(ErrorKind::Cancelled) }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let now = self.peers.state.now();
        self.peers.counts.count(self.callee, self.outcome);
        let mut state = self.peers.routes();
        state.0.ended(now, self.callee, self.outcome);
    }
}

/// The answer of a node that does not run the target (any more).
pub(crate) fn not_running(target: &ComponentId, node: NodeId) -> String {
    Reason::NotRunning { target, node }.to_string()
}

pub(crate) fn contract(text: &str) -> Result<ContractId, CallError> {
    text.parse().map_err(|error| CallError::new(ErrorKind::NotLinked, format!("{error}")))
}

/// The header of a call that this node forwards or starts.
pub(crate) fn call_header(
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
    header_along(context, Arc::new(route))
}

/// The same for a known route.
pub(crate) fn header_along(context: &CallContext, route: Arc<CallRoute>) -> CallHeader {
    CallHeader {
        time_left: context.deadline.saturating_duration_since(Instant::now()),
        trace: context.trace,
        route,
        hops: context.hops.saturating_add(1),
        relay: None,
    }
}

/// The calls of this node to all others.
#[derive(Debug, Default)]
struct PeerCallCounts(Mutex<BTreeMap<NodeId, PeerCallCount>>);

impl PeerCallCounts {
    /// Counts a call that has ended. One that its caller has given up has not failed.
    fn count(&self, to: NodeId, outcome: Result<(), ErrorKind>) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if counts.len() >= MAX_PEERS && !counts.contains_key(&to) {
            return;
        }
        let count = counts.entry(to).or_default();
        count.calls += 1;
        count.failures += u64::from(outcome.is_err_and(|kind| kind != ErrorKind::Cancelled));
    }

    fn list(&self) -> Vec<PeerCalls> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.iter().map(|(to, count)| PeerCalls { to: *to, count: *count }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_call_is_not_a_failure() {
        let (counts, to) = (PeerCallCounts::default(), NodeId::from_bytes([1; 32]));
        for outcome in [Ok(()), Err(ErrorKind::Cancelled), Err(ErrorKind::Trapped)] {
            counts.count(to, outcome);
        }
        let count = PeerCallCount { calls: 3, failures: 1 };
        assert_eq!(counts.list(), [PeerCalls { to, count }]);
    }
}
