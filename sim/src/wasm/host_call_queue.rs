//! The host services of simulated components: a queue of their calls, and the answers.
//!
//! The node's event loop takes the calls, and polls a component again when it has brought an answer.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use rand::RngExt as _;
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, ContractId, NodeId};
use wattle_contracts::message::{
    MessageId, MessageRequestError, OutboxError, OutboxPlan, OutboxRequest, OutcomeReply,
    Published, RequestFailure,
};
use wattle_contracts::provider::{BlobRequest, SqlError, SqlReply};
use wattle_contracts::record::FromNode;
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::grants::Meters;
use wattle_mesh_core::links::Import;
use wattle_mesh_core::outbox::outcome_reply;
use wattle_runtime::{
    BlobAnswer, BlobData, CallContext, ClockAndRandom, Destination, HostServices, HttpBody,
    HttpOutError, HttpTimeouts, ImportRoute, KeyValue, KeyValueError, LogLevel, Network,
    PublishError, Remote, SqlDatabase, sent,
};

use super::Input;
use super::http::{BODY, pack_request, unpack_response};
use super::sockets::ScriptedNetwork;
use super::store::client::StoreClient;
use crate::machine::Settings;
use crate::outside::Caller;
use crate::rng::Seeded;
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::observation::Observation;

/// A call of a component to its host.
#[derive(Debug)]
pub(super) enum HostCall {
    Import(ImportCall),
    /// A call whose result nobody awaits, and which may outlive its caller.
    Detached(ImportCall),
    Publish(QueuedPublication),
    Outbox(QueuedOutboxCall),
    /// A request to be polled again at this time of the node's clock, in nanoseconds.
    Sleep {
        until: u64,
    },
}

/// A call along a link: to a component, a store or an HTTP client.
#[derive(Debug)]
pub(crate) struct ImportCall {
    pub(crate) from: ComponentId,
    pub(crate) contract: ContractId,
    pub(crate) function: String,
    pub(crate) input: Input,
    /// The size of the input on the wire.
    pub(crate) bytes: usize,
    /// The call's own timeout. The caller's deadline applies too.
    pub(super) timeout: Option<Duration>,
}

/// A message that a component publishes.
#[derive(Debug)]
pub(crate) struct QueuedPublication {
    pub(crate) from: ComponentId,
    pub(crate) subject: String,
    pub(crate) body: Vec<u8>,
    pub(crate) durable: bool,
    /// The databases on which the component has transactions open.
    pub(crate) databases: Vec<String>,
}

/// A call of `wattle:messaging/outbox`. Its answer is the encoded plan or error.
#[derive(Debug)]
pub(crate) struct QueuedOutboxCall {
    pub(crate) from: ComponentId,
    pub(crate) request: OutboxRequest,
    /// The databases on which the component has transactions open.
    pub(crate) databases: Vec<String>,
}

/// The clocks of a node while one of its components is polled.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Moment {
    /// In nanoseconds.
    pub(super) monotonic: u64,
    /// Since the Unix epoch.
    pub(super) wall: Duration,
    /// The node and the true time.
    pub(super) caller: Caller,
}

/// The host calls of one node.
#[derive(Debug)]
pub(super) struct HostCallQueue {
    pub(super) node: NodeId,
    pub(super) moment: Moment,
    /// The node's declarations at that moment, which grant sockets.
    pub(super) desired: Arc<DesiredState>,
    settings: Arc<Settings>,
    /// The rate limits of socket links.
    pub(super) socket_meters: Meters,
    pub(super) rng: Seeded,
    next: u64,
    /// The queued calls, each with the number under which its answer is awaited.
    asked: Vec<(u64, HostCall)>,
    answers: BTreeMap<u64, Result<Vec<u8>, CallError>>,
    /// The wakers of tasks that wait for an answer.
    asleep: BTreeMap<u64, Waker>,
    events: Vec<SimEvent>,
    /// The data that each component reads from its node.
    from_node: BTreeMap<ComponentId, FromNode>,
    /// The links of components to blob stores.
    blob_links: BTreeMap<ComponentId, Import>,
    /// The fuel used by the last call that ended.
    used: u64,
}

impl Default for HostCallQueue {
    fn default() -> Self {
        Self::new(NodeId::from_bytes([0; 32]), 0, Arc::default())
    }
}

impl HostCallQueue {
    pub(super) fn new(node: NodeId, seed: u64, settings: Arc<Settings>) -> Self {
        Self {
            node,
            moment: Moment::default(),
            desired: Arc::default(),
            settings,
            socket_meters: Meters::default(),
            rng: Seeded::new(seed),
            next: 0,
            asked: Vec::new(),
            answers: BTreeMap::new(),
            asleep: BTreeMap::new(),
            events: Vec::new(),
            from_node: BTreeMap::new(),
            blob_links: BTreeMap::new(),
            used: 0,
        }
    }

