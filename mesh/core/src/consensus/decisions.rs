//! A replica's decisions about the leader and the members, with their causes, for the node's log. Nothing depends on them.

use std::fmt;

use wattle_contracts::id::NodeId;

use super::Replica;

/// Maximum number of decisions that wait for the driver, and of those that are remembered. More are dropped.
const MAX_DECISIONS: usize = 64;

/// One decision of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// Raft's term at the time.
    pub term: u64,
    /// The step that it takes.
    pub action: Action,
    /// The reason for that.
    pub cause: Cause,
}

/// A step that a replica begins. A handover or a change of members may still fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It has won an election.
    Lead,
    /// It ceases to lead.
    StepDown,
    /// It passes the leadership to this node.
    HandOver(NodeId),
    /// It invites this node.
    Invite(NodeId),
    /// It adds this node as a learner.
    Add(NodeId),
    /// It gives this node a vote.
    Promote(NodeId),
    /// It takes this node's vote.
    Demote(NodeId),
    /// It removes this node.
    Remove(NodeId),
}

/// The reason for an [`Action`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It is the only voter.
    OnlyVoter,
    /// No leader was heard within the election timeout.
    NoLeader,
    /// The previous leader has handed over.
    HandedOver,
    /// Most voters do not respond.
    NoQuorum,
    /// Another replica has begun a later term.
    LaterTerm,
    /// It is no longer a voter.
    NoVote,
    /// Another history of the store has fenced its replica.
    Fenced,
    /// Its data differs from that of the other replicas.
    Diverged,
    /// Its data or log is damaged or out of date.
    Unsound,
    /// Its replica is being removed or replaced.
    Ended,
    /// The leader's node is stopping.
    Stopping,
    /// The leader's disk does not respond.
    HungDisk,
    /// The leader's disk is nearly full.
    FullDisk,
    /// The leader can't read or write its data.
    FailingData,
    /// A tiebreaker does not serve.
    Tiebreaker,
    /// An operator is moving the store.
    Moved,
    /// The store's declaration no longer selects the leader's node.
    LeaderNotSelected,
    /// The store's declaration no longer selects that node for its role.
    NotSelected,
    /// There are fewer replicas on selected nodes than declared.
    TooFewReplicas,
    /// The declared tiebreaker is missing.
    NoTiebreaker,
    /// There are more members than declared.
    Surplus,
    /// That node has caught up.
    CaughtUp,
    /// An even number of replicas vote.
    EvenVoters,
    /// An odd number of replicas vote.
    OddVoters,
    /// That tiebreaker is needed as a replica.
    NeededAsReplica,
    /// That node has lost or given up its replica.
    Lost,
    /// That node is revoked.
    Revoked,
    /// That node belongs to another site.
    OtherSite,
    /// That learner does not respond, and another node can replace it.
    Stalled,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OnlyVoter => "it is the only voter",
            Self::NoLeader => "no leader was heard within the election timeout",
            Self::HandedOver => "the previous leader has handed over",
            Self::NoQuorum => "most voters do not respond",
            Self::LaterTerm => "another replica has begun a later term",
            Self::NoVote => "it is no longer a voter",
            Self::Fenced => "another history of the store has fenced its replica",
            Self::Diverged => "its data differs from that of the other replicas",
            Self::Unsound => "its data or log is damaged or out of date",
            Self::Ended => "its replica is being removed or replaced",
            Self::Stopping => "the leader's node is stopping",
            Self::HungDisk => "the leader's disk does not respond",
            Self::FullDisk => "the leader's disk is nearly full",
            Self::FailingData => "the leader can't read or write its data",
            Self::Tiebreaker => "a tiebreaker does not serve",
            Self::Moved => "an operator is moving the store",
            Self::LeaderNotSelected => {
                "the store's declaration no longer selects the leader's node"
            }
            Self::NotSelected => "the store's declaration no longer selects that node for its role",
            Self::TooFewReplicas => "there are fewer replicas on selected nodes than declared",
            Self::NoTiebreaker => "the declared tiebreaker is missing",
            Self::Surplus => "there are more members than declared",
            Self::CaughtUp => "that node has caught up",
            Self::EvenVoters => "an even number of replicas vote",
            Self::OddVoters => "an odd number of replicas vote",
            Self::NeededAsReplica => "that tiebreaker is needed as a replica",
            Self::Lost => "that node has lost or given up its replica",
            Self::Revoked => "that node is revoked",
            Self::OtherSite => "that node belongs to another site",
            Self::Stalled => "that learner does not respond, and another node can replace it",
        })
    }
}

#[derive(Default)]
pub(super) struct Decisions {
    /// The cause of the last candidacy, until it has succeeded.
    pub(super) candidacy: Option<Cause>,
    /// The Raft id, the term and the index of the membership to which `known` refers.
    period: (u64, u64, u64),
    known: Vec<Decision>,
    waiting: Vec<Decision>,
}

impl Decisions {
    fn note(&mut self, id: u64, membership: u64, decision: Decision) {
        let period = (id, decision.term, membership);
        if std::mem::replace(&mut self.period, period) != period {
            self.known.clear();
        }

        // A leader steps down once, and the first cause is the most specific one.
        let is_repeat = self.known.iter().any(|known| {
            known.action == decision.action
                && (known.cause == decision.cause || known.action == Action::StepDown)
        });
        if !is_repeat && self.known.len().max(self.waiting.len()) < MAX_DECISIONS {
            self.known.push(decision);
            self.waiting.push(decision);
        }
    }
}

impl Replica {
    /// The decisions since the last call. A step that is retried with the same term and members appears once.
    pub fn take_decisions(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decisions.waiting)
    }

    pub(super) fn note_decision(&mut self, action: Action, cause: Cause) {
        self.note_decision_in(self.raft.raft.term, action, cause);
    }

    pub(super) fn note_decision_in(&mut self, term: u64, action: Action, cause: Cause) {
        let decision = Decision { term, action, cause };
        self.decisions.note(self.meta.id, self.membership.index, decision);
    }

    pub(super) fn note_election(&mut self) {
        if self.is_leader()
            && let Some(cause) = self.decisions.candidacy.take()
        {
            self.note_decision(Action::Lead, cause);
        }
    }

    pub(super) fn note_handover(&mut self, to: u64, cause: Cause) {
        if let Some(node) = self.node_of(to) {
            self.note_decision(Action::HandOver(node), cause);
        }
    }

    /// Notes that any leadership is about to end.
    pub(super) fn note_step_down(&mut self, cause: Cause) {
        if self.is_leader() {
            self.note_decision(Action::StepDown, cause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_is_reported_once_in_a_term_and_unread_ones_are_bounded() {
        let mut decisions = Decisions::default();
        let first = Decision { term: 1, action: Action::StepDown, cause: Cause::Diverged };
        let later = Decision { term: 2, ..first };
        for decision in [first, first, Decision { cause: Cause::Fenced, ..first }, later] {
            decisions.note(7, 1, decision);
        }
        assert_eq!(decisions.waiting, [first, later]);

        for term in 3..1_000 {
            decisions.note(7, 1, Decision { term, ..first });
        }
        assert_eq!(decisions.waiting.len(), MAX_DECISIONS);
    }
}
