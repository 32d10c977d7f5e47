//! What the runtime asks of the node around it, as traits.

mod blobs;
mod http_out;
mod sql;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_contracts::message::MessageId;
pub use wattle_contracts::provider::PublishError;
use wattle_contracts::provider::{
    BlobRequest, KeyValueOperation, KeyValueReply, SqlError, SqlErrorKind,
};

use crate::actor::Actor;
use crate::http_body::HttpBody;

pub use blobs::{BlobAnswer, BlobData};
pub use http_out::{HttpOutError, HttpTimeouts};
pub use sql::{SqlDatabase, SqlTransaction};

/// What travels with a call from its first caller to its last callee.
#[derive(Debug, Clone)]
pub struct CallContext {
    /// Who calls.
    pub source: Source,
    /// When it is over, at the latest.
    pub deadline: Instant,
    /// The trace it belongs to.
    pub trace: TraceContext,
    /// How many nodes it has passed; the node counts.
    pub hops: u8,
    /// How many components of this node call each other on this call's behalf right now; the
    /// runtime counts. Zero for a call that comes to the node.
    pub depth: u8,
}

impl CallContext {
    /// How deep components of one node may call each other before a call is refused as one that
    /// goes round in circles.
    pub const MAX_DEPTH: u8 = 32;

    /// A call by `source` that has not passed anybody yet.
    pub fn new(source: Source, deadline: Instant) -> Self {
        Self { source, deadline, trace: TraceContext::default(), hops: 0, depth: 0 }
    }

    /// A call on a deterministic engine, where nobody looks at a clock: who polls it ends it.
    pub fn untimed(source: Source) -> Self {
        const YEARS: std::time::Duration = std::time::Duration::from_secs(1_000_000_000);
        Self::new(source, Instant::now() + YEARS)
    }
}

/// Where a call goes.
#[derive(Clone)]
pub enum Destination {
    /// A component on this node: called with values, without encoding them.
    Local(Arc<Actor>),
    /// Anything else, behind the mesh or a provider.
    Remote(Arc<dyn Remote>),
}

/// One imported function of a component, on its way to whatever it is linked to.
pub trait ImportRoute: Send + Sync + 'static {
    /// Where a call goes now. Asked for each single call: links change while components run.
    fn destination(&self) -> Result<Destination, CallError>;
}

impl<F> ImportRoute for F
where
    F: Fn() -> Result<Destination, CallError> + Send + Sync + 'static,
{
    fn destination(&self) -> Result<Destination, CallError> {
        self()
    }
}

/// Everything that a component can reach beyond itself. The node implements it.
pub trait HostServices: Send + Sync + 'static {
    /// The way of `source`'s calls to `function` of `contract`. Asked once, when the function is
    /// first called; whether it leads anywhere shows with each call.
    fn import_route(
        &self,
        source: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Arc<dyn ImportRoute>;

    /// The store behind the bucket that `source` opens under the name `bucket`. Called on each
    /// `wasi:keyvalue/store.open`, and must not wait.
    fn key_value(
        &self,
        source: &ComponentId,
        bucket: &str,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError>;

    /// The database that `source` opens under the name `database`. Called on each `wattle:sql/database.open`, and must
    /// not wait. Refused where the host has none (the default).
    fn sql(&self, source: &ComponentId, database: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        let _ = (source, database);
        Err(SqlError::new(SqlErrorKind::Refused, "this host has no SQL databases"))
    }

    /// Does what `request` says with containers of blobs, for `source`. `data` is what is written to an object: where
    /// that breaks off with an error, the object stays as it was, and so it does where this is dropped. Refused where
    /// the host has no containers (the default).
    fn blobs<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> BoxFuture<'a, Result<BlobAnswer, String>> {
        Box::pin(async move {
            let _ = (context, source, request, data);
            Err("this host has no blob stores".into())
        })
    }

    /// A line that `source` logged, or wrote to its standard output (`context` is then `stdout`)
    /// or standard error (`stderr`), in a call that belongs to `trace`. Must not wait.
    fn log(
        &self,
        source: &ComponentId,
        trace: TraceContext,
        level: LogLevel,
        context: &str,
        message: &str,
    );

    /// Sends a request that `source` made through `wasi:http/outgoing-handler`, and returns the
    /// head of the response with a body that is still arriving.
    fn send_http<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        request: http::Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>>;

    /// Publishes a message for `source`, and returns its name where it is durable. Refused where
    /// the host has no messaging (the default).
    fn publish<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        durable: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        Box::pin(async move {
            let _ = (context, source, subject, body, durable);
            Err(PublishError::Other("this host has no messaging".into()))
        })
    }

    /// The secret that was put for `source` under `name`, as it is now; none if there is none. An
    /// error, for a user, where there is one that can't be opened. There are none where the host
    /// keeps none (the default).
    fn secret<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            let _ = (context, source, name);
            Ok(None)
        })
    }

    /// The modification time of the files of `source` with this digest, since the Unix epoch. Asked once for each actor.
    /// The packed files hold no times, so that the same content always has the same digest.
    fn files_modified(&self, source: &ComponentId, files: &Digest) -> Option<Duration> {
        let _ = (source, files);
        None
    }

    /// Clocks and randomness in the place of the machine's own (`None`, the default).
    fn clock_and_random(&self) -> Option<Arc<dyn ClockAndRandom>> {
        None
    }

    /// How much fuel a call has used that has ended on a deterministic engine; else never called.
    fn used(&self, fuel: u64) {
        let _ = fuel;
    }

    /// Called when a component of this node calls another one of this node: the span that the
    /// call gets in its trace. `None` (the default) where it is not recorded.
    fn local_span(
        &self,
        context: &CallContext,
        callee: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Option<LocalSpan> {
        let _ = (context, callee, contract, function);
        None
    }
}

