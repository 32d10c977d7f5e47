//! The client of a provider's process, for any contract. It follows the process across restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use wattle_contracts::wire::reasons::Reason;
use wattle_provider::protocol::{Answer, Request};

use super::Program;
use super::connection::{Answered, Connection, Gone};
use super::supervisor::Supervisor;
use crate::error::BackendError;

/// The delay of a restart from which a health check no longer waits for it. Only repeated exits lead to it.
const CRASH_LOOP_DELAY: Duration = Duration::from_millis(300);

/// The state of the provider's process.
#[derive(Clone)]
pub(crate) enum ProcessStatus {
    /// The process is starting.
    Starting,
    Ready(Arc<Connection>),
    /// The process has exited: the reason, and the time of its restart.
    Ended(String, Instant),
}

/// The failure of a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The program returned an error.
    #[error("{why}")]
    Answered { why: String, kind: Option<String> },
    /// The process is not running, or did not respond.
    #[error("{0}")]
    Away(String),
    #[error("the provider's response does not match the request")]
    UnexpectedResponse,
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Answered { .. } => Self::Other(failure.into()),
            Failure::Away(_) => Self::Unreachable(failure.into()),
            Failure::UnexpectedResponse => Self::Protocol(failure.into()),
        }
    }
}

impl From<Gone> for Failure {
    fn from(_: Gone) -> Self {
        Self::Away(
            "the provider's process exited before it responded; the request may have been executed"
                .into(),
        )
    }
}

/// The client of a provider's process.
pub(crate) struct Client {
    state: watch::Receiver<ProcessStatus>,
    /// Timeout of one request.
    time: Duration,
    /// The number of sessions begun so far.
    sessions: AtomicU64,
    /// Held by a subscription until the program has ended it.
    pub(crate) subscribed: Arc<Mutex<()>>,
    /// Stops the process when the client is dropped.
    _stop: DropGuard,
}

impl Client {
    /// Creates a client, and the supervisor that keeps its process running.
    pub(crate) fn new(program: Program, root: PathBuf) -> (Self, Supervisor) {
        let (sender, state) = watch::channel(ProcessStatus::Starting);
        let (time, stop) = (program.process.time, CancellationToken::new());
        let supervisor = Supervisor::new(program, root, sender, stop.clone());
        (
            Self {
                state,
                time,
                sessions: AtomicU64::new(0),
                subscribed: Arc::default(),
                _stop: stop.drop_guard(),
            },
            supervisor,
        )
    }

    /// Sends a read-only request. If the process exits meanwhile, the request is retried after the restart.
    pub(crate) async fn read(&self, request: Request) -> Result<Answered, Failure> {
        let until = Instant::now() + self.time;
        let mut state = self.state.clone();
        loop {
            let connection = ready(&mut state, until).await.map_err(Failure::Away)?;
            let asked = timeout_at(until, connection.ask(request.clone(), &[])).await;
            if let Ok(answered) = asked.map_err(|_| late(self.time))? {
                return succeeded(answered);
            }
            // This process is gone, so wait for the state to change before retrying.
            if !matches!(timeout_at(until, state.changed()).await, Ok(Ok(()))) {
                return Err(Failure::Away("the provider's process has exited".into()));
            }
        }
    }

    /// Sends a request that may change data. It is never retried.
    pub(crate) async fn change(
        &self,
        request: Request,
        data: &[&[u8]],
    ) -> Result<Answered, Failure> {
        let until = Instant::now() + self.time;
        let connection = ready(&mut self.state.clone(), until).await.map_err(Failure::Away)?;
        let asked = timeout_at(until, connection.ask(request, data)).await;
        succeeded(asked.map_err(|_| late(self.time))??)
    }

    /// Whether the program understands a group of optional requests. An unknown request may end it.
    pub(crate) async fn has_feature(&self, feature: &str) -> Result<bool, Failure> {
        let until = Instant::now() + self.time;
        let connection = ready(&mut self.state.clone(), until).await.map_err(Failure::Away)?;
        Ok(connection.features.iter().any(|own| own == feature))
    }

    /// Begins a transaction, an upload or a subscription. `begin` and `give_up` build their requests from the
    /// session's number.
    pub(crate) async fn begin(
        &self,
        begin: impl FnOnce(u64) -> Request,
        give_up: fn(u64) -> Request,
    ) -> Result<RequestSequence, Failure> {
        let until = Instant::now() + self.time;
        let connection = ready(&mut self.state.clone(), until).await.map_err(Failure::Away)?;
        let number = self.sessions.fetch_add(1, Ordering::Relaxed) + 1;
        let give_up = Some(give_up(number));
        let mut session = RequestSequence {
            connection,
            number,
            time: self.time,
            give_up,
            last: None,
            guard: None,
        };
        session.ask(begin(number), Vec::new()).await?;
        Ok(session)
    }

