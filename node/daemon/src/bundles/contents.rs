//! The frames of an unencrypted bundle as JSON, for those who must read everything that crosses the gap.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wattle_contracts::bundle::{CargoKind, Inventory, RecordBatch};
use wattle_contracts::wire;

/// The contents of one frame; `None` if it has only opaque bytes, or is of a later release.
pub fn frame_as_json(kind: CargoKind, frame: &[u8]) -> Option<Value> {
    match kind {
        CargoKind::INVENTORY => decoded::<Inventory>(frame),
        CargoKind::RECORDS => decoded::<RecordBatch>(frame),
        _ => None,
    }
}

fn decoded<T: DeserializeOwned + Serialize>(frame: &[u8]) -> Option<Value> {
    serde_json::to_value(wire::decode_large::<T>(frame).ok()?).ok()
}
