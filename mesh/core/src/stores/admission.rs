//! Decides whose messages and records count for a replica.
//!
//! Raft trusts its members, and one message can fence a replica. So only a member, or a node that the declaration makes
//! eligible, is listened to.

use wattle_contracts::consensus::{Body, Lineage, Message, ReplicaStatus};
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode};

use super::StoreFacts;
use crate::consensus::{Placement, Seat, Standing};

/// Another node, as far as admission depends on it.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    /// Whether the local replica lists it as a member.
    pub is_member: bool,
    /// Its labels, if it is known.
    pub labels: Option<&'a Labels>,
    /// Whether it knows of deletions. Wattle 0.3 founds a store without regard to them.
    pub knows_deletions: bool,
}

/// The reason why a message is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The sender may be a former member that has not heard of its removal.
    #[error("that node is no member, and lacks the store's labels")]
    Stranger,
    /// The sender has not heard of a deletion.
    #[error("that node has a deleted store of the same name")]
    Deleted,
    /// This node has not heard of a deletion, and would take the new store's data for the old one's.
    #[error("this node has not caught up with the store's last deletion yet")]
    Behind,
    /// The nodes have different declarations.
    #[error("the declaration on this node gives it no such role")]
    NotWanted,
}

impl Sender<'_> {
    /// Whether a replica with this `status` takes `message` from `node` whatever the records say. Nearly all messages are
    /// such, and need no [`StoreFacts::admit`].
    pub fn is_routine(status: &ReplicaStatus, node: NodeId, message: &Message) -> bool {
        status.lineage == message.lineage
            && !matches!(message.body, Body::Invite { .. })
            && status.members.iter().any(|one| one.member.node == node)
    }
}

impl StoreFacts<'_> {
    /// Checks that the local replica may get `message`. If there is none, an admitted invitation creates it. `earlier`
    /// returns the [`super::earlier_declarations`].
    pub fn admit(
        &self,
        sender: Sender<'_>,
        message: &Message,
        earlier: impl FnOnce() -> Vec<ProviderSpec>,
    ) -> Result<(), Refusal> {
        // After a change of `on`, the leader may have only the old labels, and must pass the data on. It has no say with a
        // replica that takes part in a group.
        let is_predecessor = || {
            *self.standing != Standing::Member
                && earlier().iter().any(|spec| self.is_eligible(spec, sender))
        };
        // A node without a replica only answers that it has none, which the other of two voters needs to hear.
        let is_harmless = matches!(self.standing, Standing::Absent | Standing::Retired)
            && matches!(message.body, Body::Raft(_));
        if !self.trusts(sender) && !is_harmless && !is_predecessor() {
            return Err(Refusal::Stranger);
        }

        let theirs = message.lineage.epoch().incarnation();
        let own = self.histories.incarnation();
        if theirs > own {
            return Err(Refusal::Behind);
        }
        if theirs < own && sender.knows_deletions && !self.histories.names(&message.lineage) {
            return Err(Refusal::Deleted);
        }

        match message.body {
            Body::Invite { is_tiebreaker }
                if !self.standing.owns_data()
                    && self.own_role() != Some(Seat::of(is_tiebreaker)) =>
            {
                Err(Refusal::NotWanted)
            }
            _ => Ok(()),
        }
    }

    /// The recorded lineage that replaces `own`: an operator's choice, or its continuation. Records also pass where the
    /// replicas have no contact, as in a bundle.
    pub fn successor<'s>(
        &self,
        own: &Lineage,
        writer: impl Fn(NodeId) -> Sender<'s>,
    ) -> Option<Lineage> {
        let later = self.histories.lineages().filter(|(node, lineage)| {
            let is_child = lineage.parent.is_some_and(|(parent, _)| parent == own.id);
            (lineage.epoch().is_chosen() || is_child)
                && lineage.epoch().has_room()
                && lineage.epoch().incarnation() == self.histories.incarnation()
                && lineage.fences(own)
                && self.trusts(writer(*node))
        });
        later.map(|(_, lineage)| lineage).max_by_key(Lineage::epoch)
    }

    /// Whether the local replica is a tiebreaker on a node that should serve. It can't change its role, so in a take-over it
    /// leaves, and the node continues with the data that it has set aside.
    pub fn outgrows(&self, own: &ReplicaStatus) -> bool {
        own.is_tiebreaker && own.has_data && self.own_role() == Some(Seat::Replica)
    }

    fn trusts(&self, sender: Sender<'_>) -> bool {
        sender.is_member || self.spec.is_some_and(|spec| self.is_eligible(spec, sender))
    }

    fn is_eligible(&self, spec: &ProviderSpec, sender: Sender<'_>) -> bool {
        sender.labels.is_some_and(|labels| Placement::role(self.instance, spec, labels).is_some())
    }

    /// The seat that this node may take.
    pub fn own_role(&self) -> Option<Seat> {
        let spec = self.spec?;
        match spec.replication_mode() {
            Some(ReplicationMode::Majority) => Placement::role(self.instance, spec, self.labels),
            Some(ReplicationMode::EachSide) => None,
            // Wattle 0.3 has declared a group without replicas, so its callers go to the home. A home that never had a
            // replica serves its own data.
            None => (self.is_home && *self.standing == Standing::Retired).then_some(Seat::Replica),
        }
    }
}
