//! Operators' queries (questions) about a node, answered locally or forwarded to another node.
//!
//! Between nodes, a question is an operator's call like that of `wattle call`, to the package `wattle:node`, which no
//! component serves. So the same rules authorize it, and refusals go to the same log.
//!
//! To add a question, add a [`Kind`]. The compiler then asks for its rule and its answer.

mod kind;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tokio::sync::Semaphore;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{
    CallError, CallHeader, CallRoute, Encoding, ErrorKind, OperatorCallProof,
};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::operators::DataUse;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_api::{
    AssignStore, ComponentCalls, ContinueStore, ContinueWith, LogQuery, MAX_ARGUMENTS,
    MachineResources, RestoreStep,
};
use wattle_node_base::question::{Question, json_line};
use wattle_node_base::rpc::Protocol;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_local::system::resident_memory;
use wattle_node_providers::keyvalue::in_parts;
use wattle_node_storage::state::Reserve;
use wattle_node_stores::admin::StoreAdmin;
use wattle_node_stores::data_access::DataAccess;
use wattle_node_stores::followers::FollowerHost;

use self::kind::Kind;
use crate::api::FROM_SOCKET;
use crate::apps::call_stats;
use crate::bundles::LogCopies;
use crate::calls::CallAuthorizer;
use crate::cost::CostRecorder;
use crate::gateway::SiteGateway;
use crate::outbox::OutboxAdmin;
use crate::peers::PeerClient;
use crate::telemetry::Logs;

/// Timeout for another node to begin its response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum wait of a new node for the mesh's records before it asks. Some commands give a node only 2 s in all.
const FIRST_RECORDS_TIMEOUT: Duration = Duration::from_secs(1);

/// The slowest upload of a question that extends that timeout, in bytes per second.
const MIN_UPLOAD_RATE: u64 = 16 * 1024;

/// Limits the concurrent questions from other nodes that are too long for one frame.
static LARGE_QUESTIONS: Semaphore = Semaphore::const_new(2);

/// Delay before an undelivered question is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The time for which a stopping node still answers about a store's data, so that an operator learns the outcome of a write.
const WRITE_GRACE: Duration = Duration::from_secs(5);

/// Maximum number of concurrent questions from other nodes. Some responses stream until the client disconnects.
const MAX_ANSWERS: usize = 256;

static ANSWERS: Semaphore = Semaphore::const_new(MAX_ANSWERS);

/// Answers operators' questions about this node, and forwards those about other nodes.
pub(crate) struct QuestionService {
    state: Arc<NodeState>,
    authorizer: Arc<CallAuthorizer>,
    peers: Arc<PeerClient>,
    stores: Arc<StoreAdmin>,
    data: DataAccess,
    followers: Arc<FollowerHost>,
    outbox: OutboxAdmin,
    running: Arc<Running>,
    logs: Arc<Logs>,
    log_copies: LogCopies,
    gateway: Arc<SiteGateway>,
    reserve: Reserve,
    cost: Arc<CostRecorder>,
}