    /// Records the secrets of `component` and its links to blob stores.
    pub(super) fn know(
        &mut self,
        component: &ComponentId,
        from_node: &FromNode,
        blob_links: Option<&Import>,
    ) {
        if self.from_node.get(component) != Some(from_node) {
            self.from_node.insert(component.clone(), from_node.clone());
        }
        self.blob_links.extend(blob_links.map(|links| (component.clone(), links.clone())));
    }

    /// Whether the links of `source` lead to the same provider for two containers.
    pub(super) fn is_one_provider(&self, source: &ComponentId, one: &str, other: &str) -> bool {
        let provider = |container| Some(&self.blob_links.get(source)?.named(container)?.to);
        provider(one) == provider(other)
    }

    /// Queues a call, and returns the number of its answer.
    pub(super) fn push(&mut self, call: HostCall) -> u64 {
        self.next += 1;
        self.asked.push((self.next, call));
        self.next
    }

    /// Takes the queued calls.
    pub(super) fn take_calls(&mut self) -> Vec<(u64, HostCall)> {
        std::mem::take(&mut self.asked)
    }

    /// Adds a line to the log of `component`.
    pub(super) fn say(&mut self, component: &ComponentId, text: String) {
        self.events.push(SimEvent::Said { component: component.clone(), text });
    }

    pub(super) fn observe(&mut self, what: Observation) {
        self.events.push(SimEvent::Observed(Box::new(what)));
    }

    /// Reports an attempt of `component` that can't be simulated.
    pub(super) fn lacks(&mut self, component: &ComponentId, what: String) {
        self.observe(Observation::Unsimulated { component: component.clone(), what });
    }

    /// Takes the logged lines and the observations.
    pub(super) fn take_events(&mut self) -> Vec<SimEvent> {
        std::mem::take(&mut self.events)
    }

    /// The fuel of the call that has just ended; none if it never began.
    pub(super) fn take_used(&mut self) -> u64 {
        std::mem::take(&mut self.used)
    }

    pub(super) fn answer(&mut self, request: u64, answer: Result<Vec<u8>, CallError>) {
        self.answers.insert(request, answer);
        if let Some(waker) = self.asleep.remove(&request) {
            waker.wake();
        }
    }
}

/// A queue that the components of a node share with it.
#[derive(Debug, Clone)]
pub(super) struct Shared(Arc<Mutex<HostCallQueue>>);

