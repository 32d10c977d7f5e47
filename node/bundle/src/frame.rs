//! The stored form of a frame: its length, and then a flag and the data, which are encrypted together.
//!
//! Encryption is AES-256-GCM under a key that is new for each bundle. The nonce counts the bundle's frames.

use bytes::{Buf as _, Bytes, BytesMut};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use crate::{TooLong, length_prefix};

/// Maximum size of a frame's data, in bytes.
pub const MAX_FRAME: usize = 16 << 20;
/// Maximum number of bytes that the stored form adds to the data.
pub(crate) const OVERHEAD: usize = 4 + 1 + 16;

const UNCOMPRESSED: u8 = 0;
const ZSTD: u8 = 1;
/// The fastest of zstd's regular levels, so that compression keeps up with a disk.
const LEVEL: i32 = 1;

/// The way in which the frames of a section are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Unchanged, so that a content scanner can read them.
    Plain,
    /// Compressed, where that makes them smaller.
    Compressed,
    /// Compressed and encrypted.
    Encrypted,
}

/// A frame that can't be stored or read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// It exceeds [`MAX_FRAME`].
    #[error(transparent)]
    TooLong(#[from] TooLong),
    /// It does not decrypt or decompress, or is incomplete.
    #[error("a frame is malformed")]
    Malformed,
    /// It is encrypted, and the reader has no key.
    #[error("it is encrypted for the receiving site")]
    NoKey,
    /// The system's random source failed.
    #[error("the system's random source is unavailable")]
    NoRandomness,
}

/// The key of a bundle's encrypted sections.
#[derive(Clone)]
pub struct BundleKey(Zeroizing<[u8; 32]>);

impl BundleKey {
    /// A new random key.
    pub fn generate() -> Result<Self, FrameError> {
        let mut key = Zeroizing::new([0; 32]);
        SystemRandom::new().fill(key.as_mut()).map_err(|_| FrameError::NoRandomness)?;
        Ok(Self(key))
    }

    /// Its bytes, in order to seal it.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    fn cipher(&self) -> Result<LessSafeKey, FrameError> {
        let key = UnboundKey::new(&AES_256_GCM, self.0.as_ref());
        key.map(LessSafeKey::new).map_err(|_| FrameError::Malformed)
    }
}

impl From<Zeroizing<[u8; 32]>> for BundleKey {
    fn from(key: Zeroizing<[u8; 32]>) -> Self {
        Self(key)
    }
}

fn nonce(number: u64) -> Nonce {
    let bytes = u128::from(number).to_le_bytes();
    Nonce::assume_unique_for_key(bytes.first_chunk().copied().unwrap_or_default())
}

/// The stored form of `data`, with its length. `number` must be unique for `key`.
pub(crate) fn encode(
    data: &[u8],
    encoding: Encoding,
    (key, number): (&BundleKey, u64),
) -> Result<Bytes, FrameError> {
    if data.len() > MAX_FRAME {
        return Err(TooLong(data.len()).into());
    }
    let compressed = (encoding != Encoding::Plain).then(|| compress(data));
    let (flag, data) = match &compressed {
        Some(Ok(compressed)) if compressed.len() < data.len() => (ZSTD, compressed.as_slice()),
        _ => (UNCOMPRESSED, data),
    };
    let tag = if encoding == Encoding::Encrypted { AES_256_GCM.tag_len() } else { 0 };
    let prefix = length_prefix(1 + data.len() + tag);
    let mut stored = Vec::with_capacity(data.len() + OVERHEAD);
    [prefix.as_slice(), &[flag], data].iter().for_each(|bytes| stored.extend_from_slice(bytes));
    if encoding == Encoding::Encrypted {
        let secret = stored.get_mut(prefix.len()..).unwrap_or_default();
        let tag = key.cipher()?.seal_in_place_separate_tag(nonce(number), Aad::empty(), secret);
        stored.extend_from_slice(tag.map_err(|_| FrameError::Malformed)?.as_ref());
    }
    Ok(stored.into())
}

/// The data of a stored frame without its length.
pub(crate) fn decode(
    mut stored: BytesMut,
    encryption: Option<(&BundleKey, u64)>,
) -> Result<Bytes, FrameError> {
    if let Some((key, number)) = encryption {
        let opened = key.cipher()?.open_in_place(nonce(number), Aad::empty(), &mut stored);
        let length = opened.map_err(|_| FrameError::Malformed)?.len();
        stored.truncate(length);
    }
    match stored.try_get_u8() {
        Ok(UNCOMPRESSED) => Ok(stored.freeze()),
        Ok(ZSTD) => decompress(&stored, MAX_FRAME),
        _ => Err(FrameError::Malformed),
    }
}

/// Compresses the data of a frame.
pub fn compress(data: &[u8]) -> std::io::Result<Vec<u8>> {
    zstd::bulk::compress(data, LEVEL)
}

/// Reverses [`compress`], unless the data has more than `max_bytes`.
pub fn decompress(compressed: &[u8], max_bytes: usize) -> Result<Bytes, FrameError> {
    let size = zstd::zstd_safe::get_frame_content_size(compressed).ok().flatten();
    let size = size.and_then(|size| usize::try_from(size).ok()).ok_or(FrameError::Malformed)?;
    if size > max_bytes {
        return Err(TooLong(size).into());
    }
    zstd::bulk::decompress(compressed, size).map(Bytes::from).map_err(|_| FrameError::Malformed)
}
