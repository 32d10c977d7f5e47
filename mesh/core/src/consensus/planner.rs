//! The leader's next step from the present members towards the declared ones. Each step changes one member.
//!
//! A member that is merely unreachable stays: it may return, and only an operator knows that it won't.

use wattle_contracts::consensus::Member;
use wattle_contracts::id::NodeId;

use super::placement::{Candidate, Placement, Seat};
use super::{Action, Cause};

/// A member, as the leader sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    pub(super) member: Member,
    pub(super) is_responsive: bool,
    /// Whether it has nearly the whole log.
    pub(super) is_current: bool,
    /// Whether it has reported the loss of its log.
    pub(super) is_lost: bool,
    /// Whether it has been silent for long.
    pub(super) is_stalled: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Invite the node, as a tiebreaker or not.
    Invite(NodeId, bool, Cause),
    /// Propose these members, which differ from the present ones by the action.
    Change(Vec<Member>, Action, Cause),
    /// Pass the leadership to another replica.
    HandOver(Cause),
    /// Pass it to the member with this id.
    HandOverTo(u64, Cause),
}

pub(super) struct Planner<'a> {
    pub(super) placement: &'a Placement,
    pub(super) me: u64,
    pub(super) members: &'a [Seen],
    /// The nodes that have not answered their invitations, the longest ago first.
    pub(super) ignoring: &'a [NodeId],
    /// The previous leader. If it has handed over while there is a replica too many, it was to be replaced.
    pub(super) predecessor: u64,
    /// The node that is to lead.
    pub(super) target: Option<NodeId>,
}

