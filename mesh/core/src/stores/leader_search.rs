//! Finds the leader of a store for one node's calls.
//!
//! The last leader is remembered. While a call waits, for a leader or for a response that is overdue, a search asks the
//! replicas for their status, which also wakes them. Only a node's own report makes it the leader. What it says about
//! another node is a reason to ask that one.

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::consensus::{Lineage, ReplicaState, ReplicaStatus};
use wattle_contracts::id::NodeId;
use wattle_contracts::store_identity::Incarnation;

use super::{AttemptFailure, Histories};
use crate::time::Time;

/// The interval of rounds while a leader is known, or once a search has lasted for [`EAGER_TIME`].
const SLOW_INTERVAL: Duration = Duration::from_millis(125);
const EAGER_TIME: Duration = Duration::from_secs(5);

/// The time for which calls wait once an outage has outlasted [`LeaderSearch::PATIENCE`].
const BRIEFLY: Duration = Duration::from_millis(1500);

/// The pause between two waiting calls after which the second begins a new outage.
const OUTAGE_GAP: Duration = Duration::from_secs(30);

/// One node's knowledge of the leader of one store. It keeps one request for each node, and one hint for each response.
#[derive(Debug, Default)]
pub struct LeaderSearch {
    incarnation: Incarnation,
    leader: Option<Leader>,
    /// The start of the time without a leader, and of the last call in it.
    outage: Option<(Time, Time)>,
    has_seen_replica: bool,
    began: Time,
    last_round: Option<Time>,
    /// The nodes whose responses are outstanding.
    asked: BTreeSet<NodeId>,
    /// The nodes that others have named as the leader since the last round.
    hints: BTreeSet<NodeId>,
}

/// The node that serves a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// An index that its lineage has committed.
    pub committed: u64,
    lineage: Lineage,
    term: u64,
}

impl LeaderSearch {
    /// The shortest interval of rounds.
    pub const INTERVAL: Duration = Duration::from_millis(25);

    /// The timeout of a request for a status.
    pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

    /// The time for which calls wait for a replica, which is longer than an election or a restart.
    pub const PATIENCE: Duration = Duration::from_secs(10);

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<Leader> {
        self.leader
    }

    /// Whether any node has reported a replica.
    pub fn has_seen_replica(&self) -> bool {
        self.has_seen_replica
    }

    /// Reports that a call begins to wait for a leader. Returns the time at which it gives up.
    pub fn handle_wait(&mut self, now: Time) -> Time {
        let outage = self.outage.filter(|(_, last)| now.since(*last) < OUTAGE_GAP);
        let since = outage.map_or(now, |(since, _)| since);
        self.outage = Some((since, now));
        since.plus(Self::PATIENCE).max(now.plus(BRIEFLY))
    }

    /// Begins a search. The driver has dropped the requests of the last one.
    pub fn begin(&mut self, now: Time) {
        self.began = now;
        self.last_round = None;
        self.asked.clear();
        self.hints.clear();
    }

    /// The time of the next round.
    pub fn next_deadline(&self) -> Time {
        let Some(last) = self.last_round else { return self.began };
        let is_slow = self.leader.is_some() || last.since(self.began) >= EAGER_TIME;
        last.plus(if is_slow { SLOW_INTERVAL } else { Self::INTERVAL })
    }

    /// Begins the round that is due, and returns the nodes to ask. `candidates` are those that may have a replica.
    pub fn round(&mut self, now: Time, mut candidates: Vec<NodeId>) -> Vec<NodeId> {
        self.last_round = Some(now);
        candidates.extend(std::mem::take(&mut self.hints));
        candidates.retain(|node| self.asked.insert(*node));
        candidates
    }

    /// Reports that the request to `node` has failed.
    pub fn handle_silence(&mut self, node: NodeId) {
        self.asked.remove(&node);
    }

    /// Reports the response of `node`. See [`super::Sender::knows_deletions`].
    pub fn handle_status(
        &mut self,
        node: NodeId,
        status: Option<&ReplicaStatus>,
        knows_deletions: bool,
        histories: Histories<'_>,
    ) {
        self.handle_records(histories);
        self.asked.remove(&node);
        let status = status.filter(|it| !is_deleted(&it.lineage, knows_deletions, histories));
        self.has_seen_replica |= status.is_some();
        self.hints.extend(status.and_then(|it| it.leader));

        // A node's report replaces its earlier one whatever their ranks are, since it may lead a new store of that name.
        self.leader.take_if(|known| known.node == node);
        let Some(status) = status.filter(|it| it.state == ReplicaState::Leader) else { return };
        let found = Leader {
            node,
            committed: status.commit,
            lineage: status.lineage,
            term: status.last.term,
        };
        if self.leader.is_none_or(|known| found.succeeds(&known)) {
            self.leader = Some(found);
            self.outage = None;
        }
    }

    /// Reports what the records say about the store. All knowledge of a deleted store is dropped.
    pub fn handle_records(&mut self, histories: Histories<'_>) {
        if self.incarnation < histories.incarnation() {
            self.incarnation = histories.incarnation();
            self.leader = None;
            self.outage = None;
            self.has_seen_replica = false;
        }
        self.leader.take_if(|known| is_deleted(&known.lineage, false, histories));
    }

    /// Lets the waiting calls go to the `home` of a store that has turned out to have no replicas.
    pub fn handle_unreplicated(&mut self, home: Option<NodeId>) {
        self.leader = home.map(Leader::without_log);
    }

