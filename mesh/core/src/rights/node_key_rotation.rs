//! The key rotations of nodes.
//!
//! Of two rotations of one key, a node keeps the first that it learns of, so a thief of an old key
//! is too late for all nodes that know the new one. If the two sides of a partition each know a
//! different rotation, both refuse the other's and report it. Once an admin revokes one of the two
//! ([`Revoked::Node`] of the successor, with nothing retained), the other is accepted.

use std::collections::BTreeSet;
use std::sync::Arc;

use wattle_contracts::id::{Fingerprint, NodeId};
use wattle_contracts::record::{NodeKeyRotationRecord, Revoked, Version};
use wattle_contracts::trust::{NodeCertificate, NodeKeyRotation};

use super::{NotAMember, Rights, Unauthorized};

/// Maximum length of a chain of key rotations. A node that rotates its key every month has to
/// rejoin after five years, and a member that generates keys can't fill more records than this.
pub const MAX_CHAINED_ROTATIONS: usize = 64;

/// The successor of a node's key, and the retained records of the old key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyReplaced {
    pub(super) successor: NodeId,
    pub(super) retained: Arc<BTreeSet<Fingerprint>>,
    rotation: Arc<NodeKeyRotation>,
    version: Version,
}

impl Rights {
    /// The current id of a node.
    pub fn present(&self, node: NodeId) -> NodeId {
        self.after(node).last().unwrap_or(node)
    }

    /// The key that directly succeeds that of `node`.
    pub fn successor(&self, node: NodeId) -> Option<NodeId> {
        self.replaced_keys.get(&node).map(|by| by.successor)
    }

    /// The original id of a node, under which its data and its sent and received messages are
    /// tracked.
    pub fn first(&self, node: NodeId) -> NodeId {
        let formers = || self.before(node).map(|(former, _)| former);
        let Some(earliest) = formers().last() else { return node };

        // A member can rotate an unknown key to its own, and must not shed its binding that way.
        let keys = std::iter::once(node).chain(formers());
        keys.filter(|key| self.admitted.contains_key(key)).last().unwrap_or(earliest)
    }

    /// Whether the node that has or had this key has a membership record.
    pub fn is_recorded(&self, node: NodeId) -> bool {
        self.admitted(self.first(node)).is_some()
    }

    /// The rotated keys that belong to no known node, oldest rotation first.
    pub fn rotations_of_unknown_nodes(&self) -> Vec<(Version, NodeId)> {
        let unknown = self.replaced_keys.iter().filter(|(former, _)| !self.is_recorded(**former));
        let mut unknown: Vec<_> = unknown.map(|(former, by)| (by.version, *former)).collect();
        unknown.sort_unstable();
        unknown
    }

    pub(super) fn replace_key(
        &mut self,
        former: NodeId,
        rotated: &NodeKeyRotationRecord,
        version: Version,
    ) {
        let successor = rotated.rotation.body.successor;
        let rotation = Arc::new(rotated.rotation.clone());
        let retained = Arc::new(rotated.retained.clone());
        let replaced_keys = KeyReplaced { successor, retained, rotation, version };
        if let Some(old) = self.replaced_keys.insert(former, replaced_keys) {
            self.predecessors.remove(&old.successor);
        }
        self.predecessors.insert(successor, former);
    }

    pub(super) fn check_node_key_rotation(
        &self,
        former: NodeId,
        rotation: &NodeKeyRotation,
        version: Version,
    ) -> Result<(), Unauthorized> {
        let successor = rotation.body.successor;
        let no = |why| Err(Unauthorized::NodeKeyRotation { former, successor, why });
        if self.replaced_keys.get(&former).is_some_and(|known| known.successor != successor) {
            return no("another key follows it already, as far as is known here; if that is a \
                       thief's, revoke it with --only-this-key --keep-nothing");
        }
        if self.revokes_successor(former, successor) {
            return no("the old key was already revoked");
        }
        // A holder of several keys can rotate them in a cycle, or all to one key. Every node keeps
        // the rotation with the lowest version.
        let other = self.predecessors.get(&successor).filter(|other| **other != former);
        let other = other.and_then(|other| self.replaced_keys.get(other));
        if other.is_some_and(|other| other.version < version) {
            return no("the new key already follows another key");
        }
        let earlier = self.before(former).any(|(node, at)| node == successor && at < version);
        if earlier {
            return no("the new key is an earlier key of the same node");
        }
        // Keep the rotations that arrived first, not those with the lowest versions. Otherwise a
        // member could make the end of a chain evict its start, and begin a new chain, forever.
        if self.before(former).count() + self.after(successor).count() < MAX_CHAINED_ROTATIONS {
            Ok(())
        } else {
            no("the node's key has been rotated too many times: invite the node again")
        }
    }

    /// The former ids of `node`, latest first, each with the version of its rotation.
    pub fn before(&self, node: NodeId) -> impl Iterator<Item = (NodeId, Version)> + '_ {
        let step = move |(node, _): &(NodeId, Version)| {
            let former = self.predecessors.get(node)?;
            Some((*former, self.replaced_keys.get(former)?.version))
        };
        std::iter::successors(Some((node, Version::LEAST)), step)
            .skip(1)
            .take(MAX_CHAINED_ROTATIONS)
    }

    /// The later ids of `node`.
    fn after(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let next = |node: &NodeId| self.successor(*node);
        std::iter::successors(Some(node), next).skip(1).take(MAX_CHAINED_ROTATIONS)
    }

    /// Whether the revocation of `former` also covers this successor, because the operator did not
    /// know of it or meant to include it.
    fn revokes_successor(&self, former: NodeId, successor: NodeId) -> bool {
        let retained = self.revoked.get(&Revoked::Node(former));
        retained.is_some_and(|retained| {
            !retained.contains(&Fingerprint::of_member(successor.as_bytes()))
        })
    }

    /// Checks that the key rotations in a certificate match those known here.
    pub(super) fn check_node_key_rotations(
        &self,
        certificate: &NodeCertificate,
    ) -> Result<(), NotAMember> {
        for rotation in &certificate.node_key_rotations {
            let (former, successor) = (rotation.body.former, rotation.body.successor);
            if let Some(known) =
                self.replaced_keys.get(&former).filter(|by| by.successor != successor)
            {
                return Err(NotAMember::OtherKeyRotation(known.successor));
            }
            if self.revokes_successor(former, successor) {
                return Err(NotAMember::Revoked);
            }
        }
        Ok(())
    }

    /// Converts a certificate that was issued for a former key of `node` into one for its current
    /// key.
    pub(super) fn for_current_key(
        &self,
        certificate: &NodeCertificate,
        node: NodeId,
    ) -> Option<NodeCertificate> {
        let mut certificate = certificate.without_rotations();
        let mut steps = Vec::new();
        let mut at = node;
        while at != certificate.body.node {
            let former = *self.predecessors.get(&at)?;
            steps.push(self.replaced_keys.get(&former)?.rotation.clone());
            if steps.len() > NodeCertificate::MAX_NODE_KEY_ROTATIONS {
                return None;
            }
            at = former;
        }
        for rotation in steps.into_iter().rev() {
            certificate = certificate.with_rotation((*rotation).clone()).ok()?;
        }
        Some(certificate)
    }
}
