//! The size and the compression of parcels.

use std::io::Read as _;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use wattle_contracts::call::CallError;

use super::invalid;

/// A message should take about this long, since a restart loses those that are in flight.
const MESSAGE_TIME: Duration = Duration::from_secs(8);

/// Bounds of a message's size, in bytes.
const MIN_MESSAGE_BYTES: usize = 32 << 10;
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The rate from which compression costs more time than it saves, in bytes per second.
const FAST_LINE: f64 = 8e6;

/// The size below which a message is not compressed, in bytes.
const MIN_COMPRESSED_BYTES: usize = 256;

const ZSTD_LEVEL: i32 = 6;

/// The last byte of a parcel.
const PLAIN: u8 = 0;
const ZSTD: u8 = 1;

/// The form of messages that suits a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packing {
    size: usize,
    compresses: bool,
}

/// The place of a parcel that a response offers.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Offered {
    /// It follows in the response.
    Inline,
    /// It waits on the sender's shelf.
    Shelved {
        /// Its id there.
        id: u64,
        /// Its size as it travels, in bytes.
        length: usize,
        /// Its size once it is unpacked, in bytes.
        size: usize,
    },
}

impl Packing {
    /// The packing for a line that was not measured yet.
    pub(super) const CAUTIOUS: Self = Self { size: MIN_MESSAGE_BYTES, compresses: true };

    /// The packing for a line on which a message of `size` bytes took `time`, as a parcel of `length` bytes. `None` if
    /// that is too small to tell.
    pub(super) fn measured((size, length): (usize, usize), time: Duration) -> Option<Self> {
        let seconds = time.as_secs_f64().max(1e-6);
        (size >= MIN_MESSAGE_BYTES / 2).then(|| Self {
            size: (size as f64 / seconds * MESSAGE_TIME.as_secs_f64()) as usize,
            compresses: length < MIN_MESSAGE_BYTES / 2 || (length as f64) < FAST_LINE * seconds,
        })
    }

    /// The size that a message should have, in bytes.
    pub fn size(self) -> usize {
        self.size_among(1)
    }

    /// Like [`Self::size`], for one of `count` messages in flight.
    pub fn size_among(self, count: usize) -> usize {
        (self.size / count).clamp(MIN_MESSAGE_BYTES, MAX_MESSAGE_BYTES)
    }
}

/// The parcel of `message`. It is at most one byte longer.
pub(super) async fn pack(mut message: Vec<u8>, packing: Packing) -> Result<Bytes, CallError> {
    if !packing.compresses || message.len() < MIN_COMPRESSED_BYTES {
        message.push(PLAIN);
        return Ok(message.into());
    }
    let compress = move || {
        let (mut parcel, form) = match zstd::bulk::compress(&message, ZSTD_LEVEL) {
            Ok(compressed) if compressed.len() < message.len() => (compressed, ZSTD),
            _ => (message, PLAIN),
        };
        parcel.push(form);
        Bytes::from(parcel)
    };
    spawn_blocking(compress).await.map_err(invalid)
}

/// The message in `parcel`, unless it has more than `limit` bytes.
pub(super) async fn unpack(mut parcel: Bytes, limit: usize) -> Result<Bytes, CallError> {
    let form = parcel.split_off(parcel.len().saturating_sub(1));
    let decompress = move |parcel: Bytes| {
        let mut message = Vec::new();
        zstd::Decoder::with_buffer(&*parcel)?.take(limit as u64 + 1).read_to_end(&mut message)?;
        std::io::Result::Ok(Bytes::from(message))
    };
    let message = match *form {
        [PLAIN] => parcel,
        [ZSTD] => {
            spawn_blocking(move || decompress(parcel)).await.map_err(invalid)?.map_err(invalid)?
        }
        _ => return Err(invalid("its compression is unknown")),
    };
    if message.len() > limit {
        return Err(invalid(format!("it has more than {limit} bytes")));
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_is_compressed_only_on_a_slow_line_and_unpacked_within_its_limit() {
        let message = vec![7; 100_000];
        let slow = Packing::measured((64_000, 64_000), Duration::from_secs(8)).unwrap();
        let fast = Packing::measured((64_000, 64_000), Duration::from_millis(1)).unwrap();
        assert_eq!((slow.size(), fast.size()), (64_000, MAX_MESSAGE_BYTES));
        for (packing, lengths) in [(slow, 1..100), (fast, 100_001..100_002)] {
            let parcel = pack(message.clone(), packing).await.unwrap();
            assert!(lengths.contains(&parcel.len()));
            assert_eq!(unpack(parcel.clone(), 100_000).await.unwrap(), message);
            assert!(unpack(parcel, 99_999).await.is_err());
        }
        for garbage in [&[][..], &[1, 2, 9], &[1, 2, ZSTD]] {
            assert!(unpack(Bytes::from(garbage.to_vec()), 100).await.is_err());
        }
    }
}
