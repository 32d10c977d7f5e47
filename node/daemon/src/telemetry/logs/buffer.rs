//! The last log lines of each app, in memory.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId};
use wattle_node_api::LogLine;

/// Maximum number of lines of one app.
pub(super) const MAX_LINES: usize = 2000;

/// Maximum size of all apps' lines, in bytes. Beyond it, the app with the most loses its oldest.
pub(super) const MAX_BYTES: usize = 16 << 20;

/// The estimated size of a line without its texts, in bytes.
const LINE_OVERHEAD: usize = 256;

/// The last lines of each app.
#[derive(Default)]
pub(super) struct LogBuffer {
    apps: HashMap<AppName, AppLines>,
    bytes: usize,
    last: u64,
    /// The lines that wait for the spool of an offline site, which must not miss a burst, and their size.
    backlog: Option<(BTreeMap<AppName, AppBacklog>, usize)>,
}

/// The lines of one app that wait for the spool.
#[derive(Default)]
pub(crate) struct AppBacklog {
    pub(crate) lines: Vec<Arc<LogLine>>,
    /// The number of later lines, for which there was no room.
    pub(crate) dropped: u64,
}

#[derive(Default)]
struct AppLines {
    /// The lines with their sizes, oldest first.
    lines: VecDeque<(Arc<LogLine>, usize)>,
    bytes: usize,
}

impl LogBuffer {
    /// Adds a line whose number is higher than all before it.
    pub(super) fn push(&mut self, line: Arc<LogLine>) {
        let size = LINE_OVERHEAD + escaped_size(&line.context) + escaped_size(&line.message);
        self.last = line.number;
        if let Some((apps, bytes)) = &mut self.backlog {
            let app = apps.entry(line.component.app.clone()).or_default();
            // An app's first line always fits, so that a noisy app doesn't silence a quiet one.
            if *bytes < MAX_BYTES || app.lines.is_empty() {
                app.lines.push(Arc::clone(&line));
                *bytes += size;
            } else {
                app.dropped += 1;
            }
        }
        let app = self.apps.entry(line.component.app.clone()).or_default();
        app.lines.push_back((line, size));
        app.bytes += size;
        self.bytes += size;
        if app.lines.len() > MAX_LINES {
            self.bytes -= app.drop_oldest();
        }
        while self.bytes > MAX_BYTES
            && let Some(largest) = self.apps.values_mut().max_by_key(|app| app.bytes)
        {
            self.bytes -= largest.drop_oldest();
            if largest.lines.is_empty() {
                self.apps.retain(|_, app| !app.lines.is_empty());
            }
        }
    }

    /// The lines since the last call, or at the first call all lines.
    pub(super) fn take_backlog(&mut self) -> BTreeMap<AppName, AppBacklog> {
        let all = |(name, app): (&AppName, &AppLines)| {
            let lines = app.lines.iter().map(|(line, _)| Arc::clone(line)).collect();
            (name.clone(), AppBacklog { lines, dropped: 0 })
        };
        match self.backlog.replace(Default::default()) {
            Some((apps, _)) => apps,
            None => self.apps.iter().map(all).collect(),
        }
    }

    pub(super) fn end_backlog(&mut self) {
        self.backlog = None;
    }

    /// The number of the newest line, or zero.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// The lines of the `wanted` components with numbers above `number`, oldest first.
    pub(super) fn after(
        &self,
        number: u64,
        wanted: impl Fn(&ComponentId) -> bool,
    ) -> Vec<Arc<LogLine>> {
        let newer = self.apps.values().flat_map(|app| {
            app.lines.range(app.lines.partition_point(|(line, _)| line.number <= number)..)
        });
        let newer = newer.map(|(line, _)| line).filter(|line| wanted(&line.component));
        let mut lines: Vec<_> = newer.cloned().collect();
        lines.sort_by_key(|line| line.number);
        lines
    }
}

impl AppLines {
    /// Drops the oldest line and returns its size.
    fn drop_oldest(&mut self) -> usize {
        let size = self.lines.pop_front().map_or(0, |(_, size)| size);
        self.bytes -= size;
        size
    }
}

/// An upper bound on the size of `text` in JSON, so that the limit also holds on disk.
fn escaped_size(text: &str) -> usize {
    let size = |byte: u8| match byte {
        b'"' | b'\\' | b'\n' | b'\t' => 2,
        0..0x20 => 6,
        _ => 1,
    };
    text.bytes().map(size).sum()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::telemetry::logs) fn line(app: &str, number: u64, message: &str) -> Arc<LogLine> {
        Arc::new(LogLine {
            at: 0,
            component: format!("{app}/web").parse().unwrap(),
            level: "info".into(),
            context: String::new(),
            message: message.into(),
            number,
            trace_id: None,
            span_id: None,
        })
    }

    #[test]
    fn the_backlog_outlasts_a_burst_and_counts_what_it_drops() {
        let mut buffer = LogBuffer::default();
        buffer.push(line("shop", 1, "before"));
        assert_eq!(
            buffer.take_backlog().into_values().map(|app| app.lines.len()).sum::<usize>(),
            1
        );
        (2..20_002).for_each(|number| buffer.push(line("shop", number, &"x".repeat(1000))));
        let (_, AppBacklog { lines, dropped }) = buffer.take_backlog().pop_first().unwrap();
        assert!(lines.len() > MAX_LINES && dropped > 0);
        assert_eq!((lines[0].number, lines.len() as u64 + dropped), (2, 20_000));
    }

    #[test]
    fn the_apps_with_the_most_bytes_lose_lines_first() {
        let mut buffer = LogBuffer::default();
        buffer.push(line("quiet", 1, "the card reader is broken"));
        let long = "\0".repeat(8000);
        for number in 2..1000 {
            buffer.push(line(if number < 600 { "first" } else { "second" }, number, &long));
            assert!(buffer.bytes <= MAX_BYTES);
        }
        let count = |app: &str| buffer.after(0, |id| id.app.as_str() == app).len();
        assert_eq!(count("quiet"), 1);
        assert!(count("first") > 170 && count("first").abs_diff(count("second")) <= 1);
        let last: Vec<u64> = buffer.after(997, |_| true).iter().map(|line| line.number).collect();
        assert_eq!(last, [998, 999]);
    }
}
