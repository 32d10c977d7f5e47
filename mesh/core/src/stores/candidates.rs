//! Tells an observer whether a store has all the replicas for which nodes exist.

use wattle_contracts::consensus::Member;
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance};

use crate::consensus::{KnownNode, Placement, Seat};

/// The known nodes that have a replica of one store, or could have one.
pub struct Candidates<'a> {
    instance: &'a StoreInstance,
    spec: &'a ProviderSpec,
    nodes: Vec<KnownNode<'a>>,
}

impl<'a> Candidates<'a> {
    /// The candidates for `instance`, which `spec` declares for all sites.
    pub fn new(
        instance: &'a StoreInstance,
        spec: &'a ProviderSpec,
        nodes: Vec<KnownNode<'a>>,
    ) -> Self {
        Self { instance, spec, nodes }
    }

    /// The nodes with the labels of a tiebreaker, or of a replica that serves.
    pub fn eligible(&self, is_tiebreaker: bool) -> impl Iterator<Item = &KnownNode<'a>> {
        self.nodes.iter().filter(move |node| self.fits(node, is_tiebreaker))
    }

    /// Whether the leader of a `majority` store has nothing left to change about its `members`.
    pub fn is_settled(&self, members: &[Member], is_revoked: impl Fn(NodeId) -> bool) -> bool {
        !members.iter().any(|one| is_revoked(one.node))
            && self.is_placed(members, false)
            && self.is_placed(members, true)
    }

    /// Whether the live nodes that should get the store [refuse](super::StoreFacts::admit) its `leader`, and no replica with
    /// the labels could lead instead. A free node refuses a leader that has the labels in no known version. One whose replica
    /// `is_outranked` refuses every leader without the present labels, and so never learns of that.
    pub fn is_stranded(
        &self,
        leader: &Labels,
        has_replica: impl Fn(NodeId) -> bool,
        is_outranked: impl Fn(NodeId) -> bool,
        earlier: impl FnOnce() -> Vec<ProviderSpec>,
    ) -> bool {
        let selects = |spec: &ProviderSpec| Placement::role(self.instance, spec, leader).is_some();
        let could_lead = |node: &KnownNode<'_>| has_replica(node.id) && !is_outranked(node.id);
        if selects(self.spec) || self.eligible(false).any(could_lead) {
            return false;
        }

        self.eligible(false).any(|node| node.is_alive && is_outranked(node.id))
            || self.has_free_node(false, has_replica) && !earlier().iter().any(selects)
    }

    /// Whether an `each-side` store has its `wanted` replicas, or no node is left for another.
    pub fn is_filled(&self, wanted: usize, has_replica: impl Fn(NodeId) -> bool) -> bool {
        self.eligible(false).filter(|node| has_replica(node.id)).count() >= wanted
            || !self.has_free_node(false, has_replica)
    }

    fn is_placed(&self, members: &[Member], is_tiebreaker: bool) -> bool {
        let wanted = match self.spec.replication.as_deref() {
            Some(one) if is_tiebreaker => one.tiebreaker.iter().count(),
            Some(one) => one.replicas as usize,
            None => usize::from(!is_tiebreaker),
        };
        let kind = || members.iter().filter(|one| one.is_tiebreaker == is_tiebreaker);
        let node = |one: &Member| self.nodes.iter().find(|node| node.id == one.node);
        let fits = |one: &&Member| node(one).is_none_or(|node| self.fits(node, is_tiebreaker));

        let voters = members.iter().filter(|one| one.is_voter && !one.is_tiebreaker).count();
        let votes = !is_tiebreaker || voters.is_multiple_of(2);
        let is_final =
            |one: &Member| one.is_voter == votes || !node(one).is_some_and(|node| node.is_alive);
        // The leader turns a tiebreaker into a replica if one is needed.
        let is_taken = |node| {
            members.iter().any(|one| one.node == node && (is_tiebreaker || !one.is_tiebreaker))
        };

        kind().count() <= wanted
            && kind().all(is_final)
            && (kind().filter(fits).count() == wanted
                || !self.has_free_node(is_tiebreaker, is_taken))
    }

    fn has_free_node(&self, is_tiebreaker: bool, is_taken: impl Fn(NodeId) -> bool) -> bool {
        self.eligible(is_tiebreaker).any(|node| node.is_alive && !is_taken(node.id))
    }

    fn fits(&self, node: &KnownNode<'_>, is_tiebreaker: bool) -> bool {
        Placement::role(self.instance, self.spec, node.labels) == Some(Seat::of(is_tiebreaker))
    }
}
