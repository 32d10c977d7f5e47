//! Relays calls between nodes that can't reach each other.
//!
//! A relayed call is an incoming call joined to an outgoing one. Streaming, cancellation and
//! timeouts propagate between the two, and the limits of both apply. [`RelayGuard`] decides which
//! calls may be relayed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use wattle_contracts::call::{
    CallError, CallHeader, CallProof, CallRoute, ErrorKind, Relay, Source,
};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::wire::WireError;
use wattle_mesh_core::outbox::MessageCall;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::routing::relay::{RelayGuard, RelayRefusal, check_next, passed_back};
use wattle_mesh_core::routing::replay_window::Taken;

use super::body::BodyStream;
use super::config::WallClock;
use super::metrics::Metrics;
use super::peers::{PeerRoute, Peers};
use super::service::Reply;

/// Relays other nodes' calls.
#[derive(Debug)]
pub(super) struct Relays {
    node: NodeId,
    key: Arc<SigningKey>,
    clock: WallClock,
    /// Distinguishes this run's calls from those of this node's earlier runs.
    run: u64,
    /// The relayed calls that this node has accepted, to detect replays.
    taken: Mutex<Taken>,
    /// Weak, because the links hold this.
    peers: Weak<Peers>,
    metrics: Arc<Metrics>,
    passing: Mutex<RelayGuard>,
    /// The number of this node's next relayed call.
    next: AtomicU64,
}

impl Relays {
    pub(super) fn new(
        node: NodeId,
        (key, clock): (Arc<SigningKey>, WallClock),
        peers: &Arc<Peers>,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let (peers, metrics) = (Arc::downgrade(peers), metrics.clone());
        let mut random = rand::make_rng::<SmallRng>();
        // Start far from overflow.
        let next = AtomicU64::new(random.random::<u64>() >> 1);
        let (run, taken, passing) = (random.random(), Mutex::default(), Mutex::default());
        Self { node, key, clock, run, taken, peers, metrics, passing, next }
    }

    /// The relay header for a call from this node to `to` through another node.
    pub(super) fn first(&self, to: NodeId) -> Relay {
        self.metrics.calls_detoured.one();
        let call = self.next.fetch_add(1, Ordering::Relaxed);
        Relay { to, call, path: Vec::new(), proof: None }
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    pub(super) fn clock(&self) -> WallClock {
        self.clock
    }

    /// Signs a call of this node that goes through another one.
    pub(super) fn prove(&self, header: &mut CallHeader, payload: &[u8]) -> Result<(), WireError> {
        let Some(relay) = header.relay.as_mut().filter(|_| signs(&header.route)) else {
            return Ok(());
        };
        let at = self.clock.now();
        let proof = CallProof::sign(&self.key, self.run, at, relay, &header.route, payload)?;
        relay.proof = Some(Box::new(proof));
        Ok(())
    }

    /// Checks that a relayed call is from the node that it names, and is not a replay.
    pub(super) fn check(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<(), CallError> {
        let for_me = |relay: &&Relay| relay.to == self.node && signs(&header.route);
        let Some(relay) = header.relay.as_deref().filter(for_me) else { return Ok(()) };
        let Some(caller) = relay.path.first() else { return Ok(()) };
        let refuse = |why: &str| {
            self.metrics.calls_forged.one();
            let text = format!(
                "node {} refuses the call that {from} relayed from {caller}: {why}",
                self.node.short()
            );
            Err(CallError::new(ErrorKind::NotAllowed, text))
        };
        let Some(proof) = &relay.proof else {
            return refuse("it is not signed by that node (rule: speaker)");
        };
        if !proof.is_by(*caller, relay, &header.route, payload) {
            return refuse("the signature belongs to another node or another call (rule: speaker)");
        }
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        match taken.take(self.clock.now(), *caller, proof.run, proof.at, relay.call) {
            Ok(()) => Ok(()),
            Err(refusal) => refuse(&format!("{refusal} (rule: speaker)")),
        }
    }

    /// Forwards a call received from `from` towards its target.
    pub(super) async fn pass_on(
        &self,
        rights: Arc<Rights>,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let Some(relay) = header.relay.as_deref_mut() else {
            return Err(CallError::new(ErrorKind::Internal, "the call has no relay header"));
        };
        let to = relay.to;
        let begun = self.passing.lock().unwrap_or_else(PoisonError::into_inner).begin(from, relay);
        let id = begun.map_err(|refusal| self.refuse(refusal, to))?;
        let _active = ActiveRelay { relays: self, id };
        let (origin, _) = id;
        let route = self
            .peers
            .upgrade()
            .and_then(|peers| peers.trusted(peers.route(to)?, &rights, [origin, to]));
        let (link, is_relayed) = match route {
            Some(PeerRoute::Direct(link)) => (link, false),
            Some(PeerRoute::Through(link)) => (link, true),
            None => return Err(self.refuse(RelayRefusal::NoWay, to)),
        };
        let checked = check_next(relay, link.peer(), is_relayed);
        checked.map_err(|refusal| self.refuse(refusal, to))?;
        header.hops = header.hops.saturating_add(1);
        self.metrics.calls_relayed.one();
        link.call(header, payload, body).await.map_err(|error| passed_back(error, self.node, to))
    }

    fn refuse(&self, refusal: RelayRefusal, to: NodeId) -> CallError {
        self.metrics.relays_refused.one();
        refusal.error(self.node, to)
    }
}

/// Whether relayed calls of `route` are signed.
fn signs(route: &CallRoute) -> bool {
    route.source != Source::Messages
        || MessageCall::of(&route.function).is_some_and(|call| call.has_call_proof())
}

/// Counts a call as being relayed until it is dropped.
struct ActiveRelay<'a> {
    relays: &'a Relays,
    id: (NodeId, u64),
}

impl Drop for ActiveRelay<'_> {
    fn drop(&mut self) {
        self.relays.passing.lock().unwrap_or_else(PoisonError::into_inner).end(self.id);
    }
}
