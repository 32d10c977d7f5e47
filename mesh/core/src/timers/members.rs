//! The live members of the mesh or of a site, as one node sees them.

use std::collections::BTreeSet;

use wattle_contracts::id::NodeId;

use super::JOIN_TIME;
use crate::time::Time;

#[derive(Debug, Default)]
pub(super) struct Members {
    alive: BTreeSet<NodeId>,
    count: usize,
    has_majority: bool,
    /// The time since which all members have been alive.
    complete_since: Option<Time>,
    /// For a site: whether the mesh has other members, which may turn out to be of this site.
    mesh_has_others: bool,
    /// For a site: whether any of those is alive.
    sees_others: bool,
}

impl Members {
    /// The members are those that are `recorded` or `alive`. Of two equal halves, the one with the lowest id is the majority.
    ///
    /// A till sees a few nodes of thousands, so this does not go through `recorded`.
    pub(super) fn update(
        &mut self,
        now: Time,
        recorded: &BTreeSet<NodeId>,
        alive: BTreeSet<NodeId>,
    ) {
        let seen = alive.len();
        self.count = recorded.len() + alive.iter().filter(|node| !recorded.contains(node)).count();
        let first = recorded.first().into_iter().chain(alive.first()).min();
        let has_first = first.is_some_and(|first| alive.contains(first));
        self.has_majority = seen * 2 > self.count || (seen * 2 == self.count && has_first);
        self.complete_since = (seen == self.count).then(|| self.complete_since.unwrap_or(now));
        self.alive = alive;
    }

    /// Marks these members as one site of `mesh`.
    pub(super) fn set_mesh(&mut self, mesh: &Self) {
        (self.mesh_has_others, self.sees_others) = (!mesh.is_one(), mesh.alive.len() > 1);
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(&node)
    }

    pub(super) fn alive(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.alive.iter().copied()
    }

    /// The numbers of live members and of all members.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.alive.len(), self.count)
    }

    pub(super) fn has_majority(&self) -> bool {
        self.has_majority
    }

    /// Whether this node is the whole mesh.
    pub(super) fn is_one(&self) -> bool {
        self.count <= 1 && self.alive.len() <= 1 && !self.mesh_has_others
    }

    /// Whether it has had the time to find the others: a node that has just started sees nobody.
    pub(super) fn has_joined(&self, now: Time) -> bool {
        self.is_one()
            || self.alive.len() > 1
            || (self.count <= 1 && self.sees_others)
            || now.elapsed() >= JOIN_TIME
    }

    /// The time since which no member has been missing.
    pub(super) fn complete_since(&self) -> Option<Time> {
        self.complete_since
    }
}
