//! The spans of calls, with names and attributes that follow OpenTelemetry's semantic conventions.

use std::borrow::Cow;

use http::{Method, Request};
use wattle_contracts::call::{CallHeader, CallRoute, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::message::{MessageRequestError, RequestFailure};
use wattle_contracts::provider::KeyValueOperation as Op;
use wattle_mesh_core::outbox::Provenance;
use wattle_runtime::{CallContext, HttpOutError, KeyValueError, LocalSpan, PublishError};

use super::span::{SpanKind, SpanStart};
use super::tracer::{ActiveSpan, SpanError, Tracer, end_span};

/// The system name in the spans of calls, stores and messages.
pub(crate) const SYSTEM: &str = "wattle";

impl Tracer {
    /// A call that goes to the node `to`.
    pub(crate) fn span_out(&self, to: NodeId, header: &mut CallHeader) -> Option<ActiveSpan> {
        let CallHeader { trace, route, .. } = header;
        self.begin(trace, || {
            rpc(SpanKind::Client, &route.contract, &route.function, &route.target)
                .with("wattle.peer", to.to_string())
        })
    }

    /// A call that has come from the node `from`.
    pub(crate) fn span_in(&self, from: NodeId, header: &mut CallHeader) -> Option<ActiveSpan> {
        let CallHeader { trace, route, .. } = header;
        self.begin(trace, || {
            let CallRoute { contract, function, target, source, .. } = &**route;
            rpc(SpanKind::Server, contract, function, target)
                .with("wattle.caller", source.to_string())
                .with("wattle.peer", from.to_string())
        })
    }

    /// A call from one component of this node to another one.
    pub(crate) fn span_here(
        &self,
        mut trace: TraceContext,
        callee: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Option<LocalSpan> {
        let start = || rpc(SpanKind::Internal, contract, function, callee);
        let mut span = self.begin(&mut trace, start)?;
        let end = Box::new(move |failed: Option<ErrorKind>| {
            if let Some(kind) = failed {
                span.fail(kind.name(), &kind);
            }
            span.end();
        });
        Some(LocalSpan { trace, end })
    }

    /// Begins a child span of the call. Returns the context for its work, and the span.
    pub(crate) fn span_of_part<'c>(
        &self,
        context: &'c CallContext,
        start: impl FnOnce() -> SpanStart,
    ) -> (Cow<'c, CallContext>, Option<ActiveSpan>) {
        let mut trace = context.trace;
        match self.begin(&mut trace, start) {
            None => (Cow::Borrowed(context), None),
            span => (Cow::Owned(CallContext { trace, ..context.clone() }), span),
        }
    }
}

fn rpc(kind: SpanKind, contract: &ContractId, function: &str, target: &ComponentId) -> SpanStart {
    let method = format!("{contract}/{function}");
    SpanStart::new(kind, method.as_str())
        .with("rpc.system.name", SYSTEM)
        .with("rpc.method", method)
        .with("wattle.app", target.app.to_string())
        .with("wattle.component", target.to_string())
}

/// An operation on a key-value store. Its keys are private to the app, and are omitted.
pub(crate) fn key_value(bucket: &str, operation: &Op) -> SpanStart {
    let (_, name) = operation.function();
    SpanStart::new(SpanKind::Client, format!("{name} {bucket}"))
        .with("db.system.name", SYSTEM)
        .with("db.operation.name", name)
        .with("db.collection.name", bucket)
}

/// An operation on a container of blobs.
pub(crate) fn blobs(function: &str, container: &str) -> SpanStart {
    SpanStart::new(SpanKind::Client, format!("{function} {container}"))
        .with("db.system.name", SYSTEM)
        .with("db.operation.name", function)
        .with("db.collection.name", container)
}

/// A request to a host outside the mesh. The query is omitted, since it may contain secrets.
pub(crate) fn http_out<B>(request: &Request<B>) -> SpanStart {
    let (method, uri) = (http_method(request.method()), request.uri());
    let (scheme, host) = (uri.scheme_str().unwrap_or("http"), uri.host().unwrap_or_default());
    let usual = if scheme == "https" { 443 } else { 80 };
    let port = uri.port_u16().unwrap_or(usual);
    SpanStart::new(SpanKind::Client, method)
        .with("http.request.method", method)
        .with("url.full", format!("{scheme}://{host}:{port}{}", uri.path()))
        .with("server.address", host)
        .with("server.port", port)
}

/// The method of a request, if it is a standard one. Otherwise each invented method would create a new span name.
pub(crate) fn http_method(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::CONNECT => "CONNECT",
        Method::OPTIONS => "OPTIONS",
        Method::TRACE => "TRACE",
        Method::PATCH => "PATCH",
        _ => "_OTHER",
    }
}

/// A message that is published.
pub(crate) fn publish(subject: &str) -> SpanStart {
    message(SpanKind::Producer, "publish", "send", subject)
}

