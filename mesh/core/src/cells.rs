//! Cells: a large mesh consists of groups that gossip internally, joined by a few connections.
//!
//! A node's frequent statements (liveness, load) stay in its own cell. Of another cell, it knows a
//! [`Summary`]: a record that one node of that cell writes when something changes ([`author`]).
//! Only records are replicated between cells, and they pass between *bridges*. Each live member
//! computes its cell's bridges from the members that it sees alive (rendezvous hashing, Thaler and
//! Ravishankar, 1998: a failed node only moves its own duties). This needs no messages. While
//! members disagree about who is alive, there are briefly more bridges, which is harmless.
//!
//! - The first [`Config::bridges`] nodes of a cell by rank each keep a connection to a bridge of
//!   every other cell, the first to the first and so on.
//! - A node that holds a connection to another cell takes precedence as a bridge over one that does
//!   not, regardless of rank, so a working path is kept. While no node holds one, another member
//!   tries another node of that cell every [`Config::search`] until all pairs were tried, so a path
//!   is found if there is one.
//! - All other nodes connect only to the remote nodes that they call, until [`Config::linger`]
//!   after the last call. Without such a connection, calls go through the gate: a node that holds a
//!   connection to that cell.
//!
//! If no member of this cell holds a connection to another cell, and no hub offers `transit` to it,
//! the nodes of that cell are reported as unreachable. A summary stops counting as evidence of liveness after
//! [`Config::lifetime`]; its nodes are dialled forever.
//!
//! That holds between hubs. A leaf ([`role`]) connects only to hubs, and knows no other leaf (`leaves`).
//!
//! A cell with a [`metered`] node has one bridge to each hub if there are several, and the summaries that it reads last
//! longer.
//!
//! A cell across an [air gap](crate::offline) is never dialled, and its summary is no evidence of liveness. Records are
//! still exchanged over a connection that it opens. The exception is an offline site that is declared to dial: it looks for
//! the hubs as any leaf does, and counts as an ordinary leaf while it reaches one.
//!
//! A summary is trusted if its writer is in that cell, as far as this node can know
//! ([`Cells::hear`]).
//!
//! A node asks for its plan twice a second, and usually gets the cached one ([`Cells::look`]). The
//! planning rules are in `remote_cell`, and the cached inputs in `plan_inputs`.
//!
//! Bounds: [`MAX_CELLS`] other cells, [`Summary::MAX_MEMBERS`] nodes of each.

pub mod author;
pub mod fetch_turns;
pub mod hub_limit;
mod leaves;
pub mod listing;
pub mod metered;
mod plan_inputs;
pub(crate) mod rank;
mod remote_cell;
pub mod role;
#[cfg(test)]
mod tests;
mod transit;
mod trust;
pub mod vetting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{CellMember, Summary, Version};
use wattle_contracts::trust::UnixMillis;

use super::membership::reach::{self, ReachReport};
use super::offline::OfflineSites;
use super::time::Time;
pub use leaves::MAX_SOUGHT_LEAVES;
use plan_inputs::PlanInputs;
pub use rank::ranked;
use role::CellRole;
use transit::{Transit, TransitPlan};

/// Maximum number of other cells whose summaries a node keeps.
pub const MAX_CELLS: usize = 2048;

/// Maximum number of remote nodes that stay connected because they were called recently.
const MAX_CALLED: usize = 256;

/// Settings for the connections between cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Number of bridges from a cell to each other cell.
    pub bridges: usize,
    /// Time for which the bridges try to reach another cell before one more node tries.
    pub search: Duration,
    /// Idle timeout of a connection that was opened for calls.
    pub linger: Duration,
    /// Time for which a summary is trusted.
    pub lifetime: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            bridges: 2,
            search: Duration::from_secs(10),
            linger: Duration::from_secs(60),
            lifetime: Duration::from_secs(30 * 60),
        }
    }
}

/// Another live node of this cell.
#[derive(Debug, Clone)]
pub struct Near {
    /// The node.
    pub node: NodeId,
    /// Whether there is a usable connection to it.
    pub linked: bool,
    /// Its reachability report.
    pub report: Option<Arc<ReachReport>>,
}

