//! The traits through which the runtime uses the node.

mod blobs;
mod http_out;
mod network;
mod open_transaction;
mod outage;
mod reply;
mod sql;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, ContractId, Digest};
use wattle_contracts::message::{
    InboxEntry, MessageId, MessageRequestError, OutboxError, OutboxPlan, OutboxRequest,
    OutcomeReply, Published, RequestFailure,
};
pub use wattle_contracts::provider::PublishError;
use wattle_contracts::provider::{
    BlobRequest, KeyValueOperation, KeyValueReply, SqlError, SqlErrorKind, SqlReply,
};
use wattle_contracts::websocket::{
    WebSocketCommand, WebSocketDelivery, WebSocketError, WebSocketReply,
};

use crate::actor::Actor;
use crate::http_body::HttpBody;
use crate::output_gate::GateWait;

pub use blobs::{BlobAnswer, BlobData};
pub use http_out::{HttpOutError, HttpTimeouts};
pub use network::{Network, SimulatedConnection, SocketEvent, SocketPermit};
pub use open_transaction::{OpenTransaction, TransactionRoute};
pub use outage::OutageWatch;
pub use reply::ReplySlot;
pub use sql::{PendingCommits, SqlDatabase, SqlTransaction};
pub use wattle_runtime_wasi::ClockAndRandom;
pub use wattle_runtime_wasi::sockets::{LookupError, PeerAccess, SocketRefusal};

/// The context that accompanies a call from its first caller to its last callee.
#[derive(Debug, Clone)]
pub struct CallContext {
    /// The caller.
    pub source: Source,
    /// The deadline of the call.
    pub deadline: Instant,
    /// The trace it belongs to.
    pub trace: TraceContext,
    /// The number of nodes that the call has passed through. The node maintains it.
    pub hops: u8,
    /// The nesting depth of calls between components of this node. The runtime maintains it. Zero
    /// for a call that enters the node.
    pub depth: u8,
    /// The watch to which unavailable dependencies are reported, if there is one.
    pub outage: Option<OutageWatch>,
}

impl CallContext {
    /// Maximum nesting depth of calls between local components. Deeper calls are refused as a likely cycle.
    pub const MAX_DEPTH: u8 = 32;

    /// The context of a new call by `source`.
    pub fn new(source: Source, deadline: Instant) -> Self {
        Self { source, deadline, trace: TraceContext::default(), hops: 0, depth: 0, outage: None }
    }

    /// The context of a call on a deterministic engine, where the polling caller enforces the timeout.
    pub fn untimed(source: Source) -> Self {
        const YEARS: std::time::Duration = std::time::Duration::from_secs(1_000_000_000);
        Self::new(source, Instant::now() + YEARS)
    }
}

/// The target of a call.
#[derive(Clone)]
pub enum Destination {
    /// A component on this node: called with values, without encoding them.
    Local(Arc<Actor>),
    /// Anything else, behind the mesh or a provider.
    Remote(Arc<dyn Remote>),
}

