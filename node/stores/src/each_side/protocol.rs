//! The calls between replicas, and the serving end of them.
//!
//! A replica only ever fetches changes, so no call writes to the callee's store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::merge::MergeStatus;
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::merge::{Difference, Selection, Summary, Vector};
use wattle_mesh_core::stores::Refusal;
use wattle_mesh_net::{BodyStream, NodeStatus, Reply};
use wattle_node_base::bulk::{BulkTransfer, Offered, Packing};
use wattle_node_base::lock;
use wattle_node_base::rpc::{self, Protocol};
use wattle_node_base::state::NodeState;
use wattle_node_providers::each_side::Stored;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue::{in_parts, whole};
use wattle_node_storage::state::MergeSnapshot;

use super::replica::LocalReplica;

/// Timeout of a call without data.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a call for data, which may wait for the disk. A call to a node that is no longer alive ends earlier.
const DATA_TIMEOUT: Duration = Duration::from_secs(60);

/// The time for which a difference is kept for the request of its next part.
const OFFER_TIME: Duration = Duration::from_secs(600);

/// Maximum size of a response, in bytes. A part has at least one key, with all values of a conflict.
pub const MAX_PART_BYTES: usize = 256 << 20;

/// Maximum number of differences that are kept for the requests of their further parts.
const MAX_OFFERS: usize = 512;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Status,
    /// Asks whether the node has any data of the store.
    Holding,
    Greet(Summary),
    /// Asks for the first part of the changes for a replica with this vector.
    Pull(Vector, Packing),
    /// Asks for a further part. The response is `NoBytes` if the difference is no longer available.
    Continue {
        difference: Difference,
        from: String,
        packing: Packing,
    },
    /// Asks for a part of a blob.
    Bytes {
        stored: Stored,
        start: u64,
        packing: Packing,
    },
}

impl rpc::Request for Request {
    const PROTOCOL: Protocol = Protocol::EachSide;
    type Response = Bytes;

    fn decode(response: Bytes) -> Result<Bytes, WireError> {
        Ok(response)
    }
}

/// A response, without its data.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    Status(Option<MergeStatus>),
    Holding(Holding),
    Summary(Summary),
    /// A first part has its difference.
    Part {
        difference: Option<Difference>,
        next: Option<String>,
    },
    Bytes,
    NoBytes,
}

/// The data of a store that a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Holding {
    Nothing,
    /// Data that it may turn into a replica.
    Unmerged,
    Replica,
}

/// A difference that another replica is fetching, with the snapshot that it is read from.
pub(super) struct Offer {
    difference: Difference,
    snapshot: MergeSnapshot,
}

impl Offer {
    fn new(replica: &LocalReplica, id: u64, base: Vector) -> Result<Arc<Self>, CallError> {
        let snapshot = replica.snapshot().map_err(failed)?;
        let difference = snapshot.read(|read| Ok(read.offer(id, base)?)).map_err(failed)?;
        Ok(Arc::new(Self { difference, snapshot }))
    }
}

/// The offer for each node, and the time at which it is dropped.
#[derive(Default)]
pub(super) struct Offers(BTreeMap<NodeId, (Arc<Offer>, Instant)>);

impl Offers {
    /// Drops the abandoned offers, and returns the time at which the next one is.
    pub(super) fn prune(&mut self) -> Option<Instant> {
        self.0.retain(|_, (_, until)| *until > Instant::now());
        self.0.values().map(|(_, until)| *until).min()
    }
}

pub(super) fn failed(error: impl Into<anyhow::Error>) -> CallError {
    CallError::new(ErrorKind::Internal, format!("{:#}", error.into()))
}

/// Words a refusal for the caller.
fn another_store(error: anyhow::Error) -> CallError {
    if !error.is::<Refusal>() {
        return failed(error);
    }
    let why = "one of the two replicas is of a deleted store; its node sets it aside, if it runs Wattle 0.4 or later";
    CallError::new(ErrorKind::NotAllowed, why)
}