impl Shared {
    pub(super) fn new(queue: HostCallQueue) -> Self {
        Self(Arc::new(Mutex::new(queue)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, HostCallQueue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stores(&self, source: &ComponentId) -> StoreClient {
        StoreClient { queue: self.clone(), source: source.clone() }
    }

    /// Publishes a message. A live one has no result.
    async fn queue_message(
        &self,
        message: QueuedPublication,
    ) -> Result<Option<Published>, PublishError> {
        let refused = |error: CallError| match error.kind {
            ErrorKind::NotAllowed => PublishError::NotAllowed(error.message),
            ErrorKind::NotLinked => PublishError::BadSubject(error.message),
            ErrorKind::Overloaded => PublishError::Full(error.message),
            _ => PublishError::Other(error.message),
        };
        let bytes = self.ask(HostCall::Publish(message)).await.map_err(refused)?;
        let published = (!bytes.is_empty()).then(|| wire::decode(&bytes));
        published.transpose().map_err(|error| PublishError::Other(error.to_string()))
    }

    /// Queues a call, and waits for its answer.
    pub(super) async fn ask(&self, call: HostCall) -> Result<Vec<u8>, CallError> {
        let request = self.lock().push(call);
        let asleep = Asleep { queue: self, request };
        poll_fn(|context| {
            let mut queue = asleep.queue.lock();
            if let Some(answer) = queue.answers.remove(&request) {
                return Poll::Ready(answer);
            }
            queue.asleep.insert(request, context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

/// A pending host call, which is unregistered on drop.
struct Asleep<'a> {
    queue: &'a Shared,
    request: u64,
}

impl Drop for Asleep<'_> {
    fn drop(&mut self) {
        let mut queue = self.queue.lock();
        queue.asleep.remove(&self.request);
        queue.answers.remove(&self.request);
    }
}

/// Every route leads to the queue: the node decides where a call goes.
impl Remote for Shared {
    fn call<'a>(
        &'a self,
        _: CallContext,
        source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(self.ask(HostCall::Import(ImportCall {
            from: source.clone(),
            contract: contract.clone(),
            function: function.to_owned(),
            bytes: arguments.len(),
            input: Input::Bytes(arguments.into()),
            timeout: None,
        })))
    }
}

impl HostServices for Shared {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        let remote: Arc<dyn Remote> = Arc::new(self.clone());
        let route = move || -> Result<Destination, CallError> {
            Ok(Destination::Remote(Arc::clone(&remote)))
        };
        Arc::new(route)
    }

    fn key_value(&self, source: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(Arc::new(self.stores(source)))
    }

    fn sql(&self, source: &ComponentId, database: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Ok(self.stores(source).database(database))
    }

    fn blobs<'a>(
        &'a self,
        _: CallContext,
        source: &'a ComponentId,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> BoxFuture<'a, Result<BlobAnswer, String>> {
        Box::pin(async move {
            self.stores(source).blobs(request, data).await.map_err(|error| error.to_string())
        })
    }

    fn log(&self, source: &ComponentId, _: TraceContext, _: LogLevel, _: &str, message: &str) {
        self.lock().say(source, message.to_owned());
    }

    fn send_http<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        request: http::Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(async move {
            let host = request.uri().host().unwrap_or_default().to_owned();
            let (head, body) = request.into_parts();
            let body = body.whole(BODY).await.map_err(|e| HttpOutError::Internal(e.to_string()))?;
            let request = pack_request(&http::Request::from_parts(head, body.to_vec()))?;
            let call = ImportCall {
                from: source.clone(),
                contract: ContractId::fixed("wasi", "http", "outgoing-handler"),
                function: "handle".into(),
                bytes: request.len(),
                input: Input::Http(request),
                timeout: timeouts.first_byte,
            };
            let answer = self.ask(HostCall::Import(call)).await.map_err(HttpOutError::from);
            let answer = answer.and_then(|bytes| Ok(unpack_response(&bytes)?.map(HttpBody::full)));
            context.note_http(&host, answer.as_ref().map(http::Response::status));
            answer
        })
    }

    fn publish<'a>(
        &'a self,
        _: CallContext,
        source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        durable: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        let (from, databases) = (source.clone(), Vec::new());
        Box::pin(async move {
            let message = QueuedPublication { from, subject, body, durable, databases };
            let published = self.queue_message(message).await?;
            Ok(published.map(|(Published::Sent(id) | Published::Staged { id, .. })| id))
        })
    }

    fn publish_in<'a>(
        &'a self,
        _: (CallContext, wattle_runtime::GateWait),
        (source, databases): (&'a ComponentId, Vec<String>),
        subject: String,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<Published, PublishError>> {
        let from = source.clone();
        let message = QueuedPublication { from, subject, body, durable: true, databases };
        Box::pin(async move { self.queue_message(message).await?.map_or_else(|| sent(None), Ok) })
    }

    fn plan_outbox<'a>(
        &'a self,
        (source, databases): (&'a ComponentId, Vec<String>),
        request: &'a OutboxRequest,
    ) -> BoxFuture<'a, Result<OutboxPlan, OutboxError>> {
        let call = QueuedOutboxCall { from: source.clone(), request: request.clone(), databases };
        Box::pin(async move {
            let bytes = self.ask(HostCall::Outbox(call)).await;
            let bytes = bytes.map_err(|error| PublishError::Other(error.message))?;
            wire::decode(&bytes).map_err(|error| PublishError::Other(error.to_string()))?
        })
    }

    fn read_outcome(
        &self,
        app: &AppName,
        id: MessageId,
        result: Result<SqlReply, SqlError>,
    ) -> Result<OutcomeReply, SqlError> {
        outcome_reply(app, id, result)
    }

    fn request<'a>(
        &'a self,
        _: CallContext,
        source: &'a ComponentId,
        _: String,
        _: Vec<u8>,
        _: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, MessageRequestError>> {
        self.lock().lacks(source, "it uses request and reply, which is not simulated".into());
        Box::pin(ready(Err(RequestFailure::Unsupported.because("requests are not simulated"))))
    }

    fn network(&self, source: &ComponentId) -> Option<Arc<dyn Network>> {
        let settings = Arc::clone(&self.lock().settings);
        Some(Arc::new(ScriptedNetwork::new(self.clone(), source.clone(), settings)))
    }

    /// Real secrets are never used in a simulation: a secret's name serves as its value.
    fn secret<'a>(
        &'a self,
        _: CallContext,
        source: &'a ComponentId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        let queue = self.lock();
        let of_source = queue.from_node.get(source);
        let mut secrets = of_source.into_iter().flat_map(|from_node| &from_node.secrets);
        let found = secrets.find(|(known, _)| known.as_str() == name);
        let value = found.map(|(_, of)| of.as_str().as_bytes().to_vec());
        Box::pin(ready(Ok(value)))
    }

    fn clock_and_random(&self) -> Option<Arc<dyn ClockAndRandom>> {
        Some(Arc::new(self.clone()))
    }

    fn used(&self, fuel: u64) {
        self.lock().used = fuel;
    }
}

impl ClockAndRandom for Shared {
    fn monotonic(&self) -> u64 {
        self.lock().moment.monotonic
    }

    fn wall(&self) -> Duration {
        self.lock().moment.wall
    }

    fn seed(&self) -> u64 {
        self.lock().rng.random()
    }

    fn sleep_until(&self, until: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut is_asked = false;
            poll_fn(|_| {
                let mut queue = self.lock();
                if queue.moment.monotonic >= until {
                    return Poll::Ready(());
                }
                if !std::mem::replace(&mut is_asked, true) {
                    queue.push(HostCall::Sleep { until });
                }
                Poll::Pending
            })
            .await;
        })
    }
}
