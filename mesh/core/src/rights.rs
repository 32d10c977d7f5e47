//! Who may write which record, and who is a member: by the records themselves.
//!
//! The authority of the mesh stands above all, by the key that it has now; it makes admins. Admins
//! revoke nodes, invitations, publishers and operators, and make operators; operators declare their
//! apps, and viewers, who are operators of none, nothing. Whatever a record says stands only where its
//! writer may say it, on every node that holds it, whichever peer sent it.
//!
//! **Why all nodes agree.** Rights are computed from the records by rank, the higher one first:
//! admins by the authority's word, what is revoked by the admins', operators by both. What stands
//! on a lower rank never changes a higher one, and no key can be written by two ranks that
//! disagree about it. So the same records give the same rights in whatever order they came, and a
//! record that was taken before its writer's revocation was known is dropped afterwards
//! ([`Records`](super::records::Records) does it).
//!
//! **Why a revocation lists what stays.** A version is what its writer says: a thief writes older
//! ones. Of what a revoked key signed, only what the revocation names counts; nothing can be added
//! to that later.

mod authority;
mod authorization;
mod certificates;
mod error;
mod grace;
mod node_key_rotation;
mod role;

use authority::RotatedKey;
pub use certificates::certificate_hlc;
pub use error::{NotAMember, Unauthorized};
pub use grace::{GRACE_PERIOD, Verifier};
use node_key_rotation::KeyReplaced;
pub use node_key_rotation::MAX_CHAINED_ROTATIONS;
pub use role::Role;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{
    AppName, AuthorityKey, Fingerprint, InviteKey, MeshId, NodeId, OperatorKey,
};
use wattle_contracts::record::{MembershipRecord, Record, RecordBody, RecordKey, Revoked, Version};
use wattle_contracts::trust::{Delegation, KeyRotationChain, NodeCertificate, UnixMillis};

/// The rights in one mesh, as the records that one node holds give them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    mesh: MeshId,
    /// The keys that the authority had, and who has each one's place.
    rotated: BTreeMap<AuthorityKey, RotatedKey>,
    known_rotations: KeyRotationChain,
    /// What nodes had declared before there were operators; `None` while there are none, and every
    /// member may declare.
    operators_only: Option<Arc<BTreeSet<Fingerprint>>>,
    admins: BTreeSet<OperatorKey>,
    operators: BTreeMap<OperatorKey, OperatorGrant>,
    revoked: BTreeMap<Revoked, Arc<BTreeSet<Fingerprint>>>,
    admitted: BTreeMap<NodeId, Arc<MembershipRecord>>,
    /// The nodes that came by each invitation, in their turn.
    by_invitation: BTreeMap<InviteKey, BTreeSet<(AdmissionOrder, NodeId)>>,
    /// The nodes that may renew certificates.
    renewers: BTreeMap<NodeId, Arc<Delegation>>,
    /// The certificates that nodes were given in the place of those with which they came.
    renewed: BTreeMap<NodeId, Arc<NodeCertificate>>,
    /// The nodes that go on with another key, by their old ones.
    replaced_keys: BTreeMap<NodeId, KeyReplaced>,
    /// The old key of each that goes on so.
    predecessors: BTreeMap<NodeId, NodeId>,
}

/// The order in which it was recorded who came. A thief writes as early as he likes: what a key
/// wrote that is no longer valid comes after all others.
type AdmissionOrder = (bool, Version);

#[derive(Debug, Clone, PartialEq, Eq)]
struct OperatorGrant {
    apps: BTreeSet<AppName>,
    by: Option<InviteKey>,
    version: Version,
}

impl Rights {
    /// The rights in a mesh of which no records are known.
    pub fn new(mesh: MeshId) -> Self {
        Self {
            mesh,
            rotated: BTreeMap::new(),
            known_rotations: KeyRotationChain::default(),
            operators_only: None,
            admins: BTreeSet::new(),
            operators: BTreeMap::new(),
            revoked: BTreeMap::new(),
            admitted: BTreeMap::new(),
            by_invitation: BTreeMap::new(),
            renewers: BTreeMap::new(),
            renewed: BTreeMap::new(),
            replaced_keys: BTreeMap::new(),
            predecessors: BTreeMap::new(),
        }
    }

    /// The rights that these records give. Each was proven when it was taken ([`Rights::prove`]). The
    /// `known_rotations` are proven rotations of the authority's key that are known beside the records: those by
    /// which this node's own certificate is good.
    pub fn of<'a>(
        mesh: MeshId,
        known_rotations: KeyRotationChain,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Self {
        let ranked = records.into_iter().filter(|record| Self::is_about_rights(&record.key));
        let ranked = ranked.map(|record| (Self::rank(&record.key), record));
        let mut ranked: Vec<(u8, &Record)> = ranked.collect();
        ranked.sort_by_key(|(rank, record)| (*rank, record.version));
        let mut rights = Self::new(mesh);
        rights.know(&known_rotations);
        rights.known_rotations = known_rotations;
        for (_, record) in ranked {
            if rights.check(record).is_ok() {
                rights.learn(record);
            }
        }
        rights
    }

    /// The mesh.
    pub fn mesh(&self) -> MeshId {
        self.mesh
    }

    /// The key rotations that are known beside the records.
    pub fn known_rotations(&self) -> &KeyRotationChain {
        &self.known_rotations
    }

    /// How high a revocation stands, by [`Rights::rank`].
    pub const REVOCATION: u8 = 3;

