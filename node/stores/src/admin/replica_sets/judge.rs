//! Combines the reports of a store's replicas.

use std::collections::BTreeSet;

use wattle_contracts::consensus::{Member, ReplicaState, ReplicaStatus};
use wattle_contracts::id::NodeId;
use wattle_contracts::merge::{MergeState, MergeStatus};
use wattle_contracts::record::{Replication, ReplicationMode};
use wattle_contracts::wire;
use wattle_mesh_core::health::list;
use wattle_mesh_core::stores::has_lost_entries;
use wattle_mesh_net::{NodeStatus, NodeView, View};
use wattle_node_api::{ReplicaInfo, ReplicaRole, ReplicaSet};

use super::{Group, Reports};

pub(super) struct Judge<'a> {
    pub(super) group: &'a Group<'a>,
    pub(super) view: &'a View,
    /// Whether a node is revoked.
    pub(super) is_gone: &'a (dyn Fn(NodeId) -> bool + Sync),
}

impl Judge<'_> {
    pub(super) fn majority(&self, reports: &Reports<ReplicaStatus>) -> ReplicaSet {
        let all = || reports.iter().filter_map(|(node, status)| Some((*node, status.as_ref()?)));
        let current = |status: &ReplicaStatus| {
            status.state != ReplicaState::Fenced
                && all().all(|(_, other)| !other.lineage.fences(&status.lineage))
        };
        let best = all().max_by_key(|(_, status)| {
            let takes_part = matches!(status.state, ReplicaState::Leader | ReplicaState::Follower);
            (
                current(status),
                takes_part,
                status.last.term,
                status.state == ReplicaState::Leader,
                status.commit,
            )
        });
        // The tiebreaker of a site that a stick has rebuilt knows only the old machines.
        let informed =
            best.filter(|(node, status)| current(status) || !self.group.beyond_gap.contains(node));
        let listed = informed.map_or(&[][..], |(_, status)| &status.members);
        let mut nodes: BTreeSet<NodeId> = listed.iter().map(|one| one.member.node).collect();
        nodes.extend(all().map(|(node, _)| node));
        let silent = self.group.announcers().filter(|node| !reports.contains_key(&node.id));
        nodes.extend(silent.filter(|_| listed.is_empty()).map(|node| node.id));
        let describe = |node: NodeId| {
            let member = listed.iter().find(|one| one.member.node == node);
            let status = reports.get(&node).and_then(Option::as_ref);
            let is_tiebreaker = member.map(|one| one.member.is_tiebreaker);
            let is_tiebreaker = status.map(|own| own.is_tiebreaker).or(is_tiebreaker) == Some(true);
            let voter = member.is_some_and(|one| one.member.is_voter);
            let is_rolled_back = best
                .zip(member)
                .zip(status)
                .is_some_and(|(((_, leader), member), own)| has_lost_entries(leader, member, own));
            let role = match status.map(|status| (current(status), status.state)) {
                Some((false, _)) => ReplicaRole::Fenced,
                Some((_, ReplicaState::Detached)) => ReplicaRole::Detached,
                Some((_, ReplicaState::Copying)) => ReplicaRole::Learner,
                _ if is_rolled_back => ReplicaRole::Detached,
                // It has lost its replica.
                None if reports.contains_key(&node) => ReplicaRole::Learner,
                Some((_, ReplicaState::Leader)) if best.is_some_and(|(id, _)| id == node) => {
                    ReplicaRole::Leader
                }
                _ if is_tiebreaker => ReplicaRole::Tiebreaker,
                _ if member.is_some() && !voter => ReplicaRole::Learner,
                _ => ReplicaRole::Follower,
            };
            // A fenced replica of Wattle 0.3 refuses to take over.
            let is_new =
                self.view.node(node).is_some_and(|it| it.is_self || it.reads >= wire::RELEASE_0_4);
            let log = status.filter(|status| status.has_data && (is_new || current(status)));
            ReplicaInfo {
                node,
                role,
                voter,
                reachable: reports.contains_key(&node),
                lag: member.and_then(|one| one.lag).filter(|_| !is_rolled_back),
                log: log
                    .map(|status| (status.lineage.epoch().0, status.last.term, status.last.index)),
                problem: status.and_then(|status| status.problem.clone()),
            }
        };
        let mut set = self.set(nodes.into_iter().map(describe).collect());
        let leader = set.members.iter().find(|one| one.role == ReplicaRole::Leader);
        set.leader = leader.map(|one| one.node).filter(|_| set.has_majority());
        set.quorum = set.leader.is_some();
        set.generation = best.map_or(0, |(_, status)| status.lineage.epoch().take_overs());
        let members: Vec<Member> = listed.iter().map(|one| one.member).collect();
        let known: Vec<_> = members.iter().filter_map(|one| self.view.node(one.node)).collect();
        let is_placed = self.group.candidates(&known).is_settled(&members, self.is_gone);
        // A replica that has not heard of its removal still reports that it follows.
        let has_strays = all().any(|(node, _)| members.iter().all(|one| one.node != node));
        finish(set, is_placed && !has_strays)
    }

    /// A node that was not `asked` is taken at its announcement.
    pub(super) fn each_side(&self, reports: &Reports<MergeStatus>, asked: &[NodeId]) -> ReplicaSet {
        let reporting =
            reports.iter().filter(|(_, status)| status.is_some()).map(|(node, _)| *node);
        // A store that is on all nodes does not miss one that has left.
        let is_on_all = self.replication().is_some_and(|one| one.replicas == Replication::ALL);
        let silent =
            self.group.announcers().filter(|node| !is_on_all || node.status != NodeStatus::Left);
        let silent = silent.map(|node| node.id);
        let nodes: BTreeSet<NodeId> =
            silent.filter(|node| !reports.contains_key(node)).chain(reporting).collect();
        let most = reports.values().flatten().map(|status| status.writes).max().unwrap_or(0);
        let describe = |node: &NodeId| {
            let status = reports.get(node).and_then(Option::as_ref);
            let is_copying = status.is_some_and(|status| status.state == MergeState::Copying);
            ReplicaInfo {
                node: *node,
                role: if is_copying { ReplicaRole::Learner } else { ReplicaRole::Replica },
                voter: false,
                reachable: status.is_some()
                    || (!asked.contains(node) && self.view.node(*node).is_some_and(is_alive)),
                lag: status.map(|status| most - status.writes),
                log: None,
                problem: status.and_then(|status| status.problem.clone()),
            }
        };
        let mut set = self.set(nodes.iter().map(describe).collect());
        set.quorum = set.members.iter().any(|one| one.reachable && one.role.works());
        let candidates = self.group.candidates(&[]);
        let is_placed = candidates.is_filled(set.declared as usize, |node| nodes.contains(&node));
        finish(set, is_placed)
    }

    /// Whether all replicas are across an air gap, so that nothing is known of them. A site that had a tiebreaker before
    /// it was declared offline keeps that one on this side.
    pub(super) fn is_offline(&self, set: &ReplicaSet) -> bool {
        let is_sound_tiebreaker =
            |one: &ReplicaInfo| one.role == ReplicaRole::Tiebreaker && one.problem.is_none();
        let is_left_behind = |one: &ReplicaInfo| {
            one.role == ReplicaRole::Fenced && self.group.beyond_gap.contains(&one.node)
        };
        set.members.iter().any(|one| self.is_on_offline_node(one))
            && set.members.iter().all(|one| {
                self.is_on_offline_node(one) || is_sound_tiebreaker(one) || is_left_behind(one)
            })
    }

    /// The reason why a store that has replicas does not serve or needs attention.
    pub(super) fn problem(&self, set: &ReplicaSet) -> Option<String> {
        let instance = &self.group.instance;
        let named = |is_one: &dyn Fn(&ReplicaInfo) -> bool| {
            let names: Vec<String> = set
                .members
                .iter()
                .filter(|one| is_one(one))
                .map(|one| self.name(one.node))
                .collect();
            (!names.is_empty()).then(|| list(&names))
        };
        // An offline site reaches its tiebreaker only in port.
        let is_excused = |one: &ReplicaInfo| {
            set.quorum && one.role == ReplicaRole::Tiebreaker && self.is_on_offline_node(one)
        };
        let mut all = Vec::from_iter(
            named(&|one| !one.reachable && !(self.is_gone)(one.node) && !is_excused(one))
                .map(|names| format!("{names} can't be reached")),
        );
        all.extend(
            named(&|one| !one.reachable && (self.is_gone)(one.node))
                .map(|names| format!("the mesh has revoked {names}")),
        );
        let learning =
            if set.quorum { "the data is being copied to" } else { "the data is missing on" };
        for (role, state) in [
            (ReplicaRole::Learner, learning),
            (ReplicaRole::Detached, "a restored or damaged replica is on"),
            (ReplicaRole::Fenced, "a fenced replica is on"),
        ] {
            all.extend(
                named(&|one| one.reachable && one.role == role)
                    .map(|names| format!("{state} {names}")),
            );
        }
        let reported = set.members.iter().find_map(|one| Some((one.node, one.problem.as_ref()?)));
        all.extend(reported.map(|(node, why)| format!("on {}, {why}", self.name(node))));
        if !set.quorum {
            if !set.has_contact() && set.members.iter().any(|one| !one.reachable) {
                if set.has_whole_replica() || !set.kept.is_empty() {
                    all.push(format!(
                        "if its site has lost these nodes for good, {}",
                        self.remedy(set)
                    ));
                }
                return Some(format!("there is no contact with {instance}: {}", all.join("; ")));
            }
            if set.mode == ReplicationMode::EachSide {
                return Some(format!("{instance} has no replica that serves: {}", all.join("; ")));
            }
            if set.has_majority() {
                all.push("its replicas are electing one".into());
                return Some(format!("{instance} has no leader: {}", all.join("; ")));
            }
            all.push(self.remedy(set));
            return Some(format!("{instance} has no quorum: {}", all.join("; ")));
        }
        all.extend(
            named(&|one| one.reachable && one.role == ReplicaRole::Follower && !one.voter).map(
                |names| format!("its leader has not yet reached the removed replica on {names}"),
            ),
        );
        let ties = set.members.iter().filter(|one| one.role == ReplicaRole::Tiebreaker).count();
        let count = set.members.len() - ties;
        if count < set.declared as usize {
            all.push(format!("it has {count} of {} replicas", set.declared));
        }
        // An offline site does without a tiebreaker in the office.
        let able = self.group.candidates(&[]).eligible(true).find_map(|it| self.view.node(it.id));
        let is_out_of_reach = able.is_some_and(|node| self.group.beyond_gap.contains(&node.id));
        let wants_one = self.replication().is_some_and(|one| one.tiebreaker.is_some());
        if ties == 0 && wants_one && !is_out_of_reach {
            all.push("it has no tiebreaker".into());
        }
        (!all.is_empty()).then(|| format!("{instance} serves, but {}", all.join("; ")))
    }

    fn is_on_offline_node(&self, replica: &ReplicaInfo) -> bool {
        self.view.node(replica.node).is_some_and(|node| self.view.is_offline(node))
    }

    fn replication(&self) -> Option<&Replication> {
        self.group.spec.replication.as_deref()
    }

    /// The set of these `members`, before it is judged.
    fn set(&self, mut members: Vec<ReplicaInfo>) -> ReplicaSet {
        members.sort_by_key(|one| one.role.clone());
        let eligible = self.group.nodes.iter().filter(|node| node.status != NodeStatus::Left);
        ReplicaSet {
            mode: self.replication().map_or(ReplicationMode::Majority, |one| one.mode).into(),
            declared: match self.replication().map_or(1, |one| one.replicas) {
                Replication::ALL => u32::try_from(eligible.count()).unwrap_or(u32::MAX),
                count => count,
            },
            leader: None,
            quorum: false,
            settled: false,
            complete: false,
            generation: 0,
            last_write: None,
            kept: Vec::new(),
            members,
        }
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.view.node(node).and_then(|node| node.name.clone()).unwrap_or_else(|| node.short())
    }
}

fn finish(set: ReplicaSet, is_placed: bool) -> ReplicaSet {
    let settled =
        set.quorum && is_placed && set.members.iter().all(|one| !one.reachable || one.role.works());
    ReplicaSet { settled, complete: settled && set.members.iter().all(|one| one.reachable), ..set }
}

fn is_alive(node: &NodeView) -> bool {
    node.status == NodeStatus::Alive
}
