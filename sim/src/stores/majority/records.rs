//! A node's records, and the model of the daemon's use of [`wattle_mesh_core::stores`].

use rand::RngExt as _;
use wattle_contracts::consensus::{Lineage, Message};
use wattle_contracts::record::{StoreDeletion, StoreEvent, StoreEventKind};
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::consensus::{KnownNode, Placement, Replica, Saved};
use wattle_mesh_core::stores::{Deletions, EpochDirectory, Sender, StoreFacts, Surroundings};

use super::data::Data;
use super::node::{id_of, number_of};
use super::{Mutant, NODES, World};

/// A node's on-disk state besides its replica.
#[derive(Clone, Default)]
pub(super) struct Records {
    /// The recorded lineages, each with its writer.
    pub(super) lineages: Vec<(usize, Lineage)>,
    /// The incarnation after the last recorded deletion.
    pub(super) incarnation: Incarnation,
    /// The incarnation of the node's data.
    pub(super) carried_out: Incarnation,
    /// Whether the node was restored, and has not heard from another one since.
    pub(super) is_held: bool,
}

impl Records {
    fn merge(&mut self, other: &Self) {
        self.incarnation = self.incarnation.max(other.incarnation);
        self.is_held = false;
        for lineage in &other.lineages {
            if !self.lineages.contains(lineage) {
                self.lineages.push(*lineage);
            }
        }
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.carried_out < self.incarnation
    }
}

impl World {
    /// Does for the replica on a node what the daemon does after each change of the mesh.
    pub(super) fn reconcile(&mut self, number: usize) {
        for other in self.peers(number) {
            let theirs = self.nodes[other].records.clone();
            self.nodes[number].records.merge(&theirs);
        }
        if self.nodes[number].records.is_deleted() {
            return self.carry_out_deletion(number);
        }

        let now = self.now;
        let wall = self.wall(number);
        let mut holders = self.peers(number);
        holders.retain(|node| self.nodes[*node].saved.meta.standing.owns_data());
        let around = Surroundings {
            uptime: now.elapsed(),
            has_heard: true,
            is_announced: !holders.is_empty(),
        };
        let founding = self.with_facts(number, |mut facts| {
            let forgets =
                self.is_broken(Mutant::FoundDespiteRecords) && self.operator.homes.len() == 1;
            if forgets {
                facts.histories = Default::default();
            }
            let is_free = forgets || !self.nodes[number].records.is_held;
            facts.founding(around, wall).ok().filter(|_| facts.is_founder() && is_free)
        });
        let own = self.nodes[number].replica().map(|it| it.meta().lineage).unwrap_or_default();
        let writer = |node| self.sender(number, number_of(node));
        let successor = self.with_facts(number, |facts| facts.successor(&own, writer));
        let placement = self.placement(number);
        let has_flip = self.nodes.iter().any(|node| node.data.has_flipped_bit());
        let verifies = has_flip || (self.conditions.kinds != 0 && self.rng.random_ratio(1, 20));

        self.with_replica(number, |replica| {
            replica.set_placement(now, placement);
            successor.into_iter().for_each(|lineage| replica.handle_lineage(lineage));
            founding.into_iter().for_each(|epoch| replica.found(now, wall, epoch));
            holders.iter().for_each(|node| replica.probe(now, id_of(*node)));
            if verifies && replica.is_leader() {
                replica.verify(now);
            }
        });
        self.drop_replaced(number);
    }

    /// Records the lineage that a node leads, unless its records name it.
    pub(super) fn record_lineage(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let Some(lineage) = node.replica().and_then(Replica::led_lineage) else { return };
        if node.records.lineages.iter().all(|(_, known)| known.id != lineage.id) {
            node.records.lineages.push((number, lineage));
            self.spread_news();
        }
    }

    pub(super) fn receive(&mut self, number: usize, from: usize, message: Message) {
        let node = &self.nodes[number];
        let status = node.replica().and_then(Replica::status);
        let earlier = || match self.mutant {
            Some(Mutant::DropInvitations) => Vec::new(),
            _ => self.operator.earlier.clone(),
        };
        let admit = |it: StoreFacts<'_>| it.admit(self.sender(number, from), &message, earlier);
        let is_admitted = status.is_some_and(|own| Sender::is_routine(&own, id_of(from), &message))
            || (!node.records.is_deleted() && self.with_facts(number, admit).is_ok());

        let now = self.now;
        if is_admitted {
            self.with_replica(number, |it| it.handle_message(now, id_of(from), message));
        } else {
            self.with_replica(number, |it| it.probe(now, id_of(from)));
        }
    }

