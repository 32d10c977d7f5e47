//! The role of a cell: a *hub* knows every other cell, and a *leaf* only the hubs.
//!
//! Each cell decides its own role from the declared apps ([`Workloads`]), and states it in its summary. All other
//! nodes, and its own, follow that statement, so they agree as soon as they hold the same summary.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{
    CellName, ComponentId, LabelCondition as _, LabelSelector, Labels, NodeId,
};
use wattle_contracts::record::{
    App, Hardening, OfflineSite, ProviderSpec, Record, RecordBody, RecordKey, Replication,
    ReplicationMode, Summary,
};

/// The hidden label in which a summary states its cell's role. The encoding of a summary can't gain a field.
pub(super) const ROLE_LABEL: &str = "wattle.cell-role";

/// Maximum number of hubs that a declaration may create. Every leaf connects to each of them.
pub const MAX_HUBS: usize = 32;

/// Number of older hubs from which on a cell without shared work is a leaf, even if none of them is an office.
pub const SPARE_HUBS: usize = 4;

/// The role that a cell states in its summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellRole {
    /// A hub in a mesh that can't have leaves. Its summary has no label, like those of versions before 0.3.
    Plain,
    /// A hub in a mesh with leaves, or with an app that has `per = "cell"`.
    Hub,
    /// A cell that connects only to hubs, and holds no reports of other leaves.
    Leaf,
    /// A leaf with a lasting connection to another leaf. It holds all records, in order to pass them on.
    Relay,
}

impl CellRole {
    const NAMES: [(Self, &str); 3] =
        [(Self::Hub, "hub"), (Self::Leaf, "leaf"), (Self::Relay, "relay")];

    /// The role that `summary` states.
    pub fn of(summary: &Summary) -> Self {
        let name = summary.members.first().and_then(|first| first.labels.get(ROLE_LABEL));
        let named = Self::NAMES.iter().find(|(_, known)| name.is_some_and(|name| name == known));
        named.map_or(Self::Plain, |(role, _)| *role)
    }

    /// States this role in `summary`.
    pub fn mark(self, summary: &mut Summary) {
        let Some(first) = summary.members.first_mut() else { return };
        match Self::NAMES.iter().find(|(role, _)| *role == self) {
            Some((_, name)) => first.labels.insert(ROLE_LABEL.into(), (*name).into()),
            None => first.labels.remove(ROLE_LABEL),
        };
    }

    /// Whether the cell connects only to hubs.
    pub fn is_leaf(self) -> bool {
        matches!(self, Self::Leaf | Self::Relay)
    }
}

/// Whether `cell` has stated no role yet, in a mesh with leaves. Until it has, it gets only the records of a leaf.
pub fn awaits_role<'a>(cell: &CellName, records: impl IntoIterator<Item = &'a Record>) -> bool {
    let mut has_hub = false;
    for record in records {
        match (&record.key, &record.body) {
            (RecordKey::Cell(stated), RecordBody::Cell(_)) if stated == cell => return false,
            (_, RecordBody::Cell(summary)) => has_hub |= CellRole::of(summary) == CellRole::Hub,
            _ => {}
        }
    }
    has_hub
}

/// The most demanding kind of work that may run in a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CellWork {
    /// Nothing may run there.
    Idle,
    /// Only parts with `per = "cell"` may run there.
    PerCell,
    /// It holds a shared store that could have been placed anywhere.
    Home,
    /// Its labels select it for a component or provider that other cells use: it is an office.
    Shared,
}

/// The nodes on which the parts of the declared apps may run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Workloads {
    shared: BTreeSet<LabelSelector>,
    per_cell: BTreeSet<LabelSelector>,
    homes: BTreeMap<NodeId, CellWork>,
    /// The [lone groups](is_lone_group). They move without a record, so only announcements tell where they are.
    lone_groups: BTreeMap<ComponentId, CellWork>,
}

impl Workloads {
    /// Whether the record with this key matters for [`Workloads::of`], or otherwise for the role of a cell.
    pub fn depends_on(key: &RecordKey) -> bool {
        matches!(key, RecordKey::App(_) | RecordKey::NodeKeyRotation(_))
            || OfflineSite::cell_of(key).is_some()
            || Hardening::is_key(key)
    }

