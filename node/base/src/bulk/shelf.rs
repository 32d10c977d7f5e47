//! The parcels that other nodes upload to this one, or download from it.
//!
//! This node chooses each id, and a parcel is taken only once. So a call that arrives late, over a connection that was
//! given up, can't deliver an old message after a newer one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::raw_bytes;
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::{self, WireError};

use super::packing::{Offered, Packing, pack, unpack};
use super::{INLINE_BYTES, MAX_OUTAGE, MAX_SLICE_BYTES, invalid};
use crate::lock;
use crate::rpc::{self, Protocol};

/// Maximum size of an uploaded message, in bytes: a piece of a copy, and the largest value.
const MAX_UPLOAD_BYTES: usize = 28 << 20;

/// The sizes of all parcels, and of one node's, from which further ones must wait, in bytes.
const MAX_BYTES: usize = 256 << 20;
const MAX_BYTES_OF_NODE: usize = 64 << 20;

/// Maximum number of one node's parcels.
const MAX_PARCELS_OF_NODE: usize = 128;

/// Maximum number of lines whose packing is remembered.
const MAX_LINES: usize = 4096;

/// A request about a parcel.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Begins an upload with its first bytes. The response is its id.
    Open {
        length: usize,
        #[serde(with = "raw_bytes")]
        head: Bytes,
    },
    Put {
        id: u64,
        offset: usize,
        #[serde(with = "raw_bytes")]
        slice: Bytes,
    },
    /// The response is the slice.
    Get {
        id: u64,
        offset: usize,
        length: usize,
    },
    Release {
        id: u64,
    },
}

impl rpc::Request for Request {
    const PROTOCOL: Protocol = Protocol::Parcels;
    type Response = Bytes;

    fn decode(response: Bytes) -> Result<Bytes, WireError> {
        Ok(response)
    }
}

/// The parcels of this node, and the packing for each line.
#[derive(Default)]
pub struct Parcels {
    shelf: Arc<Mutex<Shelf>>,
    lines: Mutex<HashMap<NodeId, Packing>>,
}

#[derive(Default)]
struct Shelf {
    /// Each parcel with the time of its last use.
    parcels: HashMap<(NodeId, u64), (Parcel, Instant)>,
    is_swept: bool,
}

enum Parcel {
    Incoming(Vec<u8>),
    Outgoing(Bytes),
    /// Its message is being executed.
    Taken,
}

/// Marks a parcel as being executed, so that its sender waits instead of sending it again.
pub struct TakenParcel {
    shelf: Arc<Mutex<Shelf>>,
    key: (NodeId, u64),
}

impl Parcels {
    /// Answers a call of the node `from`.
    pub fn serve(&self, from: NodeId, payload: &[u8]) -> Result<Bytes, CallError> {
        let outside = || invalid("a slice lies outside of it");
        let write = |parcel: &mut [u8], offset: usize, slice: &[u8]| {
            let place = parcel.get_mut(offset..offset.saturating_add(slice.len()));
            place.map(|place| place.copy_from_slice(slice)).ok_or_else(outside)
        };
        match wire::decode_large(payload).map_err(invalid)? {
            Request::Open { length, .. } if length > MAX_UPLOAD_BYTES => {
                Err(invalid(format!("it has more than {MAX_UPLOAD_BYTES} bytes")))
            }
            Request::Open { length, head } => {
                let mut parcel = vec![0; length];
                write(&mut parcel, 0, &head)?;
                let id = self.add(from, Parcel::Incoming(parcel))?;
                wire::encode(&id).map(Bytes::from).map_err(invalid)
            }
            Request::Put { id, offset, slice } => match lock(&self.shelf).get((from, id))? {
                Parcel::Incoming(parcel) => write(parcel, offset, &slice).map(|()| Bytes::new()),
                _ => Err(lost()),
            },
            Request::Get { id, offset, length } => match lock(&self.shelf).get((from, id))? {
                Parcel::Outgoing(parcel) => {
                    let end = offset.saturating_add(length.min(MAX_SLICE_BYTES));
                    (end <= parcel.len()).then(|| parcel.slice(offset..end)).ok_or_else(outside)
                }
                _ => Err(lost()),
            },
            Request::Release { id } => {
                lock(&self.shelf).parcels.remove(&(from, id));
                Ok(Bytes::new())
            }
        }
    }

    /// The message that `from` has uploaded. Keep the mark until it is executed.
    pub async fn take(&self, from: NodeId, id: u64) -> Result<(Bytes, TakenParcel), CallError> {
        let parcel = lock(&self.shelf).take((from, id))?;
        let mark = TakenParcel { shelf: Arc::clone(&self.shelf), key: (from, id) };
        Ok((unpack(parcel.into(), MAX_UPLOAD_BYTES).await?, mark))
    }

