//! Carries messages between replicas. All stores share one queue for each node, whose messages travel together as a call, so
//! that they take the path of any call, also around a broken link. A follower's response returns in the reply to that call,
//! which halves the number of packets.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::call::CallError;
use wattle_contracts::consensus::{Body, Message, RaftKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_contracts::wire::WireError;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_node_base::rpc::{self, Protocol};
use wattle_node_base::state::NodeState;
use wattle_node_storage::state::ReplicaName;

use super::mend::Question;
use super::{ReplicaHost, pieces};

/// The maximum number of messages that wait for one node. More are dropped, which Raft makes up for.
const MAX_QUEUED: usize = 8192;
const MAX_QUEUED_PIECES: usize = 2;

/// The size at which a batch is full, in bytes.
const BATCH_BYTES: usize = 256 << 10;

/// The maximum number of batches that a node has not acknowledged.
const MAX_IN_FLIGHT: usize = 16;

/// The pause after a batch of entries on a metered line, while several batches are unacknowledged. On a full line, the next
/// would only queue, and entries compress much better together. It is well below the election timeout.
const BUSY_LINE_PAUSE: Duration = Duration::from_millis(200);

/// The timeout of a batch, and the rate in bytes per second at which a large one gets more time.
const TIMEOUT: Duration = Duration::from_secs(2);
const SLOWEST_LINE: u64 = 4000;

/// The timeout of a batch for another site. It may queue behind others on a slow line, and its response is lost with its reply.
const FAR_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which a reply waits for a response to carry.
const RESPONSE_TIME: Duration = Duration::from_millis(50);

/// The time without messages after which a node's queue is dropped.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// A request to the replicas of a node.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// The reply is an `Option<Envelope>` with the first response.
    Messages(Vec<Envelope>),
    /// Wakes a replica, which responds with its `Option<ReplicaStatus>`.
    Status(ComponentId, Option<StoreSite>),
    /// Delivers an uploaded `Envelope`.
    Parcel(u64),
    /// A damaged member's question. Only nodes of 0.4 and later read it.
    Mend(ComponentId, Option<StoreSite>, Question),
    /// The reply is the node's `Holdings` of a store, as JSON. Needs Wattle 0.4.
    Holdings(ComponentId, Option<StoreSite>),
}

impl Request {
    /// The [senders](Self::senders) of the messages of replicas.
    pub(super) const MESSAGE_SENDERS: StoreSenders = StoreSenders::Holders;

    /// The nodes that may send it, besides the members of the store's group.
    pub(super) fn senders(&self) -> StoreSenders {
        match self {
            Self::Messages(_) | Self::Parcel(_) => Self::MESSAGE_SENDERS,
            Self::Mend(..) => StoreSenders::Named,
            Self::Status(..) | Self::Holdings(..) => StoreSenders::Members,
        }
    }
}

impl rpc::Request for Request {
    const PROTOCOL: Protocol = Protocol::Replicas;
    type Response = Bytes;

    fn decode(response: Bytes) -> Result<Bytes, WireError> {
        Ok(response)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) store: ComponentId,
    pub(super) site: Option<StoreSite>,
    pub(super) message: Message,
}

impl Envelope {
    /// Whether it is a leader's message that gets a response.
    pub(super) fn expects_response(&self) -> bool {
        matches!(self.kind(), Some(RaftKind::Append | RaftKind::Heartbeat))
    }

    /// Whether it is such a response. Only these may overtake other messages at no cost.
    fn is_response(&self) -> bool {
        matches!(self.kind(), Some(RaftKind::AppendResponse | RaftKind::HeartbeatResponse))
    }

    fn kind(&self) -> Option<RaftKind> {
        match &self.message.body {
            Body::Raft(message) => Some(message.kind),
            _ => None,
        }
    }

    fn has_entries(&self) -> bool {
        matches!(&self.message.body, Body::Raft(message) if !message.entries.is_empty())
    }

    /// Its approximate size, in bytes.
    fn size(&self) -> usize {
        128 + match &self.message.body {
            Body::Raft(message) => message.entries.iter().map(|entry| 16 + entry.data.len()).sum(),
            _ => 0,
        }
    }
}

#[derive(Default)]
pub(super) struct Transport {
    queues: Mutex<HashMap<NodeId, mpsc::Sender<Envelope>>>,
    /// The pieces for each copy in progress.
    copies: Mutex<HashMap<(NodeId, ComponentId), mpsc::Sender<Envelope>>>,
    /// The reply to each node's last call, while it waits for a response.
    replies: Mutex<HashMap<NodeId, oneshot::Sender<Envelope>>>,
}

impl Transport {
    /// Takes the next response to `node`. It ends without one if a newer call of that node takes its place.
    pub(super) fn next_response(
        &self,
        node: NodeId,
    ) -> impl Future<Output = Option<Envelope>> + use<> {
        let (reply, mut response) = oneshot::channel();
        self.replies.lock().unwrap_or_else(PoisonError::into_inner).insert(node, reply);
        async move {
            match timeout(RESPONSE_TIME, &mut response).await {
                Ok(response) => response.ok(),
                Err(_) => {
                    response.close();
                    response.try_recv().ok()
                }
            }
        }
    }

    /// Puts a response into a waiting reply. Returns any other message.
    fn offer_to_reply(&self, node: NodeId, envelope: Envelope) -> Option<Envelope> {
        let take = || self.replies.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
        match envelope.is_response().then(take).flatten() {
            Some(reply) => reply.send(envelope).err(),
            None => Some(envelope),
        }
    }
}

