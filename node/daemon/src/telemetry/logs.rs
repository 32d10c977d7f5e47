//! The logs of components, retained for `wattle logs`.

mod buffer;
mod file;
mod read;
pub(crate) mod spool;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::watch;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::{AppName, ComponentId};
use wattle_node_api::LogLine;

use self::buffer::{AppBacklog, LogBuffer};
use self::file::LogFile;
use super::outlet::ExportQueue;

/// The longest message kept, in bytes.
const MAX_MESSAGE: usize = 8 * 1024;

/// The kept lines, shared with their readers and with the thread that writes them to disk.
type Kept = Arc<Mutex<LogBuffer>>;

/// The log lines of this node's components.
pub(crate) struct Logs {
    file: Option<LogFile>,
    kept: Kept,
    /// The number of the last line.
    last: watch::Sender<u64>,
    /// The queue to the collector, if there is one.
    outlet: OnceLock<ExportQueue<Arc<LogLine>>>,
}

impl Logs {
    /// Opens the logs, including the lines that an earlier run left in `folder`.
    pub(crate) fn open(folder: &Path) -> Self {
        let mut buffer = LogBuffer::default();
        for mut line in file::read(folder) {
            let earliest = line.at.saturating_mul(1000).max(buffer.last().saturating_add(1));
            line.number = line.number.max(earliest);
            buffer.push(Arc::new(line));
        }
        let last = watch::channel(buffer.last()).0;
        let kept = Arc::new(Mutex::new(buffer));
        let file = LogFile::open(folder, Arc::clone(&kept))
            .inspect_err(
                |error| tracing::warn!(%error, "can't store component logs on disk: they will be lost at a restart"),
            )
            .ok();
        Self { file, kept, last, outlet: OnceLock::new() }
    }

    /// Exports each line from now on.
    pub(crate) fn export(&self, outlet: ExportQueue<Arc<LogLine>>) {
        // Each instance belongs to one node, which calls this once.
        _ = self.outlet.set(outlet);
    }

    /// The lines since the last call, or at the first call all that are kept.
    pub(crate) fn take_backlog(&self) -> BTreeMap<AppName, AppBacklog> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).take_backlog()
    }

    /// Stops collecting lines for [`Self::take_backlog`].
    pub(crate) fn end_backlog(&self) {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).end_backlog();
    }

    /// Gives all later lines numbers above `number`.
    pub(crate) fn number_after(&self, number: u64) {
        let _kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        self.last.send_modify(|last| *last = number.max(*last));
    }

    /// Keeps a line that was logged in a call of `trace`. A very long one is cut: a component can't fill the node's
    /// memory.
    pub(crate) fn push(
        &self,
        component: &ComponentId,
        trace: TraceContext,
        level: &str,
        context: &str,
        message: &str,
    ) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut line = LogLine {
            at: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
            component: component.clone(),
            level: level.into(),
            context: cut(context, 256).into(),
            message: cut(message, MAX_MESSAGE).into(),
            number: u64::try_from(since.as_micros()).unwrap_or(u64::MAX),
            trace_id: (trace.trace_id != 0).then(|| format!("{:032x}", trace.trace_id)),
            span_id: trace.is_recorded().then(|| format!("{:016x}", trace.parent_span)),
        };
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        // Two lines may come within a microsecond, and a clock may be set back.
        line.number = line.number.max(self.last.borrow().saturating_add(1));
        let (number, line) = (line.number, Arc::new(line));
        if let Some(outlet) = self.outlet.get() {
            outlet.push(Arc::clone(&line));
        }
        kept.push(line);
        self.last.send_replace(number);
        drop(kept);
        if let Some(file) = &self.file {
            file.wake();
        }
    }
}

fn cut(text: &str, limit: usize) -> &str {
    let end = (0..=limit.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    text.get(..end.unwrap_or(0)).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use wattle_node_api::LogQuery;

    use super::buffer::MAX_LINES;
    use super::*;

    #[tokio::test]
    async fn a_follower_sees_each_line_once_and_old_ones_go() {
        let folder = tempfile::tempdir().unwrap();
        let logs = Logs::open(folder.path());
        let (component, none): (ComponentId, _) = ("a/b".parse().unwrap(), TraceContext::default());
        for i in 0..MAX_LINES + 5 {
            logs.push(&component, none, "info", "", &i.to_string());
        }
        let query = |text: &str| serde_json::from_str::<LogQuery>(text).unwrap();
        let all = query(r#"{"lines": 4000, "follow": true}"#);
        let mut lines = Box::pin(logs.read(&all, |_| true));
        let old = lines.next().await.unwrap();
        assert_eq!((old.len(), &*old[0].message), (MAX_LINES, "5"));
        let trace = TraceContext { trace_id: 0xa5, parent_span: 0 };
        logs.push(&component, trace, "warn", "", "new");
        logs.push(&component, none, "warn", "", &"é".repeat(MAX_MESSAGE));
        let new = lines.next().await.unwrap();
        assert_eq!((new.len(), &*new[0].message), (2, "new"));
        let traces = [0, 1].map(|line| new[line].trace_id.as_deref());
        assert_eq!(traces, [Some("000000000000000000000000000000a5"), None]);
        assert!(new[1].message.len() <= MAX_MESSAGE);

        // A reader that comes back gets what came meanwhile, also from the next run of the node.
        let after = query(&format!(r#"{{"after": {}}}"#, old[MAX_LINES - 1].number));
        let missed = |logs: &Logs| Box::pin(logs.read(&after, |_| true));
        assert_eq!(missed(&logs).next().await.unwrap(), new);
        drop(logs);
        assert!(lines.next().await.is_none());
        let logs = Logs::open(folder.path());
        logs.push(&component, none, "info", "", "again");
        let lines: Vec<_> = missed(&logs).next().await.unwrap();
        assert_eq!((lines.len(), &*lines[2].message), (3, "again"));
    }

    #[tokio::test]
    async fn a_noisy_app_leaves_the_lines_of_a_quiet_one_also_across_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let [till, noisy] = ["till/a", "noisy/a"].map(|id| id.parse::<ComponentId>().unwrap());
        let logs = Logs::open(folder.path());
        logs.push(&till, TraceContext::default(), "warn", "", "before");
        for _ in 0..3 * MAX_LINES {
            logs.push(&noisy, TraceContext::default(), "info", "", "still here");
        }
        logs.push(&till, TraceContext::default(), "warn", "", "after");
        let query = LogQuery { lines: usize::MAX, ..LogQuery::default() };
        let read = |logs: &Logs| Box::pin(logs.read(&query, |_| true));
        let lines = read(&logs).next().await.unwrap();
        assert_eq!(lines.len(), MAX_LINES + 2);
        assert_eq!([&*lines[0].message, &*lines[MAX_LINES + 1].message], ["before", "after"]);
        drop(logs);
        assert!(read(&Logs::open(folder.path())).next().await.unwrap() == lines);
    }
}
