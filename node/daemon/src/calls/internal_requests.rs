//! HTTP requests from a component to the components of its own app.

use std::sync::Arc;

use http::header::HOST;
use http::uri::Authority;
use http::{HeaderValue, Request, Response, Uri};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::{AccessRequest, Denial, Rule};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::routes::InternalRoute;
use wattle_node_providers::http::{http_client, outgoing};
use wattle_runtime::{CallContext, HttpBody, HttpOutError, HttpTimeouts};

use super::CallRouter;

/// The host that a component sees in a request that was sent without one.
const OWN_HOST: &str = "self";

impl CallRouter {
    /// Sends a request of `source` along `route`, without a gateway.
    pub(super) async fn send_internal(
        self: &Arc<Self>,
        context: &CallContext,
        source: &ComponentId,
        route: InternalRoute<'_>,
        request: Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> Result<Response<HttpBody>, HttpOutError> {
        let (contract, asked) = (&ContractId::http_handler(), AccessRequest::Function);
        let call = EgressCall { source, contract, function: "handle", asked };
        let granted @ (_, link) = match route {
            InternalRoute::Linked(granted) => granted,
            InternalRoute::NotFound => return Err(HttpOutError::NotFound),
            InternalRoute::Denied(target, denial) => {
                return Err(self.authorizer.deny_egress(&call, &target, &denial).into());
            }
        };
        if context.depth >= CallContext::MAX_DEPTH {
            let what =
                format!("{} calls are already nested; check the app for a cycle", context.depth);
            let denial = Denial::new(Rule::Route, what);
            return Err(self.authorizer.deny_egress(&call, &link.to, &denial).into());
        }
        self.authorizer.authorize_egress(
            &call,
            &link.to,
            [granted],
            outgoing::announced(&request),
        )?;
        let request = outgoing::limited(with_host(request), &link.options.grant);
        let nested = CallContext { depth: context.depth + 1, ..context.clone() };
        let sent = self.http_along(nested, &link.to, Some(link), request);
        let response = match timeouts.first_byte {
            Some(limit) => tokio::time::timeout(limit, sent)
                .await
                .map_err(|_| HttpOutError::ResponseTimeout)?,
            None => sent.await,
        };
        let response = response.inspect_err(|error| context.note_failure(error))?;
        Ok(http_client::in_pace(response, timeouts.between_bytes))
    }
}

/// Gives a request without a host [`OWN_HOST`], since handlers parse their URL.
fn with_host(mut request: Request<HttpBody>) -> Request<HttpBody> {
    if request.uri().host().is_none_or(str::is_empty) {
        let mut parts = request.uri().clone().into_parts();
        parts.authority = Some(Authority::from_static(OWN_HOST));
        if let Ok(uri) = Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
        request.headers_mut().insert(HOST, HeaderValue::from_static(OWN_HOST));
    }
    request
}
