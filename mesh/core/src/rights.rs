//! Write permissions and membership, derived from the records themselves.
//!
//! The mesh's authority ranks highest, with its current key; it appoints admins. Admins revoke
//! nodes, invitations, publishers and operators, and appoint operators. Operators declare their
//! apps; viewers, who are operators of no app, declare nothing. A record is valid only if its
//! writer is authorized, on every node that holds it and whichever peer sent it.
//!
//! **Why all nodes agree.** Rights are computed from the records by rank, highest first: admins
//! from the authority's records, revocations from the admins', and operators from both. A record of
//! a lower rank never changes a higher one, and no key can be written by two ranks that disagree
//! about it. So the same records give the same rights in any order of arrival, and a record that
//! was accepted before its writer's revocation was known is dropped afterwards
//! ([`Records`](super::records::Records) does it).
//!
//! **Why a revocation lists what is retained.** A writer chooses a record's version, so a thief can
//! backdate records. Of the records that a revoked key signed, only those that the revocation lists
//! stay valid; nothing can be added later.

mod authority;
mod authorization;
mod bound_labels;
mod certificates;
mod error;
mod exposed_invitations;
mod grace;
mod node_key_rotation;
mod reports;
mod role;
mod sites;
mod subjects;
mod vacated_sites;

use authority::RotatedKey;
pub use bound_labels::{BoundLabels, RESERVED_LABEL_PREFIX};
pub use certificates::certificate_hlc;
pub use error::{NotAMember, Unauthorized};
pub use grace::{GRACE_PERIOD, Verifier};
use node_key_rotation::KeyReplaced;
pub use node_key_rotation::MAX_CHAINED_ROTATIONS;
pub use reports::Overreach;
pub use role::{NoRole, Role};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{
    AppName, AuthorityKey, CellName, Fingerprint, InviteKey, MeshId, NodeId, OperatorKey,
};
use wattle_contracts::record::{
    Hardening, MemberBinding, MembershipRecord, Record, RecordBody, RecordKey, Revoked,
    SiteClosing, SiteOperator, SiteRecord as _, Version,
};
use wattle_contracts::trust::{Delegation, KeyRotationChain, NodeCertificate, UnixMillis};

use crate::roster::ClosedSites;

/// The rights in one mesh, as the records that one node holds give them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    mesh: MeshId,
    /// The authority's former keys, each with its successor.
    rotated: BTreeMap<AuthorityKey, RotatedKey>,
    known_rotations: KeyRotationChain,
    /// The declarations that nodes had made before there were operators; `None` while there are no
    /// operators, and every member may declare.
    operators_only: Option<Arc<BTreeSet<Fingerprint>>>,
    admins: BTreeSet<OperatorKey>,
    operators: BTreeMap<OperatorKey, OperatorGrant>,
    /// The rights for one site that admins have given. If a key is also in `operators`, the later grant counts.
    site_operators: BTreeMap<OperatorKey, OperatorGrant>,
    revoked: BTreeMap<Revoked, Arc<BTreeSet<Fingerprint>>>,
    admitted: BTreeMap<NodeId, Arc<MembershipRecord>>,
    /// The nodes that joined with each invitation, in order.
    by_invitation: BTreeMap<InviteKey, BTreeSet<(AdmissionOrder, NodeId)>>,
    /// The labels that admins have bound members to, by first id.
    bindings: BTreeMap<NodeId, Arc<MemberBinding>>,
    /// The nodes that may renew certificates.
    renewers: BTreeMap<NodeId, Arc<Delegation>>,
    /// The certificates that replace those with which nodes joined.
    renewed: BTreeMap<NodeId, Arc<NodeCertificate>>,
    /// The key rotations of nodes, by old key.
    replaced_keys: BTreeMap<NodeId, KeyReplaced>,
    /// The old key of each rotated node, by new key.
    predecessors: BTreeMap<NodeId, NodeId>,
    /// The sites to which no invitation admits any more.
    closed_sites: ClosedSites,
    hardening: Option<Arc<Hardening>>,
}

/// The order in which memberships were recorded. A thief can backdate records, so those of a key
/// that is no longer valid come last.
type AdmissionOrder = (bool, Version);

