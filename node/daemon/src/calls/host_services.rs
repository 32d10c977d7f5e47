//! The host services of this node's components, bound at run time.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use wattle_contracts::call::{Encoding, ErrorKind, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, ContractId, Digest};
use wattle_contracts::message::{
    MessageId, MessageRequestError, OutboxError, OutboxPlan, OutboxRequest, OutcomeReply,
    Published, RequestFailure,
};
use wattle_contracts::provider::{BlobRequest, SqlError, SqlReply};
use wattle_contracts::record::{AccessRequest, AppVersion, ProviderKind, ProviderSpec};
use wattle_contracts::websocket::{WebSocketCommand, WebSocketReply};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::outbox::{outcome_reply, reply_address};
use wattle_mesh_core::routes::InternalRoute;
use wattle_mesh_core::routing::ServingNode;
use wattle_node_base::state::upgrade;
use wattle_node_providers::http::http_client::{self, NoResponse};
use wattle_node_providers::http::http_message::{self, OUTGOING};
use wattle_node_providers::http::outgoing;
use wattle_runtime::{
    BlobAnswer, BlobData, CallContext, GateWait, HostServices, HttpBody, HttpOutError,
    HttpTimeouts, ImportRoute, KeyValue, KeyValueError, LocalSpan, LogLevel, Network, PublishError,
    SqlDatabase, sent,
};

use super::import_route::LinkedImport;
use super::messaging::Publication;
use super::websocket::unavailable;
use super::{CallRouter, keyvalue, sockets, sql};
use crate::peers::call_header;
use crate::providers::without_home;
use crate::telemetry::{call_spans, end_span, trace_context};

/// Extra time that another node gets for a request, beyond the component's timeout. This tells a slow node apart from
/// an unresponsive host.
const REMOTE_GRACE_TIME: Duration = Duration::from_secs(1);

/// The host services of every component on this node. Holds the router weakly, since the router holds the components.
#[derive(Clone)]
pub(crate) struct NodeHostServices {
    pub(super) router: Weak<CallRouter>,
}

impl HostServices for NodeHostServices {
    fn import_route(
        &self,
        source: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Arc<dyn ImportRoute> {
        Arc::new(LinkedImport::new(Weak::clone(&self.router), source, contract, function))
    }

    fn key_value(
        &self,
        source: &ComponentId,
        bucket: &str,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let store = keyvalue::open(&self.router, source, bucket).map_err(KeyValueError::from)?;
        Ok(keyvalue::traced(&self.router, store))
    }

    fn sql(&self, source: &ComponentId, database: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        let opened = sql::open(&self.router, source, database).map_err(SqlError::of_call)?;
        Ok(Arc::new(opened))
    }

    fn blobs<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> BoxFuture<'a, Result<BlobAnswer, String>> {
        Box::pin(async move {
            let router = upgrade(&self.router).map_err(|error| error.to_string())?;
            let start = || call_spans::blobs(request.function(), &request.container);
            let (context, span) = router.tracer.span_of_part(&context, start);
            let answer = router.ask_containers(&context, source, request, data).await;
            end_span(span, &answer);
            answer.map_err(|error| error.to_string())
        })
    }

    fn log(
        &self,
        source: &ComponentId,
        trace: TraceContext,
        level: LogLevel,
        context: &str,
        message: &str,
    ) {
        let Some(router) = self.router.upgrade() else { return };
        let level = match level {
            LogLevel::Trace => "trace",
            LogLevel::Debug => "debug",
            LogLevel::Info => "info",
            LogLevel::Warn => "warn",
            LogLevel::Error => "error",
            LogLevel::Critical => "critical",
        };
        tracing::debug!(component = %source, level, context, message, "component log");
        router.logs.push(source, trace, level, context, message);
    }

