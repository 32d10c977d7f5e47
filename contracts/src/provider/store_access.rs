//! Maps `wasi:keyvalue` operations to the access that a link must grant.

use std::sync::LazyLock;

use super::{KeyValueOperation as Op, KeyValueRequest};
use crate::id::ContractId;
use crate::record::AccessRequest;

/// The contract of operations on one key, and of buckets.
static STORE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "store"));
/// The contract of atomic operations.
static ATOMICS: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "atomics"));
/// The contract of operations on several keys.
static BATCH: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "batch"));

impl Op {
    /// The functions that earlier releases reject in a grant.
    pub const FUNCTIONS_OF_0_3: [&str; 4] = ["swap", "set-expiring", "expire", "time-to-live"];

    /// The contract and the name of the function, as grants and traces spell it. Expiry uses the link of its bucket.
    pub fn function(&self) -> (&'static ContractId, &'static str) {
        match self {
            Self::Open => (&*STORE, "open"),
            Self::Get(_) => (&*STORE, "get"),
            Self::Set(..) => (&*STORE, "set"),
            Self::Delete(_) => (&*STORE, "delete"),
            Self::Exists(_) => (&*STORE, "exists"),
            Self::ListKeys(_) => (&*STORE, "list-keys"),
            Self::Increment(..) | Self::Decrement(..) => (&*ATOMICS, "increment"),
            Self::Swap { .. } => (&*ATOMICS, "swap"),
            Self::GetMany(_) => (&*BATCH, "get-many"),
            Self::SetMany(_) => (&*BATCH, "set-many"),
            Self::DeleteMany(_) => (&*BATCH, "delete-many"),
            Self::SetExpiring { .. } => (&*STORE, "set-expiring"),
            Self::Expire { .. } => (&*STORE, "expire"),
            Self::TimeToLive(_) => (&*STORE, "time-to-live"),
        }
    }
}

impl KeyValueRequest {
    /// The access that the request needs: the contract, the function, the resources and the number of bytes.
    pub fn access(&self) -> (&'static ContractId, &'static str, AccessRequest<'_>, u64) {
        let (contract, function) = self.operation.function();
        let keys: Vec<&str> = self.operation.keys().map(String::as_str).collect();
        let bytes: usize =
            keys.iter().map(|key| key.len()).chain(self.operation.value_sizes()).sum();
        (contract, function, AccessRequest::Store { bucket: &self.bucket, keys }, bytes as u64)
    }
}
