//! The declaration of the store, and the events that change its members: an operator's commands, and losses of data.

use std::time::Duration;

use rand::Rng as _;
use wattle_contracts::consensus::{EntryKind, Member};
use wattle_contracts::id::Labels;
use wattle_contracts::record::{
    ProviderKind, ProviderSpec, Replication, ReplicationMode, StoreInstance,
};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::{KnownNode, Placement, Replica, Standing};

use super::data::Data;
use super::node::{Input, Node, id_of, number_of};
use super::{Checked, FIRST_TIEBREAKER, NODES, World};
use crate::rng::Seeded;
use crate::trace::micros;

/// The declarations: the number of replicas, and whether there is a tiebreaker. 0 is an unreplicated store.
const SHAPES: [(u32, bool); 9] = [
    (3, false),
    (3, false),
    (2, true),
    (2, true),
    (2, false),
    (5, false),
    (3, true),
    (1, false),
    (0, false),
];

const MAX_REVOKED: usize = 2;

#[derive(Debug)]
pub(super) struct Operator {
    pub(super) shape: (u32, bool),
    pub(super) revoked: Vec<usize>,
    /// Whether replicas are lost also while the store recovers from the last change. The store may then need a
    /// take-over, but must still lose nothing without one.
    pub(super) is_reckless: bool,
    /// Whether the store has recovered from the last change.
    pub(super) is_settled: bool,
    /// Whether one of those changes was the loss of a replica.
    has_loss: bool,
    /// Whether folders are lost instead of damaged.
    loses_folders: bool,
}

impl Operator {
    pub(super) fn draw(rng: &mut Seeded, seed: u64) -> Self {
        Self {
            shape: SHAPES[rng.random_range(0..SHAPES.len() - 1)],
            revoked: Vec::new(),
            is_reckless: rng.random_ratio(1, 4),
            is_settled: false,
            has_loss: false,
            // Not drawn, so that the seeds of known rare sequences keep their schedules.
            loses_folders: seed % 4 == 1,
        }
    }
}

