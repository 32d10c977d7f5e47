//! Assigns components to one node, so that a component that moves is started on its new node before
//! it stops on the old one.
//!
//! A node keeps running a component that is placed on other nodes until those report the current
//! declaration running. If one of them reports a failure, or nothing for a long time, the next node
//! by rank starts the component in its place. Nodes of version 0.1 start and stop at once what
//! [`place`](super::place) returns; the result is the same in the end.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::App;

use super::{Candidate, order, resolved};
use crate::desired_state::DesiredState;
use crate::scaling::{ReplicaReport, Scaling};
use crate::time::Time;

/// Time for which a component may be pending on its node, which may be fetching and compiling it,
/// before the next node by rank starts it as well; after twice this time, the one after that does.
pub const PENDING_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that a node reports for the current declaration of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// The component runs there.
    Running,
    /// The node can't run it.
    Failed,
    /// Nothing is reported: the node may be starting it.
    Pending,
}

/// A node's assignment for a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignment {
    /// Run it.
    Run,
    /// Keep it running if it runs, and don't start it: its new nodes are not ready yet.
    Keep,
}

/// Computes the assignments of one node, and remembers since when components have too few replicas.
#[derive(Debug, Default)]
pub struct Assignments {
    underreplicated: BTreeMap<ComponentId, Time>,
    scaling: Scaling,
}

impl Assignments {
    /// Updates the load of the components whose replica count follows it ([`Scaling::update`]).
    pub fn handle_load<'a>(
        &mut self,
        now: Time,
        apps: impl Iterator<Item = &'a App>,
        candidates: &[Candidate<'_>],
        report: impl Fn(&ComponentId, NodeId) -> ReplicaReport,
    ) {
        self.scaling.update(now, apps, candidates, report);
    }

    /// The numbers of replicas that follow the load.
    pub fn scaling(&self) -> &Scaling {
        &self.scaling
    }

