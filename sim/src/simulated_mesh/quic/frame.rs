//! The length-prefixed frames on a stream.

use std::collections::VecDeque;

/// The size of a real proof (version and token), in bytes.
const MESH_ID_PROOF_BYTES: usize = 36;
/// The approximate size of a real hello (certificate and cell), in bytes.
const HELLO: usize = 300;
/// Maximum size of a frame, in bytes. Larger than any call.
const MAX_FRAME: usize = 64 * 1024 * 1024;

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Frame {
    /// The first frame of the admission.
    MeshIdProof,
    /// The node's certificate and cell.
    Hello,
    /// The confirmation of the admission.
    Admitted,
    /// A control message, as `wire` encodes it.
    Control(Vec<u8>),
    /// Filler of the given size for a payload that is stored separately under this key.
    Aside { key: u64, bytes: usize },
}

/// The received bytes are not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Broken;

impl Frame {
    pub(super) fn write(&self, to: &mut VecDeque<u8>) {
        let number = |number: u64, length: usize| {
            let mut body = number.to_le_bytes().to_vec();
            body.resize(length.max(8), 0);
            body
        };
        let (kind, body) = match self {
            Frame::MeshIdProof => (6, vec![0; MESH_ID_PROOF_BYTES]),
            Frame::Hello => (0, vec![0; HELLO]),
            Frame::Admitted => (1, vec![0; 1]),
            Frame::Control(bytes) => (4, bytes.clone()),
            Frame::Aside { key, bytes } => (5, number(*key, *bytes)),
        };
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        to.extend(length.to_le_bytes());
        to.push_back(kind);
        to.extend(body);
    }

    /// Removes the first frame from the buffer, once it is complete.
    pub(super) fn take(from: &mut VecDeque<u8>) -> Result<Option<Self>, Broken> {
        let mut head = [0; 5];
        if from.len() < head.len() {
            return Ok(None);
        }
        head.iter_mut().zip(from.iter()).for_each(|(to, from)| *to = *from);
        let [a, b, c, d, kind] = head;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        if length > MAX_FRAME {
            return Err(Broken);
        }
        if from.len() < head.len() + length {
            return Ok(None);
        }
        from.drain(..head.len());
        let body: Vec<u8> = from.drain(..length).collect();
        let number = || body.first_chunk().map(|bytes| u64::from_le_bytes(*bytes)).ok_or(Broken);
        Ok(Some(match kind {
            0 => Frame::Hello,
            1 => Frame::Admitted,
            4 => Frame::Control(body),
            6 => Frame::MeshIdProof,
            5 => Frame::Aside { key: number()?, bytes: body.len() },
            _ => return Err(Broken),
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame() -> impl Strategy<Value = Frame> {
        prop_oneof![
            Just(Frame::MeshIdProof),
            Just(Frame::Hello),
            Just(Frame::Admitted),
            prop::collection::vec(any::<u8>(), 0..50).prop_map(Frame::Control),
            (any::<u64>(), 8usize..100).prop_map(|(key, bytes)| Frame::Aside { key, bytes }),
        ]
    }

    proptest! {
        #[test]
        fn frames_round_trip_however_they_are_split(
            frames in prop::collection::vec(frame(), 0..8),
            piece in 1usize..40,
        ) {
            let mut bytes = VecDeque::new();
            frames.iter().for_each(|frame| frame.write(&mut bytes));
            let bytes: Vec<u8> = bytes.into();
            let (mut came, mut read) = (VecDeque::new(), Vec::new());
            for piece in bytes.chunks(piece) {
                came.extend(piece);
                while let Some(frame) = Frame::take(&mut came).unwrap() {
                    read.push(frame);
                }
            }
            prop_assert_eq!(read, frames);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let mut bytes = VecDeque::from(bytes);
            while let Ok(Some(_)) = Frame::take(&mut bytes) {}
        }
    }
}