impl ReplicaHost {
    /// Queues a message for the node whose first key was `node`.
    pub(super) fn send(self: &Arc<Self>, node: NodeId, name: &ReplicaName, message: Message) {
        let envelope = Envelope { store: name.store.clone(), site: name.site.clone(), message };
        if matches!(envelope.message.body, Body::Piece { .. }) {
            return self.send_piece(node, name, envelope);
        }
        let Some(mut envelope) = self.transport.offer_to_reply(node, envelope) else { return };
        let mut queues = self.transport.queues.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(&node) {
            let Err(TrySendError::Closed(back)) = queue.try_send(envelope) else { return };
            envelope = back;
        }
        let (queue, waiting) = mpsc::channel(MAX_QUEUED);
        _ = queue.try_send(envelope);
        queues.retain(|_, queue| !queue.is_closed());
        queues.insert(node, queue);
        tokio::spawn(deliver(Arc::downgrade(self), Arc::clone(&self.state), node, waiting));
    }

    fn send_piece(&self, node: NodeId, name: &ReplicaName, piece: Envelope) {
        let Some(group) = self.group(&name.instance()) else { return };
        let mut copies = self.transport.copies.lock().unwrap_or_else(PoisonError::into_inner);
        copies.retain(|_, copy| !copy.is_closed());
        let copy = copies.entry((node, name.storage.clone())).or_insert_with(|| {
            let (copy, waiting) = mpsc::channel(MAX_QUEUED_PIECES);
            tokio::spawn(pieces::send(
                Arc::clone(&self.state),
                group,
                node,
                waiting,
                self.size_of(&name.storage),
            ));
            copy
        });
        // The receiver requests a piece again if it is dropped.
        _ = copy.try_send(piece);
    }
}

async fn deliver(
    host: Weak<ReplicaHost>,
    state: Arc<NodeState>,
    node: NodeId,
    mut queue: mpsc::Receiver<Envelope>,
) {
    let (mut calls, mut idle) = (FuturesUnordered::new(), Box::pin(sleep(IDLE_TIME)));
    let mut was_used = false;
    let mut pause = Box::pin(sleep(Duration::ZERO));
    let mut is_paused = false;
    loop {
        is_paused &= calls.len() > 1;
        tokio::select! {
            biased;
            Some(reply) = calls.next() => {
                if let (Ok::<Bytes, _>(payload), Some(host)) = (reply, host.upgrade()) {
                    host.receive_response(node, &payload);
                }
            }
            () = &mut pause, if is_paused => is_paused = false,
            first = queue.recv(), if calls.len() < MAX_IN_FLIGHT && !is_paused => {
                let Some(first) = first else { return };
                let (mut bytes, mut batch) = (first.size(), vec![first]);
                while bytes < BATCH_BYTES && let Ok(next) = queue.try_recv() {
                    bytes += next.size();
                    batch.push(next);
                }
                let is_far = is_far_and_current(&state, node);
                let time = if is_far { FAR_TIMEOUT } else { TIMEOUT };
                let time = time + Duration::from_secs(bytes as u64 / SLOWEST_LINE);
                // The route names a store, so that every node on the way can charge the line to it.
                let payer = batch.iter().filter(|_| is_far).max_by_key(|one| one.size());
                let payer = payer.map(|largest| largest.store.clone());
                let has_entries = batch.iter().any(Envelope::has_entries);
                calls.push(call_about(&state, node, payer, Request::Messages(batch), time));
                was_used = true;

                is_paused = is_far && has_entries && bytes < BATCH_BYTES && is_metered(&state, node);
                if is_paused {
                    pause.as_mut().reset(Instant::now() + BUSY_LINE_PAUSE);
                }
            }
            () = &mut idle => {
                if !std::mem::take(&mut was_used) && calls.is_empty() {
                    queue.close();
                }
                idle.as_mut().reset(Instant::now() + IDLE_TIME);
            }
        }
    }
}

/// Whether `node` is at another site, and reads batches whose route names a store.
fn is_far_and_current(state: &NodeState, node: NodeId) -> bool {
    let Some(mesh) = state.mesh() else { return false };
    let view = mesh.view();
    let cell_of = |node| view.node(node).map(|node| &node.cell);
    cell_of(mesh.present(node)) != cell_of(state.id()) && state.reads_0_4(node)
}

/// Whether the line to the node whose first key was `node` is metered.
pub(super) fn is_metered(state: &NodeState, node: NodeId) -> bool {
    state.mesh().is_some_and(|mesh| mesh.is_metered(mesh.present(node)))
}

/// Sends a request to `node`, under its present key.
pub(super) async fn call(
    state: &NodeState,
    node: NodeId,
    request: Request,
    time: Duration,
) -> Result<Bytes, CallError> {
    call_about(state, node, None, request, time).await
}

async fn call_about(
    state: &NodeState,
    node: NodeId,
    store: Option<ComponentId>,
    request: Request,
    time: Duration,
) -> Result<Bytes, CallError> {
    let node = state.mesh_started()?.present(node);
    let client = state.client()?;
    let client = store.as_ref().map_or(client, |store| client.about(store));
    let response = client.call(node, &request, time);
    // A batch is large, and is not kept while it travels.
    drop(request);
    response.await
}