    /// How high a record of this key stands: a lower number decides about a higher one.
    pub fn rank(key: &RecordKey) -> u8 {
        match key {
            RecordKey::KeyRotation(_) => 0,
            RecordKey::OperatorsOnly | RecordKey::Admin(_) => 1,
            RecordKey::Revocation(Revoked::Admin(_)) => 2,
            RecordKey::Revocation(_) => Self::REVOCATION,
            RecordKey::NodeKeyRotation(_) => 4,
            RecordKey::Operator(_) => 5,
            RecordKey::Membership(_) | RecordKey::Renewer(_) => 6,
            // It has a place where it is known how its node came.
            RecordKey::Renewed(_) => 7,
            _ => u8::MAX,
        }
    }

    /// Whether a record of this key is about members or operators.
    pub fn is_about_rights(key: &RecordKey) -> bool {
        Self::rank(key) < u8::MAX
    }

    /// Whether a record of this key may change the right of others to theirs.
    pub fn affects_rights(key: &RecordKey) -> bool {
        Self::rank(key) < 6
    }

    /// Takes note of what a record says that was checked.
    pub fn learn(&mut self, record: &Record) {
        match (&record.key, &record.body) {
            (RecordKey::KeyRotation(former), RecordBody::KeyRotation(rotated)) => {
                self.rotate_key(*former, rotated);
            }
            (RecordKey::OperatorsOnly, RecordBody::OperatorsOnly(operators_only)) => {
                self.operators_only = Some(Arc::new(operators_only.retained.clone()));
            }
            (RecordKey::Admin(key), RecordBody::Admin(_)) => {
                self.admins.insert(*key);
            }
            (RecordKey::Revocation(revoked), RecordBody::Revocation(revocation)) => {
                self.revoked.insert(*revoked, Arc::new(revocation.retained.clone()));
            }
            (RecordKey::Operator(key), RecordBody::Operator(operator)) => {
                let by = operator.invitation().map(|invitation| invitation.body.key);
                let (apps, version) = (operator.apps.clone(), record.version);
                self.operators.insert(*key, OperatorGrant { apps, by, version });
            }
            (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
                let admission_order = self.admission_order(record);
                for invited in self.by_invitation.values_mut() {
                    invited.retain(|(_, other)| other != node);
                }
                if let Some(invitation) = &admitted.first_certificate.invitation {
                    let invited = self.by_invitation.entry(invitation.body.key).or_default();
                    invited.insert((admission_order, *node));
                }
                self.admitted.insert(*node, Arc::new((**admitted).clone()));
            }
            (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(rotated)) => {
                self.replace_key(*former, rotated, record.version);
            }
            (RecordKey::Renewer(node), RecordBody::Renewer(delegation)) => {
                self.renewers.insert(*node, Arc::new((**delegation).clone()));
            }
            (RecordKey::Renewed(node), RecordBody::Renewed(certificate)) => {
                self.renewed.insert(*node, Arc::new((**certificate).clone()));
            }
            _ => {}
        }
    }

    /// Whether `node`, which shows this proven certificate, is a member at `now`. `others`
    /// have shown a certificate of the same invitation here, which is not recorded yet.
    pub fn belongs(
        &self,
        node: NodeId,
        certificate: &NodeCertificate,
        now: UnixMillis,
        others: usize,
    ) -> Result<(), NotAMember> {
        if self.revoked(&Revoked::Node(node)) {
            return Err(NotAMember::Revoked);
        }
        if let Some(by) = self.replaced_keys.get(&node) {
            return Err(NotAMember::KeyReplaced(by.successor));
        }
        self.check_node_key_rotations(certificate)?;
        // It came under its first name.
        let node = certificate.body.node;
        let Some(invitation) = &certificate.invitation else { return Ok(()) };
        let body = &invitation.body;
        if let Some(retained) = self.revoked.get(&Revoked::Invitation(body.key))
            && !retained.contains(&Fingerprint::of_member(node.as_bytes()))
        {
            return Err(NotAMember::InvitationRevoked);
        }
        let invited = self.by_invitation.get(&body.key);
        let place =
            invited.and_then(|invited| invited.iter().position(|(_, other)| *other == node));
        if place.is_none() && now > body.expires.plus(NodeCertificate::CLOCK_TOLERANCE) {
            return Err(NotAMember::InvitationExpired);
        }
        let before = place.unwrap_or_else(|| invited.map_or(0, BTreeSet::len) + others);
        match before < body.uses as usize {
            true => Ok(()),
            false => Err(NotAMember::InvitationUsedUp { uses: body.uses }),
        }
    }

    /// Whether this node's key is no longer valid: it was revoked, or the node has another
    /// one now.
    pub fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked.contains_key(&Revoked::Node(node)) || self.replaced_keys.contains_key(&node)
    }

    /// The nodes whose keys are no longer valid.
    pub fn revoked_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let revoked = self.revoked.keys().filter_map(|revoked| match revoked {
            Revoked::Node(node) => Some(*node),
            _ => None,
        });
        revoked.chain(self.replaced_keys.keys().copied())
    }

    /// Whether this was revoked.
    pub fn revoked(&self, what: &Revoked) -> bool {
        self.revoked.contains_key(what)
    }

    /// How a node came, as far as that is recorded.
    pub fn admitted(&self, node: NodeId) -> Option<&Arc<MembershipRecord>> {
        self.admitted.get(&node)
    }

    /// Whether only operators declare.
    pub fn has_operators(&self) -> bool {
        self.operators_only.is_some()
    }
}