    /// Makes `message` available to the node `to`. Both results go into the response to that node.
    pub async fn offer(
        &self,
        to: NodeId,
        message: Vec<u8>,
        packing: Packing,
    ) -> Result<(Offered, Bytes), CallError> {
        let size = message.len();
        let parcel = pack(message, packing).await?;
        let length = parcel.len();
        if length <= 2 * INLINE_BYTES {
            return Ok((Offered::Inline, parcel));
        }
        let id = self.add(to, Parcel::Outgoing(parcel))?;
        Ok((Offered::Shelved { id, length, size }, Bytes::new()))
    }

    /// The size and compression of messages that suit the line to `node`.
    pub fn packing(&self, node: NodeId) -> Packing {
        lock(&self.lines).get(&node).copied().unwrap_or(Packing::CAUTIOUS)
    }

    /// Adapts the packing for `node` to the time that a parcel has taken.
    pub(super) fn measure(&self, node: NodeId, sizes: (usize, usize), time: Duration) {
        let mut lines = lock(&self.lines);
        if lines.len() >= MAX_LINES {
            lines.clear();
        }
        lines.extend(Packing::measured(sizes, time).map(|packing| (node, packing)));
    }

    fn add(&self, node: NodeId, parcel: Parcel) -> Result<u64, CallError> {
        let mut shelf = lock(&self.shelf);
        let sizes = || shelf.parcels.iter().map(|((of, _), (parcel, _))| (*of, parcel.len()));
        let own = || sizes().filter(|(of, _)| *of == node).map(|(_, size)| size);
        if sizes().map(|(_, size)| size).sum::<usize>() >= MAX_BYTES
            || own().sum::<usize>() >= MAX_BYTES_OF_NODE
            || own().count() >= MAX_PARCELS_OF_NODE
        {
            let why = "the node is transferring too much data of stores already";
            return Err(CallError::new(ErrorKind::Overloaded, why));
        }
        let id = rand::random();
        shelf.parcels.insert((node, id), (parcel, Instant::now()));
        if !std::mem::replace(&mut shelf.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.shelf)));
        }
        Ok(id)
    }
}

impl Shelf {
    fn get(&mut self, key: (NodeId, u64)) -> Result<&mut Parcel, CallError> {
        let (parcel, used) = self.parcels.get_mut(&key).ok_or_else(lost)?;
        *used = Instant::now();
        Ok(parcel)
    }

    fn take(&mut self, key: (NodeId, u64)) -> Result<Vec<u8>, CallError> {
        match std::mem::replace(self.get(key)?, Parcel::Taken) {
            Parcel::Incoming(parcel) => Ok(parcel),
            _ => Err(CallError::new(ErrorKind::Overloaded, "the data is still being written")),
        }
    }
}

impl Parcel {
    fn len(&self) -> usize {
        match self {
            Self::Incoming(bytes) => bytes.len(),
            Self::Outgoing(bytes) => bytes.len(),
            Self::Taken => 0,
        }
    }
}

impl Drop for TakenParcel {
    fn drop(&mut self) {
        lock(&self.shelf).parcels.remove(&self.key);
    }
}

/// Drops abandoned parcels, until there are none.
async fn sweep(shelf: Weak<Mutex<Shelf>>) {
    loop {
        sleep(MAX_OUTAGE / 4).await;
        let Some(shelf) = shelf.upgrade() else { return };
        let mut shelf = lock(&shelf);
        shelf.parcels.retain(|_, (_, used)| used.elapsed() < MAX_OUTAGE);
        if shelf.parcels.is_empty() {
            shelf.is_swept = false;
            return;
        }
    }
}

fn lost() -> CallError {
    CallError::new(ErrorKind::NotLinked, "the node has restarted, or has given the transfer up")
}

/// Whether `error` means that the other node no longer has a parcel.
pub(super) fn is_lost(error: &CallError) -> bool {
    error.kind == ErrorKind::NotLinked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_upload_is_taken_once_and_only_for_its_sender() {
        let (parcels, [node, other]) =
            (Parcels::default(), [[1; 32], [2; 32]].map(NodeId::from_bytes));
        let serve = |from, request: Request| parcels.serve(from, &wire::encode(&request).unwrap());
        let parcel = pack(b"message".to_vec(), Packing::CAUTIOUS).await.unwrap();
        let open = || Request::Open { length: parcel.len(), head: parcel.slice(..3) };
        let id: u64 = wire::decode(&serve(node, open()).unwrap()).unwrap();
        let put = |offset| Request::Put { id, offset, slice: parcel.slice(3..) };
        assert!(serve(other, put(3)).is_err_and(|error| is_lost(&error)));
        assert!(serve(node, put(4)).is_err() && serve(node, put(usize::MAX)).is_err());
        serve(node, put(3)).unwrap();

        let (message, mark) = parcels.take(node, id).await.unwrap();
        assert_eq!(&*message, b"message");
        assert!(parcels.take(node, id).await.is_err_and(|error| !is_lost(&error)));
        drop(mark);
        assert!(parcels.take(node, id).await.is_err_and(|error| is_lost(&error)));

        let opened = (0..2 * MAX_PARCELS_OF_NODE).filter(|_| serve(node, open()).is_ok());
        assert_eq!(opened.count(), MAX_PARCELS_OF_NODE);
        assert!(serve(other, open()).is_ok());
    }
}
