//! The marks by which summaries tell of metered links. They are reserved labels, which older nodes pass on.

use std::time::Duration;

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::Summary;

/// The label of a node whose link to other cells is paid by the byte.
const NODE_LABEL: &str = "wattle.metered";

/// The label of a *quiet* summary: one that crosses a metered link, and is therefore rewritten less often.
pub(super) const QUIET_LABEL: &str = "wattle.quiet";

/// The factor by which a quiet summary is rewritten less often, and trusted for longer.
const QUIET_FACTOR: u32 = 6;

/// Adds the mark of a metered node to its labels.
pub fn announce(labels: &mut Labels) {
    labels.insert(NODE_LABEL.into(), "true".into());
}

/// Whether these are the labels of a metered node.
pub fn is_announced(labels: &Labels) -> bool {
    labels.contains_key(NODE_LABEL)
}

/// Removes the mark from a node's labels, and returns whether it had one.
pub fn take(labels: &mut Labels) -> bool {
    labels.remove(NODE_LABEL).is_some()
}

/// The metered nodes that `summary` lists as alive.
pub fn nodes(summary: &Summary) -> impl Iterator<Item = NodeId> + '_ {
    summary.members.iter().filter(|member| is_announced(&member.labels)).map(|member| member.node)
}

/// Marks `summary` as quiet. Releases before 0.3 ignore that, and would let it expire.
pub fn mark_quiet(summary: &mut Summary) {
    if let Some(first) = summary.members.first_mut() {
        first.labels.insert(QUIET_LABEL.into(), "true".into());
    }
}

/// The rewrite interval or the lifetime of `summary`, given the `usual` one.
pub fn stretched(usual: Duration, summary: &Summary) -> Duration {
    let is_quiet = summary.members.first().is_some_and(|one| one.labels.contains_key(QUIET_LABEL));
    if is_quiet { usual.saturating_mul(QUIET_FACTOR) } else { usual }
}
