//! The frames of an unencrypted bundle as JSON, for those who must read everything that crosses the gap.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use wattle_contracts::bundle::{CargoKind, Inventory, RecordBatch};
use wattle_contracts::message::Stamp;
use wattle_contracts::record::ResealedKey;
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{Batch, CarriedMessage};

/// The contents of one frame; `None` if it has only opaque bytes, or is of a later release.
pub fn frame_as_json(kind: CargoKind, frame: &[u8]) -> Option<Value> {
    match kind {
        CargoKind::INVENTORY => decoded::<Inventory>(frame),
        CargoKind::RECORDS => decoded::<RecordBatch>(frame),
        CargoKind::MESSAGES => messages(frame),
        CargoKind::EACH_SIDE => super::each_side::describe(frame),
        CargoKind::STORE_COPY => super::store_copy::describe(frame),
        CargoKind::SECRETS => decoded::<Vec<ResealedKey>>(frame),
        CargoKind::AUDIT => decoded::<super::audit::AuditFrame>(frame),
        CargoKind::LOGS => decoded::<super::logs::LogFrame>(frame),
        _ => None,
    }
}

/// A body is text if it is UTF-8, and otherwise a list of bytes.
fn messages(frame: &[u8]) -> Option<Value> {
    let Batch { signer, stream, messages, .. } = Batch::read(frame).ok()?;
    let one = |CarriedMessage { sequence, subject, through, body }| {
        let (stamp, body) = Stamp::split(body.into());
        let body =
            String::from_utf8(body).map_or_else(|error| json!(error.as_bytes()), Value::String);
        let (row, provider) =
            (stamp.map(|one| one.id.to_string()), through.map(|one| one.provider));
        json!({ "sequence": sequence, "row": row, "provider": provider, "subject": subject, "body": body })
    };
    let messages: Vec<Value> = messages.into_iter().map(one).collect();
    Some(
        json!({ "signer": signer, "publisher": stream.publisher, "group": stream.group, "messages": messages }),
    )
}

fn decoded<T: DeserializeOwned + Serialize>(frame: &[u8]) -> Option<Value> {
    serde_json::to_value(wire::decode_large::<T>(frame).ok()?).ok()
}
