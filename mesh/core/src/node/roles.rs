//! Decides the [role](crate::cells::role) of this node's cell, and hides the other leaves from a leaf.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Hardening, Record, RecordBody, RecordKey};

use super::{Host, MeshNode};
use crate::cells::role::{CellRole, CellWork, OtherHub, RoleInputs, Workloads};
use crate::membership::MemberState;
use crate::offline::OfflineSites;
use crate::redial::{DialTarget, HintSource};
use crate::time::Time;

/// Maximum time for which a new cell waits for the records that decide its role.
const FIRST_ROLE_PATIENCE: Duration = Duration::from_secs(10);

/// Time for which a connection between two leaves lasts before they become relays, and for which they stay relays
/// without one. It is longer than the connection of a node that merely joins through a leaf.
const RELAY_DELAY: Duration = Duration::from_secs(15);

/// The state behind the role of this node's cell.
#[derive(Debug, Default)]
pub(super) struct Roles {
    /// The records from which `workloads` is computed when it is needed.
    declared: Vec<Arc<Record>>,
    workloads: Option<Workloads>,
    /// The central cells, if the mesh is hardened.
    central: Option<BTreeSet<CellName>>,
    /// The role in the cell's summary.
    stated: Option<CellRole>,
    /// The role that this node would state; `None` while it knows too little.
    decided: Option<CellRole>,
    /// Whether any summary shows that the mesh may have leaves.
    has_leaves: bool,
    /// The time of the first connection to another cell.
    first_link: Option<Time>,
    /// The time since which the role of a relay has been wrong.
    relay_changes: Option<Time>,
    /// On a leaf: the records from before [`MeshNode::hide_leaves`], and the cells to which it was connected then.
    unfiltered: Vec<Arc<Record>>,
    linked_cells: BTreeSet<CellName>,
}

impl Roles {
    /// The role to state in the next summary; `None` if that has to wait.
    pub(super) fn decided(&self) -> Option<CellRole> {
        self.decided
    }

    /// Whether `cell` is a central site of a hardened mesh.
    pub(super) fn is_central(&self, cell: &CellName) -> bool {
        self.central.as_ref().is_some_and(|central| central.contains(cell))
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Handles the current records, whose apps may have changed.
    pub fn handle_declarations<'a>(&mut self, records: impl Iterator<Item = &'a Arc<Record>>) {
        let declared = records.filter(|record| Workloads::depends_on(&record.key));
        let declared: Vec<Arc<Record>> = declared.cloned().collect();
        let roles = &mut self.roles;
        if !declared.iter().map(Arc::as_ptr).eq(roles.declared.iter().map(Arc::as_ptr)) {
            self.cells.set_offline_sites(OfflineSites::of(declared.iter().map(Arc::as_ref)));
            roles.central = declared.iter().find_map(|it| Hardening::of(it)).map(|it| it.central);
            (roles.declared, roles.workloads) = (declared, None);
        }
    }

    /// The cell that a node has announced, or else this node's own.
    pub fn cell_of(&self, node: NodeId) -> &CellName {
        self.cells.announced.get(&node).unwrap_or(&self.config.cell)
    }

    /// Whether two nodes have announced different leaves, neither of which is this node's cell.
    pub(super) fn are_in_different_leaves(&self, one: NodeId, other: NodeId) -> bool {
        let (one, other) = (self.cell_of(one), self.cell_of(other));
        let leaves = &self.cell_plan().leaves;
        one != other && leaves.contains(one) && leaves.contains(other)
    }

    /// Whether `node` is in another leaf, and this node's leaf knows it only from an earlier connection.
    pub(super) fn is_hidden(&self, node: NodeId) -> bool {
        let plan = self.cell_plan();
        plan.is_leaf
            && plan.leaves.contains(self.cell_of(node))
            && !self.is_connected(node)
            && self.remote_member(node).is_none()
    }

