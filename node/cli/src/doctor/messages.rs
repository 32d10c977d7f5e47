//! The check for messages that an inbox has lost.

use wattle_mesh_core::problems::ProblemKind;
use wattle_node_api::{NodesReply, OutboxHolder, published_text};

use super::{Finding, advice};

/// Maximum number of gaps that are listed.
const MAX_LISTED: usize = 20;

/// A warning with the gaps that `holders` have reported, if there are any.
pub(super) fn gaps(holders: &[OutboxHolder], nodes: &NodesReply) -> Option<Finding> {
    let mut details = Vec::new();
    for holder in holders {
        let site = holder.cell.as_ref().map_or("-", |cell| nodes.site_title(cell));
        let lost = holder.backlog.iter().flatten().filter_map(|(app, it)| Some((app, it.lost?)));
        details.extend(lost.map(|(app, lost)| {
            format!("{app}: messages of site {site}, {}", published_text(lost))
        }));
    }
    if details.is_empty() {
        return None;
    }

    details.sort();
    let more = details.split_off(details.len().min(MAX_LISTED)).len();
    details.extend((more > 0).then(|| format!("and {more} more")));
    let text = "an inbox has lost messages that are no longer retained".into();
    let remedy = advice(ProblemKind::LostMessages);
    Some(Finding { details, ..Finding::warning("messages", text, remedy) })
}
