//! Durable messages from a stream: keeps the provider's consumers in line with its patterns.
//!
//! All nodes share one consumer for each of a set of filters that do not overlap. After a change of the patterns, a new
//! consumer continues where those that it replaces stopped, and these are then deleted. All state is on the server, so
//! any node can do this, or finish it.

mod consumer;
mod former;
mod handled;
mod pull;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::stream::RetentionPolicy;
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use wattle_contracts::id::SubjectPattern;

pub(super) use self::former::leave_streams;

use wattle_node_providers::error::{BackendError, Variant};
use wattle_node_providers::messaging::patterns::{Tail, disjoint};
use wattle_node_providers::messaging::{Incoming, Session};

use self::consumer::{Consumer, names};
use self::handled::{Handled, intersection};
use self::pull::Puller;
use super::closer::Closer;
use crate::nats::connection::Connection;
use crate::nats::endpoint::Endpoint;
use crate::nats::error::Error;
use crate::nats::jetstream::StreamInfo;

/// Interval between attempts while something is left to do.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Delay before a consumer that failed is read again.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Time without deliveries after which an old consumer counts as unused.
const QUIET_TIME: Duration = Duration::from_millis(250);
/// Number of such periods for which a new session waits until other nodes have left the old consumers.
const MAX_QUIET_CHECKS: usize = 12;

/// A reason why messages do not arrive, or an old consumer stays.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the stream `{0}` is not available: {1}. If it is missing, nats stream add creates it")]
    Stream(String, Error),
    #[error("failed to read the provider's consumers: {0}")]
    Read(Error),
    #[error("failed to subscribe to `{0}`: {1}")]
    Subscribe(SubjectPattern, Error),
    #[error("the stream `{0}` does not take `{1}`: add it with nats stream edit {0} --subjects")]
    NotInStream(String, SubjectPattern),
    #[error("failed to delete the old consumer of `{0}`: {1}")]
    Delete(SubjectPattern, Error),
    #[error(
        "`{0}` waits for a node that still subscribes to `{1}`: reconnect it to the mesh, or stop it"
    )]
    InUse(SubjectPattern, SubjectPattern),
    #[error(
        "the subjects overlap partly, and their common filter `{0}` would remove other messages from the work queue: \
         use subjects that do not overlap"
    )]
    WidenedWorkQueue(SubjectPattern),
}

impl From<Problem> for BackendError {
    fn from(problem: Problem) -> Self {
        let variant: Variant = match &problem {
            Problem::Stream(_, error)
            | Problem::Read(error)
            | Problem::Subscribe(_, error)
            | Problem::Delete(_, error) => error.variant(),
            Problem::NotInStream(..) | Problem::WidenedWorkQueue(_) => Self::Misconfigured,
            Problem::InUse(..) => Self::Other,
        };
        variant(problem.into())
    }
}

/// The stream of the setting `stream`.
pub(super) struct Source {
    pub(crate) name: String,
    /// Its incarnation when a session last subscribed. Empty if it was missing.
    known: Mutex<Option<String>>,
}

impl Source {
    pub(crate) fn new(name: String) -> Self {
        Self { name, known: Mutex::default() }
    }

    pub(crate) async fn info(&self, connection: &Connection) -> Result<StreamInfo, Problem> {
        let info = connection.stream_info(&self.name).await;
        info.map_err(|error| Problem::Stream(self.name.clone(), error))
    }

    /// Whether messages of `filter` can get into the stream. Servers since 2.10 accept any filter.
    async fn may_hold(
        &self,
        connection: &Connection,
        stream: &StreamInfo,
        filter: &SubjectPattern,
    ) -> bool {
        let subjects = &stream.config.subjects;
        if subjects.iter().any(|subject| intersection(subject, filter.as_str()).is_some()) {
            return true;
        }
        // The library's configuration type lacks the last of these fields.
        let info =
            connection.api::<Value>(&format!("STREAM.INFO.{}", self.name), Value::Null).await;
        let inputs = ["/config/mirror", "/config/sources", "/config/subject_transform"];
        !info.is_ok_and(|info| inputs.iter().all(|input| info.pointer(input).is_none()))
    }

    /// Records the stream's incarnation, and returns whether another one was known.
    fn is_replaced_by(&self, incarnation: &str) -> bool {
        let mut known = self.known.lock();
        known.replace(incarnation.to_owned()).is_some_and(|known| known != incarnation)
    }