#[derive(Debug, Clone, PartialEq, Eq)]
struct OperatorGrant {
    apps: BTreeSet<AppName>,
    site: Option<CellName>,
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
            site_operators: BTreeMap::new(),
            revoked: BTreeMap::new(),
            admitted: BTreeMap::new(),
            by_invitation: BTreeMap::new(),
            bindings: BTreeMap::new(),
            renewers: BTreeMap::new(),
            renewed: BTreeMap::new(),
            replaced_keys: BTreeMap::new(),
            predecessors: BTreeMap::new(),
            closed_sites: ClosedSites::default(),
            hardening: None,
        }
    }

    /// The rights that these records grant. Each record was verified when it was accepted
    /// ([`Rights::prove`]). `known_rotations` are verified rotations of the authority's key from
    /// outside the records: those on which this node's own certificate depends.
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
        rights.add_rotations(&known_rotations);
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

    /// The [`Rights::rank`] of a revocation.
    pub const REVOCATION: u8 = 3;

    /// The rank of a record with this key. Records with a lower number decide the validity of those
    /// with a higher one.
    pub fn rank(key: &RecordKey) -> u8 {
        match key {
            RecordKey::KeyRotation(_) => 0,
            RecordKey::OperatorsOnly | RecordKey::Admin(_) => 1,
            RecordKey::Revocation(Revoked::Admin(_)) => 2,
            RecordKey::Revocation(_) => Self::REVOCATION,
            RecordKey::NodeKeyRotation(_) => 4,
            RecordKey::Operator(_) => 5,
            RecordKey::Other(_) if SiteOperator::operator_of(key).is_some() => 5,
            RecordKey::Other(_) if Hardening::is_key(key) => 5,
            RecordKey::Membership(_) | RecordKey::Renewer(_) => 6,
            RecordKey::Other(_) if SiteClosing::site_of(key).is_some() => 6,
            // It depends on its node's membership record.
            RecordKey::Renewed(_) => 7,
            RecordKey::Other(_) if MemberBinding::is_key(key) => 8,
            _ => u8::MAX,
        }
    }

    /// Whether a record of this key is about members or operators.
    pub fn is_about_rights(key: &RecordKey) -> bool {
        Self::rank(key) < u8::MAX
    }

    /// Those of `records` that stay valid when `writer` loses its rights: all that it has signed, except summaries.
    pub fn to_retain<'a>(
        writer: NodeId,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> BTreeSet<Fingerprint> {
        let is_retained = |record: &&Record| {
            record.version.writer == writer && !matches!(record.key, RecordKey::Cell(_))
        };
        let retained = records.into_iter().filter(is_retained);
        retained.filter_map(|record| record.fingerprint().ok()).collect()
    }

    /// Whether a record with this key may change the validity of other records.
    pub fn affects_rights(key: &RecordKey) -> bool {
        Self::rank(key) < 6
    }

    /// Applies a record that has been checked.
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
                let site = operator.invitation().and_then(|it| it.body.operator_site());
                let apps = operator.apps.clone();
                self.operators
                    .insert(*key, OperatorGrant { apps, site, by, version: record.version });
            }
            (key, _) if SiteOperator::operator_of(key).is_some() => {
                if let Some((key, SiteOperator { site, apps, .. })) = SiteOperator::of(record) {
                    let grant =
                        OperatorGrant { apps, site: Some(site), by: None, version: record.version };
                    self.site_operators.insert(key, grant);
                }
            }
            (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
                let admission_order = self.admission_order(record);
                let before = self.admitted.get(node);
                let before = before.and_then(|known| known.first_certificate.invitation.as_ref());
                if let Some(invited) =
                    before.and_then(|by| self.by_invitation.get_mut(&by.body.key))
                {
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
            (key, _) if Hardening::is_key(key) => {
                self.hardening = Hardening::of(record).map(Arc::new);
            }
            _ => {
                self.closed_sites.add(record);
                if let Some(binding) = MemberBinding::of(record) {
                    self.bindings.insert(binding.member, Arc::new(binding));
                }
            }
        }
    }

    /// Checks that `node`, which presents this verified certificate, is a member at `now`. `others`
    /// is the number of nodes that have presented a certificate of the same invitation here and are
    /// not recorded yet.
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
        // It joined under its original id.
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
        // A recorded member stays until it has handed over its messages, and is revoked.
        if place.is_none() && self.closed_sites.covers(&body.labels) {
            return Err(NotAMember::SiteClosed);
        }
        if place.is_none() && self.is_exposed(body) {
            return Err(NotAMember::InvitationExposed);
        }
        if place.is_none() && now > body.expires.plus(NodeCertificate::CLOCK_TOLERANCE) {
            return Err(NotAMember::InvitationExpired);
        }
        let before = place.unwrap_or_else(|| invited.map_or(0, BTreeSet::len) + others);
        if before < body.uses as usize {
            Ok(())
        } else {
            Err(NotAMember::InvitationUsedUp { uses: body.uses })
        }
    }

    /// Whether this node's key is no longer valid: it was revoked, or the node has another
    /// one now.
    pub fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked.contains_key(&Revoked::Node(node)) || self.replaced_keys.contains_key(&node)
    }

    /// Whether `node` is the present key of a member that was admitted, and whose admission was not revoked. An expired
    /// certificate does not count, since it can be renewed.
    pub fn is_on_roster(&self, node: NodeId) -> bool {
        self.is_recorded(node) && !self.is_expelled(node)
    }

    /// The present keys of all members that are [on the roster](Self::is_on_roster).
    pub fn roster(&self) -> impl Iterator<Item = NodeId> + '_ {
        let present = self.admitted.keys().map(|first| self.present(*first));
        present.filter(|node| !self.is_expelled(*node))
    }

    /// Whether `node` [is revoked](Self::is_revoked), or was not retained by the revocation of its invitation.
    pub fn is_expelled(&self, node: NodeId) -> bool {
        let first = self.first(node);
        let admitted = self.admitted(first);
        let invitation = admitted.and_then(|one| one.first_certificate.invitation.as_ref());
        let retained =
            invitation.and_then(|it| self.revoked.get(&Revoked::Invitation(it.body.key)));
        self.is_revoked(node)
            || retained.is_some_and(|it| !it.contains(&Fingerprint::of_member(first.as_bytes())))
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

    /// The membership record of a node, if there is one.
    pub fn admitted(&self, node: NodeId) -> Option<&Arc<MembershipRecord>> {
        self.admitted.get(&node)
    }

    /// The recorded nodes that joined with an invitation, by their original ids.
    pub fn invited_by(&self, invitation: InviteKey) -> impl Iterator<Item = NodeId> + '_ {
        self.by_invitation.get(&invitation).into_iter().flatten().map(|(_, node)| *node)
    }

    /// Whether only operators declare.
    pub fn has_operators(&self) -> bool {
        self.operators_only.is_some()
    }
}
