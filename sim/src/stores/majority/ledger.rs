//! The oracle for administration: every acknowledged write is in the serving store, or in a copy that was set aside, unless
//! an operator has deleted it or every disk that had it was destroyed.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::consensus::{EntryKind, Lineage};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::Standing;

use super::data::{Effect, LISTS, Values};
use super::node::Node;
use super::{Checked, World};

#[derive(Default)]
pub(super) struct Ledger {
    /// The writes that must be kept, each with the store that has acknowledged it.
    pub(super) acknowledged: BTreeMap<u32, Incarnation>,
    /// The lineages that an operator has begun, in their order.
    pub(super) choices: Vec<Lineage>,
    /// The node of the last choice, unless its disk was destroyed since.
    pub(super) chooser: Option<usize>,
    /// The writes that each node has deleted to make way for a copy. Its disk counts as having them until the store settles.
    pub(super) owed: BTreeMap<usize, BTreeSet<u32>>,
    /// The writes that were on a destroyed disk.
    stricken: BTreeSet<u32>,
    pub(super) has_loss: bool,
}

pub(super) fn writes_in(values: &Values) -> impl Iterator<Item = u32> {
    values.range(..LISTS).flat_map(|(_, list)| list.iter().copied())
}

impl Node {
    /// The writes that can be recovered from its disk.
    fn writes(&self) -> BTreeSet<u32> {
        let whole = self.kept.iter().filter(|(aside, _)| aside.is_whole);
        let mut writes: BTreeSet<_> = whole.flat_map(|(_, it)| writes_in(it)).collect();
        let meta = &self.saved.meta;
        let last = meta.base.position.index + self.saved.entries.len() as u64;
        let has_log = match meta.standing {
            _ if self.data.is_damaged || last < meta.whole_from => return writes,
            Standing::Detached { has_data: true, is_restored } => !is_restored,
            Standing::Member
            | Standing::Copying { cursor: None, .. }
            | Standing::Leaving { sets_aside: true } => true,
            _ => return writes,
        };
        writes.extend(writes_in(&self.data.flushed));

        let mut bytes = Vec::new();
        for entry in self.saved.entries.iter().filter(|_| has_log) {
            bytes.extend_from_slice(&entry.data);
            if entry.kind == EntryKind::Effect {
                writes
                    .extend(wire::decode::<Effect>(&bytes).ok().and_then(|it| Some(it.receipt?.0)));
            }
            if entry.kind != EntryKind::Part {
                bytes.clear();
            }
        }
        writes
    }
}

impl World {
    /// Lets `strike` destroy data on the disk of `victim`.
    pub(super) fn destroy(&mut self, victim: usize, strike: impl FnOnce(&mut Self)) {
        self.ledger.has_loss = true;
        self.ledger.stricken.extend(self.nodes[victim].writes());
        self.ledger.owed.remove(&victim);
        self.ledger.chooser.take_if(|node| *node == victim);
        strike(self);
        self.write_off();
    }

    /// Gives up the writes that were on a destroyed disk, and are on no other.
    pub(super) fn write_off(&mut self) {
        let mut left: BTreeSet<u32> = self.ledger.owed.values().flatten().copied().collect();
        self.nodes.iter().for_each(|node| left.extend(node.writes()));
        let Ledger { acknowledged, stricken, .. } = &mut self.ledger;
        acknowledged.retain(|write, _| left.contains(write) || !stricken.contains(write));
    }

    /// Checks the settled store, whose replicas have `lineage` and `values`.
    pub(super) fn check_ledger(&self, lineage: Lineage, values: &Values) -> Checked {
        let present = self.operator.incarnation();
        let served: BTreeSet<u32> = writes_in(values).collect();
        let copies = self.nodes.iter().flat_map(|node| &node.kept);
        let kept: BTreeSet<u32> = copies.flat_map(|(_, values)| writes_in(values)).collect();
        let may_fork = self.history.has_image() || !self.ledger.choices.is_empty();
        for (write, store) in &self.ledger.acknowledged {
            let problem = match (*store == present, served.contains(write)) {
                (false, true) => "is back from a deleted store",
                (true, false) if !kept.contains(write) => "is lost",
                (true, false) if !may_fork => "was set aside without an operator's choice",
                _ => continue,
            };
            return Err(format!("the acknowledged write {write} {problem}"));
        }

        let counts = |choice: &&Lineage| {
            let mut recorded = self.nodes.iter().flat_map(|node| &node.records.lineages);
            choice.epoch().incarnation() == present
                && self.ledger.chooser.is_some()
                && recorded.any(|(_, it)| it == *choice)
        };
        let last = self.ledger.choices.last().filter(counts);
        let is_overruled = last.is_some_and(|last| self.history.epoch(lineage.id) != last.id);
        if is_overruled && self.operator.wrong_clock.is_none() {
            return Err("the history that the operator chose last does not serve".into());
        }
        Ok(())
    }
}
