//! The post-quantum key exchange X25519MLKEM768, which `ring` lacks.
//!
//! It runs ML-KEM-768 and X25519 side by side. Each key share, and the shared secret, is the ML-KEM value followed by the
//! X25519 value. TLS derives its keys from the whole secret, so recorded traffic stays private unless both are broken.

use ml_kem::ml_kem_768::{DecapsulationKey, EncapsulationKey};
use ml_kem::{Decapsulate as _, Encapsulate as _, Generate as _, KeyExport as _, TryKeyInit as _};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

/// Size of an X25519 public key, in bytes.
const X25519_KEY_SIZE: usize = 32;

/// The key exchange group, for a `CryptoProvider`.
#[derive(Debug)]
pub(super) struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    /// The client's first step.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let ml_kem = DecapsulationKey::try_generate().map_err(|_| Error::FailedToGetRandomBytes)?;
        let x25519 = X25519.start()?;
        let share = [ml_kem.encapsulation_key().to_bytes().as_slice(), x25519.pub_key()].concat();
        Ok(Box::new(ClientKeys { ml_kem, x25519, share }))
    }

    /// The server's only step.
    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (ml_kem_key, x25519_key) = split(client_share)?;
        let ml_kem_key = EncapsulationKey::new_from_slice(ml_kem_key)
            .map_err(|_| PeerMisbehaved::InvalidKeyShare)?;

        let x25519 = X25519.start_and_complete(x25519_key)?;
        let (ciphertext, secret) = ml_kem_key.encapsulate();
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_slice(), &x25519.pub_key].concat(),
            secret: joined(&secret, &x25519.secret),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// The keys of a client that waits for the server's share.
struct ClientKeys {
    ml_kem: DecapsulationKey,
    x25519: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for ClientKeys {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, x25519_key) = split(server_share)?;
        let secret = self
            .ml_kem
            .decapsulate_slice(ciphertext)
            .map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        Ok(joined(&secret, &self.x25519.complete(x25519_key)?))
    }

    /// Offers X25519 alone too, so that a server without ML-KEM need not ask for another share.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((NamedGroup::X25519, self.x25519.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, key: &[u8]) -> Result<SharedSecret, Error> {
        self.x25519.complete(key)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// Splits a key share into its ML-KEM and X25519 parts. ML-KEM checks the size of its own part.
fn split(share: &[u8]) -> Result<(&[u8], &[u8; X25519_KEY_SIZE]), Error> {
    share.split_last_chunk().ok_or(PeerMisbehaved::InvalidKeyShare.into())
}

fn joined(ml_kem: &[u8], x25519: &SharedSecret) -> SharedSecret {
    [ml_kem, x25519.secret_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_derive_the_same_secret() {
        let client = X25519MlKem768.start().unwrap();
        let server = X25519MlKem768.start_and_complete(client.pub_key()).unwrap();
        assert_eq!([client.pub_key().len(), server.pub_key.len()], [1216, 1120]);

        let secret = client.complete(&server.pub_key).unwrap();
        assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
        assert_eq!(secret.secret_bytes().len(), 64);
    }

    #[test]
    fn a_share_of_another_size_is_refused() {
        for size in [0, 31, 32, 1119, 1121, 1215, 1217] {
            let share = vec![9; size];
            assert!(X25519MlKem768.start_and_complete(&share).is_err(), "{size}");
            assert!(X25519MlKem768.start().unwrap().complete(&share).is_err(), "{size}");
        }
    }

    #[test]
    fn an_invalid_key_in_either_part_is_refused() {
        let valid = X25519MlKem768.start().unwrap().pub_key().to_vec();
        let (ml_kem, x25519) = split(&valid).unwrap();
        // ML-KEM's coefficients must be below its modulus, and an X25519 key of zeros yields no secret.
        let too_large = [&vec![0xff; ml_kem.len()], x25519.as_slice()].concat();
        let zeros = [ml_kem, &[0; X25519_KEY_SIZE]].concat();
        for share in [too_large, zeros] {
            assert!(X25519MlKem768.start_and_complete(&share).is_err());
        }
    }
}