/// A node's current duties towards the other cells.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CellPlan {
    /// The bridges from this cell to any other cell.
    pub bridges: BTreeSet<NodeId>,
    /// Whether this node is the first of its cell.
    pub is_first: bool,
    /// Whether it has a connection to another cell.
    pub is_bridge: bool,
    /// Whether this cell is a leaf.
    pub is_leaf: bool,
    /// Whether it is a leaf that reaches no hub.
    pub is_stranded: bool,
    /// The other cells that are leaves. A leaf counts every cell among them that it does not know as a hub.
    pub leaves: BTreeSet<CellName>,
    /// The known cells that an air gap separates from this one.
    pub across_gap: BTreeSet<CellName>,
    /// Those of them that a line reaches now, and whose summary is recent.
    pub in_port: BTreeSet<CellName>,
    /// The other known cells, each with whether this cell reaches it.
    pub cells: BTreeMap<CellName, bool>,
    /// Nodes of other cells with which this one exchanges records.
    pub remote_peers: BTreeSet<NodeId>,
    /// Nodes of other cells that it dials and stays connected to: the remote peers in hubs, and the nodes that
    /// it calls.
    pub wanted: BTreeSet<NodeId>,
    /// Nodes of leaves that it stays connected to, but does not dial.
    pub kept: BTreeSet<NodeId>,
    /// Nodes of other cells that are not to be dialled.
    pub not_dialled: Arc<BTreeSet<NodeId>>,
    /// The relay for each node of another cell, used while there is no direct connection.
    pub gateways: Arc<BTreeMap<NodeId, NodeId>>,
}

impl CellPlan {
    /// Whether this node writes its cell's summary: it does if it ranks first and there is another
    /// cell to read it. Before the first summary, only a node with a connection to another cell
    /// knows that there is one.
    pub fn is_author(&self, is_written: bool) -> bool {
        if is_written {
            self.is_first
        } else {
            self.is_bridge || (self.is_first && !self.cells.is_empty())
        }
    }
}

/// One node's knowledge of the cells.
#[derive(Debug)]
pub struct Cells {
    me: NodeId,
    cell: CellName,
    config: Config,
    is_leaf: bool,
    /// Whether this cell has a metered node.
    is_metered: bool,
    offline_sites: OfflineSites,
    /// [`CellPlan::in_port`], which the rest of the plan depends on.
    in_port: BTreeSet<CellName>,
    known: BTreeMap<CellName, KnownCell>,
    /// The cell of each node in a summary, keyed by the short id that reports use.
    names: BTreeMap<u64, CellName>,
    /// The time since which no member of this cell has reached each cell.
    unreached: BTreeMap<CellName, Time>,
    called: BTreeMap<NodeId, Time>,
    /// The inputs of the last plan.
    inputs: PlanInputs,
    plan: Arc<CellPlan>,
    transit: TransitPlan,
    /// The time of the last plan.
    planned: Time,
}

/// The last trusted summary of another cell.
#[derive(Debug, Clone, Copy)]
pub struct KnownSummary<'a> {
    /// The cell.
    pub cell: &'a CellName,
    /// The content.
    pub summary: &'a Arc<Summary>,
    /// The node that wrote it.
    pub writer: NodeId,
    /// The time at which it was written.
    pub written: UnixMillis,
    /// Whether it is recent enough to be evidence of liveness.
    pub is_young: bool,
}

#[derive(Debug, Clone)]
struct KnownCell {
    version: Version,
    summary: Arc<Summary>,
    ranked: Vec<NodeId>,
    role: CellRole,
    transit: Transit,
    is_metered: bool,
}

impl Cells {
    /// A node of `cell` that knows of no other.
    pub fn new(me: NodeId, cell: CellName, config: Config) -> Self {
        Self {
            me,
            cell,
            config,
            is_leaf: false,
            is_metered: false,
            offline_sites: OfflineSites::default(),
            in_port: BTreeSet::new(),
            known: BTreeMap::new(),
            names: BTreeMap::new(),
            unreached: BTreeMap::new(),
            called: BTreeMap::new(),
            inputs: PlanInputs::default(),
            plan: Arc::default(),
            transit: TransitPlan::default(),
            planned: Time::ZERO,
        }
    }

