//! The read-only copies that bundles bring of an offline site's stores.

use anyhow::{Result, bail};
use futures::TryStreamExt as _;
use futures::future::join_all;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_node_api::{MemberStatus, NodesReply, OFFICE_COPIES_QUESTION, OfficeCopy};
use wattle_node_local::timestamp;

use crate::questions::Asker;
use crate::site::listed;
use crate::status::sites::ago;

/// The live nodes of the connected node's cell, which has the copies if it is an office.
pub(super) fn holders(nodes: &NodesReply) -> impl Iterator<Item = NodeId> {
    let own = nodes.nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
    let near = nodes.nodes.iter().filter(move |node| Some(&node.cell) == own);
    near.filter(|node| node.is_self || node.status == MemberStatus::Alive).map(|node| node.id)
}

/// Whether `site` selects `copy`: as the site of its store, or as the cell that it is from.
pub(super) fn is_of(copy: &OfficeCopy, site: Option<&StoreSite>) -> bool {
    let is_cell =
        |site: &StoreSite| site.label == CellName::LABEL && site.value == copy.cell.as_str();
    copy.instance.site.as_ref() == site || site.is_some_and(is_cell)
}

/// The newest copy of `store` at `site`, with its node.
pub(crate) async fn find(
    asker: &Asker,
    nodes: &NodesReply,
    store: &ComponentId,
    site: Option<&StoreSite>,
) -> Result<Option<(NodeId, OfficeCopy)>> {
    let answers = holders(nodes).map(async |node| {
        let lines = asker.ask::<OfficeCopy, _>(node, store, OFFICE_COPIES_QUESTION, &()).await?;
        lines.map_ok(move |copy| (node, copy)).try_collect::<Vec<_>>().await
    });
    let (mut copies, mut failure) = (Vec::new(), None);
    for answer in join_all(answers).await {
        match answer {
            Ok(found) => copies.extend(found.into_iter().filter(|(_, copy)| is_of(copy, site))),
            Err(error) => failure = Some(error),
        }
    }
    copies.sort_by_key(|(_, copy)| (copy.name.clone(), std::cmp::Reverse(copy.taken_ms)));
    copies.dedup_by_key(|(_, copy)| copy.name.clone());
    if copies.len() > 1 {
        let cells = listed(copies.iter().map(|(_, copy)| copy.cell.as_str()));
        bail!(
            "several copies of `{store}` fit, from {cells}: choose one with --cell NAME or --site LABEL=VALUE"
        );
    }
    match (copies.pop(), failure) {
        (None, Some(error)) => Err(error.into()),
        (found, _) => Ok(found),
    }
}

/// The origin and the age of `copy`.
pub(crate) fn origin(copy: &OfficeCopy) -> String {
    format!("read-only copy from {}, taken {}", copy.cell, ago(copy.taken_ms, timestamp::now().0))
}
