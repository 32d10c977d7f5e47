//! Authorizes and routes the calls of `wattle:sql`, at the calling and at the serving end.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlRequest, SqlSessionCounters,
};
use wattle_contracts::record::{AccessRequest, ProviderKind};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::outbox::{attach_counters, may_travel_with_commit};
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::state::upgrade;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::keyvalue::{in_parts, whole};
use wattle_node_providers::sql::{
    CONTRACT, DatabaseLink, LinkReply, Owner, QueriesOnly, RoutedDatabase, ServedDatabases,
    roll_back,
};
use wattle_node_stores::ProviderAccess as _;
use wattle_runtime::CallContext;

use super::CallRouter;
use super::grants::{AuthorizedCall, component};
use super::pending_commits::outcome_body;
use super::provider_calls::{
    Provided, Route, body_permit, encode, reply_in_parts, unreadable_request, wire_error,
};
use crate::peers::call_header;
use crate::telemetry::{SYSTEM, SpanError, SpanKind, SpanStart, end_span};

/// Limits the concurrent requests from other nodes that are too long for one frame.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(4);

/// Opens the database `name` that `source` is linked to.
pub(super) fn open(
    weak: &Weak<CallRouter>,
    source: &ComponentId,
    name: &str,
) -> Result<RoutedDatabase<LinkedDatabase>, CallError> {
    let router = upgrade(weak)?;
    let desired = router.state.desired();
    let contract = CONTRACT.clone();
    let import = router.authorizer.import(&desired, source, &contract)?;
    // As with stores, the name selects among several providers.
    let Some(link) = import.named(name) else {
        return Err(CallError::new(ErrorKind::Internal, "an import without any link"));
    };
    if let Ok(Target::Provider(spec)) = desired.target(&link.to)
        && let Some(home) = spec.node.filter(|_| spec.replication.is_none())
    {
        router.check_home(link, home)?;
    }
    let asked = AccessRequest::Database(name);
    let leaving = EgressCall { source, contract: &contract, function: "open", asked };
    router.authorizer.authorize_egress(&leaving, &link.to, [(import.contract(), link)], 0)?;
    Ok(RoutedDatabase(LinkedDatabase {
        router: Weak::clone(weak),
        source: source.clone(),
        provider: link.to.clone(),
        database: name.to_owned(),
        counters: Arc::default(),
    }))
}

/// A database as one component sees it.
#[derive(Clone)]
pub(super) struct LinkedDatabase {
    router: Weak<CallRouter>,
    /// The component.
    source: ComponentId,
    /// The provider that the component is linked to.
    provider: ComponentId,
    database: String,
    /// Shared with its transactions.
    counters: Arc<SqlSessionCounters>,
}

impl DatabaseLink for LinkedDatabase {
    fn source(&self) -> &ComponentId {
        &self.source
    }

    async fn ask(
        &self,
        context: &CallContext,
        operation: Op,
        at: Option<NodeId>,
    ) -> Result<LinkReply, SqlError> {
        let request = SqlRequest { database: self.database.clone(), operation };
        // The serving node checks this too. Checking early avoids encoding and sending an oversized request.
        request.check()?;
        let router = upgrade(&self.router).map_err(SqlError::of_call)?;
        let (context, span) = router.tracer.span_of_part(context, || span_of(&request));
        let reply = match self.send(&router, &context, request, at).await.map_err(SqlError::of_call)
        {
            Ok(LinkReply { reply: SqlReply::Failed(error), .. }) => Err(error),
            reply => reply,
        };
        end_span(span, &reply);
        reply
    }

    fn commits_with_statements(&self, node: NodeId) -> bool {
        let Some(router) = self.router.upgrade() else { return false };
        if node == router.state.id() || !router.state.reads_0_4(node) {
            return false;
        }
        let desired = router.state.desired();
        let now = router.state.now();
        let links = desired.links_between(&self.source, &CONTRACT, &self.provider, now);
        may_travel_with_commit(links.map(|(_, link)| link))
    }
}

