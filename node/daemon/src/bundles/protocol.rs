//! The calls by which the node with the stick reaches the other nodes on its side of the gap.
//!
//! Both bodies are sequences of frames. The first frame of a request is the [`Request`], whose digest is the payload, so
//! that the proof of a relayed call covers it.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::record::SealedKey;
use wattle_contracts::wire;
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::rpc::Protocol;
use wattle_node_bundle::{Deframer, length_prefix};

use super::Bundles;
use super::audit_line::Delivery;
use super::cargo::{Frame, Frames, Known};

/// Maximum size of a frame between nodes, in bytes. The state of an exchange is the largest.
const MAX_MESSAGE: usize = 32 << 20;
/// Timeouts of a request for a node's status, of one for its state, and of one that moves cargo.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const STATE_TIMEOUT: Duration = Duration::from_secs(60);
const CARGO_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Timeout of a request that waits for the node's logs, and then for inboxes.
const INBOX_CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of a whole response from a shop, which must not hold up the bundles of another.
const SHOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A request to one node. A cell in it is the other end of the exchange.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Request {
    /// The offline sites that it serves, each with the revision of its state.
    Status {
        counts_records: bool,
    },
    /// The state of the exchange, if it is newer than this revision.
    Exchange(CellName, u64),
    /// Save this state.
    Save(CellName, Box<Exchange>),
    /// Its files and positions.
    Holdings(CellName),
    /// Seal the key of a bundle, which is sealed to it, to the caller.
    Key(CellName, Vec<SealedKey>),
    Pack(CellName, Known, CargoKind, String),
    Take(CellName, Known, Section),
    Confirm(CellName, Known, CargoKind),
    /// The questions of its logs, and its answers to those among these holdings.
    InboxChecks(CellName, Vec<Holding>),
    /// Add to its copy of the caller's audit log.
    AuditLog(Delivery),
}

impl Bundles {
    /// Sends `request` to `node`, which may be this one, and returns the frames of the response.
    pub(super) async fn call(
        self: &Arc<Self>,
        node: NodeId,
        request: Request,
        frames: Frames,
    ) -> Result<Frames, CallError> {
        let patience = match request {
            Request::Status { .. } => STATUS_TIMEOUT,
            Request::Pack(..) | Request::Take(..) | Request::Confirm(..) => CARGO_TIMEOUT,
            Request::InboxChecks(..) => INBOX_CHECK_TIMEOUT,
            _ => STATE_TIMEOUT,
        };
        if node == self.state.id() {
            return self.answer(node, request, frames).await;
        }
        let request = Bytes::from(wire::encode(&request).map_err(internal)?);
        let payload = Digest::of(&request).as_bytes().to_vec().into();
        let body = to_body(one_frame(request).chain(frames).boxed());
        let route = Protocol::Bundles.service_route()?;
        let call = self.state.client()?.send(node, route, payload, Some(body), patience);
        Ok(call.await?.body.map_or_else(no_frames, from_body))
    }

    /// Like [`Bundles::call`], for a response of one value.
    pub(super) async fn ask<T: DeserializeOwned>(
        self: &Arc<Self>,
        node: NodeId,
        request: Request,
        frames: Frames,
    ) -> Result<T, CallError> {
        let patience = if self.is_other_shop(node) { SHOP_TIMEOUT } else { CARGO_TIMEOUT };
        let response = async { self.call(node, request, frames).await?.try_next().await };
        let frame = timeout(patience, response).await.map_err(internal)??;
        wire::decode_large(&frame.ok_or_else(|| internal("the response is empty"))?.bytes)
            .map_err(internal)
    }

    /// Answers the call of the node `from`.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        from: NodeId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let mut frames = body.map_or_else(no_frames, from_body);
        let request = timeout(STATE_TIMEOUT, frames.try_next()).await.map_err(internal)??;
        let request = request.filter(|frame| *payload == *Digest::of(&frame.bytes).as_bytes());
        let request = request.ok_or_else(|| internal("the request is missing or damaged"))?;
        let request = wire::decode_large(&request.bytes).map_err(internal)?;
        Ok(Reply::streaming(Bytes::new(), to_body(self.answer(from, request, frames).await?)))
    }
}

pub(super) fn internal(error: impl ToString) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}

pub(super) fn no_frames() -> Frames {
    stream::empty().boxed()
}

/// The response that consists of `value`.
pub(super) fn respond(value: &impl Serialize) -> Result<Frames, CallError> {
    Ok(one_frame(wire::encode(value).map_err(internal)?.into()))
}

fn one_frame(bytes: Bytes) -> Frames {
    stream::once(future::ok(Frame { items: 0, bytes })).boxed()
}

fn to_body(frames: Frames) -> BodyStream {
    let pieces = frames.map_ok(|Frame { items, bytes }| {
        let head = [length_prefix(size_of_val(&items) + bytes.len()), items.to_le_bytes()].concat();
        stream::iter([Bytes::from(head), bytes].into_iter().filter(|one| !one.is_empty()).map(Ok))
    });
    BodyStream::new(pieces.try_flatten())
}

fn from_body(body: BodyStream) -> Frames {
    let next = async |(mut body, mut deframer): (BodyStream, Deframer)| loop {
        if let Some(mut bytes) = deframer.pop_frozen().map_err(internal)? {
            let items = bytes.try_get_u32_le().map_err(internal)?;
            return Ok(Some((Frame { items, bytes }, (body, deframer))));
        }
        match body.next().await {
            Some(part) => deframer.push(&part?),
            None if deframer.is_empty() => return Ok(None),
            None => return Err(internal("the last frame is incomplete")),
        }
    };
    stream::try_unfold((body, Deframer::new(MAX_MESSAGE)), next).boxed()
}
