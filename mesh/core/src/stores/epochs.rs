//! The histories of stores, as the nodes have recorded them.
//!
//! A replica saves a new lineage first, and its record follows. A leader whose lineage no record names writes one, which
//! also covers a crash in between, a lost record, and the stores of Wattle 0.3.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{
    Hlc, Record, RecordKey, StoreEpochs, StoreEvent, StoreEventKind, StoreInstance,
};
use wattle_contracts::store_identity::{Epoch, Incarnation};
use wattle_contracts::trust::UnixMillis;

use super::{Deletions, declaration_in};
use crate::rights::Rights;

/// The number of lineages of one store that one node keeps in its record.
const KEPT_LINEAGES: usize = 3;

/// The statements of all nodes, by store.
#[derive(Debug, Clone, Default)]
pub struct EpochDirectory(BTreeMap<StoreInstance, Vec<(NodeId, StoreEvent)>>);

/// The statements about the present incarnation of one store.
#[derive(Debug, Clone, Copy, Default)]
pub struct Histories<'a> {
    incarnation: Incarnation,
    events: &'a [(NodeId, StoreEvent)],
}

impl EpochDirectory {
    /// Reads the directory from records of any kind.
    pub fn read<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut directory = Self::default();
        for record in records {
            for event in StoreEpochs::of(record).into_iter().flat_map(|all| all.events) {
                directory.add(record.version.writer, event);
            }
        }
        directory
    }

    /// Leaves out the statements of the nodes that have no say in a store. `get` looks up a record.
    pub fn confined<'a>(
        mut self,
        rights: &Rights,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Self {
        self.0.retain(|instance, events| {
            let app = get(&RecordKey::App(instance.store.app.clone())).and_then(Record::app);
            events.retain(|(writer, _)| rights.may_report_on(*writer, instance, app));

            // Anybody may report on an undeclared shared store, but must not hide its group from the next declaration.
            if instance.site.is_none()
                && app.and_then(|app| declaration_in(app, instance)).is_none()
            {
                drop_foreign_ends(events, rights);
            }
            !events.is_empty()
        });
        self
    }

    /// Whether a [confined](Self::confined) directory depends on the record of `key`.
    pub fn depends_on(key: &RecordKey) -> bool {
        StoreEpochs::is_key(key) || matches!(key, RecordKey::App(_)) || Rights::is_about_rights(key)
    }

    /// Adds a statement of `writer`.
    pub fn add(&mut self, writer: NodeId, event: StoreEvent) {
        self.0.entry(event.instance.clone()).or_default().push((writer, event));
    }

    /// The stores about which there are statements.
    pub fn instances(&self) -> impl Iterator<Item = &StoreInstance> {
        self.0.keys()
    }

    /// For each store, a number that changes when it is restored or gets another history.
    pub fn fingerprints(&self) -> impl Iterator<Item = (&StoreInstance, u64)> {
        let number = |(_, event): &(NodeId, StoreEvent)| match &event.kind {
            StoreEventKind::Begun(lineage) => lineage.id,
            StoreEventKind::Restored { at } => at.0,
            _ => 0,
        };
        let with_history = self.0.iter().filter(|(_, events)| {
            events.iter().any(|(_, it)| !matches!(it.kind, StoreEventKind::Placed { .. }))
        });
        with_history.map(move |(store, events)| {
            (store, events.iter().map(number).fold(0, u64::wrapping_add))
        })
    }

    /// The histories of the store that has the name of `instance` now.
    pub fn of(&self, instance: &StoreInstance, deletions: &Deletions) -> Histories<'_> {
        let events = self.0.get(instance).map(Vec::as_slice).unwrap_or_default();
        Histories { incarnation: deletions.incarnation(instance), events }
    }
}

impl<'a> Histories<'a> {
    /// The store's incarnation.
    pub fn incarnation(self) -> Incarnation {
        self.incarnation
    }

