//! Decides which machines a rebuild of a site revokes, and when a node carries out its order.
//!
//! From the office, a burnt shop and one with a broken line look the same. So a repeated command never revokes a machine
//! that has joined since the order. Only an operator's revocation of such a machine begins another rebuild.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{SiteRebuild, StoreInstance, StoreRebuild};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;

use crate::rights::Rights;

/// The office's knowledge of a site that is to be rebuilt.
#[derive(Debug, Clone)]
pub struct RebuildFacts<'a> {
    /// Its members, each with whether it is alive.
    pub members: Vec<(NodeId, bool)>,
    /// Its machines that were revoked.
    pub revoked: BTreeSet<NodeId>,
    /// Its last order.
    pub last: Option<&'a SiteRebuild>,
    /// Whether it has a store of which no live member has data.
    pub has_lost_store: bool,
}

/// The machines of a rebuild.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebuildPlan {
    /// The members to revoke. The others are new, and alive.
    pub old: Vec<NodeId>,
    /// Whether the last order is about the same loss.
    pub is_repeated: bool,
}

/// The reason why a site is not rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebuildRefusal {
    /// This machine is alive, and not known to be new.
    Alive(NodeId),
    /// This machine has joined since the last order, and may have data that the office lacks.
    NewMachineAway(NodeId),
}

impl RebuildFacts<'_> {
    /// Whether the site has lost a machine, and none that is left has its store with these `homes` and `replicas`.
    pub fn is_lost(&self, homes: &[NodeId], replicas: &[NodeId]) -> bool {
        let is_left = |node: &NodeId| {
            let member = self.members.iter().find(|(member, _)| member == node);
            // A home that has moved to another site still has the data.
            member.map_or_else(|| homes.contains(node), |(_, is_alive)| *is_alive)
        };
        let has_lost_machine =
            !self.revoked.is_empty() || self.members.iter().any(|(_, is_alive)| !is_alive);
        has_lost_machine && !homes.iter().chain(replicas).any(is_left)
    }

    /// Tells the old machines from the new ones.
    pub fn plan(&self) -> Result<RebuildPlan, RebuildRefusal> {
        let order = self.last.filter(|order| is_current(order, self.revoked.iter().copied()));
        // Machines that are all alive, and yet lack a store, have joined after its loss.
        let are_all_new = self.has_lost_store && self.members.iter().all(|(_, is_alive)| *is_alive);

        let mut old = Vec::new();
        for &(node, is_alive) in &self.members {
            let is_old = order.map_or(!are_all_new, |order| order.replaces.contains(&node));
            match (is_old, is_alive) {
                (true, true) => return Err(RebuildRefusal::Alive(node)),
                (true, false) => old.push(node),
                (false, true) => {}
                (false, false) => return Err(RebuildRefusal::NewMachineAway(node)),
            }
        }
        Ok(RebuildPlan { old, is_repeated: order.is_some() })
    }

    /// The order for `plan`, to which the caller adds the lost stores. A repeated command keeps the last one.
    pub fn order(&self, plan: &RebuildPlan, at: UnixMillis, machines: Vec<Labels>) -> SiteRebuild {
        self.last.filter(|_| plan.is_repeated).cloned().unwrap_or_else(|| SiteRebuild {
            at,
            replaces: self.revoked.iter().chain(&plan.old).copied().collect(),
            machines,
            stores: BTreeMap::new(),
        })
    }
}

/// Whether `order` is about the latest loss of a site whose `revoked` machines are these.
pub(crate) fn is_current(order: &SiteRebuild, mut revoked: impl Iterator<Item = NodeId>) -> bool {
    revoked.all(|node| order.replaces.contains(&node))
}

/// Whether `node` will never serve `instance` again. A group without a quorum still lists such a node.
pub fn has_left(rights: &Rights, node: NodeId, instance: &StoreInstance) -> bool {
    rights.is_revoked(rights.present(node)) || rights.bound_labels(node).is_outside(instance, None)
}

