//! An index of the records that belong to one leaf, and the hashes of the part of the records that one leaf holds.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::control::ElementId;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{RecordBody, RecordKey};

use super::leaf_mark::{is_scoped, leaf_of};
use super::private_reports::is_private;
use super::ranges::{ALL, Element, Kind, Ranges};
use crate::cells::role::CellRole;

/// The part of the records that a node holds, or that two nodes compare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordScope {
    /// All records.
    All,
    /// The records that every node holds, and those that belong to this leaf.
    Leaf(CellName),
    /// The records that every node holds.
    Common,
}

impl RecordScope {
    /// Whether it has the records that belong to `leaf`.
    pub(super) fn includes(&self, leaf: &CellName) -> bool {
        *self == Self::All || self.leaf() == Some(leaf)
    }

    /// The intersection with `other`.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::All, scope) | (scope, Self::All) => scope,
            (one, other) if one == other => one,
            _ => Self::Common,
        }
    }

    fn leaf(&self) -> Option<&CellName> {
        match self {
            Self::Leaf(cell) => Some(cell),
            Self::All | Self::Common => None,
        }
    }
}

/// The records that two nodes compare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) reports: RecordScope,
    /// The scope of the private reports. It is that of the others, or in a hardened mesh a part of it.
    pub(super) private: RecordScope,
    /// The scope of the addressed records, which lies within both.
    pub(super) addressed: RecordScope,
}

impl Selection {
    /// Whether it has `element`, which belongs to `leaf`.
    fn has(&self, element: &Element, leaf: Option<&CellName>) -> bool {
        leaf.is_none_or(|leaf| {
            let scope = match &element.record.key {
                key if is_private(key) => &self.private,
                key if is_scoped(key) => &self.reports,
                _ => &self.addressed,
            };
            scope.includes(leaf)
        })
    }

    fn breadth(&self) -> Breadth {
        match (&self.reports, &self.private) {
            (_, RecordScope::All) => Breadth::AllReports,
            (RecordScope::All, _) => Breadth::PublicReports,
            _ => Breadth::OneLeaf,
        }
    }

    /// The only leaf in whose records it exceeds another selection of its breadth.
    fn leaf(&self) -> Option<&CellName> {
        self.reports.leaf().or(self.private.leaf()).or(self.addressed.leaf())
    }
}

/// A class of selections that differ only in the records of one leaf each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Breadth {
    OneLeaf,
    PublicReports,
    AllReports,
}

#[derive(Debug, Default)]
pub(super) struct Scopes {
    /// The records of each leaf: its current reports, and all that is addressed to it.
    by_leaf: BTreeMap<CellName, BTreeMap<ElementId, Element>>,
    /// The cells whose summaries state that they hold all records.
    complete: BTreeSet<CellName>,
    /// Those of them that state that the mesh may have leaves.
    hubs: BTreeSet<CellName>,
    /// The records of the last selection of each breadth. One tree serves all leaves: a switch
    /// costs the hashes on the paths of a few records, and not one for each record.
    narrow: BTreeMap<Breadth, (Ranges, Selection)>,
    in_use: Option<Breadth>,
    /// A counter that grows whenever the scope of a node may have changed.
    changes: u64,
}

impl Scopes {
    /// Indexes a new element, which replaces `previous`.
    pub(super) fn insert(&mut self, id: ElementId, element: &Element, previous: Option<&Element>) {
        let before = (self.has_leaves(), self.complete.len());
        if let Some(previous) = previous {
            self.forget(&id, previous);
        }
        if let Some((cell, role)) = complete_cell(element) {
            self.complete.insert(cell.clone());
            self.hubs.extend((role == CellRole::Hub).then(|| cell.clone()));
        }
        let leaf = leaf(element);
        for (tree, shown) in self.narrow.values_mut() {
            if shown.has(element, leaf.as_ref()) {
                tree.insert(id, element.clone());
            }
        }
        if let Some(leaf) = leaf {
            self.by_leaf.entry(leaf).or_default().insert(id, element.clone());
        }
        self.changes += u64::from(before != (self.has_leaves(), self.complete.len()));
    }