    pub(super) fn with_facts<T>(
        &self,
        number: usize,
        decide: impl FnOnce(StoreFacts<'_>) -> T,
    ) -> T {
        let node = &self.nodes[number];
        let instance = &self.operator.instance;
        let mut deletions = Deletions::default();
        let next = node.records.incarnation;
        deletions.add(StoreDeletion { store: instance.store.clone(), site: None, next });
        let mut directory = EpochDirectory::default();
        for (writer, lineage) in &node.records.lineages {
            let incarnation = lineage.epoch().incarnation();
            let kind = StoreEventKind::Begun(*lineage);
            directory
                .add(id_of(*writer), StoreEvent { instance: instance.clone(), incarnation, kind });
        }

        decide(StoreFacts {
            instance,
            spec: node.process.as_ref().and_then(|process| process.spec.as_ref()),
            histories: directory.of(instance, &deletions),
            labels: &node.labels,
            is_home: self.operator.homes.get(usize::from(next.0)) == Some(&number),
            standing: &node.replica().map_or(&node.saved.meta, Replica::meta).standing,
        })
    }

    /// The running nodes with which a node has contact.
    pub(super) fn peers(&self, number: usize) -> Vec<usize> {
        let has_contact = |other: &usize| {
            *other != number
                && self.nodes[*other].process.is_some()
                && self.conditions.passes(number, *other)
                && self.conditions.passes(*other, number)
        };
        (0..NODES).filter(has_contact).collect()
    }

    fn sender(&self, number: usize, from: usize) -> Sender<'_> {
        let is_known = !self.operator.revoked.contains(&from);
        let status = self.nodes[number].replica().and_then(Replica::status);
        let mut members = status.iter().flat_map(|status| &status.members);
        Sender {
            is_member: is_known && members.any(|one| one.member.node == id_of(from)),
            labels: is_known.then_some(&self.nodes[from].labels),
            knows_deletions: true,
        }
    }

    pub(super) fn placement(&self, viewer: usize) -> Option<Placement> {
        let process = self.nodes[viewer].process.as_ref()?;
        let known = self.nodes.iter().map(|node| KnownNode {
            id: node.id,
            labels: &node.labels,
            is_alive: node.process.is_some(),
        });
        let members = process.replica.status().into_iter().flat_map(|status| status.members);
        let members: Vec<_> = members.map(|one| one.member.node).collect();
        let declared = (process.spec.as_ref()?, self.operator.homes.last().copied().map(id_of));
        let is_revoked = |node| self.operator.revoked.contains(&number_of(node));
        Some(Placement::new(&self.operator.instance, declared, known, &members, is_revoked))
    }

    fn carry_out_deletion(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if self.mutant == Some(Mutant::IgnoreDeletion) {
            return node.records.incarnation = node.records.carried_out;
        }
        if node.replica().is_some_and(|it| it.meta().standing.owns_data()) {
            self.with_replica(number, Replica::leave);
            return self.plan_reconciliation(number);
        }

        self.end(number, usize::MAX, Default::default());
        let node = &mut self.nodes[number];
        node.saved = Saved::default();
        node.data = Data::default();
        node.records.carried_out = node.records.incarnation;
    }

    /// Deletes the data that a node has set aside, once that is replaced.
    fn drop_replaced(&mut self, number: usize) {
        let node = &self.nodes[number];
        if node.kept.is_empty() || !self.operator.is_declared {
            return;
        }
        let status = |node: usize| self.nodes[node].replica().and_then(Replica::status);
        let own = status(number);
        let others: Vec<_> = self.peers(number).into_iter().filter_map(status).collect();
        let recorded = node.records.lineages.iter().map(|(_, lineage)| *lineage);
        let known: Vec<_> = recorded.chain(own.as_ref().map(|it| it.lineage)).collect();
        let replicas = self.operator.shape.0.max(1) as usize;
        let id = node.id;

        for (mut aside, values) in std::mem::take(&mut self.nodes[number].kept) {
            let replacing = match &own {
                _ if aside.is_fork(&known) => None,
                Some(own) => Some(own).filter(|own| aside.is_replaced_by(own, &known)),
                None => {
                    others.iter().find(|it| aside.is_replaced_elsewhere(id, it, replicas, &known))
                }
            };
            if let Some(leader) =
                replacing.and_then(|it| self.nodes[number_of(it.leader?)].replica())
            {
                aside.is_refuted = aside.is_refuted_by(&leader.meta().timeline);
                if !aside.is_refuted {
                    self.count("copies deleted after their replacement");
                    continue;
                }
            }
            self.nodes[number].kept.push((aside, values));
        }
    }
}