/// A node's view of a store that an order tells it to continue.
#[derive(Debug, Clone, Copy)]
pub struct LostStore {
    /// The greatest epoch that its records or its replica know.
    pub epoch: Epoch,
    /// Whether a member that may serve the store is left in its group.
    pub has_replica: bool,
    /// Whether a live node has the labels to serve it.
    pub has_new_machine: bool,
}

impl LostStore {
    /// Whether the node begins a new history now. That raises the epoch, so an order is carried out only once.
    pub fn is_due(self, order: &StoreRebuild) -> bool {
        self.epoch <= order.after && !self.has_replica && self.has_new_machine
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::record::RebuildSource;

    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn order(replaces: &[u8]) -> SiteRebuild {
        SiteRebuild {
            at: UnixMillis(1),
            replaces: replaces.iter().copied().map(node).collect(),
            machines: Vec::new(),
            stores: Default::default(),
        }
    }

    fn facts<'a>(
        members: &[(u8, bool)],
        revoked: &[u8],
        last: Option<&'a SiteRebuild>,
    ) -> RebuildFacts<'a> {
        RebuildFacts {
            members: members.iter().map(|(number, is_alive)| (node(*number), *is_alive)).collect(),
            revoked: revoked.iter().copied().map(node).collect(),
            last,
            has_lost_store: true,
        }
    }

    #[test]
    fn a_site_is_not_rebuilt_while_an_old_machine_is_alive() {
        let alive = Err(RebuildRefusal::Alive(node(2)));
        assert_eq!(facts(&[(1, false), (2, true)], &[], None).plan(), alive);
        let serving = RebuildFacts { has_lost_store: false, ..facts(&[(2, true)], &[1], None) };
        assert_eq!(serving.plan(), alive);

        assert_eq!(facts(&[(2, true)], &[1], None).plan().unwrap().old, []);
    }

    #[test]
    fn a_store_is_lost_once_no_live_member_and_no_moved_home_has_it() {
        let burnt = facts(&[(1, false), (2, true)], &[], None);
        assert!(burnt.is_lost(&[node(1)], &[node(1), node(9)]));
        assert!(!burnt.is_lost(&[node(1)], &[node(1), node(2)]));
        assert!(!burnt.is_lost(&[node(9)], &[]));

        assert!(!facts(&[(2, true)], &[], None).is_lost(&[], &[]));
    }

    #[test]
    fn a_second_fire_needs_the_revocation_of_a_new_machine() {
        let last = order(&[1]);
        let dark = facts(&[(2, false), (3, false)], &[1], Some(&last));
        assert_eq!(dark.plan(), Err(RebuildRefusal::NewMachineAway(node(2))));

        let plan = facts(&[(3, false)], &[1, 2], Some(&last)).plan();
        assert_eq!(plan, Ok(RebuildPlan { old: vec![node(3)], is_repeated: false }));
    }

    #[test]
    fn an_order_is_carried_out_once_and_only_for_a_new_machine() {
        let order = StoreRebuild { source: RebuildSource::Empty, after: Epoch(4) };
        let lost = LostStore { epoch: Epoch(4), has_replica: false, has_new_machine: true };
        assert!(lost.is_due(&order));
        assert!(!LostStore { epoch: Epoch(5), ..lost }.is_due(&order));
        assert!(!LostStore { has_replica: true, ..lost }.is_due(&order));
        assert!(!LostStore { has_new_machine: false, ..lost }.is_due(&order));
    }

    proptest! {
        #[test]
        fn a_repeated_rebuild_revokes_only_what_its_order_names(
            members in prop::collection::btree_map(2u8..6, any::<bool>(), 0..4),
            has_lost_store in any::<bool>(),
        ) {
            let last = order(&[1, 2]);
            let members = Vec::from_iter(members);
            let repeated = RebuildFacts { has_lost_store, ..facts(&members, &[1], Some(&last)) };
            let old = repeated.plan().map(|plan| plan.old).unwrap_or_default();
            prop_assert!(old.iter().all(|node| last.replaces.contains(node)));
        }
    }
}