impl LinkedDatabase {
    async fn send(
        &self,
        router: &Arc<CallRouter>,
        context: &CallContext,
        mut request: SqlRequest,
        at: Option<NodeId>,
    ) -> Result<LinkReply, CallError> {
        if let (&Op::RollBack(id), Some(node)) = (&request.operation, at) {
            return Box::pin(self.roll_back(router, context, id, node)).await.map(LinkReply::from);
        }

        let (desired, function) = (router.state.desired(), request.function());
        let (provider, sql) = (&self.provider, &*CONTRACT);
        // Checked on each operation: an open database may outlive its link.
        let mut links =
            desired.links_between(&self.source, sql, provider, router.state.now()).peekable();
        let link = match links.peek() {
            // A commit is allowed regardless of the grant's usage.
            Some((_, link)) if matches!(request.operation, Op::Commit(_)) => *link,
            _ => {
                let asked = AccessRequest::Database(&self.database);
                let leaving = EgressCall { source: &self.source, contract: sql, function, asked };
                router.authorizer.authorize_egress(
                    &leaving,
                    provider,
                    links,
                    request.size() as u64,
                )?
            }
        };
        // The statements of an open transaction are pinned to this node, and so take the usual route.
        if let Ok(Target::Provider(spec)) = desired.target(provider)
            && let ProviderKind::Backend(backend) = &spec.kind
            && at.is_none()
            && spec.copies().is_some()
            && let Some(copy) =
                Box::pin(router.followers.copy(provider, spec, context.deadline)).await
        {
            let node = router.state.id();
            let transactions = router.providers.backends().transactions();
            let databases = ServedDatabases { node, backends: &copy, transactions };
            let server = (provider, LocalProvider::Backend(backend));
            let reply = databases.execute((node, &self.source), server, request, context.deadline);
            return Ok(Box::pin(reply).await.into());
        }

        let route = router.route_along(&desired, link, context, at, "provider of SQL databases")?;
        // A move waits for the open transactions, so their statements go on.
        let (route, _pass) =
            if at.is_some() { (route, None) } else { router.enter(provider, route).await? };

        let is_embedded = matches!(desired.target(provider), Ok(Target::Provider(spec)) if spec.kind.is_stateful());
        let is_counted = is_embedded && attach_counters(&self.counters, &mut request.operation);
        let LinkReply { reply, seen } = match route {
            Route::Local(server) => {
                let caller = (router.state.id(), &self.source);
                let reply = router
                    .execute_sql(&desired, caller, (provider, server), request, context.deadline)
                    .await;
                let seen = router.providers.backends().transactions().run_ahead(&reply);
                LinkReply { reply, seen }
            }
            Route::Remote(to) => {
                let request = in_parts(encode(provider, &request)?);
                let header = call_header(context, provider, sql, function, Encoding::Message);
                let reply = router.forward(to, link, header, request).await.map_err(in_doubt)?;
                router.read_sql_reply(provider, reply).await.map_err(in_doubt)?
            }
        };
        Ok(LinkReply { reply: if is_counted { self.counters.update(reply) } else { reply }, seen })
    }

    /// Rolls back the transaction `id` at `node`. That needs no link, or removing one would leave the database locked.
    async fn roll_back(
        &self,
        router: &CallRouter,
        context: &CallContext,
        id: u64,
        node: NodeId,
    ) -> Result<SqlReply, CallError> {
        let provider = &self.provider;
        let database = self.database.clone();
        if node == router.state.id() {
            let owner = Owner {
                node,
                component: self.source.clone(),
                provider: provider.clone(),
                database,
            };
            let transactions = router.providers.backends().transactions();
            return Ok(roll_back(transactions, &owner, id, context.deadline).await);
        }

        let request = SqlRequest { database, operation: Op::RollBack(id) };
        let header =
            call_header(context, provider, &CONTRACT, request.function(), Encoding::Message);
        let request = (encode(provider, &request)?, None);
        let reply = router.forward_pinned(provider, node, header, request).await?;
        wire::decode(&reply.payload).map_err(|error| wire_error(provider, &error))
    }
}

/// Whether `route` is that of a rollback.
pub(crate) fn is_roll_back(route: &CallRoute) -> bool {
    route.function == SqlRequest::ROLL_BACK
        && matches!(Provided::by(route), Some(Provided::Databases))
}

/// The error of a forwarded request. An internal error may occur after the request has run, and only `unavailable` tells a
/// component that.
fn in_doubt(error: CallError) -> CallError {
    match error.kind {
        ErrorKind::Internal => CallError::new(ErrorKind::Unreachable, error.message),
        _ => error,
    }
}

impl CallRouter {
    /// Answers a rollback from `node`. No link is checked: it can only end a transaction of that node.
    pub(crate) async fn serve_roll_back(
        &self,
        node: NodeId,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let route = &header.route;
        let provider = &route.target;
        let request: SqlRequest =
            wire::decode(payload).map_err(|error| unreadable_request(provider, &error))?;
        let Op::RollBack(id) = request.operation else {
            return Err(self.deny_function(route, request.function()));
        };

        let owner = Owner {
            node,
            component: component(&route.source)?.clone(),
            provider: provider.clone(),
            database: request.database,
        };
        let until = Instant::now() + header.time_left;
        let reply = roll_back(self.providers.backends().transactions(), &owner, id, until).await;
        encode(provider, &reply).map(Reply::new)
    }

