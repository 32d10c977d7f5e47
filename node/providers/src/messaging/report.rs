//! Reports of a running session: dropped messages, and problems that do not end it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

/// The reason for dropping a broker's message on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// It is a live message, and its name on the broker is too long for a subject.
    InvalidSubject,
    /// It is a live message, and its body exceeds the mesh's limit.
    TooLarge,
    /// It matches no pattern of the manifest.
    Unsubscribed,
    /// It is a live message, and a bounded buffer was full.
    Overflow,
    /// It is a live message, and its subscriber has accepted none for too long.
    SubscriberUnavailable,
}

impl DropReason {
    /// Every reason, for iterating over the counters.
    pub const ALL: [Self; 5] = [
        Self::InvalidSubject,
        Self::TooLarge,
        Self::Unsubscribed,
        Self::Overflow,
        Self::SubscriberUnavailable,
    ];

    /// The label in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::InvalidSubject => "invalid_subject",
            Self::TooLarge => "too_large",
            Self::Unsubscribed => "unsubscribed",
            Self::Overflow => "overflow",
            Self::SubscriberUnavailable => "subscriber_unavailable",
        }
    }
}

/// A handle through which a backend reports on its session. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct SessionReporter(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// The provider, for the log.
    provider: String,
    dropped: [AtomicU64; DropReason::ALL.len()],
    problem: watch::Sender<Option<String>>,
    secrets_problem: watch::Sender<Option<String>>,
    left_at_broker: watch::Sender<Option<String>>,
}

impl SessionReporter {
    /// Creates an empty report for the provider of this name.
    pub fn new(provider: String) -> Self {
        Self(Arc::new(State { provider, ..State::default() }))
    }

    /// Counts and logs a dropped message. `name` is its subject or topic on the broker, or empty if unknown. The second
    /// copy of a message that two subscriptions match is not a dropped message.
    pub fn dropped(&self, reason: DropReason, name: &str) {
        let Some(counter) = self.0.dropped.get(reason as usize) else { return };
        let total = counter.fetch_add(1, Ordering::Relaxed) + 1;
        // A flood of messages must not flood the log.
        if total.is_power_of_two() {
            let (provider, reason) = (&self.0.provider, reason.label());
            tracing::warn!(%provider, subject = name, reason, total, "dropped a message from a broker");
        }
    }

    /// The number of messages dropped for `reason`.
    pub fn count(&self, reason: DropReason) -> u64 {
        self.0.dropped.get(reason as usize).map_or(0, |counter| counter.load(Ordering::Relaxed))
    }

    /// Sets or clears the session's problem, such as a refused subscription or a broker that blocks publishers. The text
    /// names the server, the pattern and the remedy. `apply` and `apps` show the provider as failing with it, while
    /// publishing and the other subscriptions continue.
    ///
    /// The backend retries what was refused every few seconds, and clears the problem when that succeeds. A problem
    /// known at the start is set before [`Session::connected`](super::Session::connected) is called.
    pub fn set_problem(&self, problem: Option<String>) {
        self.0.problem.send_if_modified(|known| {
            let is_new = *known != problem;
            *known = problem;
            is_new
        });
    }

    /// Sets or clears the reason why the provider's changed secrets are not in use. Returns whether that is news.
    pub fn set_secrets_problem(&self, problem: Option<String>) -> bool {
        self.0.secrets_problem.send_replace(problem.clone()) != problem
    }

    /// Sets or clears the reason why a durable message stays at the broker, unacknowledged, until an operator acts.
    pub fn set_left_at_broker(&self, why: Option<String>) {
        let is_new = self
            .0
            .left_at_broker
            .send_if_modified(|known| std::mem::replace(known, why.clone()) != why);
        if is_new && let Some(why) = why {
            tracing::warn!(provider = %self.0.provider, why, "a message stays at its broker");
        }
    }

    /// Watches the reason of [`SessionReporter::set_left_at_broker`].
    pub fn left_at_broker(&self) -> watch::Receiver<Option<String>> {
        self.0.left_at_broker.subscribe()
    }

    /// The reason to show a connected provider as failing, if there is one.
    pub fn failure(&self) -> Option<String> {
        let State { problem, secrets_problem, left_at_broker, .. } = &*self.0;
        [problem, secrets_problem, left_at_broker].iter().find_map(|why| why.borrow().clone())
    }

    /// Watches the session's problem.
    pub fn problem(&self) -> watch::Receiver<Option<String>> {
        self.0.problem.subscribe()
    }
}
