//! Authorizes and routes the calls of `wattle:sql`, at the calling and at the serving end.

use std::sync::Weak;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlRequest,
};
use wattle_contracts::record::AccessRequest;
use wattle_contracts::wire;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_net::{BodyStream, NodeStatus, Reply, View};
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::keyvalue::whole;
use wattle_node_providers::sql::{CONTRACT, DatabaseLink, RoutedDatabase, ServedDatabases, failed};
use wattle_runtime::CallContext;

use super::grants::AuthorizedCall;
use super::node::Node;
use super::provider_calls::{Route, body_permit, encode, reply_in_parts, unreadable_request};
use super::spans::SYSTEM;
use crate::telemetry::{SpanError, SpanKind, SpanStart, end_span};

/// So many requests of other nodes are read at once that are too long for one frame.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(4);

/// Opens the database `name` that `source` is linked to.
pub(super) fn open(
    weak: &Weak<Node>,
    source: &ComponentId,
    name: &str,
) -> Result<RoutedDatabase<LinkedDatabase>, CallError> {
    let node = Node::of(weak)?;
    let desired = node.desired();
    let contract = CONTRACT.clone();
    let import = node.import(&desired, source, &contract)?;
    // As with stores: of several providers, the name says which.
    let Some(link) = import.named(name) else {
        return Err(CallError::new(ErrorKind::Internal, "an import without any link"));
    };
    if let Ok(Target::Provider(spec)) = desired.target(&link.to)
        && let Some(home) = spec.node
    {
        node.check_home(link, home)?;
    }
    let asked = AccessRequest::Database(name);
    let leaving = EgressCall { source, contract: &contract, function: "open", asked };
    node.authorize_egress(&leaving, &link.to, [(import.contract(), link)], 0)?;
    Ok(RoutedDatabase(LinkedDatabase {
        node: Weak::clone(weak),
        source: source.clone(),
        provider: link.to.clone(),
        database: name.to_owned(),
    }))
}

/// A database as one component sees it.
#[derive(Clone)]
pub(super) struct LinkedDatabase {
    node: Weak<Node>,
    /// The component.
    source: ComponentId,
    /// The provider that the component is linked to.
    provider: ComponentId,
    database: String,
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
        // Who serves it asks the same. What is too much is not recorded and sent first.
        request.check()?;
        let node = Node::of(&self.node).map_err(failed)?;
        let (context, span) = node.span_of_part(context, || span_of(&request));
        let reply = match self.send(&node, &context, request, at).await.map_err(failed) {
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
        node: &Node,
        context: &CallContext,
        request: SqlRequest,
        at: Option<NodeId>,
    ) -> Result<SqlReply, CallError> {
        let (desired, function) = (node.desired(), request.function());
        let (provider, sql) = (&self.provider, &*CONTRACT);
        // Asked each time: a database may be open for longer than its link is there.
        let mut links = desired.links_between(&self.source, sql, provider, node.now()).peekable();
        let link = match request.operation {
            // Who may begin a transaction may end it, however much has been done.
            Op::Commit(_) | Op::RollBack(_) => links.peek().map(|(_, link)| *link),
            Op::Run(_) | Op::Begin | Op::RunIn(..) => None,
        };
        let link = match link {
            Some(link) => link,
            None => {
                let asked = AccessRequest::Database(&self.database);
                let leaving = EgressCall { source: &self.source, contract: sql, function, asked };
                node.authorize_egress(&leaving, provider, links, request.size() as u64)?
            }
        };
        match node.route_along(&desired, link, context, at, "provider of SQL databases")? {
            Route::Local(server) => {
                let caller = (node.id(), &self.source);
                Ok(node
                    .databases()
                    .execute(caller, (provider, server), request, context.deadline)
                    .await)
            }
            Route::Remote(to) => {
                let request = encode(provider, &request)?;
                let header = node.header(context, provider, sql, function, Encoding::Message);
                node.forward_request(to, link, header, request).await
            }
        }
    }
}

impl Node {
    fn databases(&self) -> ServedDatabases<'_, Self> {
        let transactions = self.backends().transactions();
        ServedDatabases { node: self.id(), backends: self, transactions }
    }

    /// Ends the transactions of components whose nodes have left, or are reached by no node.
    pub(crate) fn end_abandoned_transactions(&self, view: &View) {
        let is_gone = |status| matches!(status, NodeStatus::Unreachable | NodeStatus::Left);
        self.backends().transactions().end_all_of(|node| {
            view.node(node).is_some_and(|node| !node.is_self && is_gone(node.status))
        });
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
        let reply = match request.check() {
            Ok(()) => {
                self.check_function(route, request.function())?;
                if !matches!(request.operation, Op::Commit(_) | Op::RollBack(_)) {
                    let asked = AccessRequest::Database(&request.database);
                    let bytes = request.size() as u64;
                    self.authorize_request_ingress(authorized, route, &asked, bytes)?;
                }
                let Source::Component(component) = &route.source else {
                    let message = format!("{} may not call a provider", route.source);
                    return Err(CallError::new(ErrorKind::NotAllowed, message));
                };
                let caller = (authorized.origin, component);
                self.databases().execute(caller, (provider, server), request, until).await
            }
            Err(error) => SqlReply::Failed(error),
        };
        Ok(reply_in_parts(encode(provider, &reply)?))
    }
}

/// The span of an operation. Its text may have what people have typed, and is left out.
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

    /// A server may have put values of the statement into its words.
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
