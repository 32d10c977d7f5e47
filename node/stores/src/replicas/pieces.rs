//! Sends the pieces of a replica's copy as parcels, beside the queue of the other messages.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::Body;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire;
use wattle_node_base::bulk::BulkTransfer;
use wattle_node_base::state::NodeState;

use super::ReplicaHost;
use super::group::Group;
use super::transport::{Envelope, Request, call};

/// The time without a request after which a copy counts as ended.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// Timeout of the call that delivers a parcel, on a short line.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between two checks that the receiver is still a member.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The age at which a copy gets its total for the report of its progress. Measuring it reads the whole store.
const MEASURE_AFTER: Duration = Duration::from_secs(2);

impl ReplicaHost {
    /// The size of the data under the name `storage`, in bytes.
    pub(super) fn size_of(&self, storage: &ComponentId) -> BoxFuture<'static, Option<u64>> {
        let (tables, files, storage) = (self.tables.clone(), self.files.clone(), storage.clone());
        Box::pin(async move {
            let rows = tables.size(&storage.to_string()).await.ok()?;
            Some(rows.bytes + spawn_blocking(move || files.size(&storage)).await.ok()?.ok()?.bytes)
        })
    }
}

/// Sends `pieces` to the node whose first key was `node`, until the last one or until the copy is not needed.
pub(super) async fn send(
    state: Arc<NodeState>,
    group: Arc<Group>,
    node: NodeId,
    mut pieces: mpsc::Receiver<Envelope>,
    size: BoxFuture<'static, Option<u64>>,
) -> Result<(), CallError> {
    let Some(first) = pieces.recv().await else { return Ok(()) };
    let to = state.mesh_started()?.present(node);
    let transfer = BulkTransfer::begin(&state, &group.instance.store, to, 0)?;
    // A cursor does not tell how much is left of a resumed copy.
    let is_whole = request_of(&first).is_some_and(|(_, _, cursor)| cursor.is_empty());
    let is_removed = async {
        sleep(MEASURE_AFTER).await;
        if is_whole && let Some(total) = size.await {
            transfer.set_total(total);
        }
        while group.has_member(node) && group.placement.borrow().is_some() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        () = group.stop.cancelled() => {}
        () = is_removed => {}
        outcome = send_all(&state, &transfer, node, first, pieces) => {
            tracing::debug!(store = %group.instance, %node, ?outcome, "stopped sending a copy");
        }
    }
    Ok(())
}

async fn send_all(
    state: &NodeState,
    transfer: &BulkTransfer,
    node: NodeId,
    first: Envelope,
    mut pieces: mpsc::Receiver<Envelope>,
) -> Result<(), CallError> {
    let mesh = state.mesh_started()?;
    let time = || mesh.timeout(mesh.present(node), DELIVERY_TIMEOUT);
    let mut next = Some(first);
    while let Some(piece) = next.take() {
        let message = wire::encode(&piece)
            .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
        // The receiver repeats its request while a piece travels. A request for another piece replaces it.
        let replaced = async {
            while let Some(other) = pieces.recv().await {
                if request_of(&other) != request_of(&piece) {
                    return Some(other);
                }
            }
            None
        };
        next = tokio::select! {
            sent = transfer.send(message, |id| call(state, node, Request::Parcel(id), time())) => {
                sent.map(|_| None)?
            }
            other = replaced => other,
        };
        let is_last = matches!(piece.message.body, Body::Piece { next: None, .. });
        if next.is_none() && !is_last {
            next = timeout(IDLE_TIME, pieces.recv()).await.ok().flatten();
        }
    }
    Ok(())
}

/// The request that a piece answers: the receiver's id, the index and the cursor.
fn request_of(piece: &Envelope) -> Option<(u64, u64, &[u8])> {
    match &piece.message.body {
        Body::Piece { index, cursor, .. } => Some((piece.message.to, *index, cursor.as_slice())),
        _ => None,
    }
}
