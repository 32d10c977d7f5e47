//! Mesh membership. The authority signs a certificate for each node, or an invitation whose key
//! signs certificates on its behalf. Any node can verify that chain offline.

mod access;
mod invitation;
mod key_proof;
mod key_rotation;
mod node_certificate;
mod node_key_rotation;
mod renewal;
#[cfg(test)]
mod tests;
mod token;
mod validity_period;

pub use access::{AccessBody, AccessError, AccessToken};
pub use invitation::{Invitation, InvitationBody, InvitationError, Invited};
pub use key_proof::{Audience, KeyProof};
pub use key_rotation::{
    Authority, AuthoritySigner, KeyRotation, KeyRotationBody, KeyRotationChain, KeyRotationError,
};
pub use node_certificate::{NodeCertificate, NodeCertificateBody, NodeCertificateError};
pub use node_key_rotation::{
    NodeKeyRotation, NodeKeyRotationBody, NodeKeyRotationError, retained_digest,
};
pub use renewal::{Delegation, DelegationBody, DelegationError, Renewal};
pub use token::{Token, TokenError};
pub use validity_period::ValidityPeriod;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A moment, in milliseconds since the Unix epoch, as certificates and records carry it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UnixMillis(pub u64);

impl UnixMillis {
    /// This moment plus `duration`, saturating at the maximum.
    pub fn plus(self, duration: Duration) -> Self {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(millis))
    }
}
