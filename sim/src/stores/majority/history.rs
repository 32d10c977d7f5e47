//! The oracle for the replies: they are linearizable, nothing acknowledged is lost, and nothing is applied twice.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::consensus::Lineage;

use super::Checked;
use super::data::{List, Values};

/// The replies so far. They have one order in each *epoch*, which only an operator's take-over ends.
#[derive(Default)]
pub(super) struct History {
    /// The epoch of each lineage, which is named after its first lineage.
    epochs: BTreeMap<u64, u64>,
    /// The longest list that a client has seen, by epoch and key.
    seen: BTreeMap<(u64, u8), List>,
    /// The checksum of each applied effect, by lineage and index.
    applied: BTreeMap<(u64, u64), u64>,
    /// The data that fenced replicas have set aside.
    pub(super) set_aside: Vec<Values>,
    /// Whether a disk has gone back in time unnoticed. Raft then promises no order, and only the ledger is checked.
    has_image: bool,
}

/// The length that a list had for the clients when a request began, by epoch.
pub(super) type Floor = Vec<(u64, usize)>;

impl History {
    /// Notes a lineage. It continues its parent's epoch, unless it `may_lose` writes.
    pub(super) fn note_lineage(&mut self, lineage: Lineage, may_lose: bool) {
        let parent = lineage.parent.filter(|_| !may_lose).map(|(parent, _)| self.epoch(parent));
        self.epochs.entry(lineage.id).or_insert(parent.unwrap_or(lineage.id));
    }

    pub(super) fn note_image(&mut self) {
        self.has_image = true;
    }

    pub(super) fn has_image(&self) -> bool {
        self.has_image
    }

    pub(super) fn epoch(&self, lineage: u64) -> u64 {
        self.epochs.get(&lineage).copied().unwrap_or(lineage)
    }

    pub(super) fn floor(&self, key: u8) -> Floor {
        let lists = self.seen.iter().filter(|((_, other), _)| *other == key);
        lists.map(|((epoch, _), list)| (*epoch, list.len())).collect()
    }

    pub(super) fn check_applied(&mut self, lineage: u64, index: u64, checksum: u64) -> Checked {
        if *self.applied.entry((lineage, index)).or_insert(checksum) != checksum && !self.has_image
        {
            return Err(format!("two replicas have applied different effects at index {index}"));
        }
        Ok(())
    }

    /// Checks the `list` with which a leader of `lineage` has replied.
    pub(super) fn check_reply(
        &mut self,
        (lineage, key): (u64, u8),
        floor: &Floor,
        list: List,
    ) -> Checked {
        if self.has_image {
            return Ok(());
        }
        let epoch = self.epoch(lineage);
        let seen = self.seen.entry((epoch, key)).or_default();
        if list.iter().collect::<BTreeSet<_>>().len() < list.len() {
            return Err(format!("a write was applied twice: {list:?}"));
        }
        if !(list.starts_with(seen) || seen.starts_with(&list)) {
            return Err(format!("an acknowledged write is lost: {seen:?} became {list:?}"));
        }
        if floor.iter().any(|(other, length)| *other == epoch && list.len() < *length) {
            return Err(format!("a reply is stale: {list:?} after {seen:?}"));
        }
        if list.len() > seen.len() {
            *seen = list;
        }
        Ok(())
    }

    /// Checks that `values` has all that was acknowledged in the epoch of `lineage`. If `keeps_fenced`, the writes of
    /// the other epochs must be there too, or be set aside.
    pub(super) fn check_kept(&self, lineage: u64, values: &Values, keeps_fenced: bool) -> Checked {
        for ((epoch, key), seen) in &self.seen {
            let has =
                |values: &Values| values.get(key).map_or(&[][..], |all| all).starts_with(seen);
            if *epoch == self.epoch(lineage) && !has(values) {
                return Err(format!(
                    "an acknowledged write is lost: {seen:?} is not in {values:?}"
                ));
            }
            if keeps_fenced && !has(values) && !self.set_aside.iter().any(has) {
                return Err(format!("the writes of a fenced replica were not set aside: {seen:?}"));
            }
        }
        Ok(())
    }
}
