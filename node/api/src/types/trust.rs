//! Signed records, certificates and operators.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AuthorityKey, CellName, InviteKey, MeshId, NodeId};
use wattle_contracts::record::{
    CausalContext, RecordBody, RecordKey, Site, SiteRecord as _, SiteValues, Version,
};
use wattle_mesh_core::declare::Preconditions;

use crate::Base64Wire;

/// The response header with a notice that the command line prints for the operator.
pub const NOTICE: &str = "wattle-notice";

/// The header by which a client announces that it signs its own declarations.
pub const DRAFT: &str = "wattle-draft";

/// The value of [`DRAFT`] if the client also signs earlier versions of apps. Version 0.1 sends `1`.
pub const WITH_VERSIONS: &str = "2";

/// The header by which a client says that it also signs the pinned version of an app. Version 0.2 refuses that draft.
pub const DRAFT_PINNED: &str = "wattle-draft-pinned";

/// The response to a client that signs its own declarations.
#[derive(Debug, Serialize, Deserialize)]
pub struct DraftsReply {
    /// The encoded [`Draft`](crate::Draft)s to sign.
    pub drafts: Vec<Base64Wire>,
    /// The response that applies once they are signed and submitted.
    pub reply: serde_json::Value,
    /// Whether the node accepts a [`BatchRequest`]. Version 0.1 does not.
    #[serde(default)]
    pub takes_batches: bool,
    /// The records that the drafts replace, if those are dated in the future.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<Base64Wire>,
    /// The preconditions to submit with each signed draft. Nodes before version 0.4 send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Preconditions>,
}

/// Signed records that are written to disk together.
#[derive(Debug, Serialize, Deserialize)]
pub struct BatchRequest {
    /// The encoded records.
    pub records: Vec<Base64Wire>,
    /// For each record, the version that its draft followed. The node refuses the values of a site if it holds another.
    #[serde(default)]
    pub replaces: Vec<Option<Version>>,
}

impl BatchRequest {
    /// Whether a batch may have a record of `key`: a configuration value, or the name or values of a site.
    pub fn accepts(key: &RecordKey) -> bool {
        matches!(key, RecordKey::Config(_))
            || Site::site_of(key).is_some()
            || SiteValues::site_of(key).is_some()
    }
}

/// A signed record.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordRequest {
    /// The encoded record.
    pub record: Base64Wire,
    /// The preconditions that came with its draft. The node refuses the record unless they still hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Preconditions>,
}

/// The record of an app, with the proof that its signer may declare it.
#[derive(Debug, Serialize, Deserialize)]
pub struct AppRecordReply {
    /// The encoded record.
    pub record: Base64Wire,
    /// The mesh. Nodes of version 0.2 send no proof.
    #[serde(default)]
    pub mesh: Option<MeshId>,
    /// The records that lead from the mesh's authority to its operators.
    #[serde(default)]
    pub rights: Vec<Base64Wire>,
}

/// The response to an accepted record.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordReply {
    /// Its record key, as text.
    pub key: String,
}

/// The position of the next record of a key in that key's history.
#[derive(Debug, Serialize, Deserialize)]
pub struct CausalContextReply {
    /// The mesh of the responding node.
    pub mesh: MeshId,
    /// The encoded timestamp and predecessor.
    #[serde(rename = "stamp")]
    pub causal_context: Base64Wire,
}

/// The records that stay valid when a key is revoked, or when a mesh gets operators.
#[derive(Debug, Serialize, Deserialize)]
pub struct FingerprintsReply {
    /// Their encoded fingerprints.
    pub prints: Base64Wire,
    /// The node's previous keys, newest first.
    pub former: Vec<NodeId>,
    /// The node's invitation, if that could still admit its thief.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_invitation: Option<InviteKey>,
    /// Whether the node was moved away from the site of its invitation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub invited_elsewhere: bool,
}

/// The keys that have rights in the mesh.
#[derive(Debug, Serialize, Deserialize)]
pub struct OperatorsReply {
    /// The key that the mesh's authority has now.
    pub authority: AuthorityKey,
    /// The authority's previous keys.
    pub former_authorities: Vec<FormerAuthority>,
    /// Whether only operators declare.
    pub only_operators: bool,
    /// The admins, operators and viewers, including revoked ones.
    pub operators: Vec<OperatorInfo>,
    /// The nodes that may renew certificates.
    pub renewers: Vec<RenewerInfo>,
    /// The revoked keys, with the reasons.
    pub revoked: Vec<RevokedInfo>,
}

/// A previous key of the authority.
#[derive(Debug, Serialize, Deserialize)]
pub struct FormerAuthority {
    /// The public key.
    pub key: AuthorityKey,
    /// The time until which its certificates are accepted, in milliseconds since the Unix epoch.
    pub until: u64,
}

/// One operator.
#[derive(Debug, Serialize, Deserialize)]
pub struct OperatorInfo {
    /// The public key, as text.
    pub key: String,
    /// The name shown in histories and audit logs.
    pub name: String,
    /// `admin`, `operator` or `viewer`.
    pub role: String,
    /// The apps that it may declare. An admin may declare all, and a viewer none.
    pub apps: Vec<String>,
    /// The id of the site to which the right is limited. Such an operator declares nothing, and without `apps` has all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<CellName>,
    /// Whether the key was revoked.
    pub revoked: bool,
}

/// One node that may renew certificates.
#[derive(Debug, Serialize, Deserialize)]
pub struct RenewerInfo {
    /// The renewing node.
    pub node: NodeId,
    /// The lifetime of the certificates that it renews, in seconds.
    #[serde(rename = "papers_secs")]
    pub certificate_lifetime_secs: u64,
    /// The expiry of this right, in milliseconds since the Unix epoch.
    pub until: u64,
    /// Whether the right was revoked.
    pub revoked: bool,
}

/// One revocation.
#[derive(Debug, Serialize, Deserialize)]
pub struct RevokedInfo {
    /// The revoked key, as text.
    pub key: String,
    /// The reason that the revoking operator gave.
    pub reason: String,
}

/// The certificates of all nodes of the mesh, in their text form.
#[derive(Debug, Serialize, Deserialize)]
pub struct CertificatesReply {
    /// The certificates that the responding node knows.
    #[serde(rename = "papers")]
    pub certificates: Vec<String>,
}

/// A certificate for a node of the mesh, in its text form.
#[derive(Debug, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The certificate to distribute.
    #[serde(rename = "paper")]
    pub certificate: String,
}

/// A record to be signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The key of the record.
    pub key: RecordKey,
    /// Its timestamp and predecessor.
    #[serde(rename = "stamp")]
    pub causal_context: CausalContext,
    /// The declaration.
    pub body: RecordBody,
}