impl World {
    /// Makes the change with the number `kind`, if the store can bear it, and returns its name.
    pub(super) fn operate(
        &mut self,
        kind: u32,
        victim: usize,
        time: Duration,
    ) -> Result<Option<&'static str>, String> {
        let Operator { shape: (replicas, _), is_reckless, is_settled, has_loss, .. } =
            self.operator;
        let is_sound = |node: &&Node| !node.is_off && node.saved.meta.standing == Standing::Member;
        let has_spare = self.nodes.iter().filter(is_sound).count() >= 2;
        let may_lose = (is_reckless && has_spare) || (is_settled && replicas >= 2);
        let copies = self.wanted(false) + self.wanted(true);
        let node = &mut self.nodes[victim];
        let name = match kind {
            8 if node.saved.meta.standing != Standing::Dissolved
                && !node.data.has_flipped_bit() =>
            {
                node.backup = (node.saved.clone(), node.data.clone());
                node.backup.1.flushed.clone_from(&node.data.values);
                return Ok(Some("backups"));
            }
            9 | 10 if is_reckless || !has_loss => {
                let has_home = !self.operator.revoked.contains(&0);
                self.operator.shape =
                    self.pick(&SHAPES[..8 + usize::from(has_home)]).unwrap_or_default();
                self.operator.is_settled = false;
                self.spread_news();
                return Ok(Some("changes of the number of replicas"));
            }
            11 if may_lose => {
                self.restore(victim, time / 4);
                "restored backups"
            }
            12 if may_lose && self.operator.revoked.len() < MAX_REVOKED && replicas > 0 => {
                node.is_off = true;
                self.end(victim, 0, time);
                self.operator.revoked.push(victim);
                "revoked nodes"
            }
            13 if may_lose && self.operator.loses_folders => {
                self.end(victim, 0, time / 4);
                self.nodes[victim].data =
                    Data { is_damaged: true, is_missing: true, ..Data::default() };
                "lost folders"
            }
            13 if may_lose => {
                node.data.is_damaged = true;
                self.with_replica(victim, Replica::detach);
                "damaged files"
            }
            14 if may_lose && !is_reckless && copies >= 3 => {
                node.data.flip_bit();
                "flipped bits"
            }
            15 if may_lose && self.take_over(victim) => {
                self.partition(1 << victim, time);
                "take-overs"
            }
            _ => return Ok(None),
        };
        (self.operator.is_settled, self.operator.has_loss) = (false, true);
        self.spread_news();
        self.poll(victim).map(|()| Some(name))
    }

    pub(super) fn take_over(&mut self, node: usize) -> bool {
        let (now, wall) = (self.now, UnixMillis(micros(self.now) / 1000));
        let take_over = |it: &mut Replica| it.take_over(now, wall).map(|()| it.meta().lineage).ok();
        let lineage = self.with_replica(node, take_over).flatten();
        lineage.inspect(|lineage| self.history.note_lineage(*lineage, true)).is_some()
    }

    /// Lets each node notice a change, in its own time.
    pub(super) fn spread_news(&mut self) {
        for node in 0..NODES {
            let at = self.now.plus(self.up_to(1000));
            self.input_at(at, node, Input::Reconcile);
        }
    }

    /// Does for the replica on a node what the daemon does after each change of the mesh.
    pub(super) fn reconcile(&mut self, number: usize) -> Checked {
        let (now, placement) = (self.now, self.placement(number)?);
        let has_replica = |node: &usize| {
            !self.nodes[*node].is_off && self.nodes[*node].saved.meta.standing.owns_data()
        };
        let holders: Vec<usize> = (0..NODES).filter(has_replica).collect();
        let may_found = number == 0 && self.operator.shape.0 > 0;
        let has_flip = self.nodes.iter().any(|node| node.data.has_flipped_bit());
        let verifies = has_flip || (self.conditions.kinds != 0 && self.rng.random_ratio(1, 20));
        let is_first = !self.counts.contains_key("tenures");
        self.with_replica(number, |replica| {
            replica.set_placement(now, Some(placement));
            if may_found && (is_first || replica.meta().standing == Standing::Dissolved) {
                replica.found(now, UnixMillis(micros(now) / 1000));
            }
            holders.iter().for_each(|node| replica.probe(id_of(*node)));
            if verifies && replica.is_leader() {
                replica.verify(now);
            }
        });
        Ok(())
    }

    fn placement(&self, viewer: usize) -> Result<Placement, String> {
        let role = |role: &str| Labels::from([("role".into(), role.into())]);
        let labels = [role("till"), role("office")];
        let (replicas, has_tiebreaker) = self.operator.shape;
        let tiebreaker = has_tiebreaker.then(|| labels[1].clone().into());
        let replication =
            Replication { replicas, mode: ReplicationMode::Majority, spread: None, tiebreaker };
        let spec = ProviderSpec {
            on: labels[0].clone().into(),
            replication: (replicas > 0).then(|| Box::new(replication)),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        };
        let known = self.nodes.iter().enumerate().map(|(number, node)| KnownNode {
            id: node.id,
            labels: &labels[usize::from(number >= FIRST_TIEBREAKER)],
            is_alive: node.process.is_some() || number == viewer,
        });
        let store = "shop/stock".parse().map_err(|why| format!("{why}"))?;
        let revoked = self.operator.revoked.iter().copied().map(id_of).collect();
        let instance = StoreInstance { store, site: None };
        Ok(Placement::new(&instance, (&spec, Some(id_of(0))), known, revoked))
    }

    /// The number of tiebreakers, or of other replicas, that the store should have.
    fn wanted(&self, is_tiebreaker: bool) -> usize {
        let (replicas, has_tiebreaker) = self.operator.shape;
        let nodes = (0..NODES).filter(|node| (*node >= FIRST_TIEBREAKER) == is_tiebreaker);
        let nodes = nodes.filter(|node| !self.operator.revoked.contains(node)).count();
        nodes.min(if is_tiebreaker { has_tiebreaker.into() } else { replicas as usize })
    }

    pub(super) fn note_convergence(&mut self) {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        if processes.all(|it| it.shape == self.operator.shape) && self.settled_members().is_some() {
            (self.operator.is_settled, self.operator.has_loss) = (true, false);
        }
    }

    /// The members, if they are as declared, all have sound data, and no other node has any.
    pub(super) fn settled_members(&self) -> Option<Vec<Member>> {
        let leader = self.nodes.iter().find(|node| node.is_serving())?.replica()?;
        let membership = leader.membership();
        let is_settled = |(number, node): (usize, &Node)| {
            let (meta, entries) = (&node.saved.meta, &node.saved.entries);
            let Some(member) = membership.on(node.id) else {
                return self.operator.revoked.contains(&number) || !meta.standing.owns_data();
            };
            let mut later = entries.iter().filter(|it| it.position.index > membership.index);
            (meta.id, &meta.standing) == (member.id, &Standing::Member)
                && node
                    .replica()
                    .map(Replica::meta)
                    .is_none_or(|now| (now.id, &now.standing) == (meta.id, &meta.standing))
                && meta.applied >= membership.index.max(meta.whole_from)
                && !later.any(|entry| matches!(entry.kind, EntryKind::Members(_)))
                && !(node.is_off || node.data.is_damaged || node.data.has_flipped_bit())
                && member.is_voter
                    == (!member.is_tiebreaker || self.wanted(false).is_multiple_of(2))
        };
        let count = |kind| membership.members.iter().filter(|it| it.is_tiebreaker == kind).count();
        let is_placed = |it: &Member| it.is_tiebreaker == (number_of(it.node) >= FIRST_TIEBREAKER);
        let is_declared = [false, true].iter().all(|kind| count(*kind) == self.wanted(*kind))
            && membership.members.iter().all(is_placed);
        (is_declared && self.nodes.iter().enumerate().all(is_settled))
            .then(|| membership.members.clone())
    }
}