    /// Removes an element from the index.
    pub(super) fn remove(&mut self, id: &ElementId, element: &Element) {
        self.forget(id, element);
        self.changes += 1;
        // It is rebuilt if it is needed again. On a leaf, it is not.
        if self.by_leaf.len() <= 1 {
            self.narrow.retain(|breadth, _| Some(*breadth) == self.in_use);
        }
    }

    fn forget(&mut self, id: &ElementId, element: &Element) {
        if let Some((cell, _)) = complete_cell(element) {
            self.complete.remove(cell);
            self.hubs.remove(cell);
        }
        for (tree, _) in self.narrow.values_mut() {
            tree.remove(id);
        }
        let Some(leaf) = leaf(element) else { return };
        let Some(elements) = self.by_leaf.get_mut(&leaf) else { return };
        elements.remove(id);
        if elements.is_empty() {
            self.by_leaf.remove(&leaf);
        }
    }

    /// The scope of the nodes of `cell`. A cell without a summary is new, and may become a leaf.
    pub(super) fn of(&self, cell: &CellName) -> RecordScope {
        if self.complete.contains(cell) {
            RecordScope::All
        } else {
            RecordScope::Leaf(cell.clone())
        }
    }

    /// The cells that hold all records.
    pub(super) fn complete(&self) -> impl Iterator<Item = &CellName> {
        self.complete.iter()
    }

    /// Whether the mesh may have leaves. If not, all scopes are equal.
    pub(super) fn has_leaves(&self) -> bool {
        !self.by_leaf.is_empty() || !self.hubs.is_empty()
    }

    /// The records of all leaves but `cell`.
    pub(super) fn outside(&self, cell: &CellName) -> impl Iterator<Item = (&ElementId, &Element)> {
        let others = self.by_leaf.iter().filter(move |(leaf, _)| *leaf != cell);
        others.flat_map(|(_, elements)| elements)
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Selects the elements that [`Scopes::narrowed`] returns. `all` are all elements.
    pub(super) fn select(&mut self, wanted: &Selection, all: &Ranges) {
        let is_narrow = wanted.addressed != RecordScope::All
            && self.by_leaf.keys().any(|leaf| !wanted.addressed.includes(leaf));
        self.in_use = is_narrow.then(|| wanted.breadth());
        let Some(breadth) = self.in_use else { return };

        let (tree, shown) = self.narrow.entry(breadth).or_insert_with(|| {
            let mut tree = Ranges::default();
            for (id, element) in all.elements(ALL) {
                if wanted.has(element, leaf(element).as_ref()) {
                    tree.insert(id, element.clone());
                }
            }
            (tree, wanted.clone())
        });
        if *shown == *wanted {
            return;
        }

        for leaf in shown.leaf().into_iter().chain(wanted.leaf()) {
            for (id, element) in self.by_leaf.get(leaf).into_iter().flatten() {
                if wanted.has(element, Some(leaf)) {
                    tree.insert(*id, element.clone());
                } else {
                    tree.remove(id);
                }
            }
        }
        shown.clone_from(wanted);
    }

    /// The elements of the selected scope, unless those are all.
    pub(super) fn narrowed(&self) -> Option<&Ranges> {
        self.narrow.get(&self.in_use?).map(|(tree, _)| tree)
    }

    pub(super) fn narrowed_mut(&mut self) -> Option<&mut Ranges> {
        self.narrow.get_mut(&self.in_use?).map(|(tree, _)| tree)
    }
}

/// The leaf that an element belongs to. The history of reports is common to all nodes, which trim it alike.
pub(super) fn leaf(element: &Element) -> Option<CellName> {
    match element.kind {
        Kind::Current => leaf_of(&element.record),
        Kind::Lost => element.record.key.addressee(),
    }
}

/// The cell and the role of a summary which states that its nodes hold all records.
fn complete_cell(element: &Element) -> Option<(&CellName, CellRole)> {
    match (element.kind, &element.record.key, &element.record.body) {
        (Kind::Current, RecordKey::Cell(cell), RecordBody::Cell(summary)) => {
            Some((cell, CellRole::of(summary))).filter(|(_, role)| *role != CellRole::Leaf)
        }
        _ => None,
    }
}
