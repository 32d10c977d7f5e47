//! Carries the data of stores between nodes, over any line. Copies of replicas, merges and moves all use it.
//!
//! A message becomes a *parcel*: it is compressed, and travels in slices of the size that the peer's pacer allows. A
//! slice is a call of its own, so other calls go first, a transfer stops with its future, and an outage costs only the
//! slices in flight. It needs Wattle 0.3 at both ends.

mod packing;
mod shelf;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_net::{Mesh, TransferHandle, TransferKey};

pub use self::packing::{Offered, Packing};
use self::packing::{pack, unpack};
pub use self::shelf::Parcels;
use self::shelf::Request;
use crate::lock;
use crate::rpc::NodeClient;
use crate::state::NodeState;

/// The size up to which a parcel travels with the request or response that announces it, in bytes.
const INLINE_BYTES: usize = 1400;

/// Maximum size of a slice, in bytes.
const MAX_SLICE_BYTES: usize = MAX_PAYLOAD - 1024;

/// Timeout of a slice on a short line, and the pause before a failed call is repeated.
const SLICE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A transfer survives an outage of this many times its own age, within these bounds.
const OUTAGE_FACTOR: u32 = 20;
const MIN_OUTAGE: Duration = Duration::from_secs(5);
const MAX_OUTAGE: Duration = Duration::from_secs(120);

/// Maximum number of times that a parcel is sent again because its receiver has lost it.
const MAX_RESENDS: u32 = 5;

/// A transfer of one store's data from or to one node. It shows in the node's transfers while it exists.
pub struct BulkTransfer {
    state: Arc<NodeState>,
    mesh: Mesh,
    store: ComponentId,
    node: NodeId,
    begun: Instant,
    handle: Mutex<TransferHandle>,
    /// The bytes so far, before compression, and the time of the last ones.
    progress: Mutex<(u64, Instant)>,
}

impl BulkTransfer {
    /// Begins a transfer of about `total` bytes, or 0 if that is unknown.
    pub fn begin(
        state: &Arc<NodeState>,
        store: &ComponentId,
        node: NodeId,
        total: u64,
    ) -> Result<Self, CallError> {
        let (mesh, begun) = (state.mesh_started()?.clone(), Instant::now());
        let handle = mesh.begin_transfer(TransferKey::Store(store.to_string()), node, total);
        handle.set(0);
        let (state, store, progress) = (Arc::clone(state), store.clone(), Mutex::new((0, begun)));
        Ok(Self { state, mesh, store, node, begun, handle: Mutex::new(handle), progress })
    }

    /// The size and compression of messages that suit the line.
    pub fn packing(&self) -> Packing {
        self.state.parcels().packing(self.node)
    }

    /// The time since the transfer began.
    pub fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Counts bytes that have arrived, or that the receiver had already.
    pub fn advance(&self, bytes: u64) {
        let mut progress = lock(&self.progress);
        *progress = (progress.0.saturating_add(bytes), Instant::now());
        lock(&self.handle).set(progress.0);
    }

    /// Sets the size, in bytes, of a transfer that began without one.
    pub fn set_total(&self, total: u64) {
        let handle =
            self.mesh.begin_transfer(TransferKey::Store(self.store.to_string()), self.node, total);
        handle.set(lock(&self.progress).0);
        *lock(&self.handle) = handle;
    }

