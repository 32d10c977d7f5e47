//! Executes the leader's [plan](super::planner) for the members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::eraftpb::{ConfChangeV2, Entry};
use wattle_contracts::consensus::{Body, EntryKind, Member, Membership};
use wattle_contracts::id::NodeId;

use super::planner::{Planner, Seen, Step};
use super::{Action, Cause, Placement, Replica, Seat, Standing, convert, ready};
use crate::time::Time;

/// The interval of invitations at first, and after a node has ignored them for `INVITE_TIME`.
const INVITE_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_INVITE_INTERVAL: Duration = Duration::from_secs(1);
const INVITE_TIME: Duration = Duration::from_secs(10);

/// The silence after which a learner makes way for another node.
const STALL_TIME: Duration = Duration::from_secs(60);

/// The number of entries that a member may lack to count as current.
const MAX_LAG: u64 = 256;

/// The silence up to which a member may become the next leader.
const SUCCESSOR_SILENCE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Members {
    /// `None` while the store is not declared.
    placement: Option<Placement>,
    is_due: bool,
    is_busy: bool,
    pub(super) lost: BTreeSet<u64>,
    /// The term in which this process has last proposed a change. It is not saved, since a commit may not have been either.
    pub(super) proposed_in: Option<u64>,
    /// The members whose data does not fit an effect of this leader.
    pub(super) objectors: BTreeSet<u64>,
    /// The member that has last passed the leadership to this one.
    pub(super) predecessor: u64,
    /// The node to which an operator moves this leader's replica.
    target: Option<NodeId>,
    /// The nodes that were told lately that they are no members.
    pub(super) probed: BTreeMap<NodeId, Time>,
    invitation: Option<Invitation>,
    ignoring: Vec<NodeId>,
    /// The time since which this leader has called all present members.
    changed: Option<Time>,
}

struct Invitation {
    node: NodeId,
    is_tiebreaker: bool,
    began: Time,
    next: Time,
    /// The Raft id under which the node has accepted.
    id: Option<u64>,
}

impl Members {
    pub(super) fn reconsider(&mut self) {
        self.is_due = true;
    }

    pub(super) fn placement(&self) -> Option<&Placement> {
        self.placement.as_ref()
    }

    /// Counts no silence from before `now` against a learner.
    pub(super) fn restart_silences(&mut self, now: Time) {
        self.changed = Some(now);
    }

    pub(super) fn is_settled(&self) -> bool {
        !self.is_busy && self.lost.is_empty()
    }

    pub(super) fn deadline(&self) -> Time {
        self.invitation.as_ref().map_or(Time::NEVER, |invitation| invitation.next)
    }

    /// Drops the state of a leader.
    pub(super) fn forget(&mut self) {
        (self.invitation, self.changed, self.is_busy) = (None, None, false);
        self.target = None;
        self.objectors.clear();
    }
}

impl Replica {
    /// Sets the nodes on which the store should have replicas; `None` while it is not declared.
    pub fn set_placement(&mut self, now: Time, placement: Option<Placement>) {
        let before = std::mem::replace(&mut self.members.placement, placement);
        let Some(after) = &self.members.placement else { return };
        let facts = |placement: &Placement| {
            let of = |one: &Member| {
                let is_revoked = placement.revoked.contains(&one.node);
                (placement.candidate(one.node).cloned(), is_revoked, placement.has_moved(one))
            };
            let members: Vec<_> = self.membership.members.iter().map(of).collect();
            (members, placement.replicas, placement.has_tiebreaker, placement.pinned_to)
        };
        if before.is_none_or(|before| facts(&before) != facts(after)) {
            self.wake(now);
        }
        self.members.reconsider();
    }

    /// Whether the leader ignores the member `id`: a learner of a store that is not declared. Its copy waits.
    pub(super) fn is_suspended(&self, id: u64) -> bool {
        self.members.placement.is_none()
            && self.is_leader()
            && self.membership.get(id).is_some_and(|member| !member.is_voter)
    }

    /// Passes the leadership to the member `to`, if that is a current voter. Only the driver knows the `cause`.
    pub fn step_down_for(&mut self, now: Time, to: u64, cause: Cause) {
        let is_able =
            self.others().iter().any(|one| one.id == to && one.is_voter && !one.is_tiebreaker)
                && self.matched(to) + MAX_LAG >= self.committed
                && self.matched(to) >= self.log().base().index;
        if self.is_leader() && is_able && !self.tenure.is_handing_over() {
            self.wake(now);
            self.hand_over(now, to, cause);
        }
    }