    /// The cell that this node is in.
    pub fn cell(&self) -> &CellName {
        &self.cell
    }

    /// The cells that are declared offline.
    pub fn offline_sites(&self) -> &OfflineSites {
        &self.offline_sites
    }

    /// Sets the cells that are declared offline.
    pub fn set_offline_sites(&mut self, sites: OfflineSites) {
        if self.offline_sites != sites {
            self.offline_sites = sites;
            self.called.clear();
            self.summaries_changed();
        }
    }

    /// The members of other cells, from the summaries that are recent enough to be trusted.
    pub fn believed(&self, wall: UnixMillis) -> impl Iterator<Item = (&CellName, &CellMember)> {
        let young = self.young(wall);
        young.flat_map(|(cell, summary)| summary.members.iter().map(move |m| (cell, m)))
    }

    /// The summaries that are recent enough to be trusted, by cell.
    pub fn young(&self, wall: UnixMillis) -> impl Iterator<Item = (&CellName, &Arc<Summary>)> {
        let young = self.known.iter().filter(move |(cell, known)| self.is_young(cell, known, wall));
        young.map(|(cell, known)| (cell, &known.summary))
    }

    /// The summaries of all other cells, however old they are.
    pub fn summaries(&self, wall: UnixMillis) -> impl Iterator<Item = KnownSummary<'_>> {
        self.known.iter().map(move |(cell, known)| KnownSummary {
            cell,
            summary: &known.summary,
            writer: known.version.writer,
            written: at(known.version),
            is_young: self.is_young(cell, known, wall),
        })
    }

    fn is_young(&self, cell: &CellName, known: &KnownCell, wall: UnixMillis) -> bool {
        wall <= self.believed_until(known)
            && (!self.offline_sites.separates(&self.cell, cell) || self.in_port.contains(cell))
    }

    fn believed_until(&self, known: &KnownCell) -> UnixMillis {
        at(known.version).plus(metered::stretched(self.config.lifetime, &known.summary))
    }

    /// Sets whether this cell has a metered node.
    pub fn set_metered(&mut self, is_metered: bool) {
        self.inputs.is_stale |= self.is_metered != is_metered;
        self.is_metered = is_metered;
    }

    /// Whether this cell or one that it knows has a metered node.
    pub fn knows_metered(&self) -> bool {
        self.is_metered || self.known.values().any(|known| known.is_metered)
    }

    /// The nodes of other cells, however old their summaries are.
    pub fn ever_listed(&self) -> impl Iterator<Item = &CellMember> {
        self.known.values().flat_map(|known| &known.summary.members)
    }

    /// Records a call from here to a node of another cell.
    pub fn called(&mut self, now: Time, node: NodeId) {
        if self.called.len() < MAX_CALLED || self.called.contains_key(&node) {
            let is_new = self.called.insert(node, now).is_none();
            self.inputs.is_stale |= is_new;
        }
    }

    /// Computes the plan. Returns the cached one if no input has changed and no deadline has
    /// passed.
    ///
    /// `near` are the other live nodes of this cell, `linked` the nodes of other cells with a
    /// usable connection, and `announced_cells` the cells that nodes have ever announced for
    /// themselves.
    pub fn look(
        &mut self,
        now: Time,
        wall: UnixMillis,
        near: &[Near],
        linked: &BTreeSet<NodeId>,
        announced_cells: &BTreeMap<NodeId, CellName>,
    ) -> Arc<CellPlan> {
        self.update_inputs(near, linked, announced_cells);
        if !self.inputs.is_valid(now, wall) {
            let plan = self.compute_plan(now, wall);
            if plan != *self.plan {
                self.plan = Arc::new(plan);
            }
        }
        Arc::clone(&self.plan)
    }

    fn compute_plan(&mut self, now: Time, wall: UnixMillis) -> CellPlan {
        let remote_cells = self.inputs.remote_cells(self.me, &self.cell);
        let mut plan =
            CellPlan { is_first: self.inputs.own.first() == Some(&self.me), ..CellPlan::default() };
        (self.transit, self.planned) = (self.plan_transit(&remote_cells), now);
        let mut until = Time::NEVER;
        self.unreached.retain(|cell, _| remote_cells.contains_key(cell));
        (plan.is_leaf, plan.is_stranded) = (self.is_leaf, self.is_leaf);
        let (mut leaves, mut hub_step) = (Vec::new(), None::<usize>);
        let mut uninvited = BTreeSet::<NodeId>::new();
        let has_several_hubs = self.hubs().nth(1).is_some();
        for (cell, remote) in &remote_cells {
            let (reached, is_relayed) =
                (remote.is_reached(), self.transit.through.contains_key(*cell));
            let is_leaf = remote.members.is_leaf || (self.is_leaf && !remote.members.has_summary);
            let is_across_gap = self.offline_sites.separates(&self.cell, cell);
            if is_across_gap {
                plan.across_gap.insert((*cell).clone());
                // Only the offline side dials. The other could not tell when to, and would mostly meet a NAT.
                let dials = !is_leaf && self.offline_sites.contains(&self.cell);
                if !(self.offline_sites.may_connect(&self.cell, cell) && (reached || dials)) {
                    plan.leaves.extend(is_leaf.then(|| (*cell).clone()));
                    uninvited.extend(&remote.linked);
                    continue;
                }
                let is_recent =
                    self.known.get(*cell).is_some_and(|it| wall <= self.believed_until(it));
                plan.in_port.extend((reached && is_recent).then(|| (*cell).clone()));
            }
            if reached || !(is_across_gap || (is_leaf && self.is_leaf)) {
                plan.cells.insert((*cell).clone(), reached || is_relayed);
            }
            plan.is_bridge |= !remote.linked.is_empty();
            let (step, next) = step(&mut self.unreached, self.config, now, cell, reached);
            until = until.min(next);
            let rests = is_relayed && !transit::is_searched(step);
            if is_leaf {
                plan.leaves.insert((*cell).clone());
                leaves.push((*cell, remote, if rests { 0 } else { step }));
            } else if !rests {
                plan.is_stranded &= !reached;
                hub_step = Some(hub_step.map_or(step, |lowest| lowest.min(step)));
                let is_metered =
                    self.is_metered || self.known.get(*cell).is_some_and(|known| known.is_metered);
                let count = if is_metered && has_several_hubs { 1 } else { self.config.bridges };
                self.plan_links(remote, (step, count), &mut plan);
            }
        }
        self.in_port.clone_from(&plan.in_port);
        plan.wanted.extend(&plan.remote_peers);
        plan.remote_peers.extend(uninvited);
        if self.is_leaf {
            self.plan_as_leaf(hub_step, &leaves, &mut plan);
        } else {
            until = until.min(self.plan_as_hub(now, &leaves, &mut plan));
        }
        let linger = self.config.linger;
        self.called.retain(|_, at| now.since(*at) < linger);
        plan.wanted.extend(self.called.keys());
        until = self.called.values().map(|at| at.plus(linger)).fold(until, Time::min);
        let gates = self.gates(&remote_cells);
        plan.not_dialled = self.plan_not_dialled(&plan.wanted);
        plan.gateways = self.plan_gateways(wall, gates);
        let limits = self.known.values().map(|known| self.believed_until(known));
        let (over, young): (Vec<UnixMillis>, Vec<UnixMillis>) = limits.partition(|at| *at < wall);
        self.inputs.is_stale = false;
        self.inputs.until = until;
        self.inputs.walls = (over.into_iter().max(), young.into_iter().min());
        plan
    }
}

/// The current step of the search for a path to a cell, and the time of the next step.
fn step(
    unreached: &mut BTreeMap<CellName, Time>,
    config: Config,
    now: Time,
    cell: &CellName,
    reached: bool,
) -> (usize, Time) {
    if reached {
        unreached.remove(cell);
        return (0, Time::NEVER);
    }
    let since = *unreached.entry(cell.clone()).or_insert(now);
    let search = u64::try_from(config.search.as_millis()).unwrap_or(u64::MAX).max(1);
    let gone = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
    let step = gone.checked_div(search).unwrap_or(0);
    let next = Duration::from_millis(search.saturating_mul(step.saturating_add(1)));
    (usize::try_from(step).unwrap_or(usize::MAX), since.plus(next))
}

/// The time at which a record was written.
fn at(version: Version) -> UnixMillis {
    UnixMillis(version.at.millis)
}