    /// Whether the addresses of `node` are stored for the next start. A leaf would take a node of another leaf for a
    /// lost member of its own cell, and a hub has the addresses of its leaves in their summaries.
    pub(super) fn is_remembered(&self, node: NodeId) -> bool {
        let plan = self.cell_plan();
        let found_by = || self.addresses().found_by(&DialTarget::Node(node));
        let was_given = || matches!(found_by(), Some(HintSource::Flag | HintSource::Remembered));
        !plan.leaves.contains(self.cell_of(node))
            || plan.is_stranded
            || (!plan.is_leaf && was_given())
    }

    /// Reads the roles from the summaries among `records`. On a leaf, removes the summaries of the other leaves,
    /// unless this node is connected to them.
    pub(super) fn hide_leaves(&mut self, mut records: Vec<Arc<Record>>) -> Vec<Arc<Record>> {
        let own = &self.config.cell;
        let roles = || records.iter().filter_map(|record| stated_role(record));
        self.roles.stated = roles().find(|(cell, _)| *cell == own).map(|(_, role)| role);
        // Only a new cell relies on `Hub`, or the hubs would confirm it to each other forever.
        let shows_leaves = |(_, role): (&CellName, CellRole)| {
            role.is_leaf() || (role == CellRole::Hub && self.roles.stated.is_none())
        };
        self.roles.has_leaves = roles().any(shows_leaves);
        if !self.roles.stated.is_some_and(CellRole::is_leaf) {
            self.roles.unfiltered = Vec::new();
            return records;
        }
        self.roles.unfiltered.clone_from(&records);
        self.roles.linked_cells = self.linked_cells();
        let is_hidden = |(cell, role): (&CellName, CellRole)| {
            role.is_leaf() && cell != own && !self.roles.linked_cells.contains(cell)
        };
        records.retain(|record| !stated_role(record).is_some_and(is_hidden));
        // Without its summary, a node that was never met would count as a member of this cell, and be dialled.
        let remote = self.everybody().filter(|node| self.is_near(*node));
        let is_known =
            |node: &NodeId| self.addresses().found_by(&DialTarget::Node(*node)).is_some();
        let cell = |node| Some((node, self.remote_member(node)?.cell().clone()));
        let known: Vec<(NodeId, CellName)> = remote.filter(is_known).filter_map(cell).collect();
        for (node, cell) in known {
            self.cells.announced(node, &cell);
        }
        records
    }

    /// The records to read again, if a leaf's connections have changed the summaries that it shows.
    pub(super) fn summaries_to_reread(&self) -> Option<Vec<Arc<Record>>> {
        let Roles { unfiltered, linked_cells, .. } = &self.roles;
        (!unfiltered.is_empty() && *linked_cells != self.linked_cells()).then(|| unfiltered.clone())
    }

    fn linked_cells(&self) -> BTreeSet<CellName> {
        self.remote_peers().map(|peer| self.cell_of(peer).clone()).collect()
    }

    /// Decides the cell's role, and sets the one by which this node plans its connections.
    pub(super) fn update_role(&mut self, now: Time, host: &impl Host<C>) {
        let Roles { declared, workloads, first_link, .. } = &mut self.roles;
        workloads.get_or_insert_with(|| Workloads::of(declared.iter().map(Arc::as_ref)));
        if self.connections.peers().any(|peer| !self.cells.is_near(peer)) {
            first_link.get_or_insert(now);
        }
        let (offline, own) = (self.cells.cells.offline_sites(), &self.config.cell);
        let (is_offline, is_via) = (offline.contains(own), offline.is_via(own));
        self.roles.decided = match self.decide_role(now, host) {
            // No other site needs the reports of an offline one, and the cell that carries them must hold them.
            _ if is_offline => Some(CellRole::Leaf),
            _ if is_via => Some(CellRole::Hub),
            Some(CellRole::Leaf) if self.is_relay(now) => Some(CellRole::Relay),
            decided => decided,
        };
        let role = self.roles.stated.or(self.roles.decided);
        self.cells.cells.set_leaf(role.is_some_and(CellRole::is_leaf));
    }

