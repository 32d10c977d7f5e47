//! The status of a `majority` store: whether it serves, and which nodes it can spare.
//!
//! A node that knows only the statements, and not the members, estimates the voters in a [`Quorum`](super::Quorum).

use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire::reasons::Reason;

use crate::statement::{Runs, StartFailure};

/// The voters of a replicated store, each with its condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreStatus {
    voters: Vec<(NodeId, VoterCondition)>,
    /// The number of further voters, which are down and whose nodes are unknown.
    missing: usize,
}

/// The condition of one voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterCondition {
    /// It works, perhaps with a warning.
    Sound,
    /// It counts, but can't be relied on: it reaches no majority, has unfinished migrations, or fails to write its log.
    Unsettled,
    /// It is unreachable, or has no usable replica.
    Down,
}

impl StoreStatus {
    /// The status of a store with these voters.
    pub fn new(voters: impl IntoIterator<Item = (NodeId, VoterCondition)>) -> Self {
        Self { voters: voters.into_iter().collect(), missing: 0 }
    }

    /// The same, if it is only known whether each voter works.
    pub fn of_working(voters: impl IntoIterator<Item = (NodeId, bool)>) -> Self {
        Self::new(voters.into_iter().map(|(node, works)| {
            (node, if works { VoterCondition::Sound } else { VoterCondition::Down })
        }))
    }

    /// The status of a store with `total` voters, of which only the `working` ones are known.
    pub(super) fn estimated(working: impl Iterator<Item = NodeId>, total: usize) -> Self {
        let known = Self::new(working.map(|node| (node, VoterCondition::Sound)));
        Self { missing: total.saturating_sub(known.voters.len()), ..known }
    }

    /// The status of `store` as the `replica` on the node `me` sees it.
    ///
    /// `present` returns a node's id after its key rotations, and `live_runs` its statement if it is alive.
    pub fn seen_by<'a>(
        me: NodeId,
        store: &ComponentId,
        replica: &ReplicaStatus,
        present: impl Fn(NodeId) -> NodeId,
        live_runs: impl Fn(NodeId) -> Option<&'a Runs>,
    ) -> Self {
        let voters = replica.members.iter().filter(|one| one.member.is_voter);
        Self::new(voters.map(|one| {
            let node = present(one.member.node);
            let condition = match live_runs(node) {
                None => VoterCondition::Down,
                // This node's announcement is derived from this status, and a tiebreaker makes none.
                Some(_) if node == me || one.member.is_tiebreaker => VoterCondition::Sound,
                // A new member votes before its announcement has arrived, but then there is a leader.
                Some(runs) if replica.leader.is_none() && !runs.components.contains_key(store) => {
                    VoterCondition::Down
                }
                Some(runs) => runs
                    .failing
                    .get(store)
                    .map_or(VoterCondition::Sound, |failure| failure.trouble().condition()),
            };
            (node, condition)
        }))
    }

    /// Whether the stopping node `me` should wait until another replica leads the store of its `replica`.
    ///
    /// Announcements are ignored: an outdated one must not cut a handover short.
    pub fn awaits_successor(
        me: NodeId,
        replica: &ReplicaStatus,
        present: impl Fn(NodeId) -> NodeId,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> bool {
        let voters = || replica.members.iter().map(|one| one.member).filter(|one| one.is_voter);
        let nodes = voters().map(|one| present(one.node));
        let status = Self::of_working(nodes.map(|node| (node, node == me || is_alive(node))));
        let mut successors = voters().filter(|one| !one.is_tiebreaker).map(|one| present(one.node));

        matches!(replica.state, ReplicaState::Leader | ReplicaState::Follower)
            && replica.leader.is_none_or(|leader| present(leader) == me)
            && status.serves()
            && successors.any(|node| node != me && is_alive(node))
    }

    /// The nodes of all voters.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().map(|(node, _)| *node)
    }

    /// The number of voters that are not down.
    pub fn working(&self) -> usize {
        self.voters.iter().filter(|(_, condition)| *condition != VoterCondition::Down).count()
    }

    /// Whether a majority of the voters works.
    pub fn serves(&self) -> bool {
        self.working() >= self.majority()
    }

    /// Whether a sound majority remains without `node`.
    pub fn can_spare(&self, node: NodeId) -> bool {
        let sound = self.others(node).filter(|condition| *condition == VoterCondition::Sound);
        sound.count() >= self.majority()
    }

    /// Whether `node` may restart. One or two voters can never spare one, so there it is enough that the rest is sound.
    pub fn allows_restart(&self, node: NodeId) -> bool {
        self.can_spare(node)
            || self.others(node).all(|condition| condition == VoterCondition::Sound)
    }

    fn majority(&self) -> usize {
        (self.voters.len() + self.missing) / 2 + 1
    }

    fn others(&self, node: NodeId) -> impl Iterator<Item = VoterCondition> {
        self.voters.iter().filter(move |(other, _)| *other != node).map(|(_, condition)| *condition)
    }
}