/// Resolves one imported function of a component to the target of its link.
pub trait ImportRoute: Send + Sync + 'static {
    /// The current target. Resolved for every call, because links change while components run.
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
    /// The route of `source`'s calls to `function` of `contract`. Requested once, at the first
    /// call. Each call then checks whether the route has a target.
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

    /// Executes a blob store `request` for `source`. `data` is the content to write. If `data`
    /// fails or the future is dropped, the object is unchanged. The default implementation refuses
    /// the request.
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

    /// Publishes a message for `source`, and returns its id if it is durable. The default
    /// implementation refuses it.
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

    /// Publishes a durable message for `source`, which has transactions open on the `databases` of
    /// these names. Unless it joins one of them, it must pass `gate` first. The default
    /// implementation has no outboxes.
    fn publish_in<'a>(
        &'a self,
        (context, gate): (CallContext, GateWait),
        (source, databases): (&'a ComponentId, Vec<String>),
        subject: String,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<Published, PublishError>> {
        let _ = databases;
        Box::pin(async move {
            gate.pass().await.map_err(|error| PublishError::Other(error.message))?;
            sent(self.publish(context, source, subject, body, true).await?)
        })
    }

    /// Authorizes a call of `wattle:messaging/outbox` by `source`, which has transactions open on the `databases` of these
    /// names, and returns the work that executes it. The default implementation has no outboxes.
    fn plan_outbox<'a>(
        &'a self,
        (source, databases): (&'a ComponentId, Vec<String>),
        request: &'a OutboxRequest,
    ) -> BoxFuture<'a, Result<OutboxPlan, OutboxError>> {
        let _ = (source, databases, request);
        Box::pin(async { Err(OutboxError::NoOutbox("this host has no outboxes".into())) })
    }

    /// Reads the `result` of a query that [`Self::plan_outbox`] has planned for the outcome of `app`'s message `id`.
    fn read_outcome(
        &self,
        app: &AppName,
        id: MessageId,
        result: Result<SqlReply, SqlError>,
    ) -> Result<OutcomeReply, SqlError> {
        let _ = (app, id);
        result.map(|_| OutcomeReply::Unknown)
    }

    /// The text by which a component addresses the site with this `id`. The default is the id.
    fn reply_address(&self, id: String) -> String {
        id
    }

    /// Sends a live message for `source`, and returns the first reply. The default implementation refuses it.
    fn request<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, MessageRequestError>> {
        let _ = (context, source, subject, body, timeout);
        Box::pin(async {
            Err(RequestFailure::Unsupported.because("this host has no request and reply"))
        })
    }

    /// The network of one instance of `source`, requested when that first uses `wasi:sockets`. With `None`, the
    /// default, it has no sockets.
    fn network(&self, source: &ComponentId) -> Option<Arc<dyn Network>> {
        let _ = source;
        None
    }

    /// The current value of `source`'s secret `name`, or `None` if it does not exist. Returns an
    /// error message for users if it exists but can't be opened. The default implementation has no
    /// secrets.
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

    /// Executes a checked command on the WebSockets of `source`'s app. The default implementation has no connections.
    fn websocket<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        command: WebSocketCommand,
    ) -> BoxFuture<'a, WebSocketReply> {
        let _ = (context, source);
        Box::pin(std::future::ready(match command.connection() {
            Some(_) => Err(WebSocketError::Closed),
            None => Ok(WebSocketDelivery::default()),
        }))
    }

    /// The modification time of the files of `source` with this digest, since the Unix epoch.
    /// Called once per actor. The packed files hold no times, so that the same content always has
    /// the same digest.
    fn files_modified(&self, source: &ComponentId, files: &Digest) -> Option<Duration> {
        let _ = (source, files);
        None
    }

    /// Virtual clocks and randomness to use instead of the machine's. The default is `None`.
    fn clock_and_random(&self) -> Option<Arc<dyn ClockAndRandom>> {
        None
    }

    /// Reports the fuel that a finished call has used. Only called on a deterministic engine.
    fn used(&self, fuel: u64) {
        let _ = fuel;
    }

    /// Starts the trace span of a call between two local components. `None`, the default, if it is
    /// not recorded.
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

/// The result of a durable message that was published at once.
pub fn sent(id: Option<MessageId>) -> Result<Published, PublishError> {
    let missing = || PublishError::Other("the message was not assigned an id".into());
    id.map(Published::Sent).ok_or_else(missing)
}

/// The trace span of a call between two local components.
pub struct LocalSpan {
    /// The trace with the new span as the parent of what the callee does.
    pub trace: TraceContext,
    /// Called once when the call has ended, with the kind of its failure if it failed. Dropped
    /// without being called when the call was cancelled.
    pub end: Box<dyn FnOnce(Option<ErrorKind>) + Send>,
}

/// A call target that is not a component of this node.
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

/// A key-value store with the semantics of `wasi:keyvalue`.
pub trait KeyValue: Send + Sync + 'static {
    /// Executes `operation` on the bucket that the component opened as `bucket`.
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
    /// No store has the bucket's name.
    #[error("there is no such store")]
    NoSuchStore,
    /// The component may not use the store, which may or may not exist.
    #[error("access is denied")]
    AccessDenied,
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

impl From<CallError> for KeyValueError {
    fn from(error: CallError) -> Self {
        match error.kind {
            ErrorKind::NotLinked => Self::NoSuchStore,
            ErrorKind::NotAllowed => Self::AccessDenied,
            // The message starts with the kind, so that a component can recognize `unreachable: …`.
            _ => Self::Other(error.to_string()),
        }
    }
}

/// A message as it is delivered to a component.
#[derive(Debug)]
pub struct IncomingMessage {
    /// The subject.
    pub subject: String,
    /// The payload.
    pub body: Vec<u8>,
    /// None for a live message.
    pub id: Option<MessageId>,
    /// The cell in which it was published, if that is known.
    pub site: Option<String>,
    /// The app through whose provider it was published.
    pub app: Option<String>,
    /// The entry that commits with the handler's statements, if its subscription has an inbox.
    pub inbox: Option<InboxEntry>,
    /// The slot for the reply, if the message is a request.
    pub reply: Option<ReplySlot>,
}

/// One firing of a timer, as it is passed to a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimerFiring {
    /// The timer's name in its app.
    pub timer: String,
    /// The time for which it was planned, in milliseconds since the Unix epoch.
    pub planned: u64,
    /// The number of times that this node has called the component for this firing, including this call.
    pub attempt: u32,
}

/// The severity of a log line: the levels of `wasi:logging`.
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
    /// A fatal error.
    Critical,
}