    /// Passes on the session's messages. Failures are reported as its problem, and retried.
    pub(super) async fn receive(
        &self,
        endpoint: &Endpoint,
        closer: &Arc<Closer>,
        session: Session,
    ) -> Infallible {
        let Session { name, patterns, former, incoming, connected, report } = session;
        let mut connected = Some(connected);
        let mut consumers = Consumers {
            source: self,
            closer,
            name,
            filters: disjoint(&patterns, Tail::OneOrMore),
            patterns,
            former,
            queue: incoming,
            since: None,
            stopped: BTreeMap::new(),
            running: BTreeSet::new(),
            pullers: JoinSet::new(),
        };
        loop {
            let checks = if connected.is_some() { MAX_QUIET_CHECKS } else { 1 };
            let mut problems = Vec::new();
            let is_done =
                consumers.reconcile(checks, &mut problems).await.unwrap_or_else(|problem| {
                    problems.push(problem);
                    false
                });
            let problems: Vec<String> = problems.iter().map(Problem::to_string).collect();
            report.set_problem(
                (!problems.is_empty()).then(|| endpoint.describe(problems.join("; "))),
            );
            if let Some(connected) = connected.take() {
                connected();
            }
            let retry =
                async { if is_done { pending().await } else { sleep(RETRY_INTERVAL).await } };
            tokio::select! {
                () = retry => {}
                Some(Ok((consumer, error))) = consumers.pullers.join_next() => {
                    let filter = consumer.filter.clone();
                    consumers.running.remove(&filter);
                    consumers.stopped.insert(filter.clone(), consumer);
                    report.set_problem(Some(endpoint.describe(Problem::Subscribe(filter, error))));
                    sleep(RESTART_DELAY).await;
                }
            }
        }
    }
}

/// The consumers of one session.
struct Consumers<'a> {
    source: &'a Source,
    closer: &'a Arc<Closer>,
    name: String,
    patterns: BTreeSet<SubjectPattern>,
    /// The filters that cover `patterns`.
    filters: BTreeSet<SubjectPattern>,
    former: BTreeSet<SubjectPattern>,
    queue: mpsc::Sender<Incoming>,
    /// The sequence number after which new subjects begin.
    since: Option<u64>,
    /// The last state of consumers that failed, in case somebody deleted them.
    stopped: BTreeMap<SubjectPattern, Consumer>,
    running: BTreeSet<SubjectPattern>,
    pullers: JoinSet<(Consumer, Error)>,
}

/// The provider's consumers on the server.
struct Existing {
    /// Those that stay, by filter.
    current: BTreeMap<SubjectPattern, Consumer>,
    /// The others. For each subject, the first that matches has the valid position.
    old: Vec<Consumer>,
}

