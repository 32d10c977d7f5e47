//! Merges the lines of several nodes, whose clocks differ slightly and whose lines arrive with a delay.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::NodeId;

use super::NodeLine;

/// The time for which a line waits for earlier ones of other nodes.
const MERGE_WINDOW: Duration = Duration::from_millis(300);

/// Maximum number of waiting lines.
const MAX_WAITING: usize = 10_000;

/// The sort key of a line among those of all nodes. The lines of one node always keep their order.
fn position(NodeLine { node, line }: &NodeLine) -> (u64, NodeId) {
    (line.number.max(line.at.saturating_mul(1000)), *node)
}

/// Sorts the lines of several nodes by time. Numbers stay high after a clock was ahead, so they only order the lines of one
/// node, and no line counts as later than the next one of its node.
pub(super) fn in_order(mut lines: Vec<NodeLine>) -> Vec<NodeLine> {
    lines.sort_by_key(position);
    let mut next: BTreeMap<NodeId, u64> = BTreeMap::new();
    let with_time = |line: NodeLine| {
        let end_of_millisecond = line.line.at.saturating_mul(1000).saturating_add(999);
        let time = next.entry(line.node).or_insert(u64::MAX);
        *time = position(&line).0.min(end_of_millisecond).min(*time);
        (*time, line)
    };
    let mut timed: Vec<(u64, NodeLine)> = lines.into_iter().rev().map(with_time).collect();
    timed.reverse();
    timed.sort_by_key(|(time, _)| *time);
    timed.into_iter().map(|(_, line)| line).collect()
}

/// Lines that wait to be shown.
#[derive(Default)]
pub(super) struct MergeBuffer {
    /// With the moment of their arrival. The count keeps lines of version 0.1 apart, which have no numbers.
    waiting: BTreeMap<((u64, NodeId), u64), (Instant, NodeLine)>,
    count: u64,
}

impl MergeBuffer {
    /// Adds lines, each with its arrival time.
    pub(super) fn extend(&mut self, lines: impl IntoIterator<Item = (Instant, NodeLine)>) {
        for (arrived, line) in lines {
            self.count += 1;
            self.waiting.insert((position(&line), self.count), (arrived, line));
        }
    }

    /// The time at which the next line is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let first = self.waiting.values().map(|(arrived, _)| *arrived).min()?;
        Some(first + if self.waiting.len() > MAX_WAITING { Duration::ZERO } else { MERGE_WINDOW })
    }

    /// The lines that have waited long enough, and all that belong before them.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<NodeLine> {
        let is_due = |arrived: Instant| now.duration_since(arrived) >= MERGE_WINDOW;
        let last = if self.waiting.len() > MAX_WAITING {
            self.waiting.keys().next_back()
        } else {
            self.waiting.iter().rfind(|(_, (arrived, _))| is_due(*arrived)).map(|(at, _)| at)
        };
        let Some(last) = last.copied() else { return Vec::new() };
        let later = self.waiting.split_off(&(last.0, last.1 + 1));
        std::mem::replace(&mut self.waiting, later).into_values().map(|(_, line)| line).collect()
    }

    /// Takes all waiting lines.
    pub(super) fn take_all(&mut self) -> Vec<NodeLine> {
        std::mem::take(&mut self.waiting).into_values().map(|(_, line)| line).collect()
    }
}

#[cfg(test)]
mod tests {
    use wattle_node_api::LogLine;

    use super::*;

    fn line(node: u8, number: u64) -> NodeLine {
        let line = LogLine {
            at: number / 1000,
            component: "a/b".parse().unwrap(),
            level: "info".into(),
            context: String::new(),
            message: String::new(),
            number,
            trace_id: None,
            span_id: None,
        };
        NodeLine { node: NodeId::from_bytes([node; 32]), line }
    }

    #[test]
    fn the_lines_of_a_node_whose_clock_was_ahead_do_not_hide_those_of_others() {
        let mut corrected = line(1, 9_000_001);
        corrected.line.at = 5;
        let lines = in_order(vec![line(1, 9_000_000), corrected, line(2, 4000), line(2, 7000)]);
        let numbers: Vec<u64> = lines.iter().map(|line| line.line.number).collect();
        assert_eq!(numbers, [4000, 9_000_000, 9_000_001, 7000]);
    }

    #[test]
    fn a_line_that_arrives_late_is_shown_in_its_place() {
        let (start, mut buffer) = (Instant::now(), MergeBuffer::default());
        let later = start + MERGE_WINDOW / 2;
        buffer.extend([(start, line(1, 5000)), (later, line(2, 4000)), (later, line(2, 6000))]);
        assert!(buffer.take_due(start + MERGE_WINDOW / 2).is_empty());
        assert_eq!(buffer.next_due(), Some(start + MERGE_WINDOW));
        let numbers = |lines: Vec<NodeLine>| -> Vec<u64> {
            lines.iter().map(|line| line.line.number).collect()
        };
        assert_eq!(numbers(buffer.take_due(start + MERGE_WINDOW)), [4000, 5000]);
        assert_eq!(numbers(buffer.take_all()), [6000]);
    }
}
