//! The declaration of the store, and the events that change its members: an operator's commands, and losses of data.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::{EntryKind, Member};
use wattle_contracts::id::Labels;
use wattle_contracts::record::{
    ProviderKind, ProviderSpec, Replication, ReplicationMode, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::consensus::{Replica, Standing};

use super::data::Data;
use super::node::{Backup, Input, Node, number_of};
use super::{FIRST_TIEBREAKER, Mutant, NODES, World};
use crate::rng::Seeded;

/// The declarations: the number of replicas, and whether there is a tiebreaker. 0 is a declaration of Wattle 0.3 without `replicas`.
pub(super) const SHAPES: [(u32, bool); 9] = [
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

/// The nodes' label, its value on tiebreakers, and the values that `on` may select.
pub(super) const ROLE: &str = "role";
const OFFICE: &str = "office";
pub(super) const SELECTIONS: [&[&str]; 3] = [&["till", "kiosk"], &["till"], &["kiosk"]];

pub(super) const MAX_REVOKED: usize = 2;

/// The labels that a node has at first.
pub(super) fn first_labels(number: usize) -> Labels {
    let role = if number >= FIRST_TIEBREAKER { OFFICE } else { SELECTIONS[0][number % 2] };
    Labels::from([(ROLE.into(), role.into())])
}

pub(super) struct Operator {
    pub(super) instance: StoreInstance,
    pub(super) is_declared: bool,
    pub(super) shape: (u32, bool),
    /// The shape to declare again once a repair is done.
    pub(super) shape_after_repair: Option<(u32, bool)>,
    pub(super) on: &'static [&'static str],
    /// The earlier declarations.
    pub(super) earlier: Vec<ProviderSpec>,
    /// The home of each incarnation.
    pub(super) homes: Vec<usize>,
    /// A node whose clock is decades off.
    pub(super) wrong_clock: Option<usize>,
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
    pub(super) fn draw(rng: &mut Seeded) -> Self {
        Self {
            shape: SHAPES[rng.random_range(0..SHAPES.len() - 1)],
            shape_after_repair: None,
            revoked: Vec::new(),
            is_reckless: rng.random_ratio(1, 4),
            is_settled: false,
            has_loss: false,
            loses_folders: rng.random_ratio(1, 4),
            instance: StoreInstance { store: "shop/stock".parse().unwrap(), site: None },
            is_declared: true,
            on: SELECTIONS[0],
            earlier: Vec::new(),
            homes: vec![0],
            wrong_clock: rng.random_ratio(1, 4).then(|| rng.random_range(0..NODES)),
        }
    }

    pub(super) fn declare(&mut self, shape: (u32, bool), on: &'static [&'static str]) {
        self.is_declared = true;
        self.earlier.extend(self.spec());
        self.shape = shape;
        self.on = on;
    }

    pub(super) fn spec(&self) -> Option<ProviderSpec> {
        let selector = |roles| serde_json::from_value(serde_json::json!({ ROLE: roles })).unwrap();
        let (replicas, has_tiebreaker) = self.shape;
        let tiebreaker = has_tiebreaker.then(|| selector([OFFICE].as_slice()));
        let replication = Replication {
            replicas,
            mode: ReplicationMode::Majority,
            spread: None,
            tiebreaker,
            is_implied: false,
        };
        self.is_declared.then(|| ProviderSpec {
            on: selector(self.on),
            replication: (replicas > 0).then(|| Box::new(replication)),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        })
    }

    /// The incarnation of the store that is declared now.
    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation(self.homes.len() as u16 - 1)
    }

    pub(super) fn describe(&self) -> String {
        let Self { shape, on, homes, revoked, is_reckless, .. } = self;
        format!(
            "{shape:?} on {on:?}, homes {homes:?}, revoked {revoked:?}, reckless: {is_reckless}"
        )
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
            8 if !node.data.has_flipped_bit() => {
                self.back_up(victim);
                return Ok(Some("backups"));
            }
            9 | 10 if is_reckless || !has_loss => {
                let has_home = !self.operator.revoked.contains(&0);
                let shape = self.pick(&SHAPES[..8 + usize::from(has_home)]).unwrap_or_default();
                self.operator.declare(shape, self.operator.on);
                self.operator.is_settled = false;
                self.spread_news();
                return Ok(Some("changes of the number of replicas"));
            }
            11 if may_lose => {
                self.restore(victim, time / 4);
                "restored backups"
            }
            12 if may_lose && self.operator.revoked.len() < MAX_REVOKED && replicas > 0 => {
                self.revoke(victim);
                "revoked nodes"
            }
            13 if may_lose && self.operator.loses_folders => {
                self.lose_folder(victim, time / 4);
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

    pub(super) fn back_up(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.backup = Backup {
            saved: node.saved.clone(),
            data: Data { flushed: node.data.values.clone(), ..node.data.clone() },
            records: node.records.clone(),
            kept: node.kept.clone(),
        };
    }

    /// Puts a node's backup in place without telling the node.
    pub(super) fn restore_image(&mut self, number: usize, downtime: Duration) {
        self.end(number, 0, downtime);
        let node = &mut self.nodes[number];
        let backup = node.backup.clone();
        node.saved = backup.saved;
        node.data = backup.data;
        node.records = backup.records;
        node.kept = backup.kept;
    }

    pub(super) fn restore(&mut self, number: usize, downtime: Duration) {
        self.restore_image(number, downtime);
        self.nodes[number].records.is_held = true;
        if self.is_broken(Mutant::RestoredKeepsVote) {
            return;
        }

        let meta = &mut self.nodes[number].saved.meta;
        if self.backups_have_log { meta.mark_restored_with_log() } else { meta.mark_restored() }
    }

    pub(super) fn lose_folder(&mut self, number: usize, downtime: Duration) {
        self.end(number, 0, downtime);
        self.nodes[number].data = Data { is_damaged: true, is_missing: true, ..Data::default() };
    }

    pub(super) fn revoke(&mut self, number: usize) {
        self.nodes[number].is_off = true;
        self.nodes[number].backup = Backup::default();
        self.restore_image(number, Duration::ZERO);
        self.operator.revoked.push(number);
    }

    /// Lets each node notice a change, in its own time.
    pub(super) fn spread_news(&mut self) {
        (0..NODES).for_each(|node| self.plan_reconciliation(node));
    }

    pub(super) fn plan_reconciliation(&mut self, node: usize) {
        let at = self.now.plus(self.up_to(1000));
        self.input_at(at, node, Input::Reconcile);
    }

    /// Whether a node has the labels of a tiebreaker, or those of another replica.
    pub(super) fn fits(&self, node: usize, is_tiebreaker: bool) -> bool {
        let role = self.nodes[node].labels[ROLE].as_str();
        !self.operator.revoked.contains(&node)
            && if is_tiebreaker { role == OFFICE } else { self.operator.on.contains(&role) }
    }

    /// The number of tiebreakers, or of other replicas, that the store should have.
    pub(super) fn wanted(&self, is_tiebreaker: bool) -> usize {
        let (replicas, has_tiebreaker) = self.operator.shape;
        let nodes = (0..NODES).filter(|node| self.fits(*node, is_tiebreaker)).count();
        nodes.min(if is_tiebreaker { has_tiebreaker.into() } else { replicas as usize })
    }

    pub(super) fn note_convergence(&mut self) {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let spec = self.operator.spec();
        if processes.all(|it| it.spec == spec) && self.settled_members().is_some() {
            self.operator.is_settled = true;
            self.operator.has_loss = false;
            self.ledger.owed.clear();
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
        let is_placed = |it: &Member| self.fits(number_of(it.node), it.is_tiebreaker);
        let is_declared = [false, true].iter().all(|kind| count(*kind) == self.wanted(*kind))
            && membership.members.iter().all(is_placed);
        (is_declared && self.nodes.iter().enumerate().all(is_settled))
            .then(|| membership.members.clone())
    }
}
