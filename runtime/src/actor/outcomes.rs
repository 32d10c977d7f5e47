//! Counts the successes and failures of a component by handler, until the node takes them.
//!
//! They belong to the actor, so that a call which ends after an update counts for the version that began it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use http::header::HOST;
use http::uri::Authority;
use http::{Request, StatusCode};
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::message::MessageId;
use wattle_contracts::record::{ComponentHandlers, Handler, Work};
use wattle_contracts::wire::reasons::Reason;

use super::Actor;

/// The calls of one handler that have ended since they were last taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandlerCalls {
    /// The handler.
    pub handler: Handler,
    /// The number of those that succeeded.
    pub successes: u64,
    /// The number of those that failed.
    pub failures: u64,
    /// The number of failures that were further attempts at the message that had failed last.
    pub repeats: u64,
}

/// The counters of all handlers of one actor.
#[derive(Default)]
pub(super) struct OutcomeCounters {
    /// The handlers, each with its counter; `None` until the node names them.
    table: RwLock<Option<(ComponentHandlers, Vec<Arc<Counter>>)>>,
    /// That of [`Handler::Calls`]. Calls between components are too quick for a lock.
    calls: Arc<Counter>,
}

/// The counters of one handler.
#[derive(Default)]
pub(super) struct Counter {
    successes: AtomicU64,
    failures: AtomicU64,
    repeats: AtomicU64,
    last_failed: Mutex<Option<MessageId>>,
}

impl Actor {
    /// Sets the handlers by which outcomes are counted. Those that stay keep their counts.
    pub fn set_handlers(&self, handlers: ComponentHandlers) {
        let OutcomeCounters { table, calls } = &self.shared.outcomes;
        let mut table = table.write().unwrap_or_else(PoisonError::into_inner);
        let counter = |handler: &Handler| {
            let mut known = table.iter().flat_map(|(old, counters)| old.all().iter().zip(counters));
            match known.find(|(old, _)| *old == handler) {
                Some((_, counter)) => Arc::clone(counter),
                None if matches!(handler, Handler::Calls(_)) => Arc::clone(calls),
                None => Arc::default(),
            }
        };
        let counters = handlers.all().iter().map(counter).collect();
        *table = Some((handlers, counters));
    }

    /// Counts a call that timed out for the caller that polls it, and returns its error. On a deterministic engine, nothing
    /// else detects timeouts. The call was `work`, unless it counts for no handler.
    pub fn give_up(&self, work: Option<Work<'_>>) -> CallError {
        let error =
            self.shared.failed(TraceContext::default(), "wattle", self.shared.deadline_error());
        if let Some(counter) = work.and_then(|work| self.shared.outcomes.of(work)) {
            counter.add_failure(&error, None);
        }
        error
    }

    /// Takes the counts of the handlers that have had calls.
    pub fn take_outcomes(&self) -> Vec<HandlerCalls> {
        let table = self.shared.outcomes.table.read().unwrap_or_else(PoisonError::into_inner);
        let all = table.iter().flat_map(|(handlers, counters)| handlers.all().iter().zip(counters));
        let take = |(handler, counter): (&Handler, &Arc<Counter>)| {
            let [repeats, failures, successes] =
                [&counter.repeats, &counter.failures, &counter.successes]
                    .map(|count| count.swap(0, Ordering::Relaxed));
            (successes > 0 || failures > 0).then(|| HandlerCalls {
                handler: handler.clone(),
                successes,
                failures,
                repeats,
            })
        };
        all.filter_map(take).collect()
    }
}

impl OutcomeCounters {
    /// The counter for `work`.
    pub(super) fn of(&self, work: Work<'_>) -> Option<Arc<Counter>> {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        let (handlers, counters) = table.as_ref()?;
        counters.get(handlers.position(work)).cloned()
    }

    /// The counter for `request`.
    pub(super) fn of_request<B>(&self, request: &Request<B>) -> Option<Arc<Counter>> {
        self.of(work_of_request(request))
    }

    /// The counter for a call of an exported function. An operator's experiments don't count.
    pub(super) fn of_call(&self, source: &Source) -> Option<&Counter> {
        matches!(source, Source::Component(_)).then_some(&*self.calls)
    }
}

impl Counter {
    pub(super) fn add<T>(&self, outcome: &Result<T, CallError>) {
        self.add_message(outcome, None);
    }

    /// Counts an attempt at the durable message `id`.
    pub(super) fn add_message<T>(&self, outcome: &Result<T, CallError>, id: Option<MessageId>) {
        match outcome {
            Ok(_) => self.add_successes(1),
            Err(error) => self.add_failure(error, id),
        }
    }

    pub(super) fn add_successes(&self, count: usize) {
        self.successes.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// A status of 4xx is about the request, and so is neither a success nor a failure.
    pub(super) fn add_response(&self, outcome: Result<StatusCode, &CallError>) {
        match outcome {
            Ok(status) if status.is_client_error() => {}
            Ok(status) if status.is_server_error() => {
                self.failures.fetch_add(1, Ordering::Relaxed);
            }
            Ok(_) => self.add_successes(1),
            Err(error) => self.add_failure(error, None),
        }
    }

    /// Counts a failure, unless the component had no part in it. `message` is the one that it has failed on.
    fn add_failure(&self, error: &CallError, message: Option<MessageId>) {
        let was_not_called = matches!(error.kind, ErrorKind::Overloaded | ErrorKind::Cancelled);
        if was_not_called || Reason::Late.matches(&error.message) {
            return;
        }

        self.failures.fetch_add(1, Ordering::Relaxed);
        // An outage is not the message's fault.
        if message.is_some() && !Reason::Outage.matches(&error.message) {
            let mut last = self.last_failed.lock().unwrap_or_else(PoisonError::into_inner);
            if std::mem::replace(&mut *last, message) == message {
                self.repeats.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// The work that `request` is.
pub fn work_of_request<B>(request: &Request<B>) -> Work<'_> {
    let named = || request.headers().get(HOST)?.to_str().ok().map(without_port);
    let host = request.uri().authority().map(Authority::host).or_else(named);
    let path = request.uri().path();
    Work::Request { host: host.unwrap_or_default(), path, is_write: !request.method().is_safe() }
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(host, |(name, _)| name)
}