impl QuestionService {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        authorizer: Arc<CallAuthorizer>,
        peers: Arc<PeerClient>,
        stores: Arc<StoreAdmin>,
        data: DataAccess,
        followers: Arc<FollowerHost>,
        outbox: OutboxAdmin,
        running: Arc<Running>,
        logs: Arc<Logs>,
        log_copies: LogCopies,
        gateway: Arc<SiteGateway>,
        reserve: Reserve,
        cost: Arc<CostRecorder>,
    ) -> Self {
        Self {
            state,
            authorizer,
            peers,
            stores,
            data,
            followers,
            outbox,
            running,
            logs,
            log_copies,
            gateway,
            reserve,
            cost,
        }
    }

    /// Answers a question about this node with lines of JSON, if the asker has the right.
    async fn answer(&self, question: &Question) -> Result<BodyStream, CallError> {
        let kind = Kind::named(&question.name).ok_or_else(|| {
            let version = env!("CARGO_PKG_VERSION");
            let message =
                format!("it runs Wattle {version}, which has no question `{}`", question.name);
            CallError::new(ErrorKind::NotLinked, message)
        })?;
        if matches!(
            kind,
            Kind::Sql | Kind::ReadOnlySql | Kind::KeyValue | Kind::Backup | Kind::Restore
        ) {
            self.data.await_declaration(&question.target).await;
        }
        let data_use = self.data_use(kind, question)?;
        self.authorize(kind, question, &data_use)?;

        let answer = self.dispatch(kind, question).await;
        match data_use {
            DataUse::ChangeStore(_)
            | DataUse::Rebuild(_)
            | DataUse::TakeOver(..)
            | DataUse::AnySite => self.data.audit_failure(question, answer),
            _ => answer,
        }
    }

    async fn dispatch(&self, kind: Kind, question: &Question) -> Result<BodyStream, CallError> {
        match kind {
            Kind::Logs => self.answer_logs(question),
            Kind::OfflineLogs => self.log_copies.answer(self.state.mesh_started()?, question).await,
            Kind::Calls => Ok(self.answer_calls(question)),
            Kind::PeerCalls => Ok(self.answer_peer_calls()),
            Kind::Machine => Ok(self.answer_machine()),
            Kind::Cost => {
                Ok(BodyStream::new(futures::stream::iter([json_line(&self.cost.recent())])))
            }
            Kind::Gateway => {
                Ok(BodyStream::new(futures::stream::iter([json_line(&self.gateway.describe())])))
            }
            Kind::Stores => Ok(self.stores.answer_stores(question)),
            Kind::CheckStores => Ok(self.stores.answer_check(question)),
            Kind::Repair => Ok(self.stores.answer_repair(question)),
            Kind::Move => self.stores.answer_move(question),
            Kind::Assign => self.stores.answer_assign(question),
            Kind::TakeOver => self.answer_take_over(question, question.read()?, None),
            Kind::Continue => {
                let ContinueStore { site, with } = question.read()?;
                self.answer_take_over(question, site, Some(with))
            }
            Kind::Delete => self.stores.answer_delete(question),
            Kind::Open => self.stores.answer_open(question),
            Kind::Copy => self.stores.answer_copy(question),
            Kind::Outbox => self.outbox.answer_groups(question).await,
            Kind::Parked => self.outbox.answer_parked(question).await,
            Kind::OutboxChange => self.outbox.answer_change(question),
            Kind::LogOrder => self.outbox.answer_order(question),
            Kind::Waiting => self.outbox.answer_waiting(question).await,
            Kind::ShowMessage => self.outbox.answer_show(question, &self.data),
            Kind::MessageChange => self.outbox.answer_change_one(question),
            Kind::Sql | Kind::ReadOnlySql => self.data.answer_sql(question),
            Kind::KeyValue => self.data.answer_key_value(question),
            Kind::Backup => self.data.answer_backup(question),
            Kind::Restore => self.data.answer_restore(question),
            Kind::Databases => self.data.answer_databases(question),
            Kind::Import => self.data.answer_import(question),
            Kind::OfficeCopies => self.data.answer_copies(question),
            Kind::Followers => self.followers.answer(question),
            Kind::RestorePoint => self.data.answer_point_request(question),
            Kind::Conflicts => self.data.answer_conflicts(question),
            Kind::Migrations => self.data.answer_migrations(question),
        }
    }

    /// The use that `question` makes of its app, in the present state of its store.
    fn data_use<'q>(&self, kind: Kind, question: &'q Question) -> Result<DataUse<'q>, CallError> {
        let fills_store = match kind {
            Kind::Restore => true,
            Kind::Assign => question.read::<AssignStore>()?.to == self.state.id(),
            _ => false,
        };
        if fills_store && self.data.awaits_backup(&question.target) {
            return Ok(DataUse::Rebuild(&question.target.name));
        }
        kind.data_use(question)
    }

    /// Checks the asker's right, and records the outcome unless something else does.
    fn authorize(
        &self,
        kind: Kind,
        question: &Question,
        data_use: &DataUse<'_>,
    ) -> Result<(), CallError> {
        let outcome = self.state.authorize(question.requester(), &question.target.app, data_use);

        let request = format!("{} {}", question.name, question.target);
        let from = match question.from {
            Some(node) => node.to_string(),
            None if question.on_socket => FROM_SOCKET.into(),
            None => "remote API".into(),
        };
        let is_logged = *data_use != DataUse::Status
            && !kind.is_logged_by_service()
            && self.state.mesh_started()?.rights().is_hardened();

        match (&outcome, question.operator) {
            // The refusal of another node's question is logged as a denied call.
            (Err(error), operator) if question.from.is_none() => {
                let why = error.message.clone();
                self.data.audit.note(AuditEvent::ApiRefused { operator, from, request, why });
            }
            (Ok(()), Some(operator)) if is_logged => {
                let status = http::StatusCode::OK.as_u16();
                self.data.audit.note(AuditEvent::ApiUsed { operator, from, request, status });
            }
            _ => {}
        }
        outcome
    }

    fn answer_take_over(
        &self,
        question: &Question,
        site: Option<StoreSite>,
        with: Option<ContinueWith>,
    ) -> Result<BodyStream, CallError> {
        let operation = match &with {
            Some(ContinueWith::ChosenCopy(name) | ContinueWith::LastCopy(name)) => {
                format!("take-over from {name}")
            }
            Some(ContinueWith::Anew) => "take-over anew".into(),
            Some(ContinueWith::Restored { is_dry_run: true }) => "take-over check".into(),
            Some(ContinueWith::Restored { is_dry_run: false }) | None => "take-over".into(),
        };
        let part = site.as_ref().map(ToString::to_string).unwrap_or_default();
        self.data.admit(question, &part, operation)?;

        let instance = StoreInstance { store: question.target.clone(), site };
        Ok(self.stores.answer_take_over(instance, with))
    }

    fn answer_logs(&self, question: &Question) -> Result<BodyStream, CallError> {
        let (query, target) = (question.read::<LogQuery>()?, question.target.clone());
        let wanted = move |id: &ComponentId| {
            if query.whole_app { id.app == target.app } else { *id == target }
        };
        let lines = self.logs.read(&query, wanted);
        Ok(BodyStream::new(lines.flat_map(futures::stream::iter).map(|line| json_line(&*line))))
    }

    /// The call statistics of the app's components that run here.
    fn answer_calls(&self, question: &Question) -> BodyStream {
        let ids = self.running.ids().into_iter().filter(|id| id.app == question.target.app);
        let stats = ids.filter_map(|component| {
            let stats = call_stats(&self.state, &self.running, &component)?;
            Some(json_line(&ComponentCalls { component, stats }))
        });
        BodyStream::new(futures::stream::iter(stats.collect::<Vec<_>>()))
    }

    /// The number of calls from this node to each other node, for any purpose.
    fn answer_peer_calls(&self) -> BodyStream {
        let lines = self.peers.call_counts().into_iter().map(|calls| json_line(&calls));
        BodyStream::new(futures::stream::iter(lines.collect::<Vec<_>>()))
    }

    fn answer_machine(&self) -> BodyStream {
        let disk_left_bytes = self.reserve.left();
        let line =
            json_line(&MachineResources { disk_left_bytes, memory_bytes: resident_memory() });
        BodyStream::new(futures::stream::iter([line]))
    }

    /// Answers a question that an operator has asked through another node, and that was admitted.
    pub(crate) async fn serve_question(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let route = &header.route;
        let (payload, _permit) = match body {
            Some(body) => {
                let permit = LARGE_QUESTIONS.acquire().await;
                (body.collect(MAX_ARGUMENTS).await?, Some(permit))
            }
            None => (payload, None),
        };
        let payload = &*payload;
        let proof = (route.encoding == Encoding::Signed).then(|| OperatorCallProof::read(payload));
        let arguments = match route.encoding {
            Encoding::Signed => self.authorizer.authorize_operator_call(header, payload).await?,
            _ => std::str::from_utf8(payload).map_err(|_| {
                CallError::new(ErrorKind::Internal, "the arguments are not valid UTF-8")
            })?,
        };
        let question = Question {
            target: route.target.clone(),
            name: route.function.clone(),
            arguments: arguments.into(),
            operator: proof.and_then(Result::ok).map(|(proof, _)| proof.key),
            from: Some(from),
            on_socket: false,
        };
        let place = ANSWERS.try_acquire().map_err(|_| {
            let message =
                format!("this node is already answering {MAX_ANSWERS} queries, its limit");
            CallError::new(ErrorKind::Overloaded, message)
        })?;
        let answer = self.answer(&question).await?;
        let answer = answer.map(move |part| {
            let _held = &place;
            part
        });
        Ok(Reply::streaming(Bytes::new(), self.until_stopping(&question.name, answer)))
    }

    /// Queries the node `to`, which may be this one. In a mesh with operators, another node only answers a question
    /// that an operator has `signed` for it.
    pub(crate) async fn ask(
        &self,
        to: NodeId,
        question: Question,
        signed: Option<OperatorCallProof>,
    ) -> Result<BodyStream, CallError> {
        if to == self.state.id() {
            return Ok(self.until_stopping(&question.name, self.answer(&question).await?));
        }
        self.state.await_versions(&[to]).await;
        self.check_answers(to)?;
        if signed.is_some() && !self.state.has_operators() {
            // A node that has just joined does not know yet that the other requires the signature.
            self.state.mesh_started()?.fetch_records(FIRST_RECORDS_TIMEOUT).await;
        }

        let needs_records = acts_on_declaration(&question);
        let operator = signed.as_ref().map(|proof| proof.key);
        let (encoding, payload) = match (self.state.has_operators(), signed) {
            (false, _) => (Encoding::Wave, question.arguments.into_bytes()),
            (true, Some(proof)) => {
                let payload = proof.with(&question.arguments);
                let internal =
                    |error: wire::WireError| CallError::new(ErrorKind::Internal, error.to_string());
                (Encoding::Signed, payload.map_err(internal)?)
            }
            (true, None) => return Err(CallError::new(ErrorKind::NotAllowed, UNSIGNED)),
        };
        if needs_records {
            Box::pin(self.stores.await_records_on(to, &question.target, operator)).await;
        }

        let upload = Duration::from_secs(payload.len() as u64 / MIN_UPLOAD_RATE);
        let timeout = ANSWER_TIMEOUT + upload;
        let route = Arc::new(CallRoute {
            function: question.name.as_str().into(),
            encoding,
            ..Protocol::Questions.route(&question.target)
        });
        let client = self.state.client()?;
        let payload = Bytes::from(payload);
        let send = || {
            let (payload, body) = in_parts(payload.clone());
            client.send(to, route.clone(), payload, body, timeout)
        };
        let mut reply = send().await;
        // One of two connections to that node may just have been closed.
        if reply.as_ref().is_err_and(CallError::is_unprocessed) {
            tokio::time::sleep(RETRY_PAUSE).await;
            reply = send().await;
        }
        let reply = reply.map_err(|error| match error.kind {
            ErrorKind::Deadline => {
                let timeout = self.state.timeout(to, timeout);
                let message = format!("it did not respond within {timeout:.0?}");
                CallError::new(error.kind, message)
            }
            _ => error,
        })?;
        let answer = reply.body.unwrap_or_else(|| BodyStream::from_bytes(reply.payload));
        Ok(self.until_stopping(&question.name, answer))
    }

    /// Checks that `to` is reachable and supports questions.
    fn check_answers(&self, to: NodeId) -> Result<(), CallError> {
        let view = self.state.view()?;
        let (kind, why) = match view.node(to) {
            None => (ErrorKind::Unreachable, "no such node is known here".into()),
            Some(node) if !node.is_reachable() => {
                let status = node.status.name();
                (ErrorKind::Unreachable, format!("it can't be reached from here now ({status})"))
            }
            Some(node) if !node.has_known_version() => {
                (ErrorKind::Unreachable, "it has not reported its version yet: try again".into())
            }
            Some(node) if node.reads <= wire::VERSION => (
                ErrorKind::NotLinked,
                "it runs Wattle 0.1, which does not answer other nodes".into(),
            ),
            Some(_) => return Ok(()),
        };
        Err(CallError::unprocessed(kind, why))
    }

    /// An answer that may go on for long must not keep this node from stopping.
    fn until_stopping(
        &self,
        name: &str,
        answer: impl Stream<Item = Result<Bytes, CallError>> + Send + 'static,
    ) -> BodyStream {
        let stopping = self.state.stopping().clone().cancelled_owned();
        let may_write = matches!(Kind::named(name), Some(Kind::Sql | Kind::KeyValue));
        BodyStream::new(answer.take_until(async move {
            stopping.await;
            if may_write {
                tokio::time::sleep(WRITE_GRACE).await;
            }
        }))
    }
}

/// Whether `question` uses or changes a store according to its declaration, which must then reach the other node first.
fn acts_on_declaration(question: &Question) -> bool {
    let Some(kind) = Kind::named(&question.name) else { return false };
    match kind {
        // A long step is a part of the file, which is not worth decoding here.
        Kind::Restore if question.arguments.len() > 4096 => false,
        Kind::Restore => matches!(question.read(), Ok(RestoreStep::Begin { .. })),
        Kind::Assign
        | Kind::Copy
        | Kind::Delete
        | Kind::Move
        | Kind::Open
        | Kind::Repair
        | Kind::Backup
        | Kind::Continue
        | Kind::Databases
        | Kind::Import
        | Kind::RestorePoint
        | Kind::KeyValue
        | Kind::ReadOnlySql
        | Kind::Sql
        | Kind::TakeOver => true,
        _ => false,
    }
}

/// The error for an unsigned question to another node.
const UNSIGNED: &str = "querying another node needs an operator's key: run this command as the user who created \
     the mesh, on that machine, or provide a key (--operator-key, or operator.key in the data folder)";
