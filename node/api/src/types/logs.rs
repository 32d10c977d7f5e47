//! The log lines of components.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;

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