    fn websocket<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        command: WebSocketCommand,
    ) -> BoxFuture<'a, WebSocketReply> {
        Box::pin(async move {
            let router = upgrade(&self.router).map_err(unavailable)?;
            router.websocket_command(&context, source, command).await
        })
    }

    /// The time at which a version of the app last introduced these files. It is the same on all replicas.
    fn files_modified(&self, source: &ComponentId, files: &Digest) -> Option<Duration> {
        let versions = self.router.upgrade()?.state.mesh()?.records().versions(&source.app);
        let has_files = |version: &&AppVersion| {
            let app = version.record.as_deref().and_then(|record| record.app());
            let spec = app.and_then(|app| app.components.get(&source.name));
            spec.is_some_and(|spec| spec.artifacts().any(|(digest, _)| digest == *files))
        };
        let newest_first = versions.earlier.iter().chain(&versions.current).rev();
        let first =
            newest_first.skip_while(|version| !has_files(version)).take_while(has_files).last();
        Some(Duration::from_millis(first.or(versions.current.as_ref())?.declared.at.millis))
    }

    fn local_span(
        &self,
        context: &CallContext,
        callee: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Option<LocalSpan> {
        // Runs for each call. Most are not traced, which can be checked without the node.
        if !context.trace.is_recorded() {
            return None;
        }
        self.router.upgrade()?.tracer.span_here(context.trace, callee, contract, function)
    }

    fn publish<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        durable: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        Box::pin(async move {
            let published = self.publish_traced(
                (context, GateWait::default()),
                (source, &[]),
                subject,
                body,
                durable,
            );
            Ok(published.await?.map(|(Published::Sent(id) | Published::Staged { id, .. })| id))
        })
    }

    fn publish_in<'a>(
        &'a self,
        (context, gate): (CallContext, GateWait),
        (source, databases): (&'a ComponentId, Vec<String>),
        subject: String,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<Published, PublishError>> {
        Box::pin(async move {
            let published =
                self.publish_traced((context, gate), (source, &databases), subject, body, true);
            published.await?.map_or_else(|| sent(None), Ok)
        })
    }

    fn plan_outbox<'a>(
        &'a self,
        (source, databases): (&'a ComponentId, Vec<String>),
        request: &'a OutboxRequest,
    ) -> BoxFuture<'a, Result<OutboxPlan, OutboxError>> {
        Box::pin(async move {
            let router =
                upgrade(&self.router).map_err(|error| PublishError::Other(error.message))?;
            router.plan_outbox((source, &databases), request)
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

    fn reply_address(&self, id: String) -> String {
        match self.router.upgrade() {
            Some(router) => reply_address(&router.state.desired(), id),
            None => id,
        }
    }

    fn request<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, MessageRequestError>> {
        Box::pin(async move {
            let router =
                upgrade(&self.router).map_err(|why| RequestFailure::Unreachable.because(why))?;
            let (context, span) =
                router.tracer.span_of_part(&context, || call_spans::publish(&subject));
            let reply = router.request_for(&context, source, &subject, body, timeout).await;
            end_span(span, &reply);
            reply
        })
    }

    fn network(&self, source: &ComponentId) -> Option<Arc<dyn Network>> {
        Some(Arc::new(sockets::InstanceNetwork::new(&self.router.upgrade()?, source)))
    }

    fn secret<'a>(
        &'a self,
        _context: CallContext,
        source: &'a ComponentId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            let router = upgrade(&self.router).map_err(|error| error.message)?;
            router.secrets.secret_of(source, name).await.map_err(|error| error.to_string())
        })
    }

    fn send_http<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        mut request: Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> BoxFuture<'a, Result<Response<HttpBody>, HttpOutError>> {
        Box::pin(async move {
            let router = upgrade(&self.router)?;
            let (context, span) =
                router.tracer.span_of_part(&context, || call_spans::http_out(&request));
            // A component that propagates the trace header has already set it.
            if span.is_some() && !trace_context::is_in(request.headers()) {
                trace_context::put(request.headers_mut(), &context.trace);
            }
            let answer = router.send_http(&context, source, request, timeouts).await;
            call_spans::end_http_out(span, &answer);
            answer
        })
    }
}

impl NodeHostServices {
    async fn publish_traced(
        &self,
        (context, gate): (CallContext, GateWait),
        publisher: (&ComponentId, &[String]),
        subject: String,
        body: Vec<u8>,
        durable: bool,
    ) -> Result<Option<Published>, PublishError> {
        let router =
            upgrade(&self.router).map_err(|error| PublishError::Other(error.to_string()))?;
        let (context, span) =
            router.tracer.span_of_part(&context, || call_spans::publish(&subject));
        let publication = Publication { subject, body, durable, trace: context.trace };
        let published = router.publish_for((&context, gate), publisher, publication).await;
        end_span(span, &published);
        published
    }
}

