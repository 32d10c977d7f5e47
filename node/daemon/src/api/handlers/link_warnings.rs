//! Warnings about slow links within a cell, and about metered links that carry more than they need to.

use std::collections::BTreeMap;

use wattle_contracts::id::CellName;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::slow_links::{REMEDY, SYMPTOM};
use wattle_mesh_net::{NodeStatus, NodeView, View};
use wattle_node_api::LinkWarning;

/// The idle traffic of a metered site for each cell to which it is connected, in kB a day.
const KB_PER_CELL: usize = 700;

/// The idle traffic above which a metered site is reported, in kB a day.
const BUDGET_KB: usize = 3000;

/// The idle traffic of a connection between cells that is not metered.
const UNMETERED_COST: &str = "10 to 20 MB a day";

/// Maximum number of nodes or cells that are named for one cause.
const MAX_NAMED: usize = 3;

/// The nodes that are alive, by cell.
type Cells<'a> = BTreeMap<&'a CellName, Vec<&'a NodeView>>;

/// The warnings for the nodes in `view`.
pub(super) fn link_warnings(view: &View) -> Vec<LinkWarning> {
    let is_alive = |node: &&NodeView| node.status == NodeStatus::Alive && !view.is_offline(node);
    let alive = || view.nodes.values().filter(is_alive);
    let slow = names(alive().filter(|node| node.has_slow_link)).map(|slow| {
        warning(format!("the link to {slow}, at this node's site, is slow: {SYMPTOM}"), REMEDY)
    });
    let mut warnings = Vec::from_iter(slow);
    if !alive().any(|node| node.has_metered_link) {
        return warnings;
    }
    let mut cells = Cells::new();
    alive().for_each(|node| cells.entry(&node.cell).or_default().push(node));
    let is_one_cell =
        cells.len() == 1 && view.nodes.values().all(|it| cells.contains_key(&it.cell));
    if is_one_cell && alive().count() > 1 {
        let text = "all nodes are at one site, within which --metered has no effect";
        warnings.push(warning(text.into(), REMEDY));
        return warnings;
    }
    let metered = || cells.iter().filter(|(_, nodes)| nodes.iter().any(|it| it.has_metered_link));
    warnings.extend(metered().filter_map(|(cell, nodes)| mixed(cell, nodes)).take(MAX_NAMED));
    warnings.extend(metered().filter_map(|(cell, _)| costly(view, &cells, cell)).take(MAX_NAMED));
    let older = alive().filter(|node| node.reads < RELEASE_0_3 && is_described(node));
    warnings.extend(names(older).map(|older| {
        let text = format!(
            "--metered has little effect on connections to {older}: each uses {UNMETERED_COST}"
        );
        warning(text, "upgrade all nodes to Wattle 0.3 or later")
    }));
    warnings
}

/// The warning for a metered cell in which some nodes lack the setting.
fn mixed(cell: &CellName, nodes: &[&NodeView]) -> Option<LinkWarning> {
    let others = nodes.iter().copied().filter(|node| is_described(node) && !node.has_metered_link);
    let remedy = format!(
        "if {} shares the metered link, set it there too: each of its connections to another site \
         uses {UNMETERED_COST}. Otherwise give the metered site its own label `cell`",
        names(others)?
    );
    Some(warning(format!("the site {cell} has nodes with and without --metered"), &remedy))
}

/// The warning for a metered cell that is connected to too many others.
fn costly(view: &View, cells: &Cells<'_>, cell: &CellName) -> Option<LinkWarning> {
    let is_own = |cell: &CellName| cells.get(cell).into_iter().flatten().any(|node| node.is_self);
    let is_leaf = |cell: &CellName| view.leaves.contains(cell) || (view.is_partial && is_own(cell));
    let (count, remedy) = if is_leaf(cell) {
        let hubs = cells.keys().filter(|cell| !is_leaf(cell)).count();
        (
            hubs,
            "it connects to every central site, so keep shared components and stores at fewer sites",
        )
    } else {
        let remedy = "a central site connects to all others; to avoid that, run only parts with \
            per = \"cell\" there";
        (cells.len().saturating_sub(1), remedy)
    };
    let megabytes = (count * KB_PER_CELL).div_ceil(1000);
    let text = format!(
        "the metered site {cell} is connected to {count} sites, which uses about {megabytes} MB a \
         day while idle"
    );
    (count * KB_PER_CELL > BUDGET_KB).then(|| warning(text, remedy))
}

/// A node that has just joined is listed before it has described itself.
fn is_described(node: &NodeView) -> bool {
    node.name.is_some() || !node.about.version.is_empty()
}

fn warning(text: String, remedy: &str) -> LinkWarning {
    LinkWarning { text, remedy: remedy.into() }
}

/// The names of the first few `nodes`; `None` if there is none.
fn names<'a>(mut nodes: impl Iterator<Item = &'a NodeView>) -> Option<String> {
    let name = |node: &NodeView| node.name.clone().unwrap_or_else(|| node.id.short());
    let named = nodes.by_ref().take(MAX_NAMED).map(name).collect::<Vec<_>>().join(", ");
    match nodes.count() {
        0 => Some(named).filter(|named| !named.is_empty()),
        more => Some(format!("{named} and {more} more")),
    }
}
