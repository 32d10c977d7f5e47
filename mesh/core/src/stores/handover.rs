//! Decides what a node does with its replica of a site's `majority` store once it belongs to another site.
//!
//! The store's leader normally removes the replica, after any other node of the site has copied it. But the machine may
//! have been carried away already, or the site may be cut off. The node then sets its data aside and goes on, if the
//! voters that stay are a majority. That loses no write: each one that was acknowledged is also on one of them.

use std::time::Duration;

use wattle_contracts::consensus::Member;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;

use crate::rights::Rights;
use crate::roster::Roster;

/// The time after its start in which a node may not have reached the other replicas yet.
const CONTACT_TIME: Duration = Duration::from_secs(10);

/// A replica of a site's store, on a node that belongs to another site.
#[derive(Debug, Clone, Copy)]
pub struct LeavingReplica<'a> {
    /// The store.
    pub instance: &'a StoreInstance,
    /// Its node, by the id that `members` has.
    pub node: NodeId,
    /// The members of its group.
    pub members: &'a [Member],
    /// The time since its node started.
    pub uptime: Duration,
}

/// The next step of a replica whose node is leaving its site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handover {
    /// It takes part until the leader removes it.
    AwaitRemoval,
    /// It stays, because no other node of the site has the data yet.
    AwaitCopy,
    /// It ends, and its data is set aside.
    SetAside,
}

impl LeavingReplica<'_> {
    /// Its next step. `is_in_contact` takes the present id of a node.
    pub fn next_step(
        self,
        roster: &Roster,
        rights: &Rights,
        is_in_contact: impl Fn(NodeId) -> bool,
    ) -> Handover {
        // No other replica will ever come.
        if roster.has_ended(self.instance) {
            return Handover::SetAside;
        }

        let stays = |node: NodeId| {
            let member = roster.member(rights.present(node));
            member.is_some_and(|member| !self.instance.is_of_other_cell(member.site().as_str()))
        };
        let is_in_contact = |node: NodeId| is_in_contact(rights.present(node));
        Handover::of(self.node, self.members, self.uptime, stays, is_in_contact)
    }
}

impl Handover {
    /// The step of the replica on `me`, among `members`. `stays` tells whether a node remains a member of the site.
    fn of(
        me: NodeId,
        members: &[Member],
        uptime: Duration,
        stays: impl Fn(NodeId) -> bool,
        is_in_contact: impl Fn(NodeId) -> bool,
    ) -> Self {
        let voters = members.iter().filter(|one| one.is_voter && !one.is_tiebreaker);
        let voters: Vec<NodeId> = voters.map(|one| one.node).collect();
        let mut keepers = voters.iter().filter(|node| **node != me && stays(**node)).peekable();

        // Two voters that leave together may be the only ones with a write. In a pair, both have every write.
        let all = members.iter().filter(|one| one.is_voter).count();
        let leaving = voters.len() - keepers.clone().count();
        let is_needed = voters.contains(&me) && all > 2 && 2 * leaving >= all;

        if keepers.peek().is_none() && voters.contains(&me) {
            Self::AwaitCopy
        } else if is_needed || uptime < CONTACT_TIME || keepers.any(|node| is_in_contact(*node)) {
            Self::AwaitRemoval
        } else {
            Self::SetAside
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 32])
    }

    /// The step of node 1, beside the voter 2 and the tiebreaker 3.
    fn step(uptime: u64, staying: &[u8], in_contact: &[u8]) -> Handover {
        let members = [1, 2, 3].map(|id: u8| Member {
            id: id.into(),
            node: node(id),
            is_voter: true,
            is_tiebreaker: id == 3,
        });
        let among = |ids: &[u8], other| ids.iter().any(|id| node(*id) == other);
        let uptime = Duration::from_secs(uptime);
        Handover::of(node(1), &members, uptime, |it| among(staying, it), |it| among(in_contact, it))
    }

    #[test]
    fn a_replica_ends_by_itself_only_without_contact_to_one_that_stays() {
        assert_eq!(step(60, &[2, 3], &[2, 3]), Handover::AwaitRemoval);
        assert_eq!(step(1, &[2, 3], &[3]), Handover::AwaitRemoval);
        assert_eq!(step(60, &[2, 3], &[3]), Handover::SetAside);
    }

    #[test]
    fn a_replica_stays_without_contact_if_a_majority_is_leaving() {
        let step = |voters: &[u8], staying: &[u8]| {
            let member = |id: &u8| Member {
                id: (*id).into(),
                node: node(*id),
                is_voter: true,
                is_tiebreaker: false,
            };
            let members: Vec<Member> = voters.iter().map(member).collect();
            let stays = |other| staying.iter().any(|id| node(*id) == other);
            Handover::of(node(1), &members, Duration::from_secs(60), stays, |_| false)
        };
        assert_eq!(step(&[1, 2, 3], &[3]), Handover::AwaitRemoval);
        assert_eq!(step(&[1, 2, 3], &[2, 3]), Handover::SetAside);
        assert_eq!(step(&[1, 2], &[2]), Handover::SetAside);
    }

    #[test]
    fn the_last_replica_of_a_site_stays_even_beside_a_tiebreaker() {
        assert_eq!(step(60, &[3], &[3]), Handover::AwaitCopy);
    }
}