/// What a component sees of time and chance, where that is not the machine's.
pub trait ClockAndRandom: Send + Sync + 'static {
    /// The monotonic clock, in nanoseconds.
    fn monotonic(&self) -> u64;

    /// The time since the Unix epoch.
    fn wall(&self) -> std::time::Duration;

    /// What the randomness of one more instance is made from.
    fn seed(&self) -> u64;

    /// Ends once the monotonic clock shows `when`.
    fn sleep_until(&self, when: u64) -> BoxFuture<'_, ()>;
}

/// The recording of one call between two components of this node.
pub struct LocalSpan {
    /// The trace with the new span as the parent of what the callee does.
    pub trace: TraceContext,
    /// Called once when the call has ended, with the kind of its failure if it failed. Dropped
    /// without being called when the call was cancelled.
    pub end: Box<dyn FnOnce(Option<ErrorKind>) + Send>,
}

/// Something that answers calls of a contract and is not a component of this node.
pub trait Remote: Send + Sync + 'static {
    /// Calls `function` of `contract` with encoded `arguments`, and returns the encoded results,
    /// both as [`crate::Actor::call`] on the other side takes and gives them. Dropping the future
    /// cancels the call.
    fn call<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>>;
}

/// A store of keys and values, as `wasi:keyvalue` means it.
pub trait KeyValue: Send + Sync + 'static {
    /// Does what `operation` says with the bucket that the component opened under the name `bucket`.
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: KeyValueOperation,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>>;
}

/// Why a key-value operation failed; the component sees it as `wasi:keyvalue/store.error`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyValueError {
    /// Nothing is known under the bucket's name.
    #[error("there is no such store")]
    NoSuchStore,
    /// It may exist, and this component may not use it.
    #[error("access is denied")]
    AccessDenied,
    /// Anything else, in words.
    #[error("{0}")]
    Other(String),
}

impl From<CallError> for KeyValueError {
    fn from(error: CallError) -> Self {
        match error.kind {
            ErrorKind::NotLinked => Self::NoSuchStore,
            ErrorKind::NotAllowed => Self::AccessDenied,
            // The kind stands in front, so that a component can tell `unreachable: …` apart.
            _ => Self::Other(error.to_string()),
        }
    }
}

/// A message as a component is given it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingMessage {
    /// What it is about.
    pub subject: String,
    /// What it says.
    pub body: Vec<u8>,
    /// None for a live message.
    pub id: Option<MessageId>,
}

/// One of the times at which a timer is due, as a component is given it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimerFiring {
    /// The timer's name in its app.
    pub timer: String,
    /// The time for which it was planned, in milliseconds since the Unix epoch.
    pub planned: u64,
    /// How often this node has called the component for it, this time included.
    pub attempt: u32,
}

/// How loud a log line is: the levels of `wasi:logging`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogLevel {
    /// Values of variables, and the flow of control.
    Trace,
    /// For debugging.
    Debug,
    /// For monitoring.
    Info,
    /// Something may be wrong.
    Warn,
    /// Something is wrong.
    Error,
    /// Nothing goes any more.
    Critical,
}
