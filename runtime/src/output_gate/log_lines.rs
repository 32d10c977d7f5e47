//! Log lines that wait for the gate. The component goes on meanwhile, since it may hold a database's write lock.

use std::sync::Arc;

use wattle_contracts::call::TraceContext;

use super::{GateWait, OutputGate};
use crate::actor::Shared;
use crate::host_services::LogLevel;

/// Maximum size of the lines that wait together, in bytes.
const MAX_HELD_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HeldLines {
    lines: Vec<HeldLine>,
    bytes: usize,
    /// A task is waiting in order to log them. Later lines must not overtake it.
    has_writer: bool,
}

struct HeldLine {
    trace: TraceContext,
    level: LogLevel,
    context: String,
    message: String,
}

impl OutputGate {
    /// Logs a line of `actor` when the gate opens, and never if the commits are lost.
    pub(crate) fn log(
        self: &Arc<Self>,
        actor: &Arc<Shared>,
        (trace, level): (TraceContext, LogLevel),
        context: &str,
        message: &str,
    ) {
        let mut state = self.state();
        state.forget_durable();
        if state.awaited.is_empty() && !state.lines.has_writer {
            drop(state);
            return actor.log(trace, level, context, message);
        }

        state.lines.push(trace, level, context, message);
        if !std::mem::replace(&mut state.lines.has_writer, true) {
            tokio::spawn(Arc::clone(self).write_held_lines(Arc::clone(actor)));
        }
    }

    async fn write_held_lines(self: Arc<Self>, actor: Arc<Shared>) {
        while let Some((lines, wait)) = self.take_held_lines() {
            if wait.pass().await.is_ok() {
                for HeldLine { trace, level, context, message } in lines {
                    actor.log(trace, level, &context, &message);
                }
            }
        }
    }

    /// The lines so far, and their wait. `None` ends the writer.
    fn take_held_lines(&self) -> Option<(Vec<HeldLine>, GateWait)> {
        let mut state = self.state();
        let HeldLines { lines, .. } = std::mem::take(&mut state.lines);
        state.lines.has_writer = !lines.is_empty();
        state.lines.has_writer.then(|| (lines, GateWait(state.awaited.clone())))
    }
}

impl HeldLines {
    fn push(&mut self, trace: TraceContext, level: LogLevel, context: &str, message: &str) {
        if self.bytes > MAX_HELD_BYTES {
            return;
        }

        self.bytes += size_of::<HeldLine>() + context.len() + message.len();
        self.lines.push(if self.bytes > MAX_HELD_BYTES {
            let message = format!(
                "logged more than {} MiB while it waited for a commit: further lines are dropped",
                MAX_HELD_BYTES >> 20
            );
            HeldLine { trace, level: LogLevel::Warn, context: "wattle".into(), message }
        } else {
            HeldLine { trace, level, context: context.into(), message: message.into() }
        });
    }
}
