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

impl KeyValueRequest {
    /// The access that the request needs: the contract, the function, the resources and the number of bytes.
    pub fn access(&self) -> (&'static ContractId, &'static str, AccessRequest<'_>, u64) {
        let (contract, function) = match &self.operation {
            Op::Open => (&*STORE, "open"),
            Op::Get(_) => (&*STORE, "get"),
            Op::Set(..) => (&*STORE, "set"),
            Op::Delete(_) => (&*STORE, "delete"),
            Op::Exists(_) => (&*STORE, "exists"),
            Op::ListKeys(_) => (&*STORE, "list-keys"),
            Op::Increment(..) => (&*ATOMICS, "increment"),
            Op::GetMany(_) => (&*BATCH, "get-many"),
            Op::SetMany(_) => (&*BATCH, "set-many"),
            Op::DeleteMany(_) => (&*BATCH, "delete-many"),
        };
        let (keys, bytes): (Vec<&str>, usize) = match &self.operation {
            Op::Open | Op::ListKeys(_) => (Vec::new(), 0),
            Op::Get(key) | Op::Delete(key) | Op::Exists(key) | Op::Increment(key, _) => {
                (vec![key], key.len())
            }
            Op::Set(key, value) => (vec![key], key.len() + value.len()),
            Op::GetMany(keys) | Op::DeleteMany(keys) => {
                (keys.iter().map(String::as_str).collect(), keys.iter().map(String::len).sum())
            }
            Op::SetMany(pairs) => (
                pairs.iter().map(|(key, _)| key.as_str()).collect(),
                pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
            ),
        };
        (contract, function, AccessRequest::Store { bucket: &self.bucket, keys }, bytes as u64)
    }
}
