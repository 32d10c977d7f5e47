//! The other cells as this node sees them, and the plan for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::plan_inputs::{CellMembers, PlanInputs};
use super::{CellPlan, Cells, rank};

/// Another cell, seen from here.
#[derive(Debug)]
pub(super) struct RemoteCell<'a> {
    pub(super) members: &'a CellMembers,
    /// Its nodes to which this node has a connection.
    pub(super) linked: BTreeSet<NodeId>,
    /// The other nodes of this cell that are connected to it, each with whether this node is
    /// connected to them.
    pub(super) holders: BTreeMap<NodeId, bool>,
}

impl RemoteCell<'_> {
    /// Whether a node of this cell is connected to it.
    pub(super) fn is_reached(&self) -> bool {
        !self.linked.is_empty() || !self.holders.is_empty()
    }
}

impl PlanInputs {
    /// The view of each other cell from the node `me` in the cell `own`.
    pub(super) fn remote_cells(
        &self,
        me: NodeId,
        own: &CellName,
    ) -> BTreeMap<&CellName, RemoteCell<'_>> {
        let remote =
            |members| RemoteCell { members, linked: BTreeSet::new(), holders: BTreeMap::new() };
        let mut remote_cells: BTreeMap<&CellName, RemoteCell<'_>> =
            self.members_of.iter().map(|(cell, members)| (cell, remote(members))).collect();
        for node in &self.linked {
            let cell = self
                .announced_cells
                .get(node)
                .filter(|cell| self.is_stranger(me, own, *node, cell));
            if let Some(remote) = cell.and_then(|cell| remote_cells.get_mut(cell)) {
                remote.linked.insert(*node);
            }
        }
        for near in self.near.values() {
            for cell in &near.holds {
                if let Some(remote) = remote_cells.get_mut(cell) {
                    remote.holders.insert(near.node, near.linked);
                }
            }
        }
        remote_cells
    }
}

impl Cells {
    /// Plans the connections of `count` bridges to a hub, at a `step` of the search.
    pub(super) fn plan_links(
        &self,
        remote: &RemoteCell<'_>,
        (step, count): (usize, usize),
        plan: &mut CellPlan,
    ) {
        let own = &self.inputs.own;
        let RemoteCell { members, linked, holders } = remote;
        let holds = |node: &NodeId| {
            if *node == self.me { !linked.is_empty() } else { holders.contains_key(node) }
        };
        let (holding, others): (Vec<NodeId>, Vec<NodeId>) = own.iter().copied().partition(holds);
        let mut ours: Vec<NodeId> = holding.into_iter().chain(others).take(count).collect();
        // Use the same order as the other side, which does not know who holds which connection.
        ours.sort_by_key(|node| own.iter().position(|other| other == node));
        plan.bridges.extend(&ours);
        let mut theirs = members.ranked.clone();
        if self.is_leaf {
            theirs = rank::ranked(&self.cell, theirs);
        }
        theirs.truncate(count);
        let place = ours.iter().position(|node| *node == self.me);
        let mut remote_peers = BTreeSet::new();
        if let Some(place) = place {
            let pairs = theirs.iter().enumerate();
            let pairs = pairs.filter(|(at, _)| are_a_pair(place, *at, ours.len(), theirs.len()));
            remote_peers.extend(pairs.map(|(_, node)| *node));
        }
        if let (1.., Some(seeker), Some(sought)) =
            (step, seeker(own, step), sought(own, members, step))
        {
            plan.bridges.insert(seeker);
            if seeker == self.me {
                remote_peers.insert(sought);
            }
            // The regular bridges try further nodes, too.
            if place.is_some() {
                remote_peers.insert(sought);
            }
        }
        // Keep a path that the other side has found.
        if (place.is_some() || !members.has_summary) && remote_peers.is_disjoint(linked) {
            remote_peers.extend(linked);
        }
        plan.remote_peers.extend(remote_peers);
    }

    /// The gate through which each reachable cell is reached.
    pub(super) fn gates(
        &self,
        remote_cells: &BTreeMap<&CellName, RemoteCell<'_>>,
    ) -> BTreeMap<CellName, NodeId> {
        let gate = |remote: &RemoteCell<'_>| {
            let held = remote.holders.iter().filter(|(_, linked)| **linked).map(|(node, _)| *node);
            let own = rank::nearest_by_hash(self.me, remote.linked.iter().copied());
            own.or_else(|| rank::nearest_by_hash(self.me, held))
        };
        let gates = remote_cells.iter().filter_map(|(cell, remote)| {
            let hub = self.transit.through.get(*cell).and_then(|hub| remote_cells.get(hub));
            Some(((*cell).clone(), gate(hub.unwrap_or(remote))?))
        });
        gates.collect()
    }

    /// The nodes that are currently not to be dialled.
    pub(super) fn plan_not_dialled(&mut self, wanted: &BTreeSet<NodeId>) -> Arc<BTreeSet<NodeId>> {
        let made = &self.inputs.not_dialled;
        if made.nodes != self.inputs.nodes || made.from != *wanted {
            let far = self.inputs.members_of.values().flat_map(CellMembers::known);
            let not_dialled = far.filter(|node| !wanted.contains(node)).collect();
            self.inputs.not_dialled.renew(self.inputs.nodes, wanted.clone(), not_dialled);
        }
        Arc::clone(&self.inputs.not_dialled.what)
    }

    /// The relay for calls to each remote node, given the gates of the cells.
    pub(super) fn plan_gateways(
        &mut self,
        wall: UnixMillis,
        gates: BTreeMap<CellName, NodeId>,
    ) -> Arc<BTreeMap<NodeId, NodeId>> {
        // Ignore expired summaries.
        let young = self.young(wall).filter_map(|(cell, _)| gates.get_key_value(cell));
        let gates: BTreeMap<CellName, NodeId> =
            young.map(|(cell, gate)| (cell.clone(), *gate)).collect();
        let made = &self.inputs.gateways;
        if made.nodes != self.inputs.nodes || made.from != gates {
            let mut gateways = BTreeMap::new();
            for (cell, member) in self.believed(wall) {
                let node = member.node;
                let is_near = node == self.me || self.inputs.near.contains_key(&node);
                let gate = gates.get(cell).filter(|gate| !is_near && **gate != node);
                gateways.extend(gate.map(|gate| (node, *gate)));
            }
            self.inputs.gateways.renew(self.inputs.nodes, gates, gateways);
        }
        Arc::clone(&self.inputs.gateways.what)
    }
}

/// Whether the bridges at these two positions connect to each other: the first to the first and so
/// on. If one side has fewer bridges, they take several each. Both sides compute the same pairs.
fn are_a_pair(ours: usize, theirs: usize, our_count: usize, their_count: usize) -> bool {
    theirs.checked_rem(our_count) == Some(ours) || ours.checked_rem(their_count) == Some(theirs)
}

/// The node that dials in a step of the search.
pub(super) fn seeker(own: &[NodeId], step: usize) -> Option<NodeId> {
    own.get(step.checked_rem(own.len())?).copied()
}

/// The node that is dialled in a step of the search. Over all steps, every member tries every node.
pub(super) fn sought(own: &[NodeId], members: &CellMembers, step: usize) -> Option<NodeId> {
    let (round, place) = (step.checked_div(own.len())?, step.checked_rem(own.len())?);
    let turn = round.saturating_add(place);
    members.ranked.get(turn.checked_rem(members.ranked.len())?).copied()
}
