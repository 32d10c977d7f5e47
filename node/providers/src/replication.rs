//! Stores in `majority` mode: the interface between a kind of store and its replicated log.
//!
//! The leader executes each request against its data and the effects that it has proposed so far, and proposes the
//! *effect*: the bytes that change. No reply leaves before all that it has seen is committed. See `docs/internals/decisions/0048`.

mod extent;
mod tenure;

use bytes::Bytes;
use futures::future::BoxFuture;
use wattle_node_storage::state::IsCancelled;

pub use self::extent::Extent;
pub use self::tenure::{Deposed, Pending, Request, Tenure};
use crate::backends::Service;
use crate::error::BackendError;

/// The folder of a store in which a repair keeps damaged databases, and the log that it could not apply.
pub const DAMAGED_FOLDER: &str = ".damaged";

/// The data of one replica. It is kept where the embedded backend keeps it, in the same format.
///
/// An effect overwrites, and does not depend on the data, a clock or a version. Replaying the effects from any earlier
/// index therefore gives the same data. That makes a restart correct, and a copy that is read while the data changes.
///
/// The methods are called one at a time. [`BackendError::Damaged`] has the replica repaired from its peers; after any
/// other error, the call is repeated later.
pub trait Machine: Send + Sync {
    /// Prepares the data after a crash, or after the embedded backend has used it. It is the first call. `is_new` means
    /// that there is no log yet, so that all that the embedded backend has committed must be kept and made durable.
    fn open(&self, is_new: bool) -> BoxFuture<'_, Result<(), BackendError>>;

    /// Notes that nothing will read the data after a crash, so that it needs no syncs. It follows `open`.
    fn make_temporary(&self) {}

    /// Sets whether the following effects may stay in memory until `flush`. Readers in this process see them all the same.
    ///
    /// Leaving them unsynced is not enough: the kernel writes a changed page within half a minute.
    fn defer_writes(&self, _may_defer: bool) {}

    /// Applies committed effects in order, each with its index. A piece of a copy has the index 0. The effects come from
    /// another node, and are validated. During a tenure, they are exactly the proposed ones, in their order.
    fn apply(&self, effects: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>>;

    /// A number that grows while `apply` advances through an effect that needs more work than its size suggests. It
    /// may be read during that call, to tell long work from a disk that hangs.
    fn progress(&self) -> u64 {
        0
    }

    /// Reports that the replay after `open` or after a copy is complete: the data is exactly that of the last applied
    /// index. Until then it may mix several states, and a check can't tell that from damage. `lead` implies it.
    fn caught_up(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Makes the applied effects durable. During a tenure or after a failed sync it may leave some out, and then returns
    /// the index of the first of those, or a lower one. It must not wait for a commit.
    fn flush(&self) -> BoxFuture<'_, Result<Option<u64>, BackendError>>;

    /// The files that hold flushed data and that no effect deletes, relative to the store's folder. `None` if the data is
    /// not in files, but in the same database as the log.
    fn lasting_files(&self) -> Option<Vec<String>> {
        None
    }

    /// Reads about `size` bytes of the applied data from `cursor`, which is empty at first. Replicas with the same data
    /// return the same piece, also during a tenure.
    fn read(&self, cursor: Vec<u8>, size: usize) -> BoxFuture<'_, Result<Piece, BackendError>>;

    /// Deletes all data, durably. It works on damaged data.
    fn clear(&self) -> BoxFuture<'_, Result<(), BackendError>>;

    /// Begins to serve. All committed effects have been applied.
    fn lead(&self, tenure: Tenure) -> BoxFuture<'_, Result<Service, BackendError>>;

    /// Ends the tenure: the service fails from now on, and all effects that were not applied are forgotten.
    fn follow(&self) -> BoxFuture<'_, Result<(), BackendError>>;

    /// Writes those parts of staged transactions again that are among the effects of `log`, in case they are damaged.
    fn restage(&self, _log: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Applies as much of `log` as the data allows, before a repair drops that log. The data has the effects up to
    /// `applied`, and had the `lasting_files` then. It is called instead of `open`. Returns whether all was applied.
    fn salvage(
        &self,
        _log: Vec<(u64, Bytes)>,
        _applied: u64,
        _lasting_files: Vec<String>,
    ) -> BoxFuture<'_, Result<bool, BackendError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Up to [`Extent::MAX_FOUND`] extents that differ from their checksums. It may run beside any other call.
    fn damaged_extents(
        &self,
        _is_cancelled: IsCancelled,
    ) -> BoxFuture<'_, Result<Vec<Extent>, BackendError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Up to [`Extent::CHUNK_BYTES`] of another replica's extent, after its first `skipped` bytes. They are empty if this
    /// replica has other data there, and are not verified. It may run beside any other call.
    fn read_extent(
        &self,
        _extent: Extent,
        _skipped: u64,
    ) -> BoxFuture<'_, Result<Vec<u8>, BackendError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Overwrites an extent durably, if the bytes have the checksum that it should have now. Returns whether they have.
    /// It may run beside any other call.
    fn mend(&self, _extent: Extent, _bytes: Vec<u8>) -> BoxFuture<'_, Result<bool, BackendError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Leaves the data to the embedded backend. It is the last call.
    fn release(&self) {}
}

/// A node's access to an embedded store.
pub enum ReplicaAccess {
    /// The store is not replicated, and its home serves it.
    Unreplicated,
    /// The node's replica serves it.
    Here(Service),
    /// Only another node's replica can.
    Elsewhere,
}

/// A piece of a replica's data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Piece {
    /// The effect that writes it. It is empty if there is nothing to write.
    pub effect: Bytes,
    /// The cursor of the next piece; `None` after the last.
    pub next: Option<Vec<u8>>,
}
