//! Authorizes and routes the calls of `wattle:sql`, at the calling and at the serving end.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlRequest, SqlSessionCounters,
};
use wattle_contracts::record::{AccessRequest, ProviderKind};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::state::upgrade;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::keyvalue::whole;
use wattle_node_providers::sql::{
    CONTRACT, DatabaseLink, QueriesOnly, RoutedDatabase, ServedDatabases,
};
use wattle_node_stores::ProviderAccess as _;
use wattle_runtime::CallContext;

use super::CallRouter;
use super::grants::AuthorizedCall;
use super::provider_calls::{Route, body_permit, encode, reply_in_parts, unreadable_request};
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
    ) -> Result<SqlReply, SqlError> {
        let request = SqlRequest { database: self.database.clone(), operation };
        // The serving node checks this too. Checking early avoids encoding and sending an oversized request.
        request.check()?;
        let router = upgrade(&self.router).map_err(SqlError::of_call)?;
        let (context, span) = router.tracer.span_of_part(context, || span_of(&request));
        let reply = match self.send(&router, &context, request, at).await.map_err(SqlError::of_call)
        {
            Ok(SqlReply::Failed(error)) => Err(error),
            reply => reply,
        };
        end_span(span, &reply);
        reply
    }
}

impl LinkedDatabase {
    async fn send(
        &self,
        router: &CallRouter,
        context: &CallContext,
        mut request: SqlRequest,
        at: Option<NodeId>,
    ) -> Result<SqlReply, CallError> {
        let (desired, function) = (router.state.desired(), request.function());
        let (provider, sql) = (&self.provider, &*CONTRACT);
        // Checked on each operation: an open database may outlive its link.
        let mut links =
            desired.links_between(&self.source, sql, provider, router.state.now()).peekable();
        let link = match request.operation {
            // Ending a transaction is always allowed, regardless of the grant's usage.
            Op::Commit(_) | Op::RollBack(_) => links.peek().map(|(_, link)| *link),
            Op::Run(_) | Op::Begin | Op::RunIn(..) => None,
        };
        let link = match link {
            Some(link) => link,
            None => {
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
            return Ok(Box::pin(databases.execute(
                (node, &self.source),
                server,
                request,
                context.deadline,
            ))
            .await);
        }

        let route = router.route_along(&desired, link, context, at, "provider of SQL databases")?;
        // A move waits for the open transactions, so their statements go on.
        let (route, _pass) =
            if at.is_some() { (route, None) } else { router.enter(provider, route).await? };

        let is_embedded = matches!(desired.target(provider), Ok(Target::Provider(spec)) if spec.kind.is_stateful());
        let is_counted = is_embedded && self.counters.attach(&mut request.operation);
        let reply = match route {
            Route::Local(server) => {
                let caller = (router.state.id(), &self.source);
                router
                    .execute_sql(&desired, caller, (provider, server), request, context.deadline)
                    .await
            }
            Route::Remote(to) => {
                let request = encode(provider, &request)?;
                let header = call_header(context, provider, sql, function, Encoding::Message);
                router.forward_request(to, link, header, request).await?
            }
        };
        Ok(if is_counted { self.counters.update(reply) } else { reply })
    }
}

impl CallRouter {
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
        if matches!(request.operation, Op::Run(_) | Op::Begin)
            && self.providers.lacks_schema(desired, provider)
            && let Err(error) =
                Box::pin(self.providers.wait_for_schema(desired, provider, until)).await
        {
            return SqlReply::Failed(error);
        }
        let transactions = self.providers.backends().transactions();
        // An open transaction keeps the rights with which it has begun.
        if matches!(request.operation, Op::Run(_) | Op::Begin)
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
        let is_commit = matches!(request.operation, Op::Commit(_));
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
                if !matches!(request.operation, Op::Commit(_) | Op::RollBack(_)) {
                    let asked = AccessRequest::Database(&request.database);
                    let bytes = request.size() as u64;
                    self.authorizer.authorize_request_ingress(authorized, route, &asked, bytes)?;
                }
                let Source::Component(component) = &route.source else {
                    let message = format!("{} may not call a provider", route.source);
                    return Err(CallError::new(ErrorKind::NotAllowed, message));
                };
                let _pass = match request.operation {
                    Op::Run(_) | Op::Begin => {
                        self.providers.enter_served_store(provider, &server).await?
                    }
                    Op::RunIn(..) | Op::Commit(_) | Op::RollBack(_) => None,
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
        Ok(reply_in_parts(encode(provider, &reply)?))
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
