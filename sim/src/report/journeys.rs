//! The bundles that couriers have carried, on the time axis and in a table.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::curve::Axis;
use super::{moment, text};
use crate::run::RunOutcome;

/// Maximum number of bundles in the table.
const MAX_ROWS: usize = 200;
/// The distance between the lines of two cells.
const LANE: f64 = 44.0;

/// Renders a line for each cell, and one from cell to cell for each bundle. One that was not taken ends halfway.
pub(super) fn svg(outcome: &RunOutcome) -> String {
    let (axis, journeys) = (Axis::of(outcome), &outcome.journeys);
    let cells: BTreeSet<_> = journeys.iter().flat_map(|one| [&one.from, &one.to]).collect();
    let y = |cell| 12.0 + LANE * cells.iter().position(|it| *it == cell).unwrap_or(0) as f64;
    let (left, right, mut inside) = (axis.x(0), axis.x(u64::MAX), String::new());
    for cell in cells.iter().copied() {
        let _ = write!(
            inside,
            "<path class=\"axis\" d=\"M{left} {}H{right}\"/><text class=\"soft end\" x=\"{}\" y=\"{}\">{}</text>",
            y(cell),
            left - 6.0,
            y(cell) + 4.0,
            text(cell.as_str())
        );
    }
    for one in journeys {
        let (class, share) = if one.is_taken() { ("one", 1.0) } else { ("two", 0.5) };
        let (x, from) = (axis.x(one.packed_micros), y(&one.from));
        let (across, down) = (axis.x(one.arrives_micros) - x, y(&one.to) - from);
        let _ = write!(
            inside,
            "<path class=\"{class}\" d=\"M{x:.1} {from}l{:.1} {}\"><title>{}: {}</title></path>",
            across * share,
            down * share,
            text(&one.contents),
            text(&one.outcome)
        );
    }
    let bottom = LANE * cells.len() as f64 - 20.0;
    format!(
        "<figure><svg viewBox=\"0 0 760 {}\" role=\"img\" aria-label=\"Bundles over time\">{inside}{}</svg>\
         <figcaption>The couriers' trips. A bundle that was not taken ends halfway.</figcaption></figure>",
        bottom + 22.0,
        axis.ticks(bottom)
    )
}

pub(super) fn table(outcome: &RunOutcome) -> String {
    let mut rows = String::new();
    for one in outcome.journeys.iter().take(MAX_ROWS) {
        let _ = write!(
            rows,
            "<tr><td class=\"n\">{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            moment(one.packed_micros),
            text(one.from.as_str()),
            text(one.to.as_str()),
            text(&one.contents),
            text(&one.outcome)
        );
    }
    let more = match outcome.journeys.len().saturating_sub(MAX_ROWS) {
        0 => String::new(),
        left => format!("<p class=\"small\">And {left} more bundles.</p>"),
    };
    format!(
        "<table><thead><tr><th class=\"n\">Packed</th><th>From</th><th>To</th><th>Contents</th><th>Outcome\
         </th></tr></thead><tbody>{rows}</tbody></table>{more}"
    )
}