/// The vote and the data of a store's member, as far as they are known.
#[derive(Debug, Clone, Copy)]
pub struct MemberData {
    /// Its node.
    pub node: NodeId,
    /// Whether it counts for the quorum.
    pub is_voter: bool,
    /// Whether it has all the data; `None` if its node has not responded.
    pub has_data: Option<bool>,
}

/// Whether `node` is the only voter among the `members` of a store, and each learner is known to lack the data.
///
/// If that replica is damaged, it can give no learner a copy, and no learner can take over. It must then be repaired in place,
/// without the learners.
pub fn holds_only_copy(node: NodeId, members: impl IntoIterator<Item = MemberData>) -> bool {
    members.into_iter().all(|one| {
        if one.node == node { one.is_voter } else { !one.is_voter && one.has_data == Some(false) }
    })
}

/// The meaning of a failure that a node announces for a store. It travels as text, which only this type interprets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaTrouble {
    /// The replica works, and reaches no majority.
    NoQuorum,
    /// The store serves, and needs an operator.
    Degraded,
    /// The store serves, but this replica can't write its log.
    LogFailed,
    /// The store's migrations run.
    Migrating,
    /// The store's migrations have failed.
    MigrationFailed,
    /// The node's data is damaged.
    Damaged,
    /// The replica neither serves nor votes, for another reason.
    Unusable,
}

impl ReplicaTrouble {
    /// Classifies the announced text `why`.
    pub fn of(why: &str) -> Self {
        match Self::warning_in(why) {
            Some(warning) if Reason::LogFailed.matches(warning) => Self::LogFailed,
            Some(_) => Self::Degraded,
            None if Reason::NoQuorum.matches(why) => Self::NoQuorum,
            None if Reason::Migrating.matches(why) => Self::Migrating,
            None if Reason::MigrationFailed.matches(why) => Self::MigrationFailed,
            None if Reason::Damaged.matches(why) => Self::Damaged,
            None => Self::Unusable,
        }
    }

    /// The words for the operator in `why`, if it announces a warning.
    pub(crate) fn warning_in(why: &str) -> Option<&str> {
        Reason::Degraded.detail_in(why)
    }

    /// Whether the replica says that its store still serves.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Degraded | Self::LogFailed)
    }

    /// The condition of a live voter with this trouble.
    pub(super) fn condition(self) -> VoterCondition {
        match self {
            Self::Degraded => VoterCondition::Sound,
            Self::NoQuorum | Self::LogFailed | Self::Migrating | Self::MigrationFailed => {
                VoterCondition::Unsettled
            }
            Self::Damaged | Self::Unusable => VoterCondition::Down,
        }
    }
}

