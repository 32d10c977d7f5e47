//! One multiplexed connection: connecting, logging in, and sending commands.
//!
//! The library only carries commands. Its own login skips a user who has no password, and retries without the user if the
//! server does not know users: both silently use the default user.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::select_ok;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, FromRedisValue, Pipeline, RedisConnectionInfo,
    RedisError, Value, from_redis_value, pipe,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use super::endpoint::Endpoint;
use super::failure::{ErrorReply, Failure, Unsupported};
use super::info;

/// The timeout of connecting, including TLS and the login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of one command.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that is logged in to a standalone server.
pub(super) struct Connection {
    commands: MultiplexedConnection,
    /// Ends as soon as the server closes the connection.
    driver: JoinHandle<()>,
    is_retired: AtomicBool,
    pub(super) opened: Instant,
    pub(super) instance: Instance,
    /// Whether the health check has verified all rights of the user, and no command was denied since.
    pub(super) has_rights: AtomicBool,
}

/// Identifies the server process, as far as the user may know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Instance {
    /// A hash of its `run_id`, which is the same for all connections.
    Process(u16),
    /// A random number for this connection, since the user may not run `INFO`.
    Connection(u16),
}

impl Connection {
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let open = async {
            let mut connection = Self::connect(endpoint).await?;
            connection.log_in(endpoint).await?;
            Ok(connection)
        };
        timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|_| {
            Err(Failure::connect(format!("no response within {CONNECT_TIMEOUT:?}")))
        })
    }

    async fn connect(endpoint: &Endpoint) -> Result<Self, Failure> {
        let failed = |error| Failure::Connect(Arc::new(error));
        match &endpoint.address {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                let stream = connect_tcp(host, *port).await.map_err(failed)?;
                let Some(tls) = &endpoint.tls else { return Self::over(stream).await };
                let name = ServerName::try_from(host.clone()).map_err(Failure::connect)?;
                Self::over(tls.connect(name, stream).await.map_err(failed)?).await
            }
            ConnectionAddr::Unix(path) => {
                Self::over(UnixStream::connect(path).await.map_err(failed)?).await
            }
            _ => Err(Failure::connect("this kind of address is not supported")),
        }
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, Failure> {
        let no_login = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(RESPONSE_TIMEOUT));
        let opened = MultiplexedConnection::new_with_config(&no_login, stream, config).await;
        let (commands, driver) = opened.map_err(Failure::connect)?;
        Ok(Self {
            commands,
            driver: tokio::spawn(driver),
            is_retired: AtomicBool::new(false),
            opened: Instant::now(),
            instance: Instance::Connection(RandomState::new().hash_one(()) as u16),
            has_rights: AtomicBool::new(false),
        })
    }

    /// Logs in, identifies the server and selects the database, in one round trip.
    async fn log_in(&mut self, endpoint: &Endpoint) -> Result<(), Failure> {
        let Endpoint { username, password, database, .. } = endpoint;
        let has_login = username.is_some() || password.is_some();
        let mut commands = pipe();
        if has_login {
            // A `nopass` user accepts any password.
            commands.cmd("AUTH").arg(username).arg(password.as_deref().unwrap_or_default());
        }
        // No ACL can deny `HELLO`. Servers before Redis 6 lack it, but they have no ACLs that deny `INFO`.
        commands.cmd("HELLO").arg(2).cmd("INFO").arg("server");
        if *database != 0 {
            commands.cmd("SELECT").arg(database);
        }
        let replies = self.commands.send_packed_commands(&commands, 0, commands.len()).await;
        let mut replies = replies.map_err(Failure::connect)?.into_iter();
        let auth = if has_login { replies.next() } else { None };
        let (hello, info, select) = (replies.next(), replies.next(), replies.next());

        let info: String = info.and_then(|info| parse(info).ok()).unwrap_or_default();
        // First, since a sentinel without a password refuses the primary's.
        match mode(hello.clone(), &info).as_deref() {
            Some("cluster") => return Err(Unsupported::Cluster.into()),
            Some("sentinel") => return Err(Unsupported::Sentinel.into()),
            _ => {}
        }
        let error_in = |reply| match reply {
            Some(Value::ServerError(error)) => Some(ErrorReply(error)),
            _ => None,
        };
        let needs_login = error_in(hello).filter(|reply| reply.code() == "NOAUTH");
        if let Some(reply) = error_in(auth).or(needs_login) {
            let user = username.as_deref().unwrap_or("default").to_owned();
            return Err(Failure::Login { user, reply });
        }
        if let Some(run_id) = info::field(&info, "run_id") {
            self.instance = Instance::Process(xxh3_64(run_id.as_bytes()) as u16);
        }
        select.map_or(Ok(()), parse)
    }

    /// Whether new commands may use this connection.
    pub(super) fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.driver.is_finished()
    }

    /// Makes new commands use another connection. Those in flight finish on this one.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Failure> {
        let reply = self.commands.clone().send_packed_command(command).await;
        self.read(reply.map_err(|error| self.broken(error))?)
    }

    /// Sends `commands` at once, and returns the outcome of each.
    pub(super) async fn query_all<T: FromRedisValue>(
        &self,
        commands: &Pipeline,
    ) -> Result<Vec<Result<T, Failure>>, Failure> {
        let replies = self.commands.clone().send_packed_commands(commands, 0, commands.len()).await;
        let replies = replies.map_err(|error| self.broken(error))?;
        Ok(replies.into_iter().map(|reply| self.read(reply)).collect())
    }

    fn read<T: FromRedisValue>(&self, reply: Value) -> Result<T, Failure> {
        if matches!(&reply, Value::ServerError(error) if error.code() == "NOPERM") {
            self.has_rights.store(false, Ordering::Relaxed);
        }
        parse(reply)
    }

    fn broken(&self, error: RedisError) -> Failure {
        self.retire();
        if error.is_timeout() { Failure::Timeout } else { Failure::Lost(error) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // On a silent connection, the driver would wait for as long as the kernel does.
        self.driver.abort();
    }
}

/// Resolves `host` anew and tries all its addresses at once.
async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let attempts: Vec<_> = addresses.map(|address| Box::pin(TcpStream::connect(address))).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the host name has no address"));
    }
    Ok(select_ok(attempts).await?.0)
}

fn parse<T: FromRedisValue>(reply: Value) -> Result<T, Failure> {
    match reply {
        Value::ServerError(error) => Err(error.into()),
        reply => Ok(from_redis_value(reply)?),
    }
}

/// The server's mode: `standalone`, `cluster` or `sentinel`.
fn mode(hello: Option<Value>, info: &str) -> Option<String> {
    let hello = hello.and_then(|hello| parse::<HashMap<String, Value>>(hello).ok());
    let mode = hello.and_then(|mut hello| parse(hello.remove("mode")?).ok());
    mode.or_else(|| info::field(info, "redis_mode").map(str::to_owned))
}
