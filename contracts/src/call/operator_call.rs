//! Proof that a call arriving over the mesh was made by the operator that it names.
//!
//! An operator connects to one node, while the target may run on another, which would have to trust
//! the first. Instead, the operator signs the call. The signature covers the serving node and
//! everything that determines the call's effect, and is accepted only once
//! (`wattle_mesh_core::routing::replay_cache`). The key never leaves the operator's machine.

use std::str;

use serde::{Deserialize, Serialize};

use crate::id::{ComponentId, ContractId, Digest, MeshId, NodeId, OperatorKey};
use crate::key::{Purpose, Signature, SigningKey};
use crate::trust::UnixMillis;
use crate::wire::{self, WireError};

/// The details of a call that an operator signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperatorCall<'a> {
    /// The mesh.
    pub mesh: MeshId,
    /// The node that serves the call.
    pub to: NodeId,
    /// The component to call.
    pub target: &'a ComponentId,
    /// The contract of the function.
    pub contract: &'a ContractId,
    /// The function.
    pub function: &'a str,
    /// The arguments, in WAVE.
    pub arguments: &'a str,
}

/// An operator's signature of one call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorCallProof {
    /// The operator's public key.
    pub key: OperatorKey,
    /// A random value that makes the call unique.
    pub nonce: [u8; 16],
    /// The time of signing, by the operator's clock.
    pub at: UnixMillis,
    signature: Signature,
}

impl OperatorCallProof {
    /// Signs a call.
    pub fn sign(
        key: &SigningKey,
        nonce: [u8; 16],
        at: UnixMillis,
        asks: &OperatorCall<'_>,
    ) -> Result<Self, WireError> {
        let statement = statement(nonce, at, asks)?;
        let signature = key.sign(Purpose::OperatorCall, &statement);
        Ok(Self { key: OperatorKey::from_bytes(key.public()), nonce, at, signature })
    }

    /// Whether the holder of its key has signed this call.
    pub fn proves(&self, asks: &OperatorCall<'_>) -> bool {
        statement(self.nonce, self.at, asks).is_ok_and(|statement| {
            self.signature.verifies(self.key.as_bytes(), Purpose::OperatorCall, &statement)
        })
    }

    /// The payload of a call with [`Encoding::Signed`](super::Encoding::Signed): the length of the
    /// proof (`u16`, little-endian), the proof, and the arguments as they are.
    pub fn with(&self, arguments: &str) -> Result<Vec<u8>, WireError> {
        let proof = wire::encode(self)?;
        let length = u16::try_from(proof.len()).map_err(|_| WireError::TooLong {
            length: proof.len(),
            limit: usize::from(u16::MAX),
        })?;
        Ok([&length.to_le_bytes(), proof.as_slice(), arguments.as_bytes()].concat())
    }

    /// Parses the output of [`OperatorCallProof::with`].
    pub fn read(payload: &[u8]) -> Result<(Self, &str), WireError> {
        let malformed = |why: &str| WireError::Malformed(why.into());
        let (length, rest) =
            payload.split_first_chunk().ok_or_else(|| malformed("a call without a signature"))?;
        let length = usize::from(u16::from_le_bytes(*length));
        let (proof, arguments) = rest
            .split_at_checked(length)
            .ok_or_else(|| malformed("a call with a truncated signature"))?;
        let arguments = str::from_utf8(arguments)
            .map_err(|_| malformed("arguments that are not valid UTF-8"))?;
        Ok((wire::decode(proof)?, arguments))
    }
}

fn statement(
    nonce: [u8; 16],
    at: UnixMillis,
    asks: &OperatorCall<'_>,
) -> Result<Vec<u8>, WireError> {
    let OperatorCall { mesh, to, target, contract, function, arguments } = asks;
    let arguments = Digest::of(arguments.as_bytes());
    wire::encode(&(mesh, to, target, contract, function, arguments, nonce, at))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> SigningKey {
        SigningKey::from_seed([2; 32]).unwrap()
    }

    #[test]
    fn a_relay_cannot_alter_a_signed_call() {
        let (target, other): (ComponentId, ComponentId) =
            ("shop/basket".parse().unwrap(), "shop/till".parse().unwrap());
        let (contract, another): (ContractId, ContractId) =
            ("wattle:any".parse().unwrap(), "example:shop/till".parse().unwrap());
        let asks = OperatorCall {
            mesh: MeshId::from_bytes([1; 32]),
            to: NodeId::from_bytes([9; 32]),
            target: &target,
            contract: &contract,
            function: "cheapest",
            arguments: "[]",
        };
        let proof = OperatorCallProof::sign(&key(), [7; 16], UnixMillis(5), &asks).unwrap();
        assert!(proof.proves(&asks));
        for changed in [
            OperatorCall { mesh: MeshId::from_bytes([2; 32]), ..asks },
            OperatorCall { to: NodeId::from_bytes([8; 32]), ..asks },
            OperatorCall { target: &other, ..asks },
            OperatorCall { contract: &another, ..asks },
            OperatorCall { function: "clear", ..asks },
            OperatorCall { arguments: "[1]", ..asks },
        ] {
            assert!(!proof.proves(&changed), "{changed:?}");
        }
        for changed in [
            OperatorCallProof { key: OperatorKey::from_bytes([3; 32]), ..proof.clone() },
            OperatorCallProof { nonce: [8; 16], ..proof.clone() },
            OperatorCallProof { at: UnixMillis(6), ..proof.clone() },
        ] {
            assert!(!changed.proves(&asks));
        }
    }

    proptest! {
        #[test]
        fn a_signed_call_round_trips_through_bytes(arguments in ".*", nonce in any::<[u8; 16]>()) {
            let (target, contract) = ("a/b".parse().unwrap(), "a:b/c".parse().unwrap());
            let asks = OperatorCall {
                mesh: MeshId::from_bytes([1; 32]),
                to: NodeId::from_bytes([9; 32]),
                target: &target,
                contract: &contract,
                function: "f",
                arguments: &arguments,
            };
            let proof = OperatorCallProof::sign(&key(), nonce, UnixMillis(5), &asks).unwrap();
            let bytes = proof.with(&arguments).unwrap();
            prop_assert_eq!(OperatorCallProof::read(&bytes).unwrap(), (proof, arguments.as_str()));
        }

        #[test]
        fn reading_arbitrary_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = OperatorCallProof::read(&bytes);
        }
    }
}
