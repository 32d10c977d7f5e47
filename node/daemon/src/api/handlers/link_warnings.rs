//! Warnings about slow links within a cell, and about metered links that carry more than they need to.

use std::collections::BTreeMap;

use wattle_contracts::id::CellName;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::slow_links::{REMEDY, SLOW_ROUND_TRIP};
use wattle_mesh_net::{NodeStatus, NodeView, View};

/// The idle traffic of a metered site for each cell to which it is connected, in kB a day.
const KB_PER_CELL: usize = 600;

/// The idle traffic above which a metered site is reported, in kB a day.
const BUDGET_KB: usize = 3000;

/// The idle traffic of a connection between cells that is not metered.
const UNMETERED_COST: &str = "about 20 MB a day";

/// Maximum number of nodes or cells that are named for one cause.
const MAX_NAMED: usize = 3;

/// The warnings for the nodes in `view`, each with its remedy.
pub(super) fn link_warnings(view: &View) -> Vec<String> {
    let is_alive = |node: &&NodeView| node.status == NodeStatus::Alive && !view.is_offline(node);
    let alive = || view.nodes.values().filter(is_alive);
    let mut cells = BTreeMap::<&CellName, Vec<&NodeView>>::new();
    alive().for_each(|node| cells.entry(&node.cell).or_default().push(node));
    let slow = names(alive().filter(|node| node.has_slow_link)).map(|slow| {
        format!("the round trip to {slow}, in this node's cell, stays above {SLOW_ROUND_TRIP:?}; {REMEDY}")
    });
    let metered = || cells.iter().filter(|(_, nodes)| nodes.iter().any(|it| it.has_metered_link));
    let is_leaf = |nodes: &[&NodeView]| {
        let is_own = view.is_partial && nodes.iter().any(|node| node.is_self);
        is_own || nodes.iter().any(|node| view.leaves.contains(&node.cell))
    };
    let hubs = cells.values().filter(|nodes| !is_leaf(nodes)).count();
    let partial = metered().filter_map(|(cell, nodes)| {
        // A node that has just joined is listed before it has described itself.
        let described = nodes.iter().copied().filter(|node| node.name.is_some());
        let others = names(described.filter(|node| !node.has_metered_link))?;
        Some(format!(
            "the cell {cell} has nodes with and without --metered. If {others} shares the metered \
             link, set it there too: each of its connections to another cell uses \
             {UNMETERED_COST}. If it is at another site, give the metered site a cell of its own: \
             --metered has no effect within a cell"
        ))
    });
    let costly = metered().filter_map(|(cell, nodes)| {
        let (count, remedy) = if is_leaf(nodes) {
            (hubs, "a leaf connects to every hub, so keep shared components and stores in fewer cells")
        } else {
            (cells.len() - 1, "a hub connects to every cell, so make it a leaf: run only parts with per = \"cell\" there")
        };
        (count * KB_PER_CELL > BUDGET_KB).then(|| {
            let megabytes = (count * KB_PER_CELL).div_ceil(1000);
            format!("the metered cell {cell} is connected to {count} cells, which uses about {megabytes} MB a day while idle; {remedy}")
        })
    });
    let older = alive().filter(|node| node.reads < RELEASE_0_3 && !node.about.version.is_empty());
    let older = names(older).filter(|_| metered().next().is_some()).map(|older| {
        format!("--metered has little effect on connections to {older} until it is upgraded: each uses {UNMETERED_COST}")
    });
    let is_alone =
        cells.len() == 1 && view.nodes.values().all(|node| cells.contains_key(&node.cell));
    let is_useless = is_alone && alive().count() > 1 && alive().all(|node| node.has_metered_link);
    let useless = is_useless.then(|| {
        format!("all nodes are in one cell, within which --metered has no effect; {REMEDY}")
    });
    let metered = partial.take(MAX_NAMED).chain(costly.take(MAX_NAMED));
    slow.into_iter().chain(useless).chain(metered).chain(older).collect()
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