    /// Reports that `leader` has committed `index`. That says nothing about the log of another lineage.
    pub fn handle_committed(&mut self, leader: Leader, index: u64) {
        if let Some(known) = self.leader.as_mut().filter(|it| it.lineage == leader.lineage) {
            known.committed = known.committed.max(index);
        }
    }

    /// Reports that `leader` has failed a call. A leader that was found since then stays.
    pub fn handle_failure(&mut self, leader: Leader, failure: AttemptFailure) {
        if let AttemptFailure::Forgotten(index) = failure {
            return self.handle_committed(leader, index);
        }
        self.leader.take_if(|known| Leader { committed: leader.committed, ..*known } == leader);
    }
}

impl Leader {
    /// A node that serves a store without having been elected.
    pub fn without_log(node: NodeId) -> Self {
        Self { node, committed: 0, lineage: Lineage::default(), term: 0 }
    }

    fn succeeds(&self, other: &Self) -> bool {
        self.lineage.fences(&other.lineage)
            || (self.lineage == other.lineage && self.term > other.term)
    }
}

/// Whether `lineage` belongs to a deleted store. That of a node of Wattle 0.3 counts until a recorded one outranks it.
fn is_deleted(lineage: &Lineage, knows_deletions: bool, histories: Histories<'_>) -> bool {
    lineage.epoch().incarnation() < histories.incarnation()
        && !histories.names(lineage)
        && (knows_deletions || histories.current().is_some_and(|it| it.fences(lineage)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::consensus::Position;
    use wattle_contracts::record::StoreInstance;
    use wattle_contracts::store_identity::Epoch;

    use super::*;
    use crate::stores::{Deletions, EpochDirectory};

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn leading(generation: u64, term: u64) -> ReplicaStatus {
        ReplicaStatus {
            state: ReplicaState::Leader,
            is_tiebreaker: false,
            lineage: Lineage { generation, ..Lineage::default() },
            leader: None,
            members: Vec::new(),
            last: Position { term, index: 5 },
            commit: 5,
            has_data: true,
            verified: 0,
            problem: None,
        }
    }

    proptest! {
        #[test]
        fn each_node_has_one_request_at_most_and_the_newest_leader_is_found_and_kept(
            steps in prop::collection::vec((0..5u8, 0..4u8, 0..3u64, 0..3u64), 0..80),
            found_at in 0..80usize,
        ) {
            let histories = Histories::default();
            let mut search = LeaderSearch::default();
            let mut outstanding = BTreeSet::new();
            let mut former = Leader::without_log(node(0));
            for (step, (kind, from, generation, term)) in steps.into_iter().enumerate() {
                if step == found_at {
                    former = search.leader().unwrap_or(former);
                    search.handle_status(node(9), Some(&leading(2, 3)), true, histories);
                }

                let from = node(from);
                match kind {
                    0 => {
                        let now = search.next_deadline();
                        for asked in search.round(now, (0..4).map(node).collect()) {
                            prop_assert!(outstanding.insert(asked));
                        }
                        prop_assert_eq!(outstanding.len(), 4);
                        let pause = search.next_deadline().since(now);
                        prop_assert!((LeaderSearch::INTERVAL..=SLOW_INTERVAL).contains(&pause));
                    }
                    1 => search.handle_failure(former, AttemptFailure::Uncertain),
                    2 => search.handle_silence(from),
                    3 => search.handle_status(from, None, true, histories),
                    _ => search.handle_status(from, Some(&leading(generation, term)), true, histories),
                }
                if kind >= 2 {
                    outstanding.remove(&from);
                }

                let leader = search.leader().map(|it| it.node);
                prop_assert_eq!(leader == Some(node(9)), step >= found_at);
                prop_assert!(kind != 3 || leader != Some(from));
            }
        }
    }

    #[test]
    fn the_leader_of_a_deleted_store_does_not_hide_that_of_a_new_one() {
        let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
        let mut deletions = Deletions::default();
        deletions.add(deletions.next(&instance.store, None).unwrap());
        let epochs = EpochDirectory::default();
        let deleted = epochs.of(&instance, &deletions);

        // Wattle 0.3 founds the new store with the lowest epoch.
        for (epoch, knows_deletions) in [(Epoch::first(Incarnation(1)), true), (Epoch(0), false)] {
            let mut search = LeaderSearch::default();
            search.handle_status(node(1), Some(&leading(7, 7)), true, Histories::default());
            let former = search.leader().unwrap();
            search.handle_records(deleted);
            assert_eq!(search.leader(), None);

            search.handle_status(node(1), Some(&leading(7, 7)), true, deleted);
            assert_eq!(search.leader(), None);

            search.handle_status(node(2), Some(&leading(epoch.0, 1)), knows_deletions, deleted);
            search.handle_committed(former, 1000);
            assert_eq!(search.leader().map(|it| (it.node, it.committed)), Some((node(2), 5)));
        }
    }

    #[test]
    fn calls_wait_only_briefly_in_a_long_outage() {
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let mut search = LeaderSearch::default();
        assert_eq!(search.handle_wait(at(0)), at(10));
        assert_eq!(search.handle_wait(at(5)), at(10));
        assert_eq!(search.handle_wait(at(20)), at(20).plus(BRIEFLY));
        assert_eq!(search.handle_wait(at(60)), at(70));
    }
}