    /// The lineages that no operator has ended, each with the node that has recorded it.
    pub fn lineages(self) -> impl Iterator<Item = (NodeId, Lineage)> + 'a {
        self.events().filter_map(move |(writer, kind)| match kind {
            StoreEventKind::Begun(lineage) if !self.has_ended(lineage) => Some((writer, *lineage)),
            _ => None,
        })
    }

    /// The lineage that outranks the others. A store that has one is a group.
    pub fn current(self) -> Option<Lineage> {
        Lineage::greatest(self.lineages().map(|(_, lineage)| lineage))
    }

    /// Whether any record names `lineage`.
    pub fn names(self, lineage: &Lineage) -> bool {
        self.events().any(|(_, kind)| lineage_of(kind).is_some_and(|it| it.id == lineage.id))
    }

    /// The greatest recorded epoch, which a new one must outrank.
    pub fn floor(self) -> Epoch {
        let epochs = self.events().filter_map(|(_, kind)| Some(lineage_of(kind)?.epoch()));
        let epochs =
            epochs.filter(|epoch| epoch.incarnation() <= self.incarnation && epoch.has_room());
        epochs.fold(Epoch::first(self.incarnation), Epoch::max)
    }

    /// The histories that are set aside: their nodes, their names there, and the times of their last writes.
    pub fn forks(self) -> impl Iterator<Item = (NodeId, &'a ComponentId, Option<UnixMillis>)> {
        self.events().filter_map(|(writer, kind)| match kind {
            StoreEventKind::Forked { kept_as, last_write } => Some((writer, kept_as, *last_write)),
            _ => None,
        })
    }

    /// The last time at which a backup was restored over the store.
    pub fn restored(self) -> Option<UnixMillis> {
        let times = self.events().filter_map(|(_, kind)| match kind {
            StoreEventKind::Restored { at } => Some(*at),
            _ => None,
        });
        times.max()
    }

    /// The nodes that have reported the store as placed, each with the version of the app's record.
    pub(super) fn placements(self) -> impl Iterator<Item = (NodeId, Hlc)> + 'a {
        self.events().filter_map(|(writer, kind)| match kind {
            StoreEventKind::Placed { declared } => Some((writer, *declared)),
            _ => None,
        })
    }

    /// Whether an operator has deleted a replica without a recorded deletion, as an earlier command line does.
    pub(super) fn has_any_ended(self) -> bool {
        self.events().any(|(_, kind)| matches!(kind, StoreEventKind::Ended(_)))
    }

    fn has_ended(self, lineage: &Lineage) -> bool {
        self.events()
            .any(|(_, it)| matches!(it, StoreEventKind::Ended(last) if !lineage.fences(last)))
    }

    fn events(self) -> impl Iterator<Item = (NodeId, &'a StoreEventKind)> {
        let present = self.events.iter().filter(move |(_, it)| it.incarnation == self.incarnation);
        present.map(|(writer, event)| (*writer, &event.kind))
    }
}

/// Removes each end whose writer is not central, unless only its own site has recorded lineages.
fn drop_foreign_ends(events: &mut Vec<(NodeId, StoreEvent)>, rights: &Rights) {
    let begun = events.iter().filter(|(_, it)| matches!(it.kind, StoreEventKind::Begun(_)));
    let sites: BTreeSet<_> = begun.map(|(writer, _)| rights.site_of(*writer)).collect();

    events.retain(|(writer, event)| {
        !matches!(event.kind, StoreEventKind::Ended(_))
            || !rights.is_confined(*writer)
            || sites.iter().all(|site| site.as_ref().is_some_and(|it| rights.is_at(*writer, it)))
    });
}

/// A node's record with the events `added`, and without those that no longer matter. Forks count only while they are added
/// again each time. Events that don't fit are left out, the earlier lineages of each store first.
pub fn next_record(
    before: &StoreEpochs,
    added: Vec<StoreEvent>,
    deletions: &Deletions,
) -> StoreEpochs {
    let lasting = before.events.iter().filter(|event| {
        !matches!(event.kind, StoreEventKind::Forked { .. } | StoreEventKind::Unknown)
    });
    let mut stores: BTreeMap<StoreInstance, Vec<StoreEvent>> = BTreeMap::new();
    for event in added.into_iter().chain(lasting.cloned()) {
        let kept = stores.entry(event.instance.clone()).or_default();
        let is_single =
            matches!(event.kind, StoreEventKind::Restored { .. } | StoreEventKind::Placed { .. });
        let is_alike = |it: &StoreEvent| discriminant(&it.kind) == discriminant(&event.kind);
        let is_repeated = kept.contains(&event) || is_single && kept.iter().any(is_alike);
        if !is_repeated && event.incarnation >= deletions.incarnation(&event.instance) {
            kept.push(event);
        }
    }

    let mut ranked = Vec::new();
    for events in stores.into_values() {
        let (mut lineages, mut others): (Vec<_>, Vec<_>) =
            events.into_iter().partition(|event| lineage_of(&event.kind).is_some());
        // The order must not depend on what was added, or the record would be written again and again.
        others.sort_by_key(|event| {
            let is_placement = matches!(event.kind, StoreEventKind::Placed { .. });
            (is_placement, matches!(event.kind, StoreEventKind::Restored { .. }))
        });
        lineages.sort_by_key(|event| {
            let is_end = matches!(event.kind, StoreEventKind::Ended(_));
            Reverse((lineage_of(&event.kind).map(|it| (it.epoch(), it.id)), is_end))
        });
        ranked.extend(others.into_iter().map(|event| (0, event)));
        ranked.extend((1..=KEPT_LINEAGES).zip(lineages));
    }
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut next = StoreEpochs { events: ranked.into_iter().map(|(_, event)| event).collect() };
    while !next.fits() && next.events.pop().is_some() {}
    next
}

fn lineage_of(kind: &StoreEventKind) -> Option<&Lineage> {
    match kind {
        StoreEventKind::Begun(lineage) | StoreEventKind::Ended(lineage) => Some(lineage),
        _ => None,
    }
}