    /// The workloads that `records` declare.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let (mut all, mut successors) = (Self::default(), BTreeMap::new());
        for record in records {
            if let Some(app) = record.app() {
                all.add(app);
            } else if let (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(by)) =
                (&record.key, &record.body)
            {
                successors.insert(*former, by.rotation.body.successor);
            }
        }
        for (home, work) in std::mem::take(&mut all.homes) {
            let ids = std::iter::successors(Some(home), |node| successors.get(node).copied());
            all.add_home(ids.take(successors.len() + 1).last().unwrap_or(home), work);
        }
        all
    }

    /// Adds an app, with its previous version, to which any node may roll back.
    pub fn add(&mut self, app: &App) {
        let previous = app.update.iter().map(|update| &*update.previous);
        for version in std::iter::once(app).chain(previous) {
            for spec in version.components.values() {
                self.add_part(spec.per.as_deref(), &spec.on);
            }
            for (name, spec) in &version.providers {
                // A node that keeps the history of other sites must reach them.
                if let Some(history) = spec.history() {
                    self.add_part(None, &history.on);
                }
                // A rollback keeps the replication of the newer version.
                if let Some(newer) = app.providers.get(name).filter(|it| is_lone_group(it)) {
                    self.add_lone_group(ComponentId::new(app.name.clone(), name.clone()), newer);
                    continue;
                }
                if let Some(replication) = &spec.replication {
                    self.add_replicas(spec, replication);
                    continue;
                }
                match (spec.per.as_deref(), spec.node) {
                    (None, Some(home)) if spec.on.is_empty() => self.add_home(home, CellWork::Home),
                    (None, Some(home)) => self.add_home(home, CellWork::Shared),
                    // Each caller's own node serves it.
                    (_, None) if spec.on.is_empty() && !spec.kind.is_stateful() => {}
                    (per, _) => self.add_part(per, &spec.on),
                }
            }
        }
    }

    /// The replicas of a store must reach each other, and every site must reach a tiebreaker.
    fn add_replicas(&mut self, spec: &ProviderSpec, replication: &Replication) {
        // With a replica on every node, a leaf has its own, and merges through the hubs.
        let is_everywhere = replication.replicas == Replication::ALL && spec.on.is_empty();
        if spec.per.is_some() || !is_everywhere {
            self.add_part(spec.per.as_deref(), &spec.on);
        } else if let Some(writers) = &spec.writers {
            // No other site may pass their changes on.
            self.add_part(None, writers);
        }
        replication.tiebreaker.iter().for_each(|on| self.add_part(None, on));
        spec.node.into_iter().for_each(|founder| self.add_home(founder, CellWork::Home));
    }

    fn add_lone_group(&mut self, store: ComponentId, spec: &ProviderSpec) {
        let work = if spec.on.is_empty() { CellWork::Home } else { CellWork::Shared };
        self.lone_groups.insert(store, work);
        spec.node.into_iter().for_each(|founder| self.add_home(founder, CellWork::Home));
    }

    fn add_part(&mut self, per: Option<&str>, on: &LabelSelector) {
        let all = if per == Some(CellName::LABEL) { &mut self.per_cell } else { &mut self.shared };
        if !all.contains(on) {
            all.insert(on.clone());
        }
    }

    fn add_home(&mut self, home: NodeId, work: CellWork) {
        let known = self.homes.entry(home).or_insert(work);
        *known = work.max(*known);
    }

    /// Whether any part has `per = "cell"`. All members then read version 0.3.
    pub fn has_per_cell(&self) -> bool {
        !self.per_cell.is_empty()
    }

    /// The work that may run in a cell with these nodes.
    pub fn work_of<'a>(&self, nodes: impl IntoIterator<Item = (NodeId, &'a Labels)>) -> CellWork {
        let work = |(node, labels): (NodeId, &Labels)| {
            let selects = |all: &BTreeSet<LabelSelector>| all.iter().any(|on| on.matches(labels));
            let is_site = labels.contains_key(CellName::LABEL) && selects(&self.per_cell);
            let least = if is_site { CellWork::PerCell } else { CellWork::Idle };
            if selects(&self.shared) {
                CellWork::Shared
            } else {
                self.homes.get(&node).copied().unwrap_or(least)
            }
        };
        nodes.into_iter().map(work).max().unwrap_or(CellWork::Idle)
    }

    /// The work that a cell has beyond [`Self::work_of`], because one of its nodes `announces` a replica.
    pub fn announced_work(&self, announces: impl Fn(&ComponentId) -> bool) -> CellWork {
        let held = self.lone_groups.iter().filter(|(store, _)| announces(store));
        held.map(|(_, work)| *work).max().unwrap_or(CellWork::Idle)
    }
}

