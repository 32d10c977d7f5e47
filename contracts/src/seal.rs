//! Authenticates data that a node stores for itself: HMAC-SHA-256 (RFC 2104, FIPS 180-4) with a secret that only the
//! node has, truncated to 16 bytes. A seal is a hundred times cheaper to check than a signature.

use ring::hmac;

use crate::id::Digest;
use crate::key::SigningKey;

/// The length of a seal, in bytes.
pub const SEAL_BYTES: usize = 16;

/// Creates and checks the seals of one node for one purpose.
#[derive(Clone)]
pub struct Seal {
    key: hmac::Key,
}

impl Seal {
    /// Derives the sealing key for `purpose` from the node's key. Nobody without that key can create seals.
    pub fn new(key: &SigningKey, purpose: &str) -> Self {
        let secret = [b"wattle seal v1\0", purpose.as_bytes(), b"\0", key.seed().as_slice()];
        let secret = Digest::of(&secret.concat());
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()) }
    }

    /// Seals the bytes stored under `name`. The seal is invalid under any other name.
    pub fn of(&self, name: &str, bytes: &[u8]) -> [u8; SEAL_BYTES] {
        let tag = hmac::sign(&self.key, &message(name, bytes));
        tag.as_ref().first_chunk().copied().unwrap_or_default()
    }

    /// Whether this node has sealed these bytes under this name.
    pub fn holds(&self, name: &str, bytes: &[u8], seal: &[u8]) -> bool {
        // The comparison need not be constant-time: only the file's owner can write it, so nobody can guess seals.
        self.of(name, bytes) == seal
    }
}

impl std::fmt::Debug for Seal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seal(private)")
    }
}

fn message(name: &str, bytes: &[u8]) -> Vec<u8> {
    [(name.len() as u64).to_le_bytes().as_slice(), name.as_bytes(), bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seal_holds_for_one_node_one_purpose_one_name_and_the_same_bytes() {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let seal = Seal::new(&key, "records");
        let set = seal.of("a", b"bytes");
        assert!(seal.holds("a", b"bytes", &set));
        assert!(!seal.holds("b", b"bytes", &set) && !seal.holds("a", b"byteS", &set));
        assert!(!seal.holds("", b"abytes", &set) && !seal.holds("a", b"bytes", &set[1..]));
        assert!(!Seal::new(&key, "other").holds("a", b"bytes", &set));
        let other = SigningKey::from_seed([2; 32]).unwrap();
        assert!(!Seal::new(&other, "records").holds("a", b"bytes", &set));
    }
}
