//! The log lines of components.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, ComponentId, NodeId};

/// One line that a component logged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Milliseconds since the Unix epoch.
    pub at: u64,
    /// The component that logged it.
    pub component: ComponentId,
    /// `info` and the like, in the words of `wasi:logging`.
    pub level: String,
    /// The context that the component gave; `stdout` or `stderr` for what it printed.
    pub context: String,
    /// The text, which the node may have truncated.
    pub message: String,
    /// A number that identifies the line on its node and increases, even across restarts: microseconds since the Unix
    /// epoch, or slightly more. Zero from a node of version 0.1.
    #[serde(default)]
    pub number: u64,
    /// The trace of the call in which it was logged, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The span of that call, if the trace is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
}

/// A selection of log lines.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogQuery {
    /// The number of old lines.
    #[serde(default = "default_lines")]
    pub lines: usize,
    /// Whether to wait for new ones.
    #[serde(default)]
    pub follow: bool,
    /// Selects all lines after this line number, instead of the last `lines`, so that a reader can resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Whether to select all components of the named component's app.
    #[serde(default)]
    pub whole_app: bool,
}

impl Default for LogQuery {
    fn default() -> Self {
        Self { lines: default_lines(), follow: false, after: None, whole_app: false }
    }
}

fn default_lines() -> usize {
    100
}

/// The question about the lines that bundles have brought from offline sites.
pub const OFFLINE_LOGS_QUESTION: &str = "offline-logs";

/// A selection of the lines of offline sites.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct OfflineLogQuery {
    /// The number of lines of each node.
    pub lines: usize,
    /// Whether to select all components of the named component's app.
    pub whole_app: bool,
    /// The only cell to select.
    pub cell: Option<CellName>,
    /// The only nodes to select.
    pub nodes: Option<BTreeSet<NodeId>>,
}

impl OfflineLogQuery {
    /// Whether it selects `node` in `cell`.
    pub fn selects(&self, cell: &CellName, node: NodeId) -> bool {
        self.cell.as_ref().is_none_or(|only| only == cell)
            && self.nodes.as_ref().is_none_or(|only| only.contains(&node))
    }
}

/// One line of the response to an [`OfflineLogQuery`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OfflineLogLine {
    /// An offline site, selected or not.
    Site {
        /// Its cell.
        cell: CellName,
        /// The cell whose nodes keep the copies of its logs.
        via: CellName,
    },
    /// The responding node has a copy of a node's log.
    Copy {
        /// The site.
        cell: CellName,
        /// Its node.
        node: NodeId,
        /// The time up to which the log has arrived, in milliseconds since the Unix epoch.
        complete_at: Option<u64>,
    },
    /// A line of such a copy.
    Line {
        /// The node on which it was logged.
        node: NodeId,
        /// The line.
        line: LogLine,
    },
}
