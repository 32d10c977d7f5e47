//! The frames of an unencrypted bundle as JSON, for those who must read everything that crosses the gap.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};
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
        CargoKind::STORE_COPY | CargoKind::SEGMENTS => super::followed::describe(frame),
        CargoKind::SECRETS => decoded::<Vec<ResealedKey>>(frame),
        CargoKind::AUDIT => decoded::<super::audit::AuditFrame>(frame),
        CargoKind::LOGS => decoded::<super::logs::LogFrame>(frame),
        _ => None,
    }
}

fn messages(frame: &[u8]) -> Option<Value> {
    let Batch { signer, stream, messages, .. } = Batch::read(frame).ok()?;
    let one = |CarriedMessage { sequence, subject, through, body }: CarriedMessage| {
        let (stamp, body) = Stamp::split(&body);
        let body = readable(body.to_vec());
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
    let mut value = serde_json::to_value(wire::decode_large::<T>(frame).ok()?).ok()?;
    replace_byte_lists(&mut value);
    Some(value)
}

/// Makes the fields readable that serde writes as lists of numbers, among them the declaration of an app.
fn replace_byte_lists(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(replace_byte_lists),
        Value::Object(fields) => {
            for (name, field) in fields {
                let is_bytes = matches!(name.as_str(), "bytes" | "position" | "sealed");
                match is_bytes.then(|| Vec::<u8>::deserialize(&*field)) {
                    Some(Ok(bytes)) => *field = readable(bytes),
                    _ => replace_byte_lists(field),
                }
            }
        }
        _ => {}
    }
}

/// Text if `bytes` are UTF-8, and otherwise Base64.
fn readable(bytes: Vec<u8>) -> Value {
    String::from_utf8(bytes)
        .map_or_else(|error| json!({ "base64": STANDARD.encode(error.as_bytes()) }), Value::String)
}
