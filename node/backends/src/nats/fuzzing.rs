//! The entry point of the fuzz target `nats`.

use std::slice::Chunks;

use bytes::{Bytes, BytesMut};

use super::protocol::{Operation, decode};

/// The subjects and bodies in the bytes from a server. `None` if they would end the connection.
pub fn nats_messages(chunks: Chunks<'_, u8>) -> Option<Vec<(String, Bytes)>> {
    let mut input = BytesMut::new();
    let mut messages = Vec::new();
    for chunk in chunks {
        input.extend_from_slice(chunk);
        while let Some(operation) = decode(&mut input).ok()? {
            if let Operation::Message(_, message) = operation {
                messages.push((message.subject.to_string(), message.payload));
            }
        }
    }
    Some(messages)
}
