//! A component's call statistics. Every call updates them, so only failures take a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::wire::reasons::Reason;

use super::latency::{Latencies, LatencyHistogram};

/// A component's call statistics since it was started.
#[derive(Debug, Clone, Default)]
pub struct CallStats {
    /// The number of started calls.
    pub calls: u64,
    /// The number of calls refused because of the concurrency limit.
    pub refused: u64,
    /// The number of started calls that failed or returned an HTTP 5xx status.
    pub failures: u64,
    /// The most recent failure.
    pub last_failure: Option<FailedCall>,
}

/// A call that failed.
#[derive(Debug, Clone)]
pub struct FailedCall {
    /// The time of the failure.
    pub at: Instant,
    /// The reason, for users.
    pub why: String,
}

/// A component's metrics since it was started.
#[derive(Debug, Clone)]
pub struct Measures {
    /// The number of started calls.
    pub calls: u64,
    /// Failed calls by error kind, including calls refused because of the concurrency limit.
    pub errors: Vec<(ErrorKind, u64)>,
    /// The number of HTTP responses with a 5xx status.
    pub server_errors: u64,
    /// The latencies of completed calls.
    pub latency: LatencyHistogram,
    /// The number of instances created.
    pub instances: u64,
    /// Linear memory of all instances now, in bytes.
    pub memory: usize,
}

#[derive(Default)]
pub(super) struct CallCounter {
    calls: AtomicU64,
    errors: [AtomicU64; ErrorKind::ALL.len()],
    server_errors: AtomicU64,
    latencies: Latencies,
    instances: AtomicU64,
    refused: AtomicU64,
    failures: AtomicU64,
    last_failure: Mutex<Option<FailedCall>>,
}

impl CallCounter {
    pub(super) fn begun(&self) {
        self.calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that was refused because of the concurrency limit.
    pub(super) fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.count(ErrorKind::Overloaded);
    }

    /// Records the latency of a completed call, whatever its outcome.
    pub(super) fn took(&self, time: Duration) {
        self.latencies.add(time);
    }

    /// Counts a new instance.
    pub(super) fn instantiated(&self) {
        self.instances.fetch_add(1, Ordering::Relaxed);
    }

    fn count(&self, kind: ErrorKind) {
        let place = ErrorKind::ALL.iter().position(|known| *known == kind);
        if let Some(count) = place.and_then(|place| self.errors.get(place)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a started call that failed. It is not the component's failure if no instance was
    /// available or the caller cancelled.
    pub(super) fn failed(&self, error: &CallError) {
        self.count(error.kind);
        if !matches!(error.kind, ErrorKind::Overloaded | ErrorKind::Cancelled) {
            // A rejection has the kind of a trap, and its message says what it is.
            let is_rejection = Reason::Rejected.matches(&error.message);
            self.note(if is_rejection { error.message.clone() } else { error.to_string() });
        }
    }

    pub(super) fn answered(&self, status: StatusCode) {
        if status.is_server_error() {
            self.server_errors.fetch_add(1, Ordering::Relaxed);
            self.note(format!("it responded to an HTTP request with {status}"));
        }
    }

    fn note(&self, why: String) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        let failed = FailedCall { at: Instant::now(), why };
        *self.last_failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(failed);
    }

    /// A snapshot of all metrics, with the instances' current `memory`.
    pub(super) fn measures(&self, memory: usize) -> Measures {
        let errors = self.errors.iter().map(|count| count.load(Ordering::Relaxed));
        Measures {
            calls: self.calls.load(Ordering::Relaxed),
            errors: ErrorKind::ALL.into_iter().zip(errors).collect(),
            server_errors: self.server_errors.load(Ordering::Relaxed),
            latency: self.latencies.read(),
            instances: self.instances.load(Ordering::Relaxed),
            memory,
        }
    }

    pub(super) fn read(&self) -> CallStats {
        let last_failure = self.last_failure.lock().unwrap_or_else(PoisonError::into_inner);
        CallStats {
            calls: self.calls.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            failures: self.failures.load(Ordering::Relaxed),
            last_failure: last_failure.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_caused_by_the_component_count_as_its_failures() {
        let counter = CallCounter::default();
        for kind in [ErrorKind::Overloaded, ErrorKind::Cancelled] {
            counter.failed(&CallError::new(kind, "not begun, or given up"));
        }
        counter.answered(StatusCode::NOT_FOUND);
        assert_eq!(counter.read().failures, 0);
        counter.failed(&CallError::new(ErrorKind::Trapped, "unreachable"));
        counter.answered(StatusCode::BAD_GATEWAY);
        let stats = counter.read();
        assert_eq!(stats.failures, 2);
        assert!(stats.last_failure.unwrap().why.contains("502"));
    }

    #[test]
    fn a_rejection_is_not_shown_as_a_trap() {
        let counter = CallCounter::default();
        counter.failed(&CallError::new(ErrorKind::Trapped, Reason::Rejected.with("no such lane")));
        assert_eq!(counter.read().last_failure.unwrap().why, "rejected: no such lane");
    }
}
