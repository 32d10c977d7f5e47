//! The leader's next step from the present members towards the declared ones. Each step changes one member.
//!
//! A member that is merely unreachable stays: it may return, and only an operator knows that it won't.

use wattle_contracts::consensus::Member;
use wattle_contracts::id::NodeId;

use super::placement::{Candidate, Placement};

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
    Invite(NodeId, bool),
    Change(Vec<Member>),
    /// Pass the leadership to another replica.
    HandOver,
    /// Pass it to the member with this id.
    HandOverTo(u64),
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
        let target = target.filter(|it| it.is_alive && it.as_tiebreaker == Some(false));
        let additions = [
            self.invite(false, replicas),
            self.invite(true, has_tiebreaker.into()),
            self.release_tiebreaker(),
        ];
        let addition = additions.into_iter().flatten().next();
        let steps = [
            self.members.iter().filter(|one| self.is_gone(one)).find_map(|one| self.remove(one)),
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
            Some(candidate) => candidate.as_tiebreaker == Some(is_tiebreaker),
            None => self.placement.pinned_to.is_none_or(|home| home == node),
        }
    }

    fn is_gone(&self, one: &Seen) -> bool {
        let Member { id, node, is_voter, is_tiebreaker } = one.member;
        let is_replaceable = !is_voter && one.is_stalled && self.best(is_tiebreaker).is_some();
        id != self.me && (one.is_lost || self.placement.revoked.contains(&node) || is_replaceable)
    }

    fn promote(&self, one: &Seen) -> Option<Step> {
        let is_ready = one.is_current && one.is_responsive && self.fits(one);
        self.change(one, Some(true)).filter(|_| is_ready)
    }

    /// A tiebreaker votes only beside an even number of voters. Beside one, the store would stop with its line.
    fn adjust_vote(&self, one: &Seen) -> Option<Step> {
        let voters = self.kind(false).filter(|other| other.member.is_voter).count();
        match (one.member.is_voter, voters % 2 == 0) {
            (true, false) if one.member.id != self.me => self.change(one, Some(false)),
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
        if worst.member.id == self.me { Some(Step::HandOver) } else { self.remove(worst) }
    }

    /// The next step of a move to `node`, unless it waits for the copy.
    fn approach(&self, node: NodeId) -> Option<Step> {
        let Some(one) = self.members.iter().find(|one| one.member.node == node) else {
            return Some(Step::Invite(node, false));
        };
        if one.member.is_tiebreaker {
            return self.remove(one);
        }
        let is_ready = one.member.is_voter && one.is_current && one.is_responsive;
        is_ready.then_some(Step::HandOverTo(one.member.id))
    }

    /// A node may refuse the messages of a leader without the store's labels, so that one makes way.
    fn hand_over_to_fitting(&self) -> Option<Step> {
        let me = self.members.iter().find(|one| one.member.id == self.me)?;
        let is_successor = |one: &Seen| {
            one.member.is_voter && one.is_current && one.is_responsive && self.fits(one)
        };
        let must_go = self.placement.pinned_to.is_none() && !self.fits(me);
        (must_go && self.kind(false).any(is_successor)).then_some(Step::HandOver)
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
                && candidate.is_some_and(|it| it.as_tiebreaker == Some(false))
        };
        self.kind(true).filter(is_needed).find_map(|one| self.remove(one))
    }

    fn invite(&self, is_tiebreaker: bool, wanted: usize) -> Option<Step> {
        let best = self.best(is_tiebreaker)?;
        let fitting = self.kind(is_tiebreaker).filter(|one| self.fits(one)).count();
        (fitting < wanted).then_some(Step::Invite(best.node, is_tiebreaker))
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
        let nodes = nodes.filter(|one| one.is_alive && one.as_tiebreaker == Some(is_tiebreaker));
        let ignored = |one: &Candidate| self.ignoring.iter().position(|node| *node == one.node);
        nodes.filter(is_free).min_by_key(|one| (ignored(one), sharing(one)))
    }

    fn remove(&self, one: &Seen) -> Option<Step> {
        self.change(one, None)
    }

    /// Gives a member a vote, takes it, or removes the member. Refused if no majority would respond afterwards.
    fn change(&self, changed: &Seen, is_voter: Option<bool>) -> Option<Step> {
        let next = self.members.iter().filter_map(|one| {
            let is_changed = one.member.id == changed.member.id;
            let is_voter = if is_changed { is_voter? } else { one.member.is_voter };
            Some((Member { is_voter, ..one.member }, one.is_responsive))
        });
        let next: Vec<_> = next.collect();
        let voters = || next.iter().filter(|(member, _)| member.is_voter);
        let has_quorum = 2 * voters().filter(|(_, responds)| *responds).count() > voters().count();
        has_quorum.then(|| Step::Change(next.iter().map(|(member, _)| *member).collect()))
    }
}