    /// Timeout of one request.
    pub(crate) fn time(&self) -> Duration {
        self.time
    }

    /// Runs the health check. The error is meant for an operator.
    pub(crate) async fn check(&self) -> Result<(), BackendError> {
        tokio::select! {
            answered = self.read(Request::Health) => match answered {
                Err(Failure::Answered { why, .. }) => {
                    Err(BackendError::other(Reason::ProgramUnhealthy.with(why)))
                }
                answered => answered.map(drop).map_err(BackendError::from),
            },
            why = self.crash_loop() => Err(Failure::Away(not_running(&why)).into()),
        }
    }

    /// Returns the reason of the last exit, once the process keeps exiting.
    async fn crash_loop(&self) -> String {
        let mut state = self.state.clone();
        loop {
            let now = state.borrow_and_update().clone();
            if let ProcessStatus::Ended(why, again) = now
                && again > Instant::now() + CRASH_LOOP_DELAY
            {
                return why;
            }
            if state.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// A sequence of related requests, which all go to the same process in order. Dropping an unfinished session aborts
/// it.
pub(crate) struct RequestSequence {
    connection: Arc<Connection>,
    pub(crate) number: u64,
    time: Duration,
    give_up: Option<Request>,
    /// The request in flight. It continues if its caller is cancelled, so that the abort reaches the program after it.
    last: Option<JoinHandle<Result<Answered, Gone>>>,
    /// Released once the program has ended this session.
    pub(crate) guard: Option<OwnedMutexGuard<()>>,
}

impl RequestSequence {
    /// The connection to the session's process, for requests outside of the sequence.
    pub(crate) fn connection(&self) -> Arc<Connection> {
        Arc::clone(&self.connection)
    }

    /// Sends a request. It bypasses the concurrency limit, since other requests may be waiting for this session.
    pub(crate) async fn ask(
        &mut self,
        request: Request,
        data: Vec<u8>,
    ) -> Result<Answered, Failure> {
        let connection = Arc::clone(&self.connection);
        let asked = tokio::spawn(async move { connection.ask_at_once(request, &[&data]).await });
        let outcome =
            timeout(self.time, self.last.insert(asked)).await.map_err(|_| late(self.time))?;
        self.last = None;
        succeeded(outcome.map_err(|_| Gone)??)
    }

    /// Sends the session's last request.
    pub(crate) async fn end(mut self, request: Request) -> Result<(), Failure> {
        self.ask(request, Vec::new()).await?;
        self.give_up = None;
        Ok(())
    }
}

impl Drop for RequestSequence {
    fn drop(&mut self) {
        // There is no runtime when the node exits, and the process then exits too.
        let (Some(give_up), Ok(runtime)) = (self.give_up.take(), Handle::try_current()) else {
            return;
        };
        let (connection, last) = (Arc::clone(&self.connection), self.last.take());
        let guard = self.guard.take();
        runtime.spawn(async move {
            let _guard = guard;
            if let Some(last) = last {
                _ = last.await;
            }
            _ = connection.ask_at_once(give_up, &[]).await;
        });
    }
}

fn succeeded(answered: Answered) -> Result<Answered, Failure> {
    match answered {
        (Answer { error: Some(why), kind, .. }, _) => Err(Failure::Answered { why, kind }),
        answered => Ok(answered),
    }
}

fn not_running(why: &str) -> String {
    format!("the provider's process is not running: {why}")
}

fn late(time: Duration) -> Failure {
    Failure::Away(format!("the provider's process did not respond within {time:?}"))
}

/// Waits for a process that is ready, and returns its connection.
async fn ready(
    state: &mut watch::Receiver<ProcessStatus>,
    until: Instant,
) -> Result<Arc<Connection>, String> {
    let mut last = None;
    loop {
        let now = state.borrow_and_update().clone();
        match now {
            ProcessStatus::Ready(connection) => return Ok(connection),
            ProcessStatus::Ended(why, again) if again > until => return Err(not_running(&why)),
            ProcessStatus::Ended(why, _) => last = Some(why),
            ProcessStatus::Starting => {}
        }
        match timeout_at(until, state.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err("the provider's process is stopped".into()),
            Err(_) => {
                let late = || "the provider's process was not ready in time".to_owned();
                return Err(last.as_deref().map_or_else(late, not_running));
            }
        }
    }
}