impl Planner<'_> {
    /// The steps that are possible, the most urgent first.
    pub(super) fn steps(&self) -> impl Iterator<Item = Step> {
        let Placement { replicas, has_tiebreaker, .. } = *self.placement;
        let target = self.target.and_then(|node| self.placement.candidate(node));
        let target = target.filter(|it| it.is_alive && it.seat == Some(Seat::Replica));
        let additions = [
            self.invite(false, replicas),
            self.invite(true, has_tiebreaker.into()),
            self.release_tiebreaker(),
        ];
        let addition = additions.into_iter().flatten().next();
        let steps = [
            self.members.iter().find_map(|one| self.remove(one, self.why_gone(one)?)),
            self.kind(false).filter(|one| !one.member.is_voter).find_map(|one| self.promote(one)),
            self.kind(true).find_map(|one| self.adjust_vote(one)),
            target
                .map_or_else(|| self.remove_surplus(false, replicas), |it| self.approach(it.node)),
            self.remove_surplus(true, has_tiebreaker.into()),
            self.hand_over_to_fitting(),
            addition,
        ];
        steps.into_iter().flatten()
    }

    fn kind(&self, is_tiebreaker: bool) -> impl Iterator<Item = &Seen> {
        self.members.iter().filter(move |one| one.member.is_tiebreaker == is_tiebreaker)
    }

    /// Whether the member has the labels for its role. One that is not known is taken to have them.
    fn fits(&self, one: &Seen) -> bool {
        let Member { node, is_tiebreaker, .. } = one.member;
        match self.placement.candidate(node) {
            _ if self.placement.has_moved(&one.member) => false,
            Some(candidate) => candidate.seat == Some(Seat::of(is_tiebreaker)),
            None => self.placement.pinned_to.is_none_or(|home| home == node),
        }
    }

    fn why_gone(&self, one: &Seen) -> Option<Cause> {
        let Member { id, node, is_voter, is_tiebreaker } = one.member;
        let is_replaceable = !is_voter && one.is_stalled && self.best(is_tiebreaker).is_some();
        if id == self.me {
            None
        } else if self.placement.revoked.contains(&node) {
            Some(Cause::Revoked)
        } else if one.is_lost {
            Some(Cause::Lost)
        } else if self.placement.has_moved(&one.member) && self.can_spare_moved(one) {
            Some(Cause::OtherSite)
        } else {
            is_replaceable.then_some(Cause::Stalled)
        }
    }

    /// Whether a replica that has left the site goes now, although that leaves fewer than declared. It would stop the site
    /// whenever the line is down. It stays while it is in contact and another node can still take its place.
    fn can_spare_moved(&self, moved: &Seen) -> bool {
        let staying = || self.kind(false).filter(|one| self.fits(one) && one.is_responsive);
        let has_successor = self.best(false).is_some() || staying().any(|one| !one.member.is_voter);
        staying().any(|one| one.member.is_voter && one.is_current)
            && !(has_successor && self.placement.is_alive(moved.member.node))
    }

    fn promote(&self, one: &Seen) -> Option<Step> {
        // A tiebreaker without its labels stays until another node can replace it, so it needs its vote back.
        let stays = one.member.is_tiebreaker
            && self.placement.has_tiebreaker
            && self.best(true).is_none()
            && !self.kind(true).any(|other| self.fits(other));
        let is_ready = one.is_current && one.is_responsive && (self.fits(one) || stays);
        let cause = if one.member.is_tiebreaker { Cause::EvenVoters } else { Cause::CaughtUp };
        self.change(one, Some(true), cause).filter(|_| is_ready)
    }

    /// A tiebreaker votes only beside an even number of voters. Beside one, the store would stop with its line.
    fn adjust_vote(&self, one: &Seen) -> Option<Step> {
        let voters = self.kind(false).filter(|other| other.member.is_voter).count();
        match (one.member.is_voter, voters % 2 == 0) {
            (true, false) if one.member.id != self.me => {
                self.change(one, Some(false), Cause::OddVoters)
            }
            (false, true) if self.kind(true).all(|other| !other.member.is_voter) => {
                self.promote(one)
            }
            _ => None,
        }
    }

    /// Removes one member of a kind that has more than `wanted`, once those that stay have the data.
    fn remove_surplus(&self, is_tiebreaker: bool, wanted: usize) -> Option<Step> {
        let has_data = |one: &&Seen| one.member.is_voter || one.is_current;
        let worst = self.kind(is_tiebreaker).max_by_key(|one| {
            let is_replaced = one.member.id == self.predecessor;
            let is_me = one.member.id == self.me;
            (!self.fits(one), !one.member.is_voter, !one.is_responsive, is_replaced, !is_me)
        })?;
        let staying = self.kind(is_tiebreaker).filter(|one| one.member.id != worst.member.id);
        let is_useless = !worst.member.is_voter && !self.fits(worst) && !is_tiebreaker;
        let staying = staying.filter(has_data).filter(|one| is_tiebreaker || one.member.is_voter);
        if staying.count() < wanted && !is_useless {
            return None;
        }

        match (worst.member.id == self.me, self.fits(worst)) {
            (true, true) => Some(Step::HandOver(Cause::Surplus)),
            (true, false) => Some(Step::HandOver(Cause::LeaderNotSelected)),
            (false, true) => self.remove(worst, Cause::Surplus),
            (false, false) => self.remove(worst, Cause::NotSelected),
        }
    }

    /// The next step of a move to `node`, unless it waits for the copy.
    fn approach(&self, node: NodeId) -> Option<Step> {
        let Some(one) = self.members.iter().find(|one| one.member.node == node) else {
            return Some(Step::Invite(node, false, Cause::Moved));
        };
        if one.member.is_tiebreaker {
            return self.remove(one, Cause::Moved);
        }
        let is_ready = one.member.is_voter && one.is_current && one.is_responsive;
        is_ready.then_some(Step::HandOverTo(one.member.id, Cause::Moved))
    }

    /// A node may refuse the messages of a leader without the store's labels, so that one makes way.
    fn hand_over_to_fitting(&self) -> Option<Step> {
        let me = self.members.iter().find(|one| one.member.id == self.me)?;
        let is_successor = |one: &Seen| {
            one.member.is_voter && one.is_current && one.is_responsive && self.fits(one)
        };
        let must_go = self.placement.pinned_to.is_none() && !self.fits(me);
        (must_go && self.kind(false).any(is_successor))
            .then_some(Step::HandOver(Cause::LeaderNotSelected))
    }

    /// Removes a tiebreaker whose node is needed for a replica. A member can't change its role, so it is then invited again.
    fn release_tiebreaker(&self) -> Option<Step> {
        let fitting = self.kind(false).filter(|one| self.fits(one)).count();
        if fitting >= self.placement.replicas {
            return None;
        }
        let is_needed = |one: &&Seen| {
            let candidate = self.placement.candidate(one.member.node);
            one.member.id != self.me
                && one.is_responsive
                && candidate.is_some_and(|it| it.seat == Some(Seat::Replica))
        };
        self.kind(true).filter(is_needed).find_map(|one| self.remove(one, Cause::NeededAsReplica))
    }

    fn invite(&self, is_tiebreaker: bool, wanted: usize) -> Option<Step> {
        let best = self.best(is_tiebreaker)?;
        let fitting = self.kind(is_tiebreaker).filter(|one| self.fits(one)).count();
        let cause = if is_tiebreaker { Cause::NoTiebreaker } else { Cause::TooFewReplicas };
        (fitting < wanted).then_some(Step::Invite(best.node, is_tiebreaker, cause))
    }

    /// The node to invite: one that answers, in the zone with the fewest replicas.
    fn best(&self, is_tiebreaker: bool) -> Option<&Candidate> {
        let sharing = |candidate: &Candidate| {
            let members = self.kind(false).filter(|one| self.fits(one));
            let zones = members.filter_map(|one| self.placement.candidate(one.member.node));
            zones.filter(|other| other.zone == candidate.zone).count()
        };
        let is_free =
            |one: &&Candidate| self.members.iter().all(|seen| seen.member.node != one.node);
        let nodes = self.placement.nodes.iter();
        let nodes = nodes.filter(|one| one.is_alive && one.seat == Some(Seat::of(is_tiebreaker)));
        let ignored = |one: &Candidate| self.ignoring.iter().position(|node| *node == one.node);
        nodes.filter(is_free).min_by_key(|one| (ignored(one), sharing(one)))
    }

    fn remove(&self, one: &Seen, cause: Cause) -> Option<Step> {
        self.change(one, None, cause)
    }

    /// Gives a member a vote, takes it, or removes the member. Refused if no majority would respond afterwards.
    fn change(&self, changed: &Seen, is_voter: Option<bool>, cause: Cause) -> Option<Step> {
        let next = self.members.iter().filter_map(|one| {
            let is_changed = one.member.id == changed.member.id;
            let is_voter = if is_changed { is_voter? } else { one.member.is_voter };
            Some((Member { is_voter, ..one.member }, one.is_responsive))
        });
        let next: Vec<_> = next.collect();
        let voters = || next.iter().filter(|(member, _)| member.is_voter);
        let has_quorum = 2 * voters().filter(|(_, responds)| *responds).count() > voters().count();

        let action = match is_voter {
            Some(true) => Action::Promote(changed.member.node),
            Some(false) => Action::Demote(changed.member.node),
            None => Action::Remove(changed.member.node),
        };
        has_quorum
            .then(|| Step::Change(next.iter().map(|(member, _)| *member).collect(), action, cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 32])
    }

    /// The first step for two voters and a tiebreaker without a vote, on the first three of the nodes with `seats`.
    fn first_step(seats: &[Seat]) -> Option<Step> {
        let candidate = |(id, seat): (u8, &Seat)| Candidate {
            node: node(id),
            seat: Some(*seat),
            is_alive: true,
            zone: None,
        };
        let nodes = (1..).zip(seats).map(candidate).collect();
        let placement =
            Placement { replicas: 2, has_tiebreaker: true, nodes, ..Default::default() };
        let members = [1, 2, 3].map(|id: u8| Seen {
            member: Member {
                id: id.into(),
                node: node(id),
                is_voter: id != 3,
                is_tiebreaker: id == 3,
            },
            is_responsive: true,
            is_current: true,
            is_lost: false,
            is_stalled: false,
        });
        let planner = Planner {
            placement: &placement,
            me: 1,
            members: &members,
            ignoring: &[],
            predecessor: 0,
            target: None,
        };
        planner.steps().next()
    }

    /// The first step of the leader 1 beside the voter 2 and the tiebreaker 3. `known` are the live nodes of the site.
    fn step_after_move(moved: &[u8], known: &[u8]) -> Option<Step> {
        let candidate = |id: &u8| Candidate {
            node: node(*id),
            seat: Some(Seat::of(*id == 3)),
            is_alive: true,
            zone: None,
        };
        let nodes = known.iter().chain(&[3]).map(candidate).collect();
        let is_outside = |other| moved.iter().chain(&[3]).any(|id| node(*id) == other);
        let placement =
            Placement { replicas: 2, has_tiebreaker: true, nodes, ..Default::default() }
                .within_site(&[1, 2, 3].map(node), is_outside);
        let members = [1, 2, 3].map(|id: u8| Seen {
            member: Member {
                id: id.into(),
                node: node(id),
                is_voter: true,
                is_tiebreaker: id == 3,
            },
            is_responsive: id == 3 || known.contains(&id),
            is_current: true,
            is_lost: false,
            is_stalled: false,
        });
        let planner = Planner {
            placement: &placement,
            me: 1,
            members: &members,
            ignoring: &[],
            predecessor: 0,
            target: None,
        };
        planner.steps().next()
    }

    #[test]
    fn a_voter_that_has_left_the_site_is_replaced_if_possible_and_else_dropped() {
        for known in [&[1, 2][..], &[1], &[1, 4]] {
            let step = step_after_move(&[2], known);
            let removal = Action::Remove(node(2));
            assert!(matches!(step, Some(Step::Change(_, it, Cause::OtherSite)) if it == removal));
        }

        let step = step_after_move(&[2], &[1, 2, 4]);
        assert_eq!(step, Some(Step::Invite(node(4), false, Cause::TooFewReplicas)));
        assert_eq!(step_after_move(&[1], &[1, 2]), Some(Step::HandOver(Cause::LeaderNotSelected)));
    }

    #[test]
    fn no_voter_is_dropped_if_none_stays_at_the_site() {
        assert_eq!(step_after_move(&[1, 2], &[1, 2]), None);
    }

    #[test]
    fn a_tiebreaker_without_its_labels_gets_its_vote_back_unless_it_can_be_replaced() {
        let step = first_step(&[Seat::Replica; 3]);
        assert!(matches!(step, Some(Step::Change(_, Action::Promote(it), _)) if it == node(3)));

        let step = first_step(&[Seat::Replica, Seat::Replica, Seat::Replica, Seat::Tiebreaker]);
        assert_eq!(step, Some(Step::Invite(node(4), true, Cause::NoTiebreaker)));
    }
}