pub(super) fn unexpected() -> CallError {
    CallError::new(ErrorKind::Internal, "the other replica's response does not fit the request")
}

impl Request {
    /// Whether a node with the selection `caller` may send it to one with the selection `own`.
    fn is_allowed(&self, caller: impl FnOnce() -> Selection, own: Selection) -> bool {
        match self {
            // Any member may see the status.
            Self::Status | Self::Holding => true,
            // The callee then pulls the announced writes, if the store's `writers` allow that.
            Self::Greet(_) => caller().supplies(own),
            Self::Pull(..) | Self::Continue { .. } | Self::Bytes { .. } => own.supplies(caller()),
        }
    }

    /// The packing of the response, if that has data.
    fn packing(&self) -> Option<Packing> {
        match self {
            Self::Status | Self::Holding | Self::Greet(_) => None,
            Self::Pull(_, packing)
            | Self::Continue { packing, .. }
            | Self::Bytes { packing, .. } => Some(*packing),
        }
    }
}

/// Calls the replica of `store` on `to`, and returns its response.
pub(super) async fn ask(
    state: &NodeState,
    to: NodeId,
    store: &ComponentId,
    request: &Request,
) -> Result<(Response, Bytes), CallError> {
    split(&call(state, to, store, request).await?)
}

/// Like [`ask`], for a response with data. It waits out an outage, unless the request begins a pull.
pub(super) async fn download(
    state: &NodeState,
    (to, transfer): (NodeId, &BulkTransfer),
    store: &ComponentId,
    request: &Request,
) -> Result<(Response, Bytes), CallError> {
    let offer = match request {
        Request::Pull(..) => call(state, to, store, request).await?,
        _ => transfer.retry(|| call(state, to, store, request)).await?,
    };
    let (offered, head) = split::<Offered>(&offer)?;
    split(&transfer.receive(offered, head, MAX_PART_BYTES).await?)
}

/// The value at the start of `bytes`, and the rest.
fn split<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), CallError> {
    let (first, rest) = wire::decode_first(bytes).map_err(failed)?;
    Ok((first, bytes.slice(bytes.len() - rest.len()..)))
}

async fn call(
    state: &NodeState,
    to: NodeId,
    store: &ComponentId,
    request: &Request,
) -> Result<Bytes, CallError> {
    let timeout = if request.packing().is_some() { DATA_TIMEOUT } else { ANSWER_TIMEOUT };
    let until = Instant::now() + state.timeout(to, timeout);
    let mesh = state.mesh_started()?;
    let call = state.client()?.about(store).call(to, request, timeout);
    let gone = async {
        let mut view = mesh.watch_view();
        _ = view
            .wait_for(|view| view.node(to).is_none_or(|node| node.status != NodeStatus::Alive))
            .await;
    };
    tokio::select! {
        outcome = call => outcome,
        () = gone => Err(CallError::new(ErrorKind::Unreachable, format!("node {} is unreachable", state.node_name(to)))),
        () = tokio::time::sleep_until(until) => Err(CallError::new(ErrorKind::Deadline, "the response is too slow")),
    }
}