impl StartFailure {
    /// The meaning of this failure for a store.
    pub fn trouble(&self) -> ReplicaTrouble {
        ReplicaTrouble::of(&self.why)
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::consensus::{Lineage, Member, MemberStatus, Position};
    use wattle_contracts::record::Declaration;

    use super::*;
    use crate::deployment::fixture::id;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn replica(voters: u8) -> ReplicaStatus {
        let member = |number: u8| MemberStatus {
            member: Member {
                id: number.into(),
                node: node(number),
                is_voter: true,
                is_tiebreaker: false,
            },
            lag: None,
        };
        ReplicaStatus {
            state: ReplicaState::Follower,
            is_tiebreaker: false,
            lineage: Lineage::default(),
            leader: None,
            members: (0..voters).map(member).collect(),
            last: Position::default(),
            commit: 0,
            has_data: true,
            verified: 0,
            problem: None,
        }
    }

    fn announcing(why: Option<&str>) -> Runs {
        let failure = why.map(|why| StartFailure { why: why.into(), ..StartFailure::default() });
        Runs {
            components: [(id("shop"), Declaration::default())].into(),
            failing: failure.into_iter().map(|failure| (id("shop"), failure)).collect(),
            ..Runs::default()
        }
    }

    /// Whether the store serves, can spare node 0, and lets it restart, if the first `alive` nodes state `runs`.
    fn verdict(replica: &ReplicaStatus, alive: u8, runs: &Runs) -> (bool, bool, bool) {
        let live_runs = |other: NodeId| (other < node(alive)).then_some(runs);
        let status = StoreStatus::seen_by(node(0), &id("shop"), replica, |same| same, live_runs);
        (status.serves(), status.can_spare(node(0)), status.allows_restart(node(0)))
    }

    #[test]
    fn two_voters_that_lack_their_tiebreaker_serve_and_may_restart() {
        let runs = announcing(Some("degraded: it has no tiebreaker"));
        assert_eq!(verdict(&replica(2), 2, &runs), (true, false, true));
        assert_eq!(verdict(&replica(2), 1, &runs), (false, false, false));
    }

    #[test]
    fn a_voter_is_spared_only_if_a_majority_remains() {
        let runs = announcing(None);
        assert_eq!(verdict(&replica(1), 1, &runs), (true, false, true));
        assert_eq!(verdict(&replica(3), 3, &runs), (true, true, true));
        assert_eq!(verdict(&replica(3), 2, &runs), (true, false, false));
        assert_eq!(verdict(&replica(4), 3, &runs), (true, false, false));
        assert_eq!(verdict(&replica(5), 4, &runs), (true, true, true));
    }

    #[test]
    fn any_trouble_but_a_warning_holds_a_restart_back() {
        for (why, serves) in [
            ("no quorum: 1 of 3 voters can be reached", true),
            ("degraded: the replica can't keep its log: the disk is full", true),
            ("migrating: step 1", true),
            ("it is still copying the data", false),
        ] {
            assert_eq!(verdict(&replica(3), 3, &announcing(Some(why))), (serves, false, false));
        }
    }

    #[test]
    fn a_voter_without_an_announcement_counts_as_a_tiebreaker_or_under_a_leader() {
        let (mut replica, runs) = (replica(3), Runs::default());
        assert_eq!(verdict(&replica, 3, &runs), (false, false, false));
        replica.members[2].member.is_tiebreaker = true;
        assert_eq!(verdict(&replica, 3, &runs), (true, false, false));
        replica.leader = Some(node(1));
        assert_eq!(verdict(&replica, 3, &runs), (true, true, true));
    }

    #[test]
    fn a_stopping_node_waits_only_for_a_successor_that_can_be_elected_and_serve() {
        let awaits = |replica: &ReplicaStatus, alive: u8| {
            StoreStatus::awaits_successor(node(0), replica, |same| same, |it| it < node(alive))
        };
        assert!(awaits(&replica(3), 2));
        assert!(!awaits(&replica(5), 2));

        let mut replica = replica(3);
        replica.members[1].member.is_tiebreaker = true;
        assert!(!awaits(&replica, 2));
        replica.leader = Some(node(2));
        assert!(!awaits(&replica, 3));
    }

    #[test]
    fn each_released_text_has_its_trouble() {
        for (why, trouble) in [
            ("no quorum: x", ReplicaTrouble::NoQuorum),
            ("degraded: damaged: x", ReplicaTrouble::Degraded),
            ("degraded: the replica can't keep its log: x", ReplicaTrouble::LogFailed),
            ("migrating: x", ReplicaTrouble::Migrating),
            ("migration failed: x", ReplicaTrouble::MigrationFailed),
            ("damaged: x", ReplicaTrouble::Damaged),
            ("x", ReplicaTrouble::Unusable),
        ] {
            assert_eq!(ReplicaTrouble::of(why), trouble);
        }
    }

    #[test]
    fn voters_on_unknown_nodes_count_as_down() {
        let serves = |total| StoreStatus::estimated((0..2).map(node), total).serves();
        assert_eq!([2, 3, 4].map(serves), [true, true, false]);
    }

    #[test]
    fn a_learner_does_not_count() {
        let mut replica = replica(3);
        replica.members[1].member.is_voter = false;
        assert_eq!(verdict(&replica, 2, &announcing(None)), (false, false, false));
    }
}