impl CallRouter {
    /// Sends a request that `source` makes to where its link leads.
    async fn send_http(
        self: &Arc<Self>,
        context: &CallContext,
        source: &ComponentId,
        request: Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> Result<Response<HttpBody>, HttpOutError> {
        let desired = self.state.desired();
        let (host, path) = (request.uri().host().unwrap_or_default(), request.uri().path());
        if let Some(route) = InternalRoute::find(&desired, source, host, path) {
            return Box::pin(self.send_internal(context, source, route, request, timeouts)).await;
        }
        let contract = OUTGOING.clone();
        let import = self.authorizer.import(&desired, source, &contract).map_err(|error| {
            match error.kind {
                ErrorKind::NotLinked => HttpOutError::Denied,
                _ => error.into(),
            }
        })?;
        let asked = outgoing::asked(&request)?;
        let egress_call = EgressCall { source, contract: &contract, function: "handle", asked };
        let link = self.choose_link(&desired, import, &egress_call)?;
        if let Ok(Target::Provider(spec)) = desired.target(&link.to)
            && let ProviderKind::HttpClient { hosts } = &spec.kind
        {
            http_client::served(hosts, request.uri())
                .map_err(|denial| self.authorizer.deny_egress(&egress_call, &link.to, &denial))?;
        }
        let bytes = outgoing::announced(&request);
        self.authorizer.authorize_egress(
            &egress_call,
            &link.to,
            [(import.contract(), link)],
            bytes,
        )?;
        let request = outgoing::limited(request, &link.options.grant);
        let asked = AccessRequest::Function;
        let egress_call = EgressCall { source, contract: &contract, function: "handle", asked };
        // If any host is allowed, it may come from the input, and is no dependency of the app.
        let is_listed = matches!(
            desired.target(&link.to),
            Ok(Target::Provider(ProviderSpec { kind: ProviderKind::HttpClient { hosts }, .. }))
                if hosts.iter().all(|host| host != "*")
        );
        let host =
            request.uri().authority().filter(|_| is_listed && context.outage.is_some()).cloned();
        let answer = self.http_out(context, &egress_call, &desired, link, request, timeouts).await;
        if let Some(host) = host {
            context.note_http(host.host(), answer.as_ref().map(Response::status));
        }
        answer
    }

    /// Sends a request out of the mesh through the provider at the end of `link`: from here, where
    /// this node may serve it, or from one that may.
    async fn http_out(
        self: &Arc<Self>,
        context: &CallContext,
        egress_call: &EgressCall<'_>,
        desired: &DesiredState,
        link: &ImportTarget,
        request: Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> Result<Response<HttpBody>, HttpOutError> {
        let Target::Provider(spec) = desired.target(&link.to)? else {
            return Err(HttpOutError::NotFound);
        };
        let ProviderKind::HttpClient { hosts } = &spec.kind else {
            return Err(HttpOutError::NotFound);
        };
        if self.serving_node(desired, link, without_home(spec), true) == ServingNode::Local {
            let sent = self.http_client.send(request, hosts, timeouts).await;
            return sent.map_err(|error| match error {
                NoResponse::NotAllowed(denial) => {
                    self.authorizer.deny_egress(egress_call, &link.to, &denial).into()
                }
                NoResponse::Failed(error) => error,
            });
        }
        let mut header = call_header(
            context,
            &link.to,
            egress_call.contract,
            egress_call.function,
            Encoding::Message,
        );
        header.time_left += REMOTE_GRACE_TIME;
        let route = Arc::clone(&header.route);
        let sent = self.http_over_mesh(&link.options, header, request, timeouts).await;
        let response = sent.map_err(|error| {
            http_message::failure_of_host(&error, &route).unwrap_or_else(|| {
                context.note_failure(&error);
                error.into()
            })
        })?;
        // Nodes of version 0.1 don't know this timeout.
        Ok(http_client::in_pace(response?, timeouts.between_bytes))
    }
}