impl Consumers<'_> {
    /// Creates, deletes and starts consumers. Returns whether nothing is left to do.
    async fn reconcile(
        &mut self,
        quiet_checks: usize,
        problems: &mut Vec<Problem>,
    ) -> Result<bool, Problem> {
        let connection = self.closer.connection();
        let stream = self.source.info(connection).await.inspect_err(|problem| {
            if matches!(problem, Problem::Stream(_, error) if error.is(ErrorCode::STREAM_NOT_FOUND))
            {
                self.source.is_replaced_by("");
            }
        })?;
        let last = stream.state.last_seq;
        let Existing { mut current, mut old } = self.read_when_quiet(quiet_checks, last).await?;
        let is_replaced =
            !self.filters.is_empty() && self.source.is_replaced_by(stream.incarnation());
        let has_restarted = self.stopped.values().any(|stopped| stopped.position > last);
        if is_replaced || has_restarted {
            // All that a new stream holds was published after the subscription began.
            self.since = Some(0);
            self.stopped.clear();
        }
        let since = *self.since.get_or_insert(last);

        // A work queue keeps its backlog without a consumer, and allows no overlapping ones.
        let is_work_queue = stream.config.retention == RetentionPolicy::WorkQueue;
        if is_work_queue {
            old = self.delete(old, |_| true, problems).await;
        }
        for filter in &self.filters {
            if current.contains_key(filter) {
                continue;
            }
            if !self.source.may_hold(connection, &stream, filter).await {
                problems.push(Problem::NotInStream(self.source.name.clone(), filter.clone()));
                continue;
            }
            let predecessors = || old.iter().filter(|old| old.overlaps(filter));
            if let Some(used) = predecessors().find(|old| old.is_pulled) {
                // A node of version 0.2 that has a consumer of this filter receives all its messages.
                if !predecessors().any(|old| old.filter == *filter && old.is_pulled) {
                    problems.push(Problem::InUse(filter.clone(), used.filter.clone()));
                }
                continue;
            }
            let inherited = if !is_work_queue {
                let tables = predecessors().chain(self.stopped.get(filter)).map(Consumer::handled);
                Handled::inherit(filter.as_str(), &tables.collect::<Vec<_>>(), since)
            } else if self.patterns.contains(filter) {
                Handled::inherit(filter.as_str(), [], 0)
            } else {
                problems.push(Problem::WidenedWorkQueue(filter.clone()));
                continue;
            };
            let [first, second] = names(&self.name, filter);
            let name = if old.iter().any(|old| old.name == first) { second } else { first };
            match Consumer::create(connection, &self.source.name, &name, filter, &inherited).await {
                Ok(consumer) => _ = current.insert(filter.clone(), consumer),
                Err(error) => problems.push(Problem::Subscribe(filter.clone(), error)),
            }
        }
        if !is_work_queue {
            let is_succeeded = |old: &Consumer| {
                self.filters
                    .iter()
                    .all(|filter| current.contains_key(filter) || !old.overlaps(filter))
            };
            old = self.delete(old, is_succeeded, problems).await;
        }

        for (filter, consumer) in current {
            if self.running.contains(&filter) {
                continue;
            }
            match Puller::start(consumer, Arc::clone(self.closer), self.queue.clone()).await {
                Ok(puller) => {
                    self.pullers.spawn(puller.run());
                    self.running.insert(filter);
                }
                Err(error) => problems.push(Problem::Subscribe(filter, error)),
            }
        }
        Ok(old.is_empty() && self.running == self.filters)
    }

    /// Deletes the unused ones of `old` that `may_go`, and returns the rest.
    async fn delete(
        &self,
        old: Vec<Consumer>,
        may_go: impl Fn(&Consumer) -> bool,
        problems: &mut Vec<Problem>,
    ) -> Vec<Consumer> {
        let mut rest = Vec::new();
        for consumer in old {
            if !consumer.is_pulled && may_go(&consumer) {
                let Err(error) = consumer.delete(self.closer.connection()).await else {
                    let Consumer { name, filter, backlog, .. } = consumer;
                    tracing::info!(name, %filter, backlog, "deleted an old consumer on NATS");
                    continue;
                };
                problems.push(Problem::Delete(consumer.filter.clone(), error));
            }
            rest.push(consumer);
        }
        rest
    }

    /// Reads the consumers until no node uses an old one, or `checks` are used up. The position of a consumer that is in use
    /// would be outdated at once.
    async fn read_when_quiet(&self, checks: usize, last: u64) -> Result<Existing, Problem> {
        let mut existing = self.read(last).await?;
        for _ in 0..checks {
            if existing.old.is_empty() {
                break;
            }
            sleep(QUIET_TIME).await;
            let before = std::mem::replace(&mut existing, self.read(last).await?).old;
            for old in &mut existing.old {
                let progress = |c: &Consumer| (c.name.clone(), c.deliveries, c.position);
                old.is_pulled |= !before.iter().any(|before| progress(before) == progress(old));
            }
            if existing.old.iter().all(|old| !old.is_pulled) {
                break;
            }
        }
        Ok(existing)
    }

    /// Reads the consumers of all present and former patterns. `last` is a sequence number that the stream had before.
    async fn read(&self, last: u64) -> Result<Existing, Problem> {
        let filters: BTreeSet<_> =
            self.filters.iter().chain(&self.patterns).chain(&self.former).collect();
        let candidates: Vec<_> = filters
            .into_iter()
            .flat_map(|filter| names(&self.name, filter).map(|name| (name, filter)))
            .collect();
        let mut reads = Vec::new();
        for (name, filter) in &candidates {
            reads.push(Consumer::read(self.closer.connection(), &self.source.name, name, filter));
        }
        let found = try_join_all(reads).await.map_err(Problem::Read)?;
        let mut found: Vec<Consumer> = found.into_iter().flatten().collect();
        for consumer in found.iter_mut().filter(|consumer| consumer.backlog == 0) {
            // Its last message may be old, and a wider successor need not read the stream from there.
            consumer.position = consumer.position.max(last);
        }
        Ok(self.classify(found))
    }

    fn classify(&self, mut found: Vec<Consumer>) -> Existing {
        // Version 0.2 has a consumer for each pattern, and takes a message from the first one that matches.
        found.sort_by_key(|consumer| {
            if consumer.inherited.is_none() && self.patterns.contains(&consumer.filter) {
                Ok(consumer.filter.clone())
            } else {
                Err(Reverse(consumer.position))
            }
        });
        let mut current = BTreeMap::new();
        for (rank, consumer) in found.iter().enumerate() {
            let is_first = !found.iter().take(rank).any(|other| other.overlaps(&consumer.filter));
            if self.filters.contains(&consumer.filter) && (consumer.inherited.is_some() || is_first)
            {
                current.insert(consumer.filter.clone(), consumer.clone());
            }
        }
        found.retain(|found| current.get(&found.filter).is_none_or(|kept| kept.name != found.name));
        Existing { current, old: found }
    }
}