    /// The assignments of node `me` for the components of `desired`. Components that are left out are to be
    /// stopped. `state` returns what each node reports, this one included.
    pub fn update(
        &mut self,
        now: Time,
        me: NodeId,
        desired: &DesiredState,
        candidates: &[Candidate<'_>],
        state: impl Fn(&ComponentId, NodeId) -> ReplicaState,
    ) -> BTreeMap<ComponentId, Assignment> {
        let (mut assignments, mut underreplicated) = (BTreeMap::new(), BTreeMap::new());
        for app in desired.apps() {
            for (name, spec) in &app.components {
                let component = ComponentId::new(app.name.clone(), name.clone());
                let mut ranked = order(&component, &spec.on, spec.spread.as_deref(), candidates);
                ranked.retain(|node| desired.dividing_store(&component, *node).is_none());
                let replicas = resolved(self.scaling.replicas(&component, spec), ranked.len());
                let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
                let state = |node| state(&component, node);
                let running =
                    ranked.iter().filter(|node| state(**node) == ReplicaState::Running).count();
                let mut underreplicated_for = Duration::ZERO;
                if running < replicas.min(ranked.len()) {
                    let since = self.underreplicated.get(&component).copied().unwrap_or(now);
                    underreplicated_for = now.since(since);
                    underreplicated.insert(component.clone(), since);
                }
                if let Some(assignment) =
                    assignment(me, &ranked, replicas, state, underreplicated_for)
                {
                    assignments.insert(component, assignment);
                }
            }
        }
        self.underreplicated = underreplicated;
        assignments
    }

    /// When to call [`Assignments::update`] next although nothing has changed, if at all.
    pub fn next_update(&self, now: Time) -> Option<Time> {
        let due = |since: &Time| {
            let timeouts = now.since(*since).as_secs() / PENDING_TIMEOUT.as_secs() + 1;
            since.plus(PENDING_TIMEOUT.saturating_mul(u32::try_from(timeouts).unwrap_or(u32::MAX)))
        };
        self.underreplicated.values().map(due).chain(self.scaling.next_update()).min()
    }
}

/// The assignment of `me` for a component that may run on the nodes `ranked` and has had too few replicas
/// for the time `underreplicated_for`.
fn assignment(
    me: NodeId,
    ranked: &[NodeId],
    replicas: usize,
    state: impl Fn(NodeId) -> ReplicaState,
    underreplicated_for: Duration,
) -> Option<Assignment> {
    let place = ranked.iter().position(|node| *node == me);
    if place.is_some_and(|place| place < replicas) {
        return Some(Assignment::Run);
    }
    let before = ranked.get(..place.unwrap_or(ranked.len())).unwrap_or_default();
    let count = |wanted| before.iter().filter(|node| state(**node) == wanted).count();
    let (running, pending) = (count(ReplicaState::Running), count(ReplicaState::Pending));
    if running >= replicas || before.is_empty() {
        return None;
    }
    let given_up = underreplicated_for.as_secs() / PENDING_TIMEOUT.as_secs();
    let expected =
        running + pending.saturating_sub(usize::try_from(given_up).unwrap_or(usize::MAX));
    Some(if place.is_some() && expected < replicas { Assignment::Run } else { Assignment::Keep })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    const NONE: Duration = Duration::ZERO;

    fn nodes(count: u8) -> Vec<NodeId> {
        (0..count).map(|number| NodeId::from_bytes([number; 32])).collect()
    }

    /// Nodes with one component: which of them run it, and what each knows of the others.
    struct Mesh {
        ranked: Vec<NodeId>,
        broken: BTreeSet<NodeId>,
        runs: BTreeSet<NodeId>,
        told: BTreeMap<(NodeId, NodeId), ReplicaState>,
    }

    impl Mesh {
        fn said_by(&self, node: NodeId) -> ReplicaState {
            match (self.runs.contains(&node), self.broken.contains(&node)) {
                (true, _) => ReplicaState::Running,
                (false, true) => ReplicaState::Failed,
                (false, false) => ReplicaState::Pending,
            }
        }

        fn tell(&mut self, node: NodeId, of: NodeId) {
            self.told.insert((node, of), self.said_by(of));
        }

        fn settle(&mut self, me: NodeId, replicas: usize) {
            let state = |of| self.told.get(&(me, of)).copied().unwrap_or(ReplicaState::Pending);
            match assignment(me, &self.ranked, replicas, state, NONE) {
                Some(Assignment::Run) if !self.broken.contains(&me) => _ = self.runs.insert(me),
                Some(Assignment::Run | Assignment::Keep) => {}
                None => _ = self.runs.remove(&me),
            }
        }
    }

    proptest! {
        #[test]
        fn a_component_that_moves_is_never_gone_and_ends_where_it_should(
            count in 1..9u8, replicas in 1..4usize, seed in any::<u64>(),
        ) {
            let mut random = SmallRng::seed_from_u64(seed);
            let ranked = nodes(count);
            let broken = ranked.iter().copied().filter(|_| random.random_bool(0.3)).collect();
            let able: Vec<NodeId> =
                ranked.iter().copied().filter(|node| !BTreeSet::contains(&broken, node)).collect();
            let runs = able.last().copied().into_iter().collect();
            let mut mesh = Mesh { ranked, broken, runs, told: BTreeMap::new() };
            for step in 0..200 {
                let mut drawn = || mesh.ranked[random.random_range(0..mesh.ranked.len())];
                let (me, of) = (drawn(), drawn());
                mesh.tell(me, of);
                mesh.settle(me, replicas);
                prop_assert!(able.is_empty() || !mesh.runs.is_empty(), "gone in step {}", step);
            }
            for _ in 0..=count {
                for me in mesh.ranked.clone() {
                    mesh.ranked.clone().into_iter().for_each(|of| mesh.tell(me, of));
                    mesh.settle(me, replicas);
                }
            }
            let expected: BTreeSet<NodeId> = able.into_iter().take(replicas).collect();
            prop_assert_eq!(mesh.runs, expected);
        }
    }

    #[test]
    fn a_node_that_stays_pending_is_replaced_by_one_node_and_not_by_all() {
        let ranked = nodes(9);
        let started = |underreplicated_for| {
            let assignment = |node: &NodeId| {
                assignment(*node, &ranked, 1, |_| ReplicaState::Pending, underreplicated_for)
            };
            ranked.iter().filter(|node| assignment(node) == Some(Assignment::Run)).count()
        };
        assert_eq!(
            [NONE, PENDING_TIMEOUT / 2, PENDING_TIMEOUT, PENDING_TIMEOUT * 2].map(started),
            [1, 1, 2, 3]
        );
    }

    #[test]
    fn a_replica_stops_if_no_node_qualifies_and_otherwise_waits_for_its_successor() {
        let (me, other) = (NodeId::from_bytes([7; 32]), nodes(1));
        let assignment = |ranked: &[NodeId], state| assignment(me, ranked, 1, |_| state, NONE);
        assert_eq!(assignment(&[], ReplicaState::Pending), None);
        assert_eq!(assignment(&other, ReplicaState::Pending), Some(Assignment::Keep));
        assert_eq!(assignment(&other, ReplicaState::Failed), Some(Assignment::Keep));
        assert_eq!(assignment(&other, ReplicaState::Running), None);
    }

    #[test]
    fn the_next_update_is_due_at_each_pending_timeout() {
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let mut assignments = Assignments::default();
        assert_eq!(assignments.next_update(at(5)), None);
        assignments.underreplicated.insert("app/web".parse().unwrap(), at(10));
        assert_eq!(assignments.next_update(at(10)), Some(at(70)));
        assert_eq!(assignments.next_update(at(70)), Some(at(130)));
    }
}
