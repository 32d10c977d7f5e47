//! One session with a server: its exchanges, and the detection of its silent loss.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use postgres_protocol::message::backend::Message;
use tokio::time::sleep;

use super::address::TargetSessionAttrs;
use super::failure::{Failure, ServerError};
use super::login::{LoginError, ServerRoute, SessionKey, query_row};
use super::wire::{Wire, unexpected};

/// The silence after which a second session checks whether the server is still working on a statement.
const SILENCE: Duration = Duration::from_secs(3);
/// The interval of that check doubles up to this.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// The slowest upload that does not count as silence, in bytes per second.
const MIN_UPLOAD_RATE: usize = 16 * 1024;
/// Timeout of each step of that check. An overloaded server must not be mistaken for a lost one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(7);
/// Timeout of a session's first query, for which a pooler may have to wait for a free connection.
const FIRST_QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// An SQL expression that distinguishes servers that share an address.
const START_TIME: &str = "extract(epoch FROM pg_catalog.pg_postmaster_start_time())::bigint";

/// An authenticated session.
pub(crate) struct Connection {
    pub(crate) wire: Wire,
    /// Whether the session's defaults print dates in another style than ISO, or round floats.
    pub(crate) has_unusual_output: bool,
    /// Whether statements may have left state behind, which rules out reuse.
    pub(crate) needs_reset: bool,
    /// Whether more responses are due than the next one.
    pub(crate) is_pipelining: bool,
    /// Whether a component may have run `PREPARE` on it since the last reset.
    pub(crate) may_have_prepared: bool,
    /// The statements that were prepared on it, and whether each is still valid.
    pub(crate) prepared: HashMap<u128, bool>,
    route: ServerRoute,
    key: SessionKey,
    /// The server's [`START_TIME`]. It is `None` behind a pooler, where the session has no process of its own.
    server_start: Option<i64>,
    state: SessionState,
    /// The start of the last exchange.
    used_at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionState {
    Idle,
    InTransaction,
    /// A response has not been read to its end.
    Busy,
    Broken,
}

impl Connection {
    /// Logs in, and checks that the server is of the kind `target`.
    pub(crate) async fn open(
        route: ServerRoute,
        target: TargetSessionAttrs,
        step_timeout: Duration,
    ) -> Result<Self, LoginError> {
        let (mut wire, key) = route.log_in(step_timeout).await?;
        let query = format!(
            "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'on', \
             current_setting('DateStyle') NOT LIKE 'ISO%' OR current_setting('extra_float_digits')::int < 1, \
             pg_backend_pid() = {}, {START_TIME}",
            key.process
        );
        let row = query_row(&mut wire, &query, step_timeout.max(FIRST_QUERY_TIMEOUT)).await?;
        let holds = |column| row.text(column).map(|text| text == "t");
        let (is_standby, is_read_only) = (holds(0)?, holds(1)?);
        let mismatch = match target {
            TargetSessionAttrs::ReadWrite if is_read_only => Some("read-only"),
            TargetSessionAttrs::ReadOnly if !is_read_only => Some("not read-only"),
            TargetSessionAttrs::Primary if is_standby => Some("a standby"),
            TargetSessionAttrs::Standby | TargetSessionAttrs::PreferStandby if !is_standby => {
                Some("not a standby")
            }
            _ => None,
        };
        if let Some(kind) = mismatch {
            return Err(LoginError::WrongTarget(kind));
        }
        Ok(Self {
            wire,
            has_unusual_output: holds(2)?,
            needs_reset: false,
            is_pipelining: false,
            may_have_prepared: false,
            prepared: HashMap::new(),
            route,
            key,
            server_start: if holds(3)? { row.text(4)?.parse().ok() } else { None },
            state: SessionState::Idle,
            used_at: Instant::now(),
        })
    }

    pub(crate) fn state(&self) -> SessionState {
        match self.state {
            SessionState::Idle if self.is_pipelining => SessionState::Busy,
            state => state,
        }
    }

    /// Whether the session has a process of its own on the server, as it has without a pooler.
    pub(crate) fn is_direct(&self) -> bool {
        self.server_start.is_some()
    }

    /// Whether the last exchange has taken long enough for the connection to be under suspicion.
    pub(super) fn is_overdue(&self) -> bool {
        self.used_at.elapsed() >= SILENCE
    }

