//! Connections to PostgreSQL, for one statement or transaction at a time each.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use deadpool_postgres::{
    ClientWrapper, Connect, Manager, ManagerConfig, Object, Pool, PoolError, QueueMode, Runtime,
    TimeoutType, Timeouts,
};
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error, Row};

use super::address::Server;
use super::failure::{Failure, explain};
use super::tls::Tls;

/// How long one server may take until it has let us in, and each of its addresses to take the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a request waits for one of the connections.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// After so long without a request a connection is not used again: a firewall may have forgotten it, and would say
/// nothing.
const MAX_IDLE: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// What goes beside a statement.
pub(super) enum Argument<'a> {
    One(&'a [u8]),
    Many(Vec<&'a [u8]>),
}

/// The connections of one provider on this node.
pub(super) struct Connections {
    pool: Pool,
    tls: Tls,
    servers: Arc<Servers>,
    most: usize,
    /// When idle connections were last looked for.
    swept: Mutex<Instant>,
}

/// The servers, of which one at a time is connected to.
struct Servers {
    all: Vec<Server>,
    /// Whose turn it is, counted round and round: the next one's when a server fails.
    turn: AtomicUsize,
}

impl Connections {
    /// To the first of `servers` that can be had, `most` at once.
    pub(super) fn new(mut servers: Vec<Server>, tls: Tls, most: usize) -> Result<Self, String> {
        for Server { config, .. } in &mut servers {
            if config.get_connect_timeout().is_none() {
                config.connect_timeout(ADDRESS_TIMEOUT);
            }
        }
        let servers = Arc::new(Servers { all: servers, turn: AtomicUsize::new(0) });
        let in_turn = InTurn { servers: Arc::clone(&servers), tls: tls.clone() };
        let manager = Manager::from_connect(Config::new(), in_turn, ManagerConfig::default());
        let limits =
            Timeouts { wait: Some(WAIT_TIMEOUT), create: Some(CONNECT_TIMEOUT), recycle: None };
        let pool = Pool::builder(manager)
            .max_size(most)
            .queue_mode(QueueMode::Lifo)
            .timeouts(limits)
            .runtime(Runtime::Tokio1)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self { pool, tls, servers, most, swept: Mutex::new(Instant::now()) })
    }

    /// Runs one statement. All goes in one message and without a name, so each may reach the server on another
    /// connection of a pooler between.
    pub(super) async fn query(
        &self,
        statement: &str,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Failure> {
        let arguments: Vec<(&(dyn ToSql + Sync), Type)> = arguments
            .iter()
            .map(|argument| match argument {
                Argument::One(bytes) => (bytes as &(dyn ToSql + Sync), Type::BYTEA),
                Argument::Many(list) => (list as &(dyn ToSql + Sync), Type::BYTEA_ARRAY),
            })
            .collect();
        let connection = self.take().await?;
        let rows = connection.client()?.query_typed(statement, &arguments).await;
        connection.give_back();
        Ok(rows?)
    }

    /// One of them, for whoever asks for it.
    pub(super) async fn take(&self) -> Result<InUse, Failure> {
        Ok(InUse { connection: Some(self.connect().await?), tls: self.tls.clone() })
    }

    /// Has none of the connections used again that are open and idle.
    pub(super) fn renew(&self) {
        self.pool.retain(|_, _| false);
    }

    /// Goes on to the next server.
    pub(super) fn leave_server(&self) {
        self.servers.turn.fetch_add(1, Ordering::Relaxed);
        self.renew();
    }

    /// Not for each request: it looks at all of them.
    fn close_idle(&self) {
        let mut swept = self.swept.lock().unwrap_or_else(PoisonError::into_inner);
        if swept.elapsed() >= SWEEP_INTERVAL {
            *swept = Instant::now();
            self.pool.retain(|connection, metrics| {
                !connection.is_closed() && metrics.last_used() < MAX_IDLE
            });
        }
    }

    async fn connect(&self) -> Result<Object, Failure> {
        self.close_idle();
        let mut failures = Vec::new();
        for _ in &self.servers.all {
            let turn = self.servers.turn.load(Ordering::Relaxed);
            let why = match self.pool.get().await {
                Ok(connection) => return Ok(connection),
                Err(PoolError::Timeout(TimeoutType::Wait)) => return Err(Failure::Busy(self.most)),
                Err(PoolError::Timeout(_)) => format!("no answer within {CONNECT_TIMEOUT:?}"),
                Err(PoolError::Backend(error)) => explain(&error),
                Err(error) => error.to_string(),
            };
            failures.push((self.servers.at(turn).map_or("", |server| &server.name), why));
            self.servers.pass_on(turn);
        }
        Err(Failure::Unreachable(match &*failures {
            [(_, why)] => why.clone(),
            _ => failures
                .iter()
                .map(|(at, why)| format!("{at}: {why}"))
                .collect::<Vec<_>>()
                .join("; "),
        }))
    }
}

impl Servers {
    fn at(&self, turn: usize) -> Option<&Server> {
        self.all.get(turn.checked_rem(self.all.len())?)
    }

    /// Makes it the next one's turn, unless another request has done so.
    fn pass_on(&self, turn: usize) {
        let next = turn.wrapping_add(1);
        _ = self.turn.compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// A connection with a statement on it. When its request is given up, the server is told so, and the connection is
/// closed: the next request would wait behind that statement, or be in its transaction.
pub(super) struct InUse {
    connection: Option<Object>,
    tls: Tls,
}

impl InUse {
    pub(super) fn client(&self) -> Result<&Client, Failure> {
        self.pooled().map(|pooled| &**pooled)
    }

    /// With the statements that it keeps prepared.
    pub(super) fn pooled(&self) -> Result<&ClientWrapper, Failure> {
        let gone = || Failure::Unreachable("the connection was given back".into());
        self.connection.as_deref().ok_or_else(gone)
    }

    /// It has answered, and nothing is left open on it: so it may be used again.
    pub(super) fn give_back(mut self) {
        drop(self.connection.take());
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        let connection = Object::take(connection);
        // There is none when the whole process ends.
        let Ok(runtime) = Handle::try_current() else { return };
        let tls = self.tls.clone();
        runtime.spawn(async move {
            let cancel = connection.cancel_token();
            // If it can't be told, it notices that the connection is closed.
            _ = tokio::time::timeout(CONNECT_TIMEOUT, cancel.cancel_query(tls)).await;
        });
    }
}

/// Connects to the server whose turn it is.
struct InTurn {
    servers: Arc<Servers>,
    tls: Tls,
}

impl Connect for InTurn {
    fn connect(&self, nowhere: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), Error>> {
        let server = self.servers.at(self.servers.turn.load(Ordering::Relaxed));
        let config = server.map_or(nowhere, |server| &server.config).clone();
        Box::pin(async move {
            let (client, connection) = config.connect(self.tls.clone()).await?;
            let task = tokio::spawn(async move {
                // The request that is on it is told the same.
                if let Err(error) = connection.await {
                    tracing::debug!("a connection to PostgreSQL broke: {}", explain(&error));
                }
            });
            Ok((client, task))
        })
    }
}
