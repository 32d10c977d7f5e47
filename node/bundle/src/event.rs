//! The stream in which a node hands a new bundle to the process that writes the stick.

use bytes::{Buf as _, Bytes};
use wattle_contracts::id::Digest;

use crate::length_prefix;

/// One step of writing a bundle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PackEvent {
    /// Append these bytes to the current part.
    Data(Bytes),
    /// The current part is complete, and has this digest.
    EndPart(Digest),
    /// The index will name neither the current part nor these.
    Discard(Vec<Digest>),
    /// The file of the index. All of its parts have come.
    Index(Bytes),
    /// The last event: the node's report or error, as JSON.
    End(Bytes),
}

impl PackEvent {
    /// Maximum size of an encoded event, in bytes.
    pub const MAX_BYTES: usize = crate::MAX_FRAME + 1024;

    /// The two pieces of its encoding, of which the first has the length.
    pub fn encode(self) -> [Bytes; 2] {
        let (kind, body): (u8, Bytes) = match self {
            Self::Data(bytes) => (0, bytes),
            Self::EndPart(digest) => (1, digest.as_bytes().to_vec().into()),
            Self::Discard(all) => (2, all.iter().flat_map(|one| *one.as_bytes()).collect()),
            Self::Index(bytes) => (3, bytes),
            Self::End(bytes) => (4, bytes),
        };
        [[length_prefix(1 + body.len()).as_slice(), &[kind]].concat().into(), body]
    }

    /// Decodes an event without its length.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        Some(match bytes.try_get_u8().ok()? {
            0 => Self::Data(bytes),
            1 => Self::EndPart(Digest::from_bytes((*bytes).try_into().ok()?)),
            2 => {
                Self::Discard(bytes.as_chunks().0.iter().copied().map(Digest::from_bytes).collect())
            }
            3 => Self::Index(bytes),
            4 => Self::End(bytes),
            _ => return None,
        })
    }
}