/// Whether `spec` is an implied group of one in place of a store with a recorded home. Like that store, it needs a hub
/// only where its data is, since a hub reaches every node to which it may move.
pub(super) fn is_lone_group(spec: &ProviderSpec) -> bool {
    spec.per.is_none()
        && spec.node.is_some()
        && spec.replication_mode() == Some(ReplicationMode::Majority)
        && spec.stated_replication().is_none()
}

/// Another cell that states that it is a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherHub {
    /// The work that may run there.
    pub work: CellWork,
    /// Whether its oldest node joined the mesh before this cell's.
    pub is_older: bool,
    /// Whether this cell has a connection to it.
    pub is_reached: bool,
}

/// The facts from which a cell decides its role.
#[derive(Debug, Clone, Copy)]
pub struct RoleInputs<'a> {
    /// The role in its current summary; `None` before the first.
    pub current: Option<CellRole>,
    /// The work that may run in it.
    pub work: CellWork,
    /// Whether the mesh has leaves, or an app with `per = "cell"`.
    pub allows_leaves: bool,
    /// The known hubs.
    pub hubs: &'a [OtherHub],
    /// Whether the deciding node is connected to other cells, and only to nodes that joined later.
    pub is_oldest_linked: bool,
}

impl RoleInputs<'_> {
    /// Whether the cell is to be a leaf.
    pub fn is_leaf(&self) -> bool {
        if self.work >= CellWork::Home {
            return false;
        }
        // Removing an app must not turn hundreds of sites into hubs. If two hubs have resigned at the same moment,
        // each in favour of the other, the older cell takes over again.
        if self.current.is_some_and(CellRole::is_leaf) {
            return !(self.hubs.is_empty() && self.is_oldest_linked);
        }
        let usable = || self.hubs.iter().filter(|hub| hub.is_reached || self.current.is_none());
        let is_office = |hub: &OtherHub| {
            hub.work == CellWork::Shared || (hub.work == CellWork::Idle && hub.is_older)
        };
        self.allows_leaves
            && (usable().filter(|hub| hub.is_older).count() >= SPARE_HUBS
                || (self.work == CellWork::PerCell && usable().any(is_office)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::record::{CellMember, Hlc, ProviderKind, Update, UpdatePolicy};
    use wattle_contracts::trust::UnixMillis;

    use super::CellWork::{Home, Idle, PerCell, Shared};
    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn pairs<T: FromIterator<(String, String)>>(text: &str) -> T {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.into(), value.into())).collect()
    }

    #[test]
    fn a_role_round_trips_through_a_summary() {
        let labels = pairs("role=till");
        let member =
            CellMember { node: node(1), addresses: vec![], labels, serves: BTreeMap::new() };
        let plain = Summary { members: vec![member] };
        let mut summary = plain.clone();
        for role in [CellRole::Leaf, CellRole::Hub, CellRole::Relay, CellRole::Plain] {
            role.mark(&mut summary);
            assert_eq!(CellRole::of(&summary), role);
        }
        assert_eq!(summary, plain);
    }

    #[test]
    fn only_parts_that_other_cells_use_are_shared_work() {
        let store = |per: Option<&str>, on: &str, home: Option<u8>| ProviderSpec {
            per: per.map(Into::into),
            on: pairs(on),
            node: home.map(node),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        };
        let providers = [
            ("stock", store(Some("cell"), "role=till", None)),
            ("books", store(None, "role=office", Some(1))),
            ("prices", store(None, "", Some(2))),
            ("depot", store(Some("region"), "role=depot", None)),
            ("sales", ProviderSpec::new(ProviderKind::Messaging { subjects: vec![] })),
        ];
        let providers = providers.map(|(name, spec)| (name.parse().unwrap(), spec)).into();
        let mut all = Workloads::default();
        all.add(&App { providers, ..App::new("chain".parse().unwrap()) });
        assert!(all.has_per_cell());
        for (id, labels, work) in [
            (1, "cell=hq,role=office", Shared),
            (2, "cell=north,role=till", Home),
            (3, "cell=south,role=till", PerCell),
            (4, "role=till", Idle),
            (5, "cell=spare,role=office", Idle),
            (6, "cell=west,role=depot", Shared),
        ] {
            assert_eq!(all.work_of([(node(id), &pairs(labels))]), work, "{labels}");
        }
    }

    #[test]
    fn replicas_and_tiebreakers_make_hubs_unless_every_node_has_a_replica() {
        let work = |(replicas, per, on): (u32, Option<&str>, &str), labels: &str| {
            let tiebreaker = per.map(|_| pairs("cell=hq"));
            let replication = Replication {
                replicas,
                mode: ReplicationMode::Majority,
                spread: None,
                tiebreaker,
                is_implied: false,
            };
            let spec = ProviderSpec {
                per: per.map(Into::into),
                on: pairs(on),
                replication: Some(Box::new(replication)),
                ..ProviderSpec::new(ProviderKind::KeyValue)
            };
            let providers = [("stock".parse().unwrap(), spec)].into();
            let mut all = Workloads::default();
            all.add(&App { providers, ..App::new("chain".parse().unwrap()) });
            all.work_of([(node(1), &pairs(labels))])
        };
        let (shop, till) = ((2, Some("cell"), "role=till"), "cell=north,role=till");
        assert_eq!([work(shop, till), work(shop, "cell=hq")], [PerCell, Shared]);
        assert_eq!(work((3, None, "role=till"), till), Shared);
        assert_eq!(work((Replication::ALL, None, ""), till), Idle);
    }

    #[test]
    fn an_implied_group_of_one_makes_hubs_only_of_its_founder_and_its_holder() {
        let app = |replication| {
            let spec = ProviderSpec {
                node: Some(node(1)),
                replication: Some(Box::new(replication)),
                ..ProviderSpec::new(ProviderKind::KeyValue)
            };
            let providers = [("stock".parse().unwrap(), spec)].into();
            App { providers, ..App::new("chain".parse().unwrap()) }
        };
        let previous = app(Replication { replicas: 3, is_implied: false, ..Replication::IMPLIED });
        let update = Update::new(
            "one".into(),
            previous,
            Hlc::default(),
            UpdatePolicy::default(),
            UnixMillis(0),
        );
        let mut all = Workloads::default();
        all.add(&App { update: Some(Box::new(update)), ..app(Replication::IMPLIED) });

        let labels: Labels = pairs("cell=north");
        assert_eq!([1, 2].map(|id| all.work_of([(node(id), &labels)])), [Home, Idle]);
        assert_eq!(all.announced_work(|store| store.name.as_str() == "stock"), Home);
        assert_eq!(all.announced_work(|_| false), Idle);
    }

    /// One decision of the cell `at`, where cells are ordered by age and reach each other.
    fn decide(works: &[CellWork], roles: &[Option<CellRole>], at: usize) -> Option<CellRole> {
        let is_hub = |other: &usize| *other != at && roles[*other] == Some(CellRole::Hub);
        let hub = |other| OtherHub { work: works[other], is_older: other < at, is_reached: true };
        let hubs: Vec<OtherHub> = (0..works.len()).filter(is_hub).map(hub).collect();
        let inputs = RoleInputs {
            current: roles[at],
            work: works[at],
            allows_leaves: true,
            hubs: &hubs,
            is_oldest_linked: at == 0,
        };
        Some(if inputs.is_leaf() { CellRole::Leaf } else { CellRole::Hub })
    }

    proptest! {
        /// From any roles, even if all cells decide at the same moment.
        #[test]
        fn roles_settle_with_a_hub_for_all_shared_work_and_few_others(
            cells in prop::collection::vec(
                (prop::sample::select(&[Idle, PerCell, PerCell, PerCell, Home, Shared][..]), 0..3usize),
                2..30,
            ),
        ) {
            let works: Vec<CellWork> = cells.iter().map(|(work, _)| *work).collect();
            let at_first = [None, Some(CellRole::Hub), Some(CellRole::Leaf)];
            let mut roles: Vec<_> = cells.iter().map(|(_, role)| at_first[*role]).collect();
            let next = |roles: &[_]| (0..works.len()).map(|at| decide(&works, roles, at)).collect();
            for _ in 0..3 {
                roles = next(&roles);
            }
            prop_assert_eq!(&next(&roles), &roles);
            let hubs = works.iter().zip(&roles).filter(|(_, role)| **role == Some(CellRole::Hub));
            let hubs: Vec<CellWork> = hubs.map(|(work, _)| *work).collect();
            let shared = works.iter().filter(|work| **work >= Home).count();
            prop_assert!(!hubs.is_empty() && hubs.len() <= shared + SPARE_HUBS);
            prop_assert_eq!(hubs.iter().filter(|work| **work >= Home).count(), shared);
            prop_assert!(!(hubs.contains(&Shared) && hubs.contains(&PerCell)));
        }
    }
}
