//! A node's stored records: the current record of each key, and the superseded writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::control::ElementId;
use wattle_contracts::id::{CellName, Digest, NodeId};
use wattle_contracts::record::{OtherKey, Record, RecordKey, Right, Version};
use wattle_contracts::wire::{self, WireError};

use super::ranges::{Element, Kind, Ranges};
use super::scopes::{Scopes, Selection};

/// Maximum number of cell summaries kept from one writer.
pub(super) const MAX_SUMMARIES: usize = 8;

/// Maximum size of a superseded write that is kept, in bytes.
pub(super) const MAX_LOST_BYTES: usize = 64 * 1024;

/// Maximum number of superseded writes among the records that are addressed to one site.
pub(super) const MAX_LOST_OF_SITE: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Set {
    records: BTreeMap<RecordKey, Held>,
    lost: BTreeMap<(RecordKey, Version), Arc<Record>>,
    /// The superseded writes by their addressee, oldest first. Each group is trimmed by itself: a node holds all of a
    /// group or none of it, so its holders keep the same writes.
    lost_by_age: BTreeMap<Option<CellName>, BTreeSet<(Version, RecordKey)>>,
    /// The members' reports, by writer and kind, oldest first.
    reports: BTreeMap<(NodeId, Report), BTreeSet<(Version, RecordKey)>>,
    pub(super) ranges: Ranges,
    pub(super) scopes: Scopes,
    bytes: usize,
}

/// A kind of record that any member may write, and that is therefore limited per writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Report {
    /// The summary of a cell: a node is in one, and was in some others before.
    Cell,
    /// A node's claims about the homes of stores, which no other report may evict.
    Homes,
    /// Of a kind that a later version added.
    Other,
}

impl Report {
    pub(super) fn of(key: &RecordKey) -> Option<Self> {
        match key {
            RecordKey::Cell(_) => Some(Self::Cell),
            key if wattle_contracts::record::HomeClaims::is_key(key) => Some(Self::Homes),
            RecordKey::Other(key) if key.right == Right::Member => Some(Self::Other),
            _ => None,
        }
    }

    /// Maximum number of such records kept from one writer.
    pub(super) fn limit(self) -> usize {
        match self {
            Self::Cell => MAX_SUMMARIES,
            // One of each kind.
            Self::Homes => 2,
            Self::Other => OtherKey::MAX_BY_MEMBER,
        }
    }
}

#[derive(Debug)]
struct Held {
    record: Arc<Record>,
    size: usize,
}

/// The encoded size of a record, in bytes.
pub(super) fn size(record: &Record) -> Result<usize, WireError> {
    wire::encode(record).map(|bytes| bytes.len())
}

/// The element id of the current record of a key.
pub fn current_id(key: &RecordKey) -> Result<ElementId, WireError> {
    Ok(name(&wire::encode(&(0u8, key))?))
}

/// The element id of a superseded write.
pub(super) fn lost_id(key: &RecordKey, version: Version) -> Result<ElementId, WireError> {
    Ok(name(&wire::encode(&(1u8, key, version))?))
}

fn name(bytes: &[u8]) -> ElementId {
    ElementId(Digest::of(bytes).as_bytes().first_chunk().copied().unwrap_or_default())
}

fn element(kind: Kind, record: Arc<Record>) -> Result<Element, WireError> {
    let digest = record.digest()?;
    let kind_byte = match kind {
        Kind::Current => 0,
        Kind::Lost => 1,
    };
    let hash = *Digest::of(&[[kind_byte].as_slice(), digest.as_bytes()].concat()).as_bytes();
    Ok(Element { kind, record, hash })
}

impl Set {
    /// Makes `record` the current one of its key. Returns the previous one.
    pub(super) fn insert(&mut self, record: Arc<Record>) -> Result<Option<Arc<Record>>, WireError> {
        let (id, size) = (current_id(&record.key)?, size(&record)?);
        self.insert_as(id, size, record)
    }

    /// Like `insert`, for a record whose id and size are already known.
    pub(super) fn insert_as(
        &mut self,
        id: ElementId,
        size: usize,
        record: Arc<Record>,
    ) -> Result<Option<Arc<Record>>, WireError> {
        self.insert_element(id, element(Kind::Current, record.clone())?);
        self.bytes += size;
        let held = Held { record: record.clone(), size };
        let previous = self.records.insert(record.key.clone(), held);
        if let Some(previous) = &previous {
            self.bytes -= previous.size;
            self.forget_report(&previous.record);
        }
        if let Some(report) = Report::of(&record.key) {
            let of_one = self.reports.entry((record.version.writer, report)).or_default();
            of_one.insert((record.version, record.key.clone()));
        }
        Ok(previous.map(|held| held.record))
    }

    /// Removes the current record of a key.
    pub(super) fn remove(&mut self, key: &RecordKey) -> Option<Arc<Record>> {
        let held = self.records.remove(key)?;
        if let Ok(id) = current_id(key) {
            self.remove_element(&id);
        }
        self.bytes -= held.size;
        self.forget_report(&held.record);
        Some(held.record)
    }