    fn decide_role(&self, now: Time, host: &impl Host<C>) -> Option<CellRole> {
        let Roles { stated, has_leaves, first_link, .. } = self.roles;
        let workloads = self.roles.workloads.as_ref()?;
        let allows_leaves = has_leaves || workloads.has_per_cell();
        if stated.is_some() && !allows_leaves {
            return Some(CellRole::Plain);
        }
        // Unreachable nodes count too: a cell stays a hub while its server restarts.
        let own = self.membership.nodes().map(MemberState::id);
        let own = own.filter(|node| self.is_near(*node) && self.remote_member(*node).is_none());
        // After a restart, the remembered nodes of the office count as near until they are met.
        let is_known = |node: NodeId| {
            node == self.config.id
                || self.cells.announced.contains_key(&node)
                || self.statements(node).is_some()
                || self.own_summary.sighting(node).is_some()
        };
        let own: Vec<NodeId> =
            own.filter(|node| host.is_member(*node) && is_known(*node)).collect();
        let joined = |node: NodeId| host.joined_at(node).map_or(u64::MAX, |at| at.0);
        let age = (own.iter().copied().map(joined).min().unwrap_or(u64::MAX), &self.config.cell);
        let offline = self.cells.cells.offline_sites();
        let hubs = self.cells.cells.hubs().filter(|(cell, _)| !offline.contains(cell));
        let hubs = hubs.map(|(cell, summary)| {
            let members = || summary.members.iter();
            let oldest = members().map(|member| joined(member.node)).min().unwrap_or(u64::MAX);
            let announced =
                workloads.announced_work(|store| members().any(|it| it.serves.contains_key(store)));
            OtherHub {
                work: workloads
                    .work_of(members().map(|member| (member.node, &member.labels)))
                    .max(announced),
                is_older: (oldest, cell) < age,
                is_reached: self.cell_plan().cells.get(cell).copied().unwrap_or(false),
            }
        });
        let hubs: Vec<OtherHub> = hubs.collect();
        let linked = || self.remote_peers().map(|peer| (joined(peer), self.cell_of(peer)));
        let announced = workloads.announced_work(|store| {
            own.iter()
                .filter_map(|node| self.runs(*node))
                .any(|it| it.components.contains_key(store))
        });
        let inputs = RoleInputs {
            current: stated,
            work: workloads
                .work_of(own.iter().map(|node| (*node, self.labels(*node))))
                .max(announced),
            allows_leaves,
            hubs: &hubs,
            is_oldest_linked: hubs.is_empty() && linked().min().is_some_and(|other| age < other),
        };
        // In a hardened mesh, no cell's role depends on the hubs that others claim to be.
        let is_leaf = match &self.roles.central {
            Some(central) if central.contains(&self.config.cell) => false,
            Some(_) => {
                let is_chain = workloads.has_per_cell() || stated.is_some_and(CellRole::is_leaf);
                let joins_chain = stated.is_none() && has_leaves;
                inputs.work < CellWork::Home && (is_chain || joins_chain)
            }
            None => inputs.is_leaf(),
        };
        if is_leaf {
            return Some(CellRole::Leaf);
        }
        // A new cell that called itself a hub too early would fetch all records, and every leaf would dial it.
        let is_early =
            stated.is_none() && first_link.is_none_or(|then| now.since(then) < FIRST_ROLE_PATIENCE);
        let lacks_hubs = || hubs.is_empty() && linked().any(|(joined, _)| joined < age.0);
        let lacks_apps = has_leaves && !workloads.has_per_cell();
        if is_early && (lacks_hubs() || lacks_apps) {
            return None;
        }
        Some(if allows_leaves { CellRole::Hub } else { CellRole::Plain })
    }

    /// Whether this leaf is to be a relay. That follows its connections to other leaves with a delay.
    fn is_relay(&mut self, now: Time) -> bool {
        let is_stated = self.roles.stated == Some(CellRole::Relay);
        if self.cells.cells.is_linked_to_leaf() == is_stated {
            self.roles.relay_changes = None;
            return is_stated;
        }
        let since = *self.roles.relay_changes.get_or_insert(now);
        is_stated != (now.since(since) >= RELAY_DELAY)
    }
}

/// The cell and the role that a summary states.
fn stated_role(record: &Record) -> Option<(&CellName, CellRole)> {
    match (&record.key, &record.body) {
        (RecordKey::Cell(cell), RecordBody::Cell(summary)) => Some((cell, CellRole::of(summary))),
        _ => None,
    }
}