/// A message that a component is given.
pub(crate) fn handle_message(
    subject: &str,
    component: &ComponentId,
    origin: &Provenance,
) -> SpanStart {
    let mut span = message(SpanKind::Consumer, "handle", "process", subject);
    if let Some(site) = &origin.site {
        span = span.with("wattle.origin.site", site.to_string());
    }
    if let Some(app) = &origin.app {
        span = span.with("wattle.origin.app", app.to_string());
    }
    span.with("wattle.app", component.app.to_string())
        .with("wattle.component", component.to_string())
}

/// A message that a broker outside of the mesh has brought.
pub(crate) fn receive_message(subject: &str, broker: &ComponentId) -> SpanStart {
    message(SpanKind::Consumer, "receive", "receive", subject)
        .with("wattle.component", broker.to_string())
}

/// A timer that is due.
pub(crate) fn handle_timer(timer: &str, component: &ComponentId) -> SpanStart {
    SpanStart::new(SpanKind::Internal, format!("timer {timer}"))
        .with("wattle.timer", timer)
        .with("wattle.app", component.app.to_string())
        .with("wattle.component", component.to_string())
}

/// A call that an operator makes at the command line.
pub(crate) fn operator_call(target: &ComponentId, function: &str) -> SpanStart {
    SpanStart::new(SpanKind::Internal, format!("wattle call {function}"))
        .with("wattle.app", target.app.to_string())
        .with("wattle.component", target.to_string())
}

fn message(kind: SpanKind, name: &str, operation: &str, subject: &str) -> SpanStart {
    SpanStart::new(kind, format!("{name} {subject}"))
        .with("messaging.system", SYSTEM)
        .with("messaging.operation.name", name)
        .with("messaging.operation.type", operation)
        .with("messaging.destination.name", subject)
}

/// Ends the span of a request to a host outside, with what that has answered.
pub(crate) fn end_http_out<B>(
    span: Option<ActiveSpan>,
    answer: &Result<http::Response<B>, HttpOutError>,
) {
    let span = span.map(|mut span| {
        if let Ok(response) = answer {
            let status = response.status();
            span.set("http.response.status_code", status.as_u16());
            if status.is_client_error() || status.is_server_error() {
                span.fail(status.as_str(), &status);
            }
        }
        span
    });
    end_span(span, answer);
}

impl SpanError for KeyValueError {
    fn kind_name(&self) -> &str {
        match self {
            Self::NoSuchStore => "no-such-store",
            Self::AccessDenied => "access-denied",
            Self::Other(_) => "other",
        }
    }
}

impl SpanError for PublishError {
    fn kind_name(&self) -> &str {
        match self {
            Self::BadSubject(_) => "bad-subject",
            Self::NotAllowed(_) => "not-allowed",
            Self::TooLarge(_) => "too-large",
            Self::Full(_) => "full",
            Self::Other(_) => "other",
        }
    }
}

impl SpanError for MessageRequestError {
    fn kind_name(&self) -> &str {
        match self.kind {
            RequestFailure::BadSubject => "bad-subject",
            RequestFailure::NotAllowed => "not-allowed",
            RequestFailure::TooLarge => "too-large",
            RequestFailure::NoSubscribers | RequestFailure::Unreachable => "no-responders",
            RequestFailure::Busy => "busy",
            RequestFailure::Timeout => "timeout",
            RequestFailure::Ignored | RequestFailure::Failed => "no-reply",
            RequestFailure::Unsupported => "other",
        }
    }
}

impl SpanError for HttpOutError {
    fn kind_name(&self) -> &str {
        match self {
            Self::Denied => "denied",
            Self::Dns(_) => "dns",
            Self::NotFound => "destination-not-found",
            Self::Unavailable => "destination-unavailable",
            Self::Refused => "connection-refused",
            Self::Terminated => "connection-terminated",
            Self::ConnectTimeout => "connection-timeout",
            Self::ResponseTimeout => "response-timeout",
            Self::ReadTimeout => "read-timeout",
            Self::Incomplete => "response-incomplete",
            Self::Overloaded => "overloaded",
            Self::Tls | Self::Certificate => "tls",
            Self::Loop => "loop-detected",
            Self::Protocol => "protocol",
            Self::Internal(_) => "internal",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_span_of_an_outgoing_request_omits_its_secrets() {
        let uri = "https://user:password@api.example/v1/orders?token=secret";
        let request = Request::builder().method("BREW").uri(uri).body(()).unwrap();
        let text = format!("{:?}", http_out(&request));
        assert!(
            text.contains("https://api.example:443/v1/orders") && text.contains("_OTHER"),
            "{text}"
        );
        for secret in ["password", "token", "secret", "BREW"] {
            assert!(!text.contains(secret), "{secret} in {text}");
        }
    }
}