    /// Uploads `message`, and then makes the call `deliver` with the parcel's id, for [`Parcels::take`]. The receiver
    /// may get the message again, but never after this has succeeded.
    pub async fn send<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        message: Vec<u8>,
        deliver: impl Fn(u64) -> F,
    ) -> Result<T, CallError> {
        let (size, mut resends) = (message.len(), 0);
        let parcel = pack(message, self.packing()).await?;
        loop {
            // Bytes that are sent again are no progress.
            let outcome = match self.upload(&parcel, if resends == 0 { size } else { 0 }).await {
                Ok(mut lease) => {
                    let id = lease.id;
                    let outcome = self.retry(|| deliver(id)).await;
                    lease.is_taken = outcome.is_ok();
                    outcome
                }
                Err(error) => Err(error),
            };
            match outcome {
                Err(error) if shelf::is_lost(&error) && resends < MAX_RESENDS => resends += 1,
                outcome => return outcome,
            }
        }
    }

    /// Downloads a message of at most `limit` bytes that [`Parcels::offer`] has made. `head` came with the offer.
    pub async fn receive(
        &self,
        offered: Offered,
        head: Bytes,
        limit: usize,
    ) -> Result<Bytes, CallError> {
        let Offered::Shelved { id, length, size } = offered else {
            let message = unpack(head, limit).await?;
            self.advance(message.len() as u64);
            return Ok(message);
        };
        let _lease = self.lease(id);
        if length > limit.saturating_add(1) {
            return Err(invalid(format!("it has more than {limit} bytes")));
        }
        let parcel = Mutex::new(vec![0; length]);
        let filled = &parcel;
        let get = |range: Range<usize>| async move {
            let request = Request::Get { id, offset: range.start, length: range.len() };
            let slice = self.call(&request).await?;
            let mut parcel = lock(filled);
            let place = parcel.get_mut(range).filter(|place| place.len() == slice.len());
            place.ok_or_else(|| invalid("a slice has the wrong size"))?.copy_from_slice(&slice);
            Ok(())
        };
        self.carry(0..length, size.min(limit), get).await?;
        let parcel = std::mem::take(&mut *lock(&parcel));
        unpack(parcel.into(), limit).await
    }

    /// Repeats `call` during an outage.
    pub async fn retry<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, CallError> {
        loop {
            match call().await {
                Err(error) if self.outlasts(&error) => sleep(RETRY_PAUSE).await,
                outcome => return outcome,
            }
        }
    }

    /// Whether `error` belongs to an outage that is still worth waiting for.
    fn outlasts(&self, error: &CallError) -> bool {
        use ErrorKind::{Cancelled, Deadline, Overloaded, Unreachable};
        let last = lock(&self.progress).1;
        let patience = ((last - self.begun) * OUTAGE_FACTOR).clamp(MIN_OUTAGE, MAX_OUTAGE);
        matches!(error.kind, Unreachable | Overloaded | Deadline | Cancelled)
            && last.elapsed() < patience
    }

    async fn upload(&self, parcel: &Bytes, size: usize) -> Result<Lease, CallError> {
        let (length, head) = (parcel.len(), parcel.len().min(INLINE_BYTES));
        let open = Request::Open { length, head: parcel.slice(..head) };
        let id = wire::decode(&self.retry(|| self.call(&open)).await?).map_err(invalid)?;
        let lease = self.lease(id);
        self.advance(share(size, head, length));
        let put = |range: Range<usize>| async move {
            let request = Request::Put { id, offset: range.start, slice: parcel.slice(range) };
            self.call(&request).await.map(drop)
        };
        self.carry(head..length, size, put).await?;
        Ok(lease)
    }

    /// Moves the bytes `rest`, which end a parcel that unpacks to `size` bytes, with one call of `slice` for each
    /// permit.
    async fn carry<F: Future<Output = Result<(), CallError>>>(
        &self,
        rest: Range<usize>,
        size: usize,
        slice: impl Fn(Range<usize>) -> F,
    ) -> Result<(), CallError> {
        let (length, begun) = (rest.end, Instant::now());
        let mut missing: Vec<_> = Some(rest).filter(|rest| !rest.is_empty()).into_iter().collect();
        let (mut calls, mut not_before) = (FuturesUnordered::new(), begun);
        let next_permit = |not_before: Instant| {
            async move {
                if Instant::now() < not_before {
                    tokio::time::sleep_until(not_before).await;
                }
                self.mesh.bulk_pipelined(self.node).await
            }
            .boxed()
        };
        let mut waiting = next_permit(not_before);
        loop {
            tokio::select! {
                biased;
                Some((range, outcome)) = calls.next() => match outcome {
                    Ok(bytes) => self.advance(share(size, bytes, length)),
                    Err(error) if self.outlasts(&error) => {
                        missing.push(range);
                        not_before = Instant::now() + RETRY_PAUSE;
                    }
                    Err(error) => return Err(error),
                },
                permit = &mut waiting, if !missing.is_empty() => {
                    waiting = next_permit(not_before);
                    let Some(Range { start, end }) = missing.pop() else { continue };
                    let split = end.min(start + permit.bytes().min(MAX_SLICE_BYTES));
                    missing.extend(Some(split..end).filter(|rest| !rest.is_empty()));
                    calls.push(slice(start..split).map(move |outcome| {
                        let bytes = split - start;
                        (start..split, outcome.map(|()| permit.done(bytes)).map(|()| bytes))
                    }));
                }
                else => break,
            }
        }
        self.state.parcels().measure(self.node, (size, length), begun.elapsed());
        Ok(())
    }

    async fn call(&self, request: &Request) -> Result<Bytes, CallError> {
        call(&self.mesh, self.node, &self.store, request).await
    }

    fn lease(&self, id: u64) -> Lease {
        let (mesh, store) = (self.mesh.clone(), self.store.clone());
        Lease { mesh, node: self.node, store, id, is_taken: false }
    }
}

/// A parcel on another node's shelf. Dropping this frees it there.
struct Lease {
    mesh: Mesh,
    node: NodeId,
    store: ComponentId,
    id: u64,
    is_taken: bool,
}

impl Drop for Lease {
    fn drop(&mut self) {
        if !self.is_taken {
            let (mesh, store) = (self.mesh.clone(), self.store.clone());
            let (node, release) = (self.node, Request::Release { id: self.id });
            tokio::spawn(async move { call(&mesh, node, &store, &release).await });
        }
    }
}

async fn call(
    mesh: &Mesh,
    node: NodeId,
    store: &ComponentId,
    request: &Request,
) -> Result<Bytes, CallError> {
    NodeClient::new(mesh).about(store).call(node, request, SLICE_TIMEOUT).await
}

/// The share of a message of `size` bytes that `bytes` of its parcel of `length` bytes stand for.
fn share(size: usize, bytes: usize, length: usize) -> u64 {
    size as u64 * bytes as u64 / length.max(1) as u64
}

fn invalid(why: impl std::fmt::Display) -> CallError {
    CallError::new(ErrorKind::Internal, format!("a parcel of a store's data is invalid: {why}"))
}
