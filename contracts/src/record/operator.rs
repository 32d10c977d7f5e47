//! Members and operators, as records.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use super::Hlc;
use crate::id::{AppName, Fingerprint, InviteKey, NodeId, OperatorKey};
use crate::key::{Purpose, Signature, SigningKey};
use crate::trust::{Invitation, NodeCertificate};
use crate::wire::{self, WireError};

/// A node's membership. The record is self-certifying, so the admitting node may write it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipRecord {
    /// The certificate with which the node joined. Its invitation stays used. Later certificates
    /// have their own record.
    #[serde(rename = "came")]
    pub first_certificate: NodeCertificate,
}

impl MembershipRecord {
    pub(super) fn is_of(&self, node: NodeId) -> bool {
        let first = &self.first_certificate;
        let is_bare = first.renewal.is_none() && first.node_key_rotations.is_empty();
        first.node() == node && is_bare && first.body.invited_by.is_none()
    }
}

/// An operator's right to declare some apps. With no apps, access is read-only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// The apps, including their links and configuration. Empty for a viewer, who declares nothing.
    pub apps: BTreeSet<AppName>,
    /// The operator's name.
    pub name: String,
    /// The invitation whose key signed this record; `None` where the authority or an admin did.
    pub accepted: Option<Box<Accepted>>,
}

/// An invitation, accepted by the new operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The invitation.
    pub invitation: Invitation,
    signature: Signature,
}

impl Accepted {
    /// Accepts an invitation with the new operator's key, for a record with the timestamp `at`.
    pub fn sign(invitation: Invitation, key: &SigningKey, at: Hlc) -> Result<Self, WireError> {
        let signature = key.sign(Purpose::Acceptance, &Self::bytes(invitation.body.key, at)?);
        Ok(Self { invitation, signature })
    }

    /// Whether this operator accepted the invitation for a record with the timestamp `at`. Without this check, a
    /// holder of the invitation's key could name anybody, at any time, and so overwrite their role.
    pub fn is_by(&self, operator: OperatorKey, at: Hlc) -> bool {
        let bytes = Self::bytes(self.invitation.body.key, at);
        let verifies = |bytes: Vec<u8>| {
            self.signature.verifies(operator.as_bytes(), Purpose::Acceptance, &bytes)
        };
        bytes.is_ok_and(verifies)
    }

    fn bytes(invitation: InviteKey, at: Hlc) -> Result<Vec<u8>, WireError> {
        wire::encode(&("operator", invitation, at))
    }
}

/// An admin, who may declare every app and authorize others. Only the authority writes this record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admin {
    /// The admin's name.
    pub name: String,
}

impl Admin {
    pub(super) fn check(&self) -> Result<(), BoundsError> {
        check_name(&self.name)
    }
}

pub(super) fn check_name(name: &str) -> Result<(), BoundsError> {
    let bad = name.is_empty() || name.chars().any(char::is_control);
    if bad || name.len() > Operator::MAX_NAME { Err(BoundsError::OperatorName) } else { Ok(()) }
}

impl Operator {
    /// The longest name, in bytes.
    pub const MAX_NAME: usize = 64;

    pub(super) fn check(&self) -> Result<(), BoundsError> {
        check_name(&self.name)?;
        if self.apps.len() > Invitation::MAX_NAMED {
            Err(BoundsError::TooManyOperatorApps)
        } else {
            Ok(())
        }
    }

    /// The invitation with which the operator joined, if any.
    pub fn invitation(&self) -> Option<&Invitation> {
        self.accepted.as_ref().map(|accepted| &accepted.invitation)
    }

    /// Whether the operator has read-only access.
    pub fn is_viewer(&self) -> bool {
        self.apps.is_empty()
    }
}

/// The policy that only operators declare, so that a node's signature is no longer enough. The
/// authority writes it when it creates the first operator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OperatorsOnlyPolicy {
    /// The earlier declarations by nodes that are retained.
    #[serde(rename = "kept")]
    pub retained: BTreeSet<Fingerprint>,
}