    /// Executes a request on this node, after the migrations that are due.
    async fn execute_sql(
        &self,
        desired: &DesiredState,
        caller: (NodeId, &ComponentId),
        (provider, server): (&ComponentId, LocalProvider<'_>),
        request: SqlRequest,
        until: Instant,
    ) -> SqlReply {
        // An open transaction goes on, since migrations wait for its locks. Boxed, since the wait is rare.
        if request.operation.transaction().is_none()
            && self.providers.lacks_schema(desired, provider)
            && let Err(error) =
                Box::pin(self.providers.wait_for_schema(desired, provider, until)).await
        {
            return SqlReply::Failed(error);
        }
        let transactions = self.providers.backends().transactions();
        // An open transaction keeps the rights with which it has begun.
        if request.operation.transaction().is_none()
            && let Err(denial) = self.state.check_writer(desired, provider, caller.0)
        {
            let refuse = self.authorizer.sql_refusal(caller, provider, denial);
            let backends = QueriesOnly::new(
                Arc::clone(&self.providers),
                self.reader_turns.of(caller.0, provider),
                refuse,
            );
            let databases =
                ServedDatabases { node: self.state.id(), backends: &backends, transactions };
            return Box::pin(databases.execute(caller, (provider, server), request, until)).await;
        }

        let databases =
            ServedDatabases { node: self.state.id(), backends: &*self.providers, transactions };
        let is_commit = request.operation.committed().is_some();
        let _watch = is_commit.then(|| self.providers.watch_commit(provider));
        let _scheduled = self.providers.watch_schedule(provider, &request);
        databases.execute(caller, (provider, server), request, until).await
    }

    /// Answers an operation that has come from another node.
    pub(super) async fn serve_databases(
        &self,
        authorized: &AuthorizedCall,
        server: LocalProvider<'_>,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let (route, until) = (&header.route, Instant::now() + header.time_left);
        let provider = &route.target;
        if route.contract != *CONTRACT {
            return Err(self.deny_contract(route, &*CONTRACT));
        }
        let permit = body_permit(&LARGE_REQUESTS, body.is_some()).await;
        let payload = whole(payload, body).await?;
        let request: SqlRequest =
            wire::decode_large(&payload).map_err(|error| unreadable_request(provider, &error))?;
        drop((permit, payload));
        let caller_status =
            || self.state.view().ok().and_then(|view| Some(view.node(authorized.origin)?.status));
        let status_at_begin = matches!(request.operation, Op::Begin).then(caller_status);
        let reply = match request.check() {
            Ok(()) => {
                self.check_function(route, request.function())?;
                if !matches!(request.operation, Op::Commit(_)) {
                    let asked = AccessRequest::Database(&request.database);
                    let bytes = request.size() as u64;
                    self.authorizer.authorize_request_ingress(authorized, route, &asked, bytes)?;
                }
                let component = component(&route.source)?;
                let _pass = match request.operation.transaction() {
                    None => self.providers.enter_served_store(provider, &server).await?,
                    Some(_) => None,
                };
                let caller = (authorized.origin, component);
                self.execute_sql(&authorized.desired, caller, (provider, server), request, until)
                    .await
            }
            Err(error) => SqlReply::Failed(error),
        };
        // The scheduler ends abandoned transactions, and has missed this one if its caller died in the wait for the lock.
        if status_at_begin.is_some_and(|status| status != caller_status()) {
            self.state.wake_scheduler();
        }

        let encoded = encode(provider, &reply)?;
        // An earlier version would take the body for the reply, and can't hold back its outputs.
        if status_at_begin.is_some()
            && self.state.reads_0_4(authorized.origin)
            && let Some(seen) = self.providers.backends().transactions().run_ahead(&reply)
        {
            return Ok(Reply {
                payload: encoded,
                body: Some(outcome_body(provider.clone(), &seen)),
            });
        }
        Ok(reply_in_parts(encoded))
    }
}

/// The span of an operation. The statement is omitted, since it may contain user input.
fn span_of(request: &SqlRequest) -> SpanStart {
    let (name, database) = (request.function(), request.database.as_str());
    SpanStart::new(SpanKind::Client, format!("{name} {database}"))
        .with("db.system.name", SYSTEM)
        .with("db.operation.name", name)
        .with("db.namespace", database)
}

impl SpanError for SqlError {
    fn kind_name(&self) -> &str {
        match self.kind {
            SqlErrorKind::Constraint => "constraint",
            SqlErrorKind::Syntax => "syntax",
            SqlErrorKind::NoSuchTable => "no-such-table",
            SqlErrorKind::Busy => "busy",
            SqlErrorKind::TooLarge => "too-large",
            SqlErrorKind::Unavailable => "unavailable",
            SqlErrorKind::Refused => "refused",
            SqlErrorKind::RolledBack => "rolled-back",
            SqlErrorKind::Other => "other",
        }
    }

    /// A server's error message may contain values of the statement.
    fn why(&self) -> String {
        self.kind_name().into()
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::provider::SqlStatement;

    use super::*;

    #[test]
    fn a_span_omits_the_text_of_its_statement() {
        let statement = SqlStatement {
            text: "select * from people where name = 'Ada'".into(),
            parameters: Vec::new(),
            returns_rows: true,
        };
        let operation = Op::Run(statement);
        let told = span_of(&SqlRequest { database: "crm".into(), operation });
        assert!(!format!("{told:?}").contains("Ada"));
    }
}
