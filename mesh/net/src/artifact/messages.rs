//! The request for an artifact, and the response.
//!
//! A request is the 32-byte digest and the 32-byte id of the holder. Version 2 adds a message with an optional [`Resume`].
//! A response is a status byte and 8 bytes (little-endian). A message is a 2-byte length and bincode.

use std::io;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::wire;

use super::ArtifactStream;

/// Maximum number of files that a request offers as bases.
pub(super) const MAX_OFFERED_BASES: usize = 16;

/// A request for an artifact.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) digest: Digest,
    pub(super) holder: NodeId,
    /// `None` if a node on the way knows no segments.
    pub(super) resume: Option<Resume>,
}

/// The data that the fetcher has.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Resume {
    /// The number of bytes of the artifact.
    pub(super) offset: u64,
    /// Other files, the most promising first.
    pub(super) bases: Vec<Digest>,
}

/// The response to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// The file follows as it is.
    Whole {
        size: u64,
    },
    NotHere,
    Busy,
    /// Sent by a forwarding node that can't reach the holder either.
    Unreachable,
    /// Sent to a neighbour by a node that is fetching the artifact itself.
    Pending {
        done: u32,
        total: u32,
    },
    /// A message with the optional digest of the base follows, then each segment's header as a message, and its patch.
    Segments {
        size: u64,
    },
}

impl Response {
    fn encode(self) -> Vec<u8> {
        let (status, value) = match self {
            Self::Whole { size } => (0, size),
            Self::NotHere => (1, 0),
            Self::Busy => (2, 0),
            Self::Unreachable => (3, 0),
            Self::Pending { done, total } => (4, u64::from(total) << 32 | u64::from(done)),
            Self::Segments { size } => (5, size),
        };
        [&[status], value.to_le_bytes().as_slice()].concat()
    }

    fn decode([status, value @ ..]: [u8; 9]) -> Self {
        let value = u64::from_le_bytes(value);
        match status {
            0 => Self::Whole { size: value },
            2 => Self::Busy,
            3 => Self::Unreachable,
            4 => Self::Pending { done: value as u32, total: (value >> 32) as u32 },
            5 => Self::Segments { size: value },
            _ => Self::NotHere,
        }
    }
}

impl ArtifactStream {
    /// Sends a request, and reads the response.
    pub(super) async fn request(&mut self, request: &Request) -> io::Result<Response> {
        let mut bytes = [request.digest.as_bytes().as_slice(), request.holder.as_bytes()].concat();
        if self.has_segments {
            bytes.extend(message(&request.resume)?);
        }
        self.write(&bytes).await?;
        let mut response = [0; 9];
        self.read_exact(&mut response).await?;
        Ok(Response::decode(response))
    }

    pub(super) async fn read_request(&mut self) -> io::Result<Request> {
        let (mut digest, mut holder, mut resume) = ([0; 32], [0; 32], None);
        self.read_exact(&mut digest).await?;
        self.read_exact(&mut holder).await?;
        if self.has_segments {
            let mut length = [0; 2];
            self.read_exact(&mut length).await?;
            let mut bytes = vec![0; u16::from_le_bytes(length).into()];
            self.read_exact(&mut bytes).await?;
            // A later version may add fields.
            (resume, _) = wire::decode_first(&bytes).map_err(io::Error::other)?;
        }
        Ok(Request {
            digest: Digest::from_bytes(digest),
            holder: NodeId::from_bytes(holder),
            resume,
        })
    }

    pub(super) async fn respond(&mut self, response: Response) -> io::Result<()> {
        self.write(&response.encode()).await
    }

    /// Sends a response after which nothing follows.
    pub(super) async fn refuse(&mut self, response: Response) -> io::Result<()> {
        self.respond(response).await?;
        self.close().await
    }
}

/// Encodes a message, with its length.
pub(super) fn message(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let bytes = wire::encode(value).map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    Ok([length.to_le_bytes().as_slice(), &bytes].concat())
}

#[cfg(test)]
mod tests {
    use wattle_mesh_core::patch::Segment;

    use super::*;

    #[test]
    fn the_encoding_never_changes() {
        for (response, bytes) in [
            (Response::Whole { size: 258 }, [0, 2, 1, 0, 0, 0, 0, 0, 0]),
            (Response::NotHere, [1, 0, 0, 0, 0, 0, 0, 0, 0]),
            (Response::Busy, [2, 0, 0, 0, 0, 0, 0, 0, 0]),
            (Response::Unreachable, [3, 0, 0, 0, 0, 0, 0, 0, 0]),
            (Response::Pending { done: 1, total: 2 }, [4, 1, 0, 0, 0, 2, 0, 0, 0]),
            (Response::Segments { size: 258 }, [5, 2, 1, 0, 0, 0, 0, 0, 0]),
        ] {
            assert_eq!((response.encode(), Response::decode(bytes)), (bytes.to_vec(), response));
        }
        let resume = Some(Resume { offset: 7, bases: vec![Digest::from_bytes([9; 32])] });
        assert_eq!(message(&resume).unwrap(), [&[35, 0, 1, 7, 1][..], &[9; 32]].concat());
        let segment = Segment { range: 1..2, base: 3..4, history: 5, packed: 6 };
        assert_eq!(message(&segment).unwrap(), [6, 0, 1, 2, 3, 4, 5, 6]);
    }
}