    fn insert_element(&mut self, id: ElementId, element: Element) {
        let previous = self.ranges.insert(id, element.clone());
        self.scopes.insert(id, &element, previous.as_ref());
    }

    fn remove_element(&mut self, id: &ElementId) {
        if let Some(element) = self.ranges.remove(id) {
            self.scopes.remove(id, &element);
        }
    }

    /// Selects the elements that [`Set::compared`] returns.
    pub(super) fn select(&mut self, selection: &Selection) {
        self.scopes.select(selection, &self.ranges);
    }

    /// The elements that are compared with the current peer.
    pub(super) fn compared(&self) -> &Ranges {
        self.scopes.narrowed().unwrap_or(&self.ranges)
    }

    pub(super) fn compared_mut(&mut self) -> &mut Ranges {
        self.scopes.narrowed_mut().unwrap_or(&mut self.ranges)
    }

    fn forget_report(&mut self, record: &Record) {
        let Some(report) = Report::of(&record.key) else { return };
        let of = (record.version.writer, report);
        let Some(of_one) = self.reports.get_mut(&of) else { return };
        of_one.remove(&(record.version, record.key.clone()));
        if of_one.is_empty() {
            self.reports.remove(&of);
        }
    }

    /// The reports of this kind by `writer`, oldest first.
    pub(super) fn reports_by(
        &self,
        writer: NodeId,
        report: Report,
    ) -> impl Iterator<Item = &(Version, RecordKey)> + use<'_> {
        self.reports.get(&(writer, report)).into_iter().flatten()
    }

    /// Stores a superseded write. Returns false if it is already stored.
    pub(super) fn insert_lost(&mut self, record: Arc<Record>) -> Result<bool, WireError> {
        let of = (record.key.clone(), record.version);
        if self.lost.contains_key(&of) {
            return Ok(false);
        }
        self.insert_element(lost_id(&of.0, of.1)?, element(Kind::Lost, record.clone())?);
        self.lost_by_age.entry(of.0.addressee()).or_default().insert((of.1, of.0.clone()));
        self.lost.insert(of, record);
        Ok(true)
    }

    /// Evicts excess superseded writes: the oldest of `key` beyond `per_key`, and the oldest of its
    /// group beyond `total`. The result does not depend on the order of arrival, so nodes that received
    /// the same writes keep the same ones.
    pub(super) fn trim_lost(
        &mut self,
        key: &RecordKey,
        per_key: usize,
        total: usize,
    ) -> Vec<(RecordKey, Version)> {
        let versions: Vec<Version> = self.lost_of(key).map(|record| record.version).collect();
        let surplus = versions.len().saturating_sub(per_key);
        let mut gone: Vec<(RecordKey, Version)> =
            versions.into_iter().take(surplus).map(|version| (key.clone(), version)).collect();
        gone.retain(|of| self.remove_lost(of));
        while let Some(group) = self.lost_beside(key).filter(|group| group.len() > total)
            && let Some((version, key)) = group.first().cloned()
        {
            self.remove_lost(&(key.clone(), version));
            gone.push((key, version));
        }
        gone
    }

    pub(super) fn remove_lost(&mut self, of: &(RecordKey, Version)) -> bool {
        if let Ok(id) = lost_id(&of.0, of.1) {
            self.remove_element(&id);
        }
        let addressee = of.0.addressee();
        if let Some(group) = self.lost_by_age.get_mut(&addressee) {
            group.remove(&(of.1, of.0.clone()));
            if group.is_empty() {
                self.lost_by_age.remove(&addressee);
            }
        }
        self.lost.remove(of).is_some()
    }

    pub(super) fn get(&self, key: &RecordKey) -> Option<&Arc<Record>> {
        self.records.get(key).map(|held| &held.record)
    }

    pub(super) fn version(&self, key: &RecordKey) -> Option<Version> {
        self.get(key).map(|record| record.version)
    }

    pub(super) fn size_of(&self, key: &RecordKey) -> Option<usize> {
        self.records.get(key).map(|held| held.size)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.records.values().map(|held| &held.record)
    }

    /// The superseded writes of a key, oldest first.
    pub(super) fn lost_of(&self, key: &RecordKey) -> impl Iterator<Item = &Arc<Record>> + use<'_> {
        let from = (key.clone(), Version::LEAST);
        let to = (key.clone(), Version::GREATEST);
        self.lost.range(from..=to).map(|(_, record)| record)
    }

    /// All superseded writes that are kept.
    pub(super) fn lost(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.lost.values()
    }

    pub(super) fn has_lost(&self, key: &RecordKey, version: Version) -> bool {
        self.lost.contains_key(&(key.clone(), version))
    }

    /// The superseded writes that are trimmed together with those of `key`, oldest first.
    pub(super) fn lost_beside(&self, key: &RecordKey) -> Option<&BTreeSet<(Version, RecordKey)>> {
        self.lost_by_age.get(&key.addressee())
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn root(&mut self) -> [u8; 32] {
        self.ranges.root()
    }
}
