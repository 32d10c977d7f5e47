//! The nodes on which a store should have replicas.

use wattle_contracts::consensus::Member;
use wattle_contracts::id::{LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance};

/// A node of the mesh, by the first key that it had.
#[derive(Debug, Clone, Copy)]
pub struct KnownNode<'a> {
    /// The node.
    pub id: NodeId,
    /// Its labels.
    pub labels: &'a Labels,
    /// Whether it is alive and can be reached.
    pub is_alive: bool,
}

/// The place in a group for which a node's labels qualify it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seat {
    /// It may serve the store.
    Replica,
    /// It only votes.
    Tiebreaker,
}

impl Seat {
    /// The seat that the flag in a member or an invitation stands for.
    pub fn of(is_tiebreaker: bool) -> Self {
        if is_tiebreaker { Self::Tiebreaker } else { Self::Replica }
    }

    /// The flag for a member in this seat.
    pub fn is_tiebreaker(self) -> bool {
        self == Self::Tiebreaker
    }
}

/// The declaration of a store, applied to the known nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    pub(super) replicas: usize,
    pub(super) has_tiebreaker: bool,
    /// The home of a group that Wattle 0.3 has declared without replicas. Its callers expect the only replica there.
    pub(super) pinned_to: Option<NodeId>,
    /// The known nodes, the preferred ones first.
    pub(super) nodes: Vec<Candidate>,
    pub(super) revoked: Vec<NodeId>,
    /// The nodes of members that belong to another site than the store. That is normal only for a tiebreaker.
    pub(super) outside: Vec<NodeId>,
    /// The nodes of members that run Wattle 0.3, or may roll back to it.
    pub(super) older: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    /// `None` if it is not eligible.
    pub(super) seat: Option<Seat>,
    pub(super) is_alive: bool,
    /// Its value of the label `spread`.
    pub(super) zone: Option<String>,
}

impl Placement {
    /// The placement of `instance`, which `spec` declares for all sites. `members` are the nodes of its replicas.
    pub fn new<'a>(
        instance: &StoreInstance,
        (spec, home): (&ProviderSpec, Option<NodeId>),
        known: impl Iterator<Item = KnownNode<'a>>,
        members: &[NodeId],
        is_revoked: impl Fn(NodeId) -> bool,
    ) -> Self {
        let replication = spec.replication.as_deref();
        let spread = replication.and_then(|replication| replication.spread.as_ref());
        let candidate = |node: KnownNode<'_>| Candidate {
            node: node.id,
            seat: match replication {
                None => (Some(node.id) == home).then_some(Seat::Replica),
                Some(_) => Self::role(instance, spec, node.labels),
            },
            is_alive: node.is_alive,
            zone: spread.and_then(|label| node.labels.get(label)).cloned(),
        };
        // Other nodes are left out, so that their coming and going does not change the placement.
        let is_relevant =
            |one: &Candidate| members.contains(&one.node) || (one.is_alive && one.seat.is_some());
        let mut nodes: Vec<_> = known.map(candidate).filter(is_relevant).collect();
        nodes.retain(|one| !is_revoked(one.node));
        let seed = mix(0, instance.to_string().as_bytes());
        nodes.sort_by_cached_key(|one| mix(seed, one.node.as_bytes()));
        Self {
            replicas: replication.map_or(1, |replication| replication.replicas as usize),
            has_tiebreaker: replication.is_some_and(|one| one.tiebreaker.is_some()),
            pinned_to: home.filter(|_| replication.is_none()),
            nodes,
            revoked: members.iter().copied().filter(|node| is_revoked(*node)).collect(),
            outside: Vec::new(),
            older: Vec::new(),
        }
    }

    /// Takes the seat of a replica from each node that `is_outside` the store's site. A node that is being moved still
    /// has the site's labels, and one that has moved to another leaf is not among the known nodes.
    pub fn within_site(mut self, members: &[NodeId], is_outside: impl Fn(NodeId) -> bool) -> Self {
        for candidate in &mut self.nodes {
            candidate.seat.take_if(|seat| *seat == Seat::Replica && is_outside(candidate.node));
        }
        self.outside = members.iter().copied().filter(|node| is_outside(*node)).collect();
        self
    }

    /// Notes the `members` of which it is not known that each `reads_0_4`.
    pub fn with_versions(mut self, members: &[NodeId], reads_0_4: impl Fn(NodeId) -> bool) -> Self {
        self.older = members.iter().copied().filter(|node| !reads_0_4(*node)).collect();
        self
    }

    /// Whether a tiebreaker on `node` can follow in [batches](super::batching).
    pub(super) fn takes_batches(&self, node: NodeId) -> bool {
        self.is_alive(node) && !self.older.contains(&node)
    }

    /// Whether `member` is a replica whose node no longer belongs to the store's site.
    pub(super) fn has_moved(&self, member: &Member) -> bool {
        !member.is_tiebreaker && self.outside.contains(&member.node)
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.candidate(node).is_some_and(|candidate| candidate.is_alive)
    }

    /// The seat in `instance` for which a node with `labels` is eligible.
    pub fn role(instance: &StoreInstance, spec: &ProviderSpec, labels: &Labels) -> Option<Seat> {
        if instance.is_used_by(labels) && spec.on.matches(labels) {
            return Some(Seat::Replica);
        }
        spec.replication.as_ref()?.tiebreaker.as_ref()?.matches(labels).then_some(Seat::Tiebreaker)
    }

    pub(super) fn candidate(&self, node: NodeId) -> Option<&Candidate> {
        self.nodes.iter().find(|candidate| candidate.node == node)
    }
}

/// FNV-1a with a final shuffle, for rendezvous hashing.
fn mix(seed: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.iter().fold(seed ^ 0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