    /// Makes `node` the leader, in place of this replica unless it is a member already. `None` cancels that.
    pub fn move_to(&mut self, now: Time, node: Option<NodeId>) {
        self.members.target = node.filter(|node| self.is_leader() && *node != self.node);
        self.members.reconsider();
        self.wake(now);
    }

    pub(super) fn handle_join(&mut self, now: Time, (node, id): (NodeId, u64)) {
        let is_valid = id != 0 && self.membership.get(id).is_none();
        if let Some(invitation) = &mut self.members.invitation
            && invitation.node == node
            && is_valid
        {
            invitation.id = Some(id);
            self.members.reconsider();
            self.wake(now);
        }
    }

    pub(super) fn handle_lost(&mut self, now: Time, id: u64) {
        self.members.lost.insert(id);
        self.members.reconsider();
        self.wake(now);
    }

    /// Takes a committed membership.
    pub(super) fn handle_membership(&mut self, now: Time, next: Membership) {
        let before = std::mem::replace(&mut self.membership, next);
        self.members.lost.retain(|id| self.membership.get(*id).is_some());
        self.members.reconsider();
        // Otherwise a restart would forget the commit, and count on the vote of a member that is gone.
        if self.disk.commit < self.membership.index {
            self.save();
        }
        // A new leader may commit its own removal, which its predecessor had proposed. Raft would let it go on.
        if self.is_leader() && self.membership.get(self.meta.id).is_none_or(|me| !me.is_voter) {
            self.step_down(Cause::NoVote);
        }
        if self.is_leader() {
            self.members.changed = Some(now);
            for member in before.members {
                if self.membership.get(member.id).is_none() {
                    self.send((member.node, member.id), Body::Removed(self.membership.index));
                }
            }
        } else if self.membership.get(self.meta.id).is_none() {
            self.discard();
        }
    }

    pub(super) fn advance_members(&mut self, now: Time) {
        if !std::mem::take(&mut self.members.is_due) && now < self.members.deadline() {
            return;
        }
        if self.is_last_voter() {
            return self.outlive(now);
        }
        if !self.is_leader() {
            return;
        }
        let changed = *self.members.changed.get_or_insert(now);
        let raft = &self.raft.raft;
        let is_free = !raft.has_pending_conf() && raft.commit_to_current_term();
        self.members.is_busy = true;
        let invitation = self.members.invitation.take();
        if self.tenure.is_handing_over() {
            return;
        }
        if self.why_shun_lead().is_some_and(|cause| self.hand_over_to_best(now, cause)) || !is_free
        {
            return;
        }
        self.members.is_busy = false;
        let members: Vec<Seen> =
            self.membership.members.iter().map(|one| self.seen(now, changed, *one)).collect();
        let Some(placement) = &self.members.placement else { return };
        let planner = Planner {
            placement,
            me: self.meta.id,
            members: &members,
            ignoring: &self.members.ignoring,
            predecessor: self.members.predecessor,
            target: self.members.target,
        };
        let steps: Vec<_> = planner.steps().collect();
        for step in steps {
            match step {
                Step::Invite(node, is_tiebreaker, cause) => {
                    return self.invite(now, (node, is_tiebreaker), invitation, cause);
                }
                Step::Change(members, action, cause) => {
                    self.note_decision(action, cause);
                    return self.propose_members(now, members);
                }
                Step::HandOver(cause) if !self.hand_over_to_best(now, cause) => continue,
                Step::HandOver(_) => {}
                Step::HandOverTo(id, cause) => self.hand_over(now, id, cause),
            }
            self.members.is_busy = true;
            return self.wake(now);
        }
    }

    /// Whether the only other voter can never vote again.
    fn is_last_voter(&self) -> bool {
        let is_gone = |one: &Member| {
            let revoked = self.members.placement.iter().flat_map(|placement| &placement.revoked);
            self.members.lost.contains(&one.id)
                || revoked.copied().any(|node| node == one.node)
                || self.has_moved_out_of_reach(one)
        };
        let (me, others): (Vec<&Member>, Vec<_>) =
            self.membership.voters().partition(|one| one.id == self.meta.id);
        // A change that may be committed must have left this replica indispensable.
        let dispenses = |entry| match convert::kind(entry) {
            EntryKind::Members(members) => {
                let voters = || members.iter().filter(|one| one.is_voter);
                voters().count() > 2 || voters().all(|one| one.id != self.meta.id)
            }
            _ => false,
        };
        // Its proposer knows whether it is, even after stepping down: no other replica can be elected without its vote.
        let raft = &self.raft.raft;
        let may_be_committed = |entry: &&Entry| {
            self.members.proposed_in != Some(raft.term)
                || entry.term < raft.term
                || entry.index <= raft.raft_log.committed
        };
        self.meta.standing == Standing::Member
            && me.len() == 1
            && matches!(*others, [other] if is_gone(other))
            && !self.log().after(self.membership.index).filter(may_be_committed).any(dispenses)
    }

