//! The lines of offline sites, from the copies that the nodes of their offices keep.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_node_api::{
    ClientError, IfKnown, MemberStatus, Names, NodesReply, OFFLINE_LOGS_QUESTION, OfflineLogLine,
    OfflineLogQuery,
};

use super::{NodeLine, Wanted};
use crate::output::rfc3339;
use crate::questions::{Asker, Gathered, first_few, name_unanswered};

/// Timeout for a node of an office to send the lines of its copies.
const COPIES_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of sites with a note of their own.
const MAX_NOTES: usize = 5;

/// The time by which a node's copy may lag behind its site's without being named, in milliseconds.
const MAX_LAG: u64 = 3_600_000;

/// The offline cells, each with its office.
#[derive(Default)]
pub(super) struct OfflineSites {
    offices: BTreeMap<CellName, CellName>,
    /// The cell of the connected node.
    own: Option<CellName>,
    /// The reason why the connected node has refused to list them.
    pub(super) refusal: Option<String>,
}

/// The lines from the copies of offline sites' logs.
#[derive(Default)]
pub(super) struct CopiedLines {
    pub(super) lines: Vec<NodeLine>,
    /// Whether a node of an office has refused the query.
    pub(super) is_refused: bool,
}

/// The time up to which the log of each node has arrived, by site.
type Arrived = BTreeMap<CellName, BTreeMap<NodeId, Option<u64>>>;

impl OfflineSites {
    /// Those that the connected node knows. A node of an earlier release knows none.
    pub(super) async fn known(
        asker: &Asker,
        wanted: &Wanted,
        nodes: &NodesReply,
    ) -> Result<Self, ClientError> {
        let Some(here) = nodes.nodes.iter().find(|node| node.is_self) else {
            return Ok(Self::default());
        };
        let query = OfflineLogQuery { nodes: Some([].into()), ..OfflineLogQuery::default() };
        let question = asker.question(here.id, &wanted.target, OFFLINE_LOGS_QUESTION, &query)?;
        let Gathered { lines, mut failed, refused } =
            asker.gather::<IfKnown<OfflineLogLine>>(vec![question], COPIES_TIMEOUT).await;
        let sites = lines.into_iter().filter_map(|(_, line)| match line.0? {
            OfflineLogLine::Site { cell, via } => Some((cell, via)),
            _ => None,
        });
        let refusal = failed.remove(&here.id).filter(|_| refused.contains(&here.id));
        Ok(Self { offices: sites.collect(), own: Some(here.cell.clone()), refusal })
    }

    /// Whether an air gap separates `cell` from the connected node.
    pub(super) fn is_across(&self, cell: &CellName) -> bool {
        self.own.as_ref() != Some(cell) && (self.is_at_site() || self.offices.contains_key(cell))
    }

    fn is_at_site(&self) -> bool {
        self.own.as_ref().is_some_and(|own| self.offices.contains_key(own))
    }

    /// The lines that `query` selects. Reports how far they reach on standard error.
    pub(super) async fn read(
        &self,
        asker: &Asker,
        wanted: &Wanted,
        query: &OfflineLogQuery,
        nodes: &NodesReply,
    ) -> Result<CopiedLines, ClientError> {
        if self.is_at_site() {
            if let Some(cell) = query.cell.as_ref().filter(|cell| self.is_across(cell)) {
                let site = nodes.site_title(cell);
                eprintln!("this site is offline, and bundles don't bring the logs of {site} here");
            }
            return Ok(CopiedLines::default());
        }
        let sites = self
            .offices
            .iter()
            .filter(|(cell, _)| query.cell.as_ref().is_none_or(|only| only == *cell));
        let is_office = |cell: &CellName| sites.clone().any(|(_, via)| via == cell);
        let keepers = nodes.nodes.iter().filter(|node| is_office(&node.cell));
        let questions = keepers
            .map(|node| asker.question(node.id, &wanted.target, OFFLINE_LOGS_QUESTION, query));
        let questions = questions.collect::<Result<_, _>>()?;
        let Gathered { lines: answers, failed, refused } =
            asker.gather::<IfKnown<OfflineLogLine>>(questions, COPIES_TIMEOUT).await;
        let names = nodes.names();
        name_unanswered("the copies of offline sites' logs on the disks", &failed, &names);
        if answers.iter().any(|(_, answer)| answer.0.is_none()) {
            eprintln!(
                "left out: offline sites' lines of an unknown kind; upgrade the command line"
            );
        }

        let (mut lines, mut arrived) = (Vec::new(), Arrived::new());
        for answer in answers.into_iter().filter_map(|(_, answer)| answer.0) {
            match answer {
                OfflineLogLine::Line { node, line } => lines.push(NodeLine { node, line }),
                OfflineLogLine::Copy { cell, node, complete_at } => {
                    let known = arrived.entry(cell).or_default().entry(node).or_default();
                    *known = complete_at.max(*known);
                }
                OfflineLogLine::Site { .. } => {}
            }
        }
        // Two nodes of an office may have the same line, if one of them was restored.
        lines.sort_by_key(|one| (one.node, one.line.number));
        lines.dedup_by_key(|one| (one.node, one.line.number));
        let runs = |cell: &CellName| {
            let mut there = nodes
                .nodes
                .iter()
                .filter(|node| node.cell == *cell && query.selects(cell, node.id));
            there.any(|node| node.runs.iter().any(|id| wanted.covers(id)))
        };
        let has_lines = |node: &NodeId| lines.binary_search_by_key(node, |one| one.node).is_ok();
        let has_logged =
            |cell: &CellName| arrived.get(cell).is_some_and(|of| of.keys().any(has_lines));
        // The nodes of a site in port have answered themselves.
        let is_in_port = |cell: &CellName| {
            nodes.nodes.iter().any(|node| node.cell == *cell && node.status == MemberStatus::Alive)
        };
        let cells = sites.map(|(cell, _)| cell).filter(|cell| !is_in_port(cell));
        let mut cells: Vec<_> =
            cells.filter(|cell| query.cell.is_some() || runs(cell) || has_logged(cell)).collect();
        let more = cells.split_off(cells.len().min(MAX_NOTES));
        let more: Vec<String> = more.iter().map(|cell| nodes.site_title(cell).to_owned()).collect();
        for cell in cells {
            eprintln!("{}", note(nodes.site_title(cell), arrived.get(cell), &names));
        }
        if !more.is_empty() {
            eprintln!(
                "also offline: {}; --cell shows how far a site's lines reach",
                first_few(more)
            );
        }
        Ok(CopiedLines { lines, is_refused: !refused.is_empty() })
    }
}

fn note(site: &str, arrived: Option<&BTreeMap<NodeId, Option<u64>>>, names: &Names) -> String {
    let Some(arrived) = arrived else {
        return format!(
            "{site} is offline, and no reachable node has taken a bundle with its logs"
        );
    };
    let Some(newest) = arrived.values().copied().max().flatten() else {
        return format!(
            "{site} is offline: only a part of its logs has fitted into its bundles so far"
        );
    };
    let lagging = arrived.iter().filter(|(_, at)| at.is_none_or(|at| newest - at > MAX_LAG));
    let lagging = lagging.map(|(node, at)| match at {
        Some(at) => format!("{} up to {}", names.short(*node), rfc3339(*at)),
        None => format!("{} in part", names.short(*node)),
    });
    let lagging = first_few(lagging.collect());
    let lagging = if lagging.is_empty() { lagging } else { format!(" ({lagging})") };
    format!("{site} is offline: bundles have brought its logs up to {}{lagging}", rfc3339(newest))
}