/// Answers a call of `caller`.
pub(super) async fn serve(
    replica: &Arc<LocalReplica>,
    caller: NodeId,
    payload: Bytes,
    body: Option<BodyStream>,
) -> Result<Reply, CallError> {
    let own = if replica.plan().layout.is_some() { Selection::Current } else { Selection::Former };
    let may_fetch = || own.supplies(replica.selection_of(caller));
    let may_supply = || replica.selection_of(caller).supplies(own);
    let refusal = || {
        replica.log_refusal(caller, "`on` does not select both nodes");
        let why = format!("only nodes that {} selects may exchange its data", replica.instance);
        CallError::new(ErrorKind::NotAllowed, why)
    };
    if body.is_some() && !may_fetch() && !may_supply() {
        return Err(refusal());
    }
    let request: Request = wire::decode(&whole(payload, body).await?).map_err(failed)?;
    if !request.is_allowed(|| replica.selection_of(caller), own) {
        return Err(refusal());
    }

    let packing = request.packing();
    let (response, data) = match request {
        Request::Status => {
            let mut status = replica.status();
            if let Some(status) = &mut status {
                replica.state.withhold_problem(caller, &replica.instance, &mut status.problem);
            }
            (Response::Status(status), Bytes::new())
        }
        Request::Holding => {
            (Response::Holding(replica.holding().await.map_err(failed)?), Bytes::new())
        }
        Request::Greet(theirs) => {
            // A replica of another store gets the summary too, from which it learns that.
            if theirs.checksum.is_none() || replica.check_source(caller, &theirs.vector).is_ok() {
                replica.heard(caller, theirs);
            }
            (Response::Summary(replica.summary().map_err(failed)?), Bytes::new())
        }
        Request::Pull(base, packing) => {
            replica.check_receiver(caller, &base).map_err(another_store)?;
            let offer = Offer::new(replica, rand::random(), base)?;
            part(replica, caller, offer, (String::new(), packing)).await?
        }
        Request::Continue { difference, from, packing } => {
            replica.check_receiver(caller, &difference.base).map_err(another_store)?;
            let kept = lock(&replica.offers).0.get(&caller).map(|(offer, _)| Arc::clone(offer));
            // After a restart, the same vector means the same data.
            let offer = match kept.filter(|offer| offer.difference == difference) {
                Some(offer) => offer,
                None => Offer::new(replica, difference.id, difference.base.clone())?,
            };
            if offer.difference == difference {
                part(replica, caller, offer, (from, packing)).await?
            } else {
                (Response::NoBytes, Bytes::new())
            }
        }
        Request::Bytes { stored, start, packing } => {
            if let Some((_, until)) = lock(&replica.offers).0.get_mut(&caller) {
                *until = Instant::now() + OFFER_TIME;
            }
            let blobs = replica.blobs.as_ref().ok_or_else(unexpected)?;
            match blobs
                .read_bytes(stored, (start, start.saturating_add(packing.size() as u64 - 1)))
                .await
            {
                Ok((_, data)) => {
                    let parts: Vec<Bytes> =
                        data.try_collect().await.map_err(|why| failed(anyhow::anyhow!(why)))?;
                    (Response::Bytes, parts.concat().into())
                }
                Err(BackendError::NotFound(_) | BackendError::Damaged(_)) => {
                    (Response::NoBytes, Bytes::new())
                }
                Err(error) => return Err(failed(error)),
            }
        }
    };
    let mut bytes = wire::encode(&response).map_err(failed)?;
    bytes.extend_from_slice(&data);
    if let Some(packing) = packing {
        let (offered, head) = replica.state.parcels().offer(caller, bytes, packing).await?;
        bytes = wire::encode(&offered).map_err(failed)?;
        bytes.extend_from_slice(&head);
    }
    Ok(match in_parts(bytes) {
        (payload, Some(body)) => Reply::streaming(payload, body),
        (payload, None) => Reply::new(payload),
    })
}

/// Reads a part of `offer`, and keeps that while more parts follow.
async fn part(
    replica: &LocalReplica,
    caller: NodeId,
    offer: Arc<Offer>,
    (from, packing): (String, Packing),
) -> Result<(Response, Bytes), CallError> {
    let read = Arc::clone(&offer);
    let read =
        move || read.snapshot.read(|step| step.part(&read.difference, &from, packing.size()));
    let part = tokio::task::spawn_blocking(read).await.map_err(failed)?.map_err(failed)?;
    let difference = part.from.is_empty().then(|| offer.difference.clone());
    let offers = &mut lock(&replica.offers).0;
    offers.remove(&caller);
    if part.next.is_some() {
        if offers.len() >= MAX_OFFERS {
            return Err(CallError::new(
                ErrorKind::Overloaded,
                "too many replicas are fetching changes",
            ));
        }
        offers.insert(caller, (offer, Instant::now() + OFFER_TIME));
        replica.wake();
    }
    Ok((Response::Part { difference, next: part.next }, part.rows))
}
