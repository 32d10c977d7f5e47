//! An index of the records that belong to one leaf, and the hashes of the part of the records that one leaf holds.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::control::ElementId;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{RecordBody, RecordKey};

use super::leaf_mark::leaf_of;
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

#[derive(Debug, Default)]
pub(super) struct Scopes {
    /// The records of each leaf: its current reports, and all that is addressed to it.
    by_leaf: BTreeMap<CellName, BTreeMap<ElementId, Element>>,
    /// The cells whose summaries state that they hold all records.
    complete: BTreeSet<CellName>,
    /// Those of them that state that the mesh may have leaves.
    hubs: BTreeSet<CellName>,
    /// The common records, and those of the leaf that was compared last. One tree serves all leaves: a switch
    /// costs the hashes on the paths of a few records, and not one for each record.
    narrow: Option<(Ranges, Option<CellName>)>,
    is_narrow_in_use: bool,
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
        if let Some((tree, _)) =
            self.narrow.as_mut().filter(|(_, shown)| leaf.is_none() || *shown == leaf)
        {
            tree.insert(id, element.clone());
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
            (self.narrow, self.is_narrow_in_use) = (None, false);
        }
    }

    fn forget(&mut self, id: &ElementId, element: &Element) {
        if let Some((cell, _)) = complete_cell(element) {
            self.complete.remove(cell);
            self.hubs.remove(cell);
        }
        if let Some((tree, _)) = &mut self.narrow {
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

    /// Selects the scope that [`Scopes::narrowed`] returns. `all` are all elements.
    pub(super) fn select(&mut self, scope: &RecordScope, all: &Ranges) {
        let wanted = match scope {
            RecordScope::Leaf(cell) => Some(cell),
            RecordScope::All | RecordScope::Common => None,
        };
        self.is_narrow_in_use =
            *scope != RecordScope::All && self.by_leaf.keys().any(|leaf| Some(leaf) != wanted);
        if !self.is_narrow_in_use {
            return;
        }
        let (tree, shown) = self.narrow.get_or_insert_with(|| {
            let mut tree = Ranges::default();
            for (id, element) in all.elements(ALL).into_iter().filter(|(_, e)| leaf(e).is_none()) {
                tree.insert(id, element.clone());
            }
            (tree, None)
        });
        if shown.as_ref() == wanted {
            return;
        }
        let of_leaf = |cell: Option<&CellName>| cell.and_then(|cell| self.by_leaf.get(cell));
        for (id, _) in of_leaf(shown.as_ref()).into_iter().flatten() {
            tree.remove(id);
        }
        for (id, element) in of_leaf(wanted).into_iter().flatten() {
            tree.insert(*id, element.clone());
        }
        *shown = wanted.cloned();
    }

    /// The elements of the selected scope, unless those are all.
    pub(super) fn narrowed(&self) -> Option<&Ranges> {
        self.narrow.as_ref().filter(|_| self.is_narrow_in_use).map(|(tree, _)| tree)
    }

    pub(super) fn narrowed_mut(&mut self) -> Option<&mut Ranges> {
        self.narrow.as_mut().filter(|_| self.is_narrow_in_use).map(|(tree, _)| tree)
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
