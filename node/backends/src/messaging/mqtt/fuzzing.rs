//! The entry point of the fuzz target `mqtt`.

use std::slice::Chunks;

use bytes::Bytes;

use super::decode::Decoder;
use super::packet::{Inbound, Version};

/// The topics and bodies in the bytes from a broker. `None` if they would end the connection.
pub fn mqtt_messages(is_version_5: bool, chunks: Chunks<'_, u8>) -> Option<Vec<(String, Bytes)>> {
    let mut decoder = Decoder::new(if is_version_5 { Version::V5 } else { Version::V311 });
    let mut messages = Vec::new();
    for chunk in chunks {
        decoder.buffer.extend_from_slice(chunk);
        while let Some(packet) = decoder.next_packet().ok()? {
            if let Inbound::Message(message, _) = packet {
                messages.push((message.topic, message.body));
            }
        }
    }
    Some(messages)
}