    /// Sends the queued messages, and passes the responses up to the next `Sync` or `Query` to `handle`.
    pub(crate) async fn exchange(
        &mut self,
        mut handle: impl FnMut(Message) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if matches!(self.state, SessionState::Busy | SessionState::Broken) {
            return Err(io::Error::other("an earlier statement did not finish").into());
        }
        (self.state, self.used_at) = (SessionState::Busy, Instant::now());
        let upload = (self.wire.output.len() / MIN_UPLOAD_RATE) as u64;
        let silence = SILENCE + Duration::from_secs(upload);
        let (mut rejection, mut is_utf8) = (None, true);
        loop {
            let message = match self.next(silence).await {
                Ok(message) => message,
                Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                    return Err(Failure::TooLarge(error));
                }
                Err(error) => {
                    self.state = SessionState::Broken;
                    // A server that ends a session reports the reason first.
                    return Err(rejection.map_or(error, io::Error::other).into());
                }
            };
            match message {
                Message::ErrorResponse(body) => rejection = Some(ServerError::parse(&body)?),
                Message::ParameterStatus(status) if status.name()? == "client_encoding" => {
                    is_utf8 = status.value()? == "UTF8";
                }
                Message::ReadyForQuery(_) if !is_utf8 => {
                    return Err(Failure::Unsupported("`client_encoding` must stay UTF8"));
                }
                Message::ReadyForQuery(ready) => {
                    let is_idle = ready.status() == b'I';
                    self.state =
                        if is_idle { SessionState::Idle } else { SessionState::InTransaction };
                    self.wire.trim();
                    return rejection.map_or(Ok(()), |error| Err(Failure::Server(error)));
                }
                Message::CopyInResponse(_) | Message::CopyOutResponse(_) => {
                    return Err(Failure::Unsupported(
                        "COPY with STDIN or STDOUT is not supported: use INSERT or SELECT",
                    ));
                }
                message => handle(message)?,
            }
        }
    }

    /// Cancels the running statement, and closes the session.
    pub(super) async fn cancel(self) {
        // If the request fails, the server notices the closed connection when it next writes to it.
        _ = self.route.cancel(self.key, CHECK_TIMEOUT).await;
    }

    async fn next(&mut self, silence: Duration) -> io::Result<Message> {
        loop {
            if let Some(message) = self.wire.parse()? {
                return Ok(message);
            }
            tokio::select! {
                biased;
                moved = self.wire.transfer() => moved?,
                () = until_lost(&self.route, self.key, self.server_start, silence) => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "the server stopped responding on it"));
                }
            }
        }
    }
}

/// Completes when a silent session turns out to be lost. A timeout would also end statements that are only slow.
async fn until_lost(
    route: &ServerRoute,
    key: SessionKey,
    start: Option<i64>,
    mut silence: Duration,
) {
    loop {
        sleep(silence).await;
        match Box::pin(is_lost(route, key, start)).await {
            Ok(true) => return,
            Err(LoginError::Io(error)) if error.kind() == ErrorKind::TimedOut => return,
            // A server that refuses new sessions may still serve the old ones.
            Ok(false) | Err(_) => silence = MAX_SILENCE.min(silence * 2),
        }
    }
}

/// Whether a session's process is gone or waits for this node. In the latter case it is ended, to release its locks.
async fn is_lost(
    route: &ServerRoute,
    key: SessionKey,
    start: Option<i64>,
) -> Result<bool, LoginError> {
    let (mut wire, _) = route.log_in(CHECK_TIMEOUT).await?;
    let Some(start) = start else { return Ok(false) };
    let query = format!(
        "SELECT CASE WHEN {START_TIME} <> {start} THEN false ELSE coalesce((\
         SELECT CASE WHEN wait_event_type = 'Client' AND state_change < now() - interval '2 s' \
         THEN pg_terminate_backend(pid) IS NOT NULL ELSE false END \
         FROM pg_catalog.pg_stat_activity WHERE pid = {}), true) END",
        key.process
    );
    match query_row(&mut wire, &query, CHECK_TIMEOUT).await?.text(0)? {
        "t" => Ok(true),
        "f" => Ok(false),
        _ => Err(unexpected("result").into()),
    }
}
