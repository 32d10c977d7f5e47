//! The status timeline: for each node, the number of peers that did not consider it alive.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::curve::Axis;
use super::{moment, text};
use crate::run::RunOutcome;

/// Maximum number of nodes drawn.
const MAX_DRAWN_NODES: usize = 40;
/// Maximum number of status changes listed.
const MAX_LISTED_CHANGES: usize = 200;

pub(super) fn svg(outcome: &RunOutcome) -> String {
    let axis = Axis::of(outcome);
    let end = outcome.virtual_seconds * 1_000_000;
    let others = outcome.nodes.len().saturating_sub(1).max(1) as f64;
    let mut rows = String::new();
    for (node, name) in outcome.nodes.iter().take(MAX_DRAWN_NODES).enumerate() {
        let y = node as f64 * 16.0;
        let (from, to) = (axis.x(0), axis.x(end));
        let _ = write!(
            rows,
            "<text class=\"end\" x=\"{:.1}\" y=\"{:.1}\">{}</text><rect class=\"lane\" x=\"{from:.1}\" \
             y=\"{:.1}\" width=\"{:.1}\" height=\"12\"/>",
            from - 6.0,
            y + 12.0,
            text(name),
            y + 2.0,
            to - from
        );
        for (begin, finish, doubters) in doubts(outcome, node, end) {
            let (x, width) = (axis.x(begin), (axis.x(finish) - axis.x(begin)).max(0.6));
            let _ = write!(
                rows,
                "<rect class=\"doubt\" x=\"{x:.1}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"12\" \
                 opacity=\"{:.2}\"/>",
                y + 2.0,
                (doubters as f64 / others).clamp(0.12, 1.0)
            );
        }
    }
    let height = outcome.nodes.len().min(MAX_DRAWN_NODES) as f64 * 16.0 + 4.0;
    let more = match outcome.nodes.len().saturating_sub(MAX_DRAWN_NODES) {
        0 => String::new(),
        left => format!(" {left} more nodes are not drawn."),
    };
    format!(
        "<figure><svg viewBox=\"0 0 760 {:.0}\" role=\"img\" aria-label=\"For each node, when others did not consider it alive\">{rows}{}</svg><figcaption>For each node, when others considered it suspect, unreachable or gone: the stronger the colour, the more of them.{more}</figcaption>\
         </figure>{}",
        height + 22.0,
        axis.ticks(height),
        list(outcome)
    )
}

/// The intervals in which peers did not consider a node alive, each with the number of such peers.
fn doubts(outcome: &RunOutcome, node: usize, end: u64) -> Vec<(u64, u64, usize)> {
    let mut thinks: BTreeMap<usize, bool> = BTreeMap::new();
    let (mut spans, mut since, mut count) = (Vec::new(), 0, 0);
    for status_change in outcome.status_changes.iter().filter(|t| t.of == node && t.by != node) {
        thinks.insert(status_change.by, status_change.stands != "alive");
        let now = thinks.values().filter(|doubts| **doubts).count();
        if now != count {
            if count > 0 && status_change.at_micros > since {
                spans.push((since, status_change.at_micros, count));
            }
            (since, count) = (status_change.at_micros, now);
        }
    }
    if count > 0 {
        spans.push((since, end, count));
    }
    spans
}

fn list(outcome: &RunOutcome) -> String {
    let name = |node: usize| outcome.nodes.get(node).map_or("?", String::as_str);
    let mut rows = String::new();
    for status_change in
        outcome.status_changes.iter().filter(|t| t.by != t.of).take(MAX_LISTED_CHANGES)
    {
        let _ = write!(
            rows,
            "<tr><td class=\"n\">{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            moment(status_change.at_micros),
            text(name(status_change.by)),
            text(name(status_change.of)),
            status_change.stands
        );
    }
    format!(
        "<details><summary>The first {MAX_LISTED_CHANGES} status changes of {}</summary><table><thead><tr><th \
         class=\"n\">Time</th><th>Observer</th><th>Node</th><th>Status</th></tr></thead><tbody>{rows}\
         </tbody></table></details>",
        outcome.status_changes.len()
    )
}