    /// Whether `other` has left the site without contact, while this replica stays. If both had left, each would go on
    /// without the other.
    pub(super) fn has_moved_out_of_reach(&self, other: &Member) -> bool {
        self.members.placement.as_ref().is_some_and(|placement| {
            placement.has_moved(other)
                && !placement.is_alive(other.node)
                && !placement.outside.contains(&self.node)
        })
    }

    fn seen(&self, now: Time, changed: Time, member: Member) -> Seen {
        let (matched, log) = (self.matched(member.id), self.log());
        // This term's first entry may yet make a learner give up its copy. With a vote, it could take the quorum along.
        let raft = &self.raft.raft;
        let is_proven = member.is_voter || raft.raft_log.match_term(matched, raft.term);
        Seen {
            member,
            is_responsive: self.is_responsive(now, member.id),
            is_current: is_proven
                && matched >= log.base().index
                && matched + MAX_LAG >= log.last().index,
            is_lost: self.members.lost.contains(&member.id),
            is_stalled: self.has_listened(now)
                && !self.batching.is_for(member.id)
                && self.silence(now, member.id).min(now.since(changed)) > STALL_TIME,
        }
    }

    /// Begins a handover to the replica that can lead soonest, if there is one.
    fn hand_over_to_best(&mut self, now: Time, cause: Cause) -> bool {
        let placement = self.members.placement.as_ref();
        let candidate = |one: &Member| placement.and_then(|known| known.candidate(one.node));
        let able = self.others().into_iter().filter(|one| {
            one.is_voter
                && !one.is_tiebreaker
                && self.silence(now, one.id) < SUCCESSOR_SILENCE
                && self.matched(one.id) + MAX_LAG >= self.committed
                && self.matched(one.id) >= self.log().base().index
                && candidate(one).is_none_or(|candidate| candidate.is_alive)
        });
        let fits = |one: &Member| candidate(one).is_none_or(|it| it.seat == Some(Seat::Replica));
        let best = able.max_by_key(|one| (fits(one), self.matched(one.id)));
        best.inspect(|best| self.hand_over(now, best.id, cause)).is_some()
    }

    fn invite(
        &mut self,
        now: Time,
        (node, is_tiebreaker): (NodeId, bool),
        last: Option<Invitation>,
        cause: Cause,
    ) {
        let last = last.filter(|last| (last.node, last.is_tiebreaker) == (node, is_tiebreaker));
        let mut invitation =
            last.unwrap_or(Invitation { node, is_tiebreaker, began: now, next: now, id: None });
        let ignoring = &mut self.members.ignoring;
        if let Some(id) = invitation.id {
            ignoring.retain(|other| *other != node);
            let learner = Member { id, node, is_voter: false, is_tiebreaker };
            let members = self.membership.members.iter().copied().chain([learner]).collect();
            self.note_decision(Action::Add(node), cause);
            return self.propose_members(now, members);
        }
        if now.since(invitation.began) >= INVITE_TIME {
            let known = self.members.placement.as_ref();
            ignoring.retain(|other| {
                *other != node && known.is_some_and(|known| known.candidate(*other).is_some())
            });
            ignoring.push(node);
            invitation.began = now;
        }
        if invitation.next <= now {
            let is_slow = ignoring.contains(&node);
            invitation.next =
                now.plus(if is_slow { SLOW_INVITE_INTERVAL } else { INVITE_INTERVAL });
            self.send((node, 0), Body::Invite { is_tiebreaker });
            self.note_decision(Action::Invite(node), cause);
        }
        self.members.invitation = Some(invitation);
    }

    fn propose_members(&mut self, now: Time, members: Vec<Member>) {
        self.propose_batch();
        let change: ConfChangeV2 = ready::change(&self.membership, &members);
        let context = convert::new_entry(&EntryKind::Members(members), Default::default()).context;
        _ = self.raft.propose_conf_change(context.to_vec(), change);
        self.members.proposed_in = Some(self.raft.raft.term);
        self.members.is_busy = true;
        self.wake(now);
    }
}
