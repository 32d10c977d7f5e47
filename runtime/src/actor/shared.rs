//! The state that an actor shares with its instances, including its concurrency limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::artifact::LineTable;
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_runtime_wasi::files::Files;

use super::outcomes::OutcomeCounters;
use super::stats::CallCounter;
use crate::host_services::{HostServices, LogLevel};
use crate::limits::Limits;

/// The state that an actor shares with its instances.
pub(crate) struct Shared {
    pub(crate) id: ComponentId,
    pub(crate) config: BTreeMap<String, String>,
    pub(crate) files: Option<Arc<Files>>,
    /// The modification time of all files, since the Unix epoch.
    pub(crate) files_modified: Option<Duration>,
    /// The source lines for stack traces.
    pub(crate) line_table: Option<Arc<LineTable>>,
    pub(crate) limits: Limits,
    pub(crate) host_services: Arc<dyn HostServices>,
    pub(super) in_flight: AtomicUsize,
    /// See [`Actor::retire`](super::Actor::retire).
    pub(super) retired: Arc<AtomicBool>,
    pub(super) calls: CallCounter,
    pub(super) outcomes: OutcomeCounters,
    /// Linear memory of all instances, in bytes.
    memory: AtomicUsize,
    lines: Lines,
}

/// The number of lines that a component has logged in the current second.
struct Lines {
    since: Instant,
    second: AtomicU64,
    count: AtomicU32,
}

impl Shared {
    pub(crate) fn new(
        id: ComponentId,
        config: BTreeMap<String, String>,
        files: Option<Arc<Files>>,
        limits: Limits,
        host_services: Arc<dyn HostServices>,
    ) -> Self {
        let lines =
            Lines { since: Instant::now(), second: AtomicU64::new(0), count: AtomicU32::new(0) };
        let files_modified = files.as_ref().and_then(|files| {
            host_services.files_modified(&id, &Digest::from_bytes(*files.digest()))
        });
        Self {
            id,
            config,
            files,
            files_modified,
            line_table: None,
            limits,
            host_services,
            in_flight: AtomicUsize::new(0),
            retired: Arc::default(),
            calls: CallCounter::default(),
            outcomes: OutcomeCounters::default(),
            memory: AtomicUsize::new(0),
            lines,
        }
    }

    /// The time on a monotonic clock, which is virtual in a rehearsal.
    pub(crate) fn now(&self) -> Duration {
        match self.host_services.clock_and_random() {
            Some(rehearsed) => Duration::from_nanos(rehearsed.monotonic()),
            None => self.lines.since.elapsed(),
        }
    }

    /// Logs a line of the component, subject to its rate limit, because all components share the log.
    pub(crate) fn log(&self, trace: TraceContext, level: LogLevel, context: &str, message: &str) {
        let Lines { second, count, .. } = &self.lines;
        let now = self.now().as_secs();
        // A race at the start of a second may let a few extra lines through, which is acceptable.
        if second.swap(now, Ordering::Relaxed) != now {
            count.store(0, Ordering::Relaxed);
        }
        let before = count.fetch_add(1, Ordering::Relaxed);
        let most = self.limits.log_lines;
        if before < most {
            self.host_services.log(&self.id, trace, level, context, message);
        } else if before == most {
            let told = format!(
                "exceeded the limit of {most} log lines per second: further lines are dropped"
            );
            self.host_services.log(&self.id, trace, LogLevel::Warn, "wattle", &told);
        }
    }

    /// Reserves linear memory for an instance, in bytes. Returns false if the total would exceed the limit.
    pub(crate) fn take_memory(&self, bytes: usize) -> bool {
        let most = self.limits.memory_together;
        let with = |taken: usize| taken.checked_add(bytes).filter(|taken| *taken <= most);
        self.memory.try_update(Ordering::Relaxed, Ordering::Relaxed, with).is_ok()
    }

    /// Linear memory of all instances, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.memory.load(Ordering::Relaxed)
    }

    /// Releases the memory of a dropped instance.
    pub(crate) fn give_memory_back(&self, bytes: usize) {
        self.memory.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Counts a new call. Fails if the concurrency limit is reached.
    pub(super) fn enter(self: &Arc<Self>) -> Result<InFlight, CallError> {
        let mut in_flight = InFlight { shared: self.clone(), begun: None };
        if self.in_flight.fetch_add(1, Ordering::Relaxed) < self.limits.concurrency {
            self.calls.begun();
            in_flight.begun = Some(Instant::now());
            return Ok(in_flight);
        }
        self.calls.refused();
        let message = format!(
            "{} is busy with {} calls, which is its concurrency limit; try again later, or raise \
             the limit",
            self.id, self.limits.concurrency
        );
        Err(CallError::new(ErrorKind::Overloaded, message))
    }

    /// Counts a started call that failed, and writes the error to the component's log. In a
    /// simulation, it goes to the report instead.
    pub(super) fn failed(&self, trace: TraceContext, context: &str, error: CallError) -> CallError {
        self.calls.failed(&error);
        let is_its_own = matches!(error.kind, ErrorKind::Trapped | ErrorKind::Deadline);
        if is_its_own && self.host_services.clock_and_random().is_none() {
            // `Trapped` also covers the errors that a handler returns, and the message tells them apart.
            let text = match error.kind {
                ErrorKind::Trapped => error.message.clone(),
                _ => error.to_string(),
            };
            self.log(trace, LogLevel::Error, context, &text);
        }
        error
    }

    pub(super) fn deadline_error(&self) -> CallError {
        CallError::new(ErrorKind::Deadline, format!("{} did not respond in time", self.id))
    }
}

/// Counts a call as in flight until it is dropped, then records its latency.
pub(super) struct InFlight {
    shared: Arc<Shared>,
    /// `None` if the call was refused.
    begun: Option<Instant>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.shared.in_flight.fetch_sub(1, Ordering::Relaxed);
        if let Some(begun) = self.begun {
            self.shared.calls.took(begun.elapsed());
        }
    }
}
