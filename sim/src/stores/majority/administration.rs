//! The commands and mishaps of years of operation, at any moment, whatever state the store is in.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::Lineage;
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::{Choice, Replica, Saved, Seat, TakeOverError};

use super::data::Data;
use super::node::id_of;
use super::operator::{MAX_REVOKED, SELECTIONS, SHAPES};
use super::{Mutant, NODES, World};
use crate::trace::micros;

/// The number of kinds of faults and steps in a schedule with administration.
pub(super) const KINDS: u32 = 24;

/// The time at which each run begins.
const START: u64 = 1_800_000_000_000;

impl World {
    /// Takes the step with the number `kind`, if it is possible, and returns its name.
    pub(super) fn administer(
        &mut self,
        kind: u32,
        victim: usize,
        time: Duration,
    ) -> Option<&'static str> {
        let other = self.rng.random_range(0..NODES);
        let now = self.now;
        let has_data = |node: usize| {
            self.nodes[node].replica().and_then(Replica::status).is_some_and(|it| it.has_data)
        };
        let has_spare = (0..NODES).any(|node| node != victim && has_data(node));
        let name = match kind {
            // The loss of the last copy leaves the ledger little to check, so most seeds avoid it.
            19..=22 if !has_spare && !self.operator.is_reckless => return None,
            _ if self.nodes[victim].is_off || self.nodes[other].is_off => return None,
            8 | 9 => {
                self.back_up(victim);
                return Some("backups");
            }
            10 => {
                let shape = self.pick(&SHAPES[..SHAPES.len() - 1])?;
                self.operator.declare(shape, self.operator.on);
                "changes of the number of replicas"
            }
            11 => {
                let on = self.pick(&SELECTIONS)?;
                self.operator.declare(self.operator.shape, on);
                "changes of `on`"
            }
            12 => {
                let labels = self.nodes[victim].labels.clone();
                self.nodes[victim].labels =
                    std::mem::replace(&mut self.nodes[other].labels, labels);
                "swaps of labels"
            }
            13 if self.nodes[victim].is_serving() => {
                self.with_replica(victim, |replica| replica.move_to(now, Some(id_of(other))));
                "moves"
            }
            14 => {
                self.operator.is_declared ^= true;
                "removals and declarations of the app"
            }
            15 if self.fits(other, false) && self.rng.random() => self.delete_store(other),
            16 | 17 if !self.nodes[victim].is_serving() && self.take_over(victim) => {
                self.partition(1 << victim, time);
                "take-overs"
            }
            18 => {
                let keepers = (0..NODES).filter(|node| !self.nodes[*node].kept.is_empty());
                let node = self.pick(&keepers.collect::<Vec<_>>())?;
                let copy = self.rng.random_range(0..self.nodes[node].kept.len());
                self.resume(node, copy).then_some("returns to a copy")?
            }
            19 => {
                self.destroy(victim, |world| world.restore(victim, time / 4));
                if self.rng.random() {
                    self.partition(1 << victim, time);
                }
                "restored backups"
            }
            20 => {
                self.history.note_image();
                self.destroy(victim, |world| world.restore_image(victim, time / 4));
                "restored disk images"
            }
            21 if self.nodes[victim].saved.meta.standing.relies_on_data() => {
                self.destroy(victim, |world| world.lose_folder(victim, time / 4));
                "lost folders"
            }
            22 if self.operator.revoked.len() < MAX_REVOKED => {
                self.destroy(victim, |world| world.revoke(victim));
                "revoked nodes"
            }
            23 => {
                self.nodes[victim].hung_until = now.plus(3 * time);
                return Some("hung disks");
            }
            _ => return None,
        };
        self.operator.is_settled = false;
        self.spread_news();
        Some(name)
    }

    /// The time on a node. It runs fast, as an operator's commands are not milliseconds apart.
    pub(super) fn wall(&self, node: usize) -> UnixMillis {
        let elapsed = micros(self.now) * 1000;
        UnixMillis(match self.operator.wrong_clock {
            _ if self.is_broken(Mutant::EarlierTakeOverWins) => START - elapsed,
            Some(wrong) if wrong == node => elapsed + START * 2 * (node as u64 % 2),
            _ => START + elapsed,
        })
    }

    pub(super) fn take_over(&mut self, node: usize) -> bool {
        let now = self.now;
        self.choose(node, |replica, choice| replica.take_over(now, choice))
    }

    /// Continues with one of the copies that `node` has set aside.
    pub(super) fn resume(&mut self, node: usize, copy: usize) -> bool {
        let (aside, _) = self.nodes[node].kept[copy];
        let is_present = |it: Lineage| it.epoch().incarnation() == self.operator.incarnation();
        let own = self.nodes[node].replica().and_then(Replica::status).map(|it| it.is_tiebreaker);
        let role = own.or(self.with_facts(node, |facts| facts.own_role().map(Seat::is_tiebreaker)));
        let Some(role) = role.filter(|_| aside.lineage.is_some_and(is_present)) else {
            return false;
        };

        let has_begun = self.choose(node, |replica, choice| replica.resume(choice, &aside, role));
        if let Some(process) = self.nodes[node].process.as_mut().filter(|_| has_begun) {
            process.resumed = Some(aside);
        }
        has_begun
    }

    /// Lets an operator begin a lineage on a node.
    pub(super) fn choose(
        &mut self,
        node: usize,
        begin: impl FnOnce(&mut Replica, Choice) -> Result<Lineage, TakeOverError>,
    ) -> bool {
        if self.nodes[node].records.is_deleted() {
            return false;
        }
        let floor = self.with_facts(node, |facts| facts.histories.floor());
        let choice = Choice { wall: self.wall(node), floor };
        let Some(Ok(lineage)) = self.with_replica(node, |it| begin(it, choice)) else {
            return false;
        };
        self.history.note_lineage(lineage, true);
        self.ledger.choices.push(lineage);
        self.ledger.chooser = Some(node);
        self.spread_news();
        true
    }

    /// Deletes the store on the nodes that `home` reaches, and declares a new one there.
    fn delete_store(&mut self, home: usize) -> &'static str {
        self.operator.homes.push(home);
        self.operator.is_declared = true;
        let next: Incarnation = self.operator.incarnation();
        for number in self.peers(home).into_iter().chain([home]) {
            self.end(number, 0, Duration::ZERO);
            let node = &mut self.nodes[number];
            node.saved = Saved::default();
            node.data = Data::default();
            node.records.incarnation = next;
        }
        "deletions of the store"
    }
}
